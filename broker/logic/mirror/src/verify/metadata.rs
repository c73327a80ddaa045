//! Compares the configs, ACLs and group offsets of both clusters.

use std::collections::BTreeMap;

use milena_metadata::acl::{Acl, PatternType, ResourceType, WILDCARD};
use milena_metadata::topic_config::SCHEMA_VALIDATION_SWITCHES;

use super::Finding;
use crate::acls::{self, TargetCluster};
use crate::api::State;
use crate::configs::{self, SourceConfig};
use crate::settings::Settings;
use crate::validation;

/// The effective configs of a topic, by name.
pub type Configs<'a> = BTreeMap<&'a str, SourceConfig<'a>>;

/// Whether the cleaner removes records of the topic.
pub fn is_compacted(configs: &Configs<'_>) -> bool {
    configs.get("cleanup.policy").is_some_and(|policy| policy.value.contains("compact"))
}

/// Compares the configs that a mirror copies. They may differ while the topic is not copied.
pub fn compare_configs(source: &Configs<'_>, copy: &Configs<'_>, settings: &Settings, state: State) -> Vec<Finding> {
    let wanted = match configs::copied(source, settings) {
        Ok(wanted) => wanted,
        Err(reason) => return vec![Finding::NotSeen(reason)],
    };
    let differences = |wanted: BTreeMap<String, String>| {
        wanted.into_iter().filter_map(|(key, wanted)| {
            let value = copy.get(key.as_str()).map_or("not set", |config| config.value);
            (value != wanted).then(|| format!("{key} is {value} here, and {wanted} at the source"))
        })
    };
    let finding = |must_be_equal: bool| if must_be_equal { Finding::Different } else { Finding::Note };
    let is_copied = matches!(state, State::Mirroring | State::Stopping);
    let mut findings: Vec<_> = differences(wanted).map(finding(is_copied)).collect();

    let of_validation = finding(is_copied && !settings.may_end_validation);
    match validation::copied(source, settings) {
        Ok(wanted) => findings.extend(differences(wanted).map(of_validation)),
        Err(reason) => findings.push(of_validation(reason)),
    }

    // The mirror removes no config, because the operator may have set it.
    let is_on = |configs: &Configs<'_>, key| configs.get(key).is_some_and(|config| config.value == "true");
    let only_here = SCHEMA_VALIDATION_SWITCHES.into_iter().filter(|key| is_on(copy, *key) && !is_on(source, *key));
    findings.extend(only_here.map(|key| Finding::Note(format!("only this cluster has {key}=true"))));
    findings
}

/// Compares the ACLs, except those that name a single topic which is not selected.
///
/// An ACL that only this cluster has may be the operator's, so it is a note.
pub fn compare_acls(
    source: &[Acl],
    here: &TargetCluster<'_>,
    settings: &Settings,
    is_selected: impl Fn(&str) -> bool,
) -> Vec<Finding> {
    let wanted = match acls::decide(source, settings, here) {
        Ok(wanted) => wanted.acls,
        Err(reason) => return vec![Finding::NotSeen(reason)],
    };
    let mut findings = Vec::new();
    for acl in wanted.iter().filter(|acl| !here.acls.contains(*acl) && single_topic(acl).is_none_or(&is_selected)) {
        findings.push(Finding::Different(format!("this cluster is missing {}", text(acl))));
    }
    for acl in here.acls.iter().copied().filter(|acl| !wanted.contains(*acl)) {
        if single_topic(acl).is_some_and(|topic| here.mirrored.contains(topic) && is_selected(topic)) {
            findings.push(Finding::Note(format!("the mirror does not copy {}, which this cluster has", text(acl))));
        }
    }
    findings
}

fn single_topic(acl: &Acl) -> Option<&str> {
    let is_literal = acl.resource_type == ResourceType::Topic && acl.pattern_type == PatternType::Literal;
    Some(&*acl.resource_name).filter(|name| is_literal && *name != WILDCARD)
}

