//! Finds the share groups whose dead letters cannot be written. The leaders of their partitions report them.

use milena_client::activity::{Activity, BlockedLetters, Obstacle};

use crate::{
    kinds,
    report::{Finding, Observations, tool, word},
};

const CONSENT: &str = "errors.deadletterqueue.group.enable=true";

pub(super) fn judge(brokers: &[(i32, Activity)]) -> Vec<Finding> {
    let mut seen = Observations::default();
    for blocked in brokers.iter().flat_map(|(_, activity)| &activity.blocked_letters) {
        let BlockedLetters { group, topic, partition, dead_letter_topic, count, obstacle, reason } = blocked;
        let name = word(dead_letter_topic);
        let (kind, command) = match obstacle {
            Obstacle::Missing => (
                &kinds::DEAD_LETTER_TOPIC_MISSING,
                tool("topics", format!("--create --topic {name} --config {CONSENT}")),
            ),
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
        };
        let evidence =
            format!("group {group} has {count} in {topic}-{partition} waiting for {dead_letter_topic}: {reason}");
        seen.add(kind, evidence, [command]);
    }
    seen.findings()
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
            let findings = judge(&[(1, Activity::default()), (2, Activity { blocked_letters, ..Activity::default() })]);
            assert_eq!((findings.len(), findings[0].id), (1, id));
            assert!(findings[0].commands[0].contains(words), "{:?}", findings[0].commands);
        }
    }
}
