//! The names that Kafka Streams gives to the internal topics of an application.

/// The kinds of internal topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamsTopic {
    /// Streams deletes its records as soon as it has read them. The topics of a foreign-key join are among these.
    Repartition,
    /// It has the content of a state store.
    Changelog,
}

impl StreamsTopic {
    /// The kind that a name shows. The name also begins with the `application.id` and a dash, which this does not check.
    #[must_use]
    pub fn of(topic: &str) -> Option<Self> {
        const ENDINGS: [&str; 3] = ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
        const JOINS: [&str; 2] = ["-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION", "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE"];
        if topic.ends_with("-changelog") {
            return Some(Self::Changelog);
        }

        let numbered = topic.strip_suffix("-topic").and_then(|name| name.rsplit_once('-'));
        let is_of_a_join = numbered
            .is_some_and(|(name, number)| number.parse::<u64>().is_ok() && JOINS.iter().any(|it| name.ends_with(it)));
        (is_of_a_join || ENDINGS.iter().any(|it| topic.ends_with(it))).then_some(Self::Repartition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_name_shows_the_kind() {
        for (topic, kind) in [
            ("app-counts-changelog", Some(StreamsTopic::Changelog)),
            ("app-counts-repartition", Some(StreamsTopic::Repartition)),
            ("app-join-subscription-response-topic", Some(StreamsTopic::Repartition)),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0006-topic", Some(StreamsTopic::Repartition)),
            ("app-14-topic", None),
            ("changelog", None),
        ] {
            assert_eq!(StreamsTopic::of(topic), kind, "{topic}");
        }
    }
}
