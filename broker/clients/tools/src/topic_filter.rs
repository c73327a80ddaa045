//! The topics that `--topic` selects: a regular expression for whole names, as Kafka's `TopicFilter.IncludeList` reads
//! it.

use milena_client::{consumer::Subscription, pattern::Pattern};

use crate::{options::Options, shell::End};

/// Topics that Kafka itself writes.
const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// Whether Kafka itself writes this topic.
pub(crate) fn is_internal(topic: &str) -> bool {
    INTERNAL.contains(&topic)
}

/// The subscription of a consumer, from `--include` or `--topic`.
pub(crate) fn subscription(options: &Options) -> Result<Subscription, End> {
    Ok(match options.value("include")? {
        Some(pattern) => Subscription::Matching(Box::new(Pattern::new(pattern).map_err(End::of_class)?)),
        None => Subscription::Topic(options.required("topic")?.to_owned()),
    })
}

/// A pattern for the names of topics.
#[derive(Debug)]
pub(crate) struct TopicFilter(Pattern);

impl TopicFilter {
    /// Parses a pattern. Commas separate alternatives. Spaces and surrounding quotes are ignored.
    pub(crate) fn new(pattern: &str) -> Result<Self, End> {
        let pattern = pattern.trim().replace(',', "|").replace(' ', "");
        let pattern = pattern.trim_matches(['"', '\'']);
        let regex = Pattern::new(pattern);
        Ok(Self(regex.map_err(|_| End::failed(format!("{pattern} is an invalid regex.")))?))
    }

    /// Whether the whole name matches.
    pub(crate) fn allows(&self, topic: &str) -> bool {
        self.0.matches(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_about_whole_names() {
        let allowed = |pattern: &str, topic: &str| TopicFilter::new(pattern).unwrap().allows(topic);
        assert!(allowed("cli-[ab]", "cli-a") && !allowed("cli-[ab]", "cli-ab") && !allowed("li", "cli"));
        assert!(allowed("'a, b'", "b") && !allowed("a, b", "ab"));
        assert!(TopicFilter::new("(").is_err());
    }
}
