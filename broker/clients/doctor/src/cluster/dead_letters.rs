//! Finds the share groups whose dead letters cannot be written.
//!
//! The leader of a partition reports blocked dead letters, but only after a consumer has fetched. The configs show most
//! causes at any time, also with Apache Kafka.

use std::collections::BTreeSet;

use milena_client::{
    Client, Error, GroupKind, ResponseError,
    activity::{Activity, BlockedLetters, Obstacle},
    configs::ResourceType,
    groups,
};

use super::{
    SHORT,
    configs::{self, Known},
    layout::Layout,
    within,
};
use crate::{
    kinds,
    report::{Finding, Kind, Observations, Report, tool, word},
};

const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const ENABLE: &str = "errors.deadletterqueue.group.enable";
const CONSENT: &str = "errors.deadletterqueue.group.enable=true";
pub(super) const BROKER_KEYS: &[&str] = &[PREFIX, AUTO_CREATE];

/// Marks a reason for an incomplete check that does not change the exit code, because most groups have no dead-letter
/// topic.
const MAY_NAME: &str = "may have a dead-letter topic";

/// The kind of problem, and a sentence about the topic.
type Cause = (Obstacle, String);

/// A share group whose configured topic cannot accept dead letters.
#[derive(Debug)]
pub(super) struct Unfit {
    group: String,
    topic: String,
    cause: Cause,
}

/// Reads the configs of the share groups and their topics. Reports only why the check is incomplete; [`judge`] creates
/// the findings.
pub(super) async fn examine(client: &mut Client, layout: &Layout, known: &Known, report: &mut Report) -> Vec<Unfit> {
    // The other checks report an unresponsive broker and a failure to list the groups.
    if layout.require_all_brokers().is_err() {
        return Vec::new();
    }
    let listed = within(SHORT, groups::list(client, &[], &[])).await.unwrap_or_default();
    let ids: BTreeSet<String> =
        listed.iter().filter(|it| GroupKind::of(it) == GroupKind::Share).map(|it| it.group_id.to_string()).collect();

    let (mut named, mut unfit, mut gaps) = (Vec::new(), Vec::new(), Vec::new());
    for (group, topic) in configs::values(client, ResourceType::Group, &ids, TOPIC_NAME).await {
        match topic {
            Ok(topic) if topic.is_empty() => {}
            Ok(topic) => named.push((group, topic)),
            Err(error) => gaps.push(format!("group {group} {MAY_NAME}: {error}")),
        }
    }

    let topics: BTreeSet<String> = named.iter().map(|(_, topic)| topic.clone()).collect();
    let enabled = configs::values(client, ResourceType::Topic, &topics, ENABLE).await;
    for (group, topic) in named {
        let Some(enable) = enabled.get(&topic) else { continue };
        match cause_of(&topic, enable.as_deref(), known.of_brokers(PREFIX), known.of_brokers(AUTO_CREATE)) {
            Ok(cause) => unfit.extend(cause.map(|cause| Unfit { group, topic, cause })),
            Err(error) => gaps.push(format!("topic {topic}: {error}")),
        }
    }
    if !topics.is_empty() || !gaps.is_empty() {
        report.add("dead-letters", Vec::new(), gaps);
        report.excuse(MAY_NAME);
    }
    unfit
}

/// Checks a topic in the same order as the broker. `enable` is the result of reading the topic's config. `prefix` and
/// `auto_create` are broker configs, which cause no finding if they are unknown.
fn cause_of<'a>(
    topic: &str,
    enable: Result<&str, &'a Error>,
    prefix: Option<&str>,
    auto_create: Option<&str>,
) -> Result<Option<Cause>, &'a Error> {
    if topic.starts_with("__") || enable.is_err_and(|error| error.is(ResponseError::InvalidTopicException)) {
        return Ok(Some((Obstacle::WrongName, "its name is invalid, or is reserved for internal topics".to_owned())));
    }
    if let Some(prefix) = prefix.map(str::trim).filter(|prefix| !topic.starts_with(*prefix)) {
        return Ok(Some((Obstacle::WrongName, format!("its name does not begin with {PREFIX}={prefix}"))));
    }
    let is_off = |value: &str| value.trim().eq_ignore_ascii_case("false");
    match enable {
        Ok(value) => Ok(is_off(value).then(|| (Obstacle::NotEnabled, format!("it does not have {CONSENT}")))),
        Err(error) if error.is(ResponseError::UnknownTopicOrPartition) => {
            Ok(auto_create.is_some_and(is_off).then(|| (Obstacle::Missing, "it does not exist".to_owned())))
        }
        Err(error) => Err(error),
    }
}

/// Reports the blocked dead letters, and then the causes that no broker has reported for their group.
pub(super) fn judge(brokers: &[(i32, Activity)], unfit: &[Unfit]) -> Vec<Finding> {
    let mut seen = Observations::default();
    let reported = || brokers.iter().flat_map(|(_, activity)| &activity.blocked_letters);
    for BlockedLetters { group, topic, partition, dead_letter_topic, count, obstacle, reason } in reported() {
        let (kind, command) = remedy(*obstacle, group, dead_letter_topic);
        let evidence = format!(
            "group {group} has {count} record(s) in {topic}-{partition} waiting to be written to {dead_letter_topic}: \
             {reason}"
        );
        seen.add(kind, evidence, [command]);
    }
    for Unfit { group, topic, cause: (obstacle, reason) } in unfit {
        if !reported().any(|blocked| blocked.group == *group && blocked.obstacle == *obstacle) {
            let (kind, command) = remedy(*obstacle, group, topic);
            seen.add(kind, format!("group {group} uses the dead-letter topic {topic}: {reason}"), [command]);
        }
    }
    seen.findings()
}