fn text(acl: &Acl) -> String {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    format!("{permission} {operation} on {resource_type} {resource_name} ({pattern_type}) for {principal} from {host}")
}

/// Compares a group's offset in one partition. A mirror moves it only forwards, and not beyond the `end` of the copy.
pub fn offset_difference(source: i64, copy: Option<i64>, end: i64) -> Option<String> {
    match copy {
        Some(copy) if copy >= source.min(end) => None,
        Some(copy) => Some(format!("{copy} here, and {source} at the source")),
        None => Some(format!("missing here, and {source} at the source")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use milena_metadata::acl::{AclOperation, Permission};

    use super::*;

    fn topic(retention: &'static str, in_sync_min: &'static str) -> Configs<'static> {
        let pairs = [("cleanup.policy", "delete"), ("retention.ms", retention), ("min.insync.replicas", in_sync_min)];
        pairs.into_iter().map(|(key, value)| (key, SourceConfig { value, is_set: false })).collect()
    }

    #[test]
    fn only_copied_configs_must_be_equal() {
        let compare =
            |copy: Configs<'static>, state| compare_configs(&topic("9", "2"), &copy, &Settings::default(), state);
        let text = || "retention.ms is 7 here, and 9 at the source".to_owned();
        assert!(compare(topic("9", "1"), State::Mirroring).is_empty());
        assert_eq!(compare(topic("7", "2"), State::Mirroring), [Finding::Different(text())]);
        assert_eq!(compare(topic("7", "2"), State::Stopped), [Finding::Note(text())]);
    }

    #[test]
    fn a_missing_validation_differs_unless_it_may_end() {
        let (plain, mut validated) = (topic("9", "1"), topic("9", "1"));
        validated.insert(SCHEMA_VALIDATION_SWITCHES[1], SourceConfig { value: "true", is_set: true });
        let compare = |source, copy, may_end_validation: bool| {
            let settings =
                crate::settings::of_lines(&format!("mirror.schema.validation.force={may_end_validation}")).unwrap();
            compare_configs(source, copy, &settings, State::Mirroring)
        };
        let text = || "confluent.value.schema.validation is not set here, and true at the source".to_owned();
        assert!(compare(&validated, &plain, false).contains(&Finding::Different(text())));
        assert!(compare(&validated, &plain, true).contains(&Finding::Note(text())));
        assert!(matches!(compare(&plain, &validated, false)[..], [Finding::Note(_)]));
    }

    #[test]
    fn a_missing_acl_differs_unless_it_is_the_fence() {
        let acl = |permission| Acl {
            resource_type: ResourceType::Topic,
            resource_name: "t".into(),
            pattern_type: PatternType::Literal,
            principal: "User:*".into(),
            host: WILDCARD.into(),
            operation: AclOperation::Write,
            permission,
        };
        let (source, settings) = ([acl(Permission::Allow), acl(Permission::Deny)], Settings::default());
        let mut here = TargetCluster { mirrored: BTreeSet::from(["t"]), ..TargetCluster::default() };
        let missing = "this cluster is missing ALLOW WRITE on TOPIC t (LITERAL) for User:* from *".to_owned();
        assert_eq!(compare_acls(&source, &here, &settings, |_| true), [Finding::Different(missing)]);
        assert!(compare_acls(&source, &here, &settings, |_| false).is_empty());

        here.acls.insert(&source[0]);
        assert!(compare_acls(&source, &here, &settings, |_| true).is_empty());
        assert!(matches!(compare_acls(&[], &here, &settings, |_| true)[..], [Finding::Note(_)]));
    }

    #[test]
    fn an_offset_may_be_ahead_or_at_the_end_of_the_copy() {
        for (copy, end, is_equal) in
            [(Some(7), 9, true), (Some(8), 9, true), (Some(5), 5, true), (Some(6), 9, false), (None, 9, false)]
        {
            assert_eq!(offset_difference(7, copy, end).is_none(), is_equal, "{copy:?} of {end}");
        }
    }
}
