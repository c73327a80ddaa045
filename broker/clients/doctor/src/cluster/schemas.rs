//! Checks what the schema registries in the brokers report.

use std::collections::BTreeSet;

use milena_client::activity::Activity;

use crate::{
    kinds::schemas as kinds,
    report::{Finding, Observations},
};

pub(super) fn judge(brokers: &[(i32, Activity)]) -> Vec<Finding> {
    let (mut seen, mut listed) = (Observations::default(), BTreeSet::new());
    for (id, activity) in brokers {
        let Some(registry) = &activity.schema_registry else { continue };
        let some = |count: usize, what: &str| (count > 0).then(|| format!("{count} {what}"));
        let (stored, limit) = (registry.stored_bytes, registry.stored_bytes_max);
        for (kind, evidence) in [
            (&kinds::REGISTRY_UNAVAILABLE, registry.failure.clone()),
            (&kinds::REGISTRY_TOPIC_UNFIT, registry.unfitness.clone()),
            (&kinds::REGISTRY_LOST_IDS, registry.lost_ids.clone()),
            (&kinds::REGISTRY_FULL, (stored > limit / 10 * 9).then(|| format!("{stored} of {limit} bytes"))),
            (&kinds::REGISTRY_CONFLICTS, some(registry.conflicts, "ids")),
            (&kinds::REGISTRY_BAD_RECORDS, some(registry.bad_records, "records")),
            (&kinds::REGISTRY_UNKNOWN_KEYS, some(registry.unknown_keys, "records")),
            (&kinds::REGISTRY_READ_ONLY, registry.other_writer.clone()),
        ] {
            if let Some(evidence) = evidence {
                seen.add(kind, format!("broker {id}: {evidence}"), []);
            }
        }
        // All brokers read one topic, so each line appears once.
        for (kind, lines) in [
            (&kinds::REGISTRY_SHARED_GUIDS, &registry.shared_guids),
            (&kinds::REGISTRY_UNLOADABLE, &registry.unloadable),
        ] {
            for line in lines.iter().filter(|line| listed.insert(*line)) {
                seen.add(kind, line.clone(), []);
            }
        }
    }
    seen.findings()
}

#[cfg(test)]
mod tests {
    use milena_client::activity::SchemaRegistry;

    use super::*;
    use crate::report::ids;

    #[test]
    fn only_a_registry_with_a_problem_has_findings() {
        let check = |schema_registry| ids(&judge(&[(1, Activity { schema_registry, ..Activity::default() })]));
        let healthy = SchemaRegistry { is_loaded: true, subjects: 2, schemas: 3, ..SchemaRegistry::default() };
        assert_eq!(check(None), [""; 0]);
        assert_eq!(check(Some(healthy.clone())), [""; 0]);
        let full = SchemaRegistry { stored_bytes: 91, stored_bytes_max: 100, ..healthy.clone() };
        assert_eq!(check(Some(full)), ["registry-full"]);
        let unfit = SchemaRegistry { unfitness: Some("delete".to_owned()), unknown_keys: 1, ..healthy };
        assert_eq!(check(Some(unfit)), ["registry-topic-unfit", "registry-unknown-keys"]);
    }
}
