//! Finds the commands, options and topic configs that a misspelt name may mean.

use std::collections::BTreeSet;

use milena_metadata::topic_config::{SCHEMA_VALIDATION_CONFIGS, Synonym, TOPIC_CONFIGS, synonyms};
use milena_tools::{Unknown, options_of};
use strsim::osa_distance;

/// The names nearest to `word`, if at most two letters are wrong or swapped. Otherwise those with a part that begins with it.
pub(super) fn similar<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let names: BTreeSet<&str> = names.into_iter().collect();
    let distance_of = |name: &str| Some(osa_distance(word, name)).filter(|edits| *edits <= (name.len() / 3).min(2));
    if let Some(least) = names.iter().filter_map(|name| distance_of(name)).min() {
        return names.into_iter().filter(|name| distance_of(name) == Some(least)).collect();
    }
    let has_part = |name: &&str| name.starts_with(word) || name.contains(&format!("-{word}"));
    names.into_iter().filter(|name| word.len() > 3 && has_part(name)).collect()
}

/// A line such as `Did you mean --topic?`, where `dashes` precede each name.
pub(super) fn question<'a>(dashes: &str, word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<String> {
    question_about(dashes, word, &similar(word, names))
}

fn question_about(dashes: &str, word: &str, meant: &[&str]) -> Option<String> {
    // An older broker rejects configs that are spelt correctly.
    let is_misspelt = !meant.is_empty() && meant != [word];
    is_misspelt.then(|| format!("Did you mean {dashes}{}?", meant.join(&format!(" or {dashes}"))))
}

/// Returns the topic configs that resemble `word`. For a broker key such as `log.roll.ms`, returns its topic config.
pub(super) fn topic_configs(word: &str) -> Vec<&'static str> {
    let names = || TOPIC_CONFIGS.iter().chain(SCHEMA_VALIDATION_CONFIGS).map(|config| config.name);
    let is_word = |key: &Synonym| key.name == word || key.name.strip_prefix("log.") == Some(word);
    let inheriting = names().find(|name| *name == word || synonyms(name).iter().any(is_word));
    inheriting.map_or_else(|| similar(word, names()), |name| vec![name])
}

/// The line to print after a tool's own message about an unknown name.
pub(super) fn for_tool(tool: &str, unknown: &Unknown) -> Option<String> {
    match unknown {
        Unknown::Option(name) => question("--", name, options_of(tool).iter().map(|option| option.names[0])),
        Unknown::TopicConfig(name) => question_about("", name, &topic_configs(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_resembles_another_gets_a_question() {
        let names =
            ["list", "max.bytes", "min.bytes", "partitions", "partition-size", "under-min-isr", "under-replicated"];
        for (word, expected) in [
            ("lst", Some("Did you mean --list?")),
            ("lsit", Some("Did you mean --list?")),
            ("partition", Some("Did you mean --partitions?")),
            ("mix.bytes", Some("Did you mean --max.bytes or --min.bytes?")),
            ("under", Some("Did you mean --under-min-isr or --under-replicated?")),
            ("replicated", Some("Did you mean --under-replicated?")),
            ("list", None),
            ("lost-it", None),
            ("m", None),
            ("", None),
        ] {
            assert_eq!(question("--", word, names).as_deref(), expected, "{word}");
        }
    }

    #[test]
    fn a_brokers_key_means_the_topic_config_that_inherits_it() {
        for (word, meant) in [
            ("log.retention.ms", "retention.ms"),
            ("retention.hours", "retention.ms"),
            ("message.max.bytes", "max.message.bytes"),
        ] {
            assert_eq!(topic_configs(word), [meant]);
        }
        assert!(TOPIC_CONFIGS.iter().all(|config| topic_configs(config.name) == [config.name]));
    }
}