fn remedy(obstacle: Obstacle, group: &str, topic: &str) -> (&'static Kind, String) {
    let name = word(topic);
    match obstacle {
        Obstacle::Missing => {
            (&kinds::DEAD_LETTER_TOPIC_MISSING, tool("topics", format!("--create --topic {name} --config {CONSENT}")))
        }
        Obstacle::NotEnabled => {
            let options = format!("--entity-type topics --entity-name {name} --alter --add-config {CONSENT}");
            (&kinds::DEAD_LETTER_TOPIC_FORBIDDEN, tool("configs", options))
        }
        Obstacle::WrongName => {
            let change = "--alter --add-config errors.deadletterqueue.topic.name=TOPIC";
            let options = format!("--entity-type groups --entity-name {} {change}", word(group));
            (&kinds::DEAD_LETTER_TOPIC_FORBIDDEN, tool("configs", options))
        }
        Obstacle::Denied => {
            let options = format!("--add --allow-principal User:BROKER --operation Write --topic {name}");
            (&kinds::DEAD_LETTER_TOPIC_FORBIDDEN, tool("acls", options))
        }
        Obstacle::Failing => {
            (&kinds::DEAD_LETTER_TOPIC_UNWRITABLE, tool("topics", format!("--describe --topic {name}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_obstacle_has_its_finding_and_its_command() {
        for (obstacle, id, words) in [
            (Obstacle::Missing, "dead-letter-topic-missing", "--create --topic dlq.jobs"),
            (Obstacle::NotEnabled, "dead-letter-topic-forbidden", "topics --entity-name dlq.jobs"),
            (Obstacle::WrongName, "dead-letter-topic-forbidden", "groups --entity-name 'my workers'"),
            (Obstacle::Denied, "dead-letter-topic-forbidden", "Write --topic dlq.jobs"),
            (Obstacle::Failing, "dead-letter-topic-unwritable", "--describe --topic dlq.jobs"),
        ] {
            let (group, dead_letter_topic) = ("my workers".to_owned(), "dlq.jobs".to_owned());
            let blocked_letters = vec![BlockedLetters { group, dead_letter_topic, obstacle, ..Default::default() }];
            let brokers = [(1, Activity::default()), (2, Activity { blocked_letters, ..Activity::default() })];
            let findings = judge(&brokers, &[]);
            assert_eq!((findings.len(), findings[0].id), (1, id));
            assert!(findings[0].commands[0].contains(words), "{:?}", findings[0].commands);
        }
    }

    #[test]
    fn the_configs_show_a_cause_only_if_it_is_certain() {
        let [missing, invalid, denied] = [
            ResponseError::UnknownTopicOrPartition,
            ResponseError::InvalidTopicException,
            ResponseError::TopicAuthorizationFailed,
        ]
        .map(|code| Error::new(code, None));
        let (prefix, off) = (Some("dlq."), Some("false"));
        for (topic, enable, prefix, auto_create, expected) in [
            ("dlq.a", Ok("true"), prefix, off, Some(None)),
            ("dlq.a", Ok("false"), None, None, Some(Some(Obstacle::NotEnabled))),
            ("dlq.a", Err(&missing), prefix, off, Some(Some(Obstacle::Missing))),
            ("dlq.a", Err(&missing), prefix, Some("true"), Some(None)),
            ("a", Err(&missing), None, None, Some(None)),
            ("a", Ok("true"), Some(""), off, Some(None)),
            ("a", Err(&denied), prefix, off, Some(Some(Obstacle::WrongName))),
            ("__a", Ok("true"), Some(""), off, Some(Some(Obstacle::WrongName))),
            ("dlq.?", Err(&invalid), prefix, off, Some(Some(Obstacle::WrongName))),
            ("dlq.a", Err(&denied), prefix, off, None),
        ] {
            let found = cause_of(topic, enable, prefix, auto_create).ok().map(|cause| cause.map(|it| it.0));
            assert_eq!(found, expected, "{topic} {enable:?} {prefix:?} {auto_create:?}");
        }
    }

    #[test]
    fn a_cause_that_a_broker_reports_is_not_repeated() {
        let obstacle = Obstacle::Missing;
        let unfit = ["a", "b"].map(|group| Unfit {
            group: group.to_owned(),
            topic: "dlq.x".to_owned(),
            cause: (obstacle, "no".to_owned()),
        });
        let blocked_letters = vec![BlockedLetters { group: "a".to_owned(), obstacle, ..Default::default() }];
        let findings = judge(&[(1, Activity { blocked_letters, ..Activity::default() })], &unfit);
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].evidence[1..], ["group b uses the dead-letter topic dlq.x: no"]);
        assert_eq!(judge(&[], &unfit)[0].evidence.len(), 2);
    }
}
