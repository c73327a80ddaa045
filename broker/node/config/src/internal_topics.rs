//! The replicas of the internal topics in a container whose variables do not tell how many brokers there are.

use std::collections::BTreeMap;

/// Kafka's default replication factor of the internal topics.
pub const REPLICAS_MAX: usize = 3;
/// The key for the replication factor of `__consumer_offsets`, which has no key for its min ISR.
pub const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";
/// The keys for the replication factor and the min ISR of the topics of transactions and share groups.
pub const STATE_TOPICS: [(&str, &str); 2] = [
    ("transaction.state.log.replication.factor", "transaction.state.log.min.isr"),
    ("share.coordinator.state.topic.replication.factor", "share.coordinator.state.topic.min.isr"),
];

/// The keys above whose values follow from the number of brokers when their topic is created.
#[derive(Debug, Clone, Default)]
pub struct FittedKeys(Vec<&'static str>);

impl FittedKeys {
    /// All keys that the user has not set.
    pub fn except(is_set: impl Fn(&str) -> bool) -> Self {
        let keys = STATE_TOPICS.into_iter().flat_map(<[&str; 2]>::from).chain([OFFSETS_FACTOR]);
        Self(keys.filter(|key| !is_set(key)).collect())
    }

    /// Whether no key depends on the number of brokers.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `config` with the values for this many brokers. A min ISR never exceeds a fitted factor.
    pub fn fit(&self, config: &BTreeMap<String, String>, brokers: usize) -> BTreeMap<String, String> {
        let (mut config, factor) = (config.clone(), brokers.clamp(1, REPLICAS_MAX));
        if self.0.contains(&OFFSETS_FACTOR) {
            config.insert(OFFSETS_FACTOR.to_owned(), factor.to_string());
        }

        for (factor_key, min_isr_key) in STATE_TOPICS.into_iter().filter(|(key, _)| self.0.contains(key)) {
            let chosen = config.get(min_isr_key).filter(|_| !self.0.contains(&min_isr_key));
            let min_isr = chosen.and_then(|value| value.trim().parse().ok()).unwrap_or(factor - 1);
            config.insert(min_isr_key.to_owned(), min_isr.clamp(1, factor).to_string());
            config.insert(factor_key.to_owned(), factor.to_string());
        }
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_keys_follow_the_number_of_brokers() {
        let (factor, min_isr) = STATE_TOPICS[0];
        for (brokers, set, expected) in [
            (1, None, ["1", "1", "1"]),
            (2, None, ["2", "2", "1"]),
            (3, None, ["3", "3", "2"]),
            (5, None, ["3", "3", "2"]),
            (1, Some((min_isr, "2")), ["1", "1", "1"]),
            (3, Some((min_isr, "1")), ["3", "3", "1"]),
            (3, Some((factor, "1")), ["3", "1", "1"]),
        ] {
            let mut config = crate::shipped::values();
            config.extend(set.map(|(key, value)| (key.to_owned(), value.to_owned())));
            let fitted = FittedKeys::except(|key| set.is_some_and(|(set, _)| set == key)).fit(&config, brokers);
            assert_eq!([OFFSETS_FACTOR, factor, min_isr].map(|key| &fitted[key]), expected, "{brokers}, {set:?}");
        }
    }
}
