//! `--delete` and `--delete-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::list_groups_response::ListedGroup;
use milena_client::{Client, Error, GroupKind, TopicPartition, groups};

use super::{error_text, failed, reset};
use crate::shell::{End, Shell};

/// Stands for the partitions of a topic that cannot be described.
const WHOLE_TOPIC: i32 = -1;

/// The result for each group.
pub(crate) type Outcomes = BTreeMap<String, Result<(), Error>>;

/// Deletes groups. DeleteGroups accepts every kind of group, so the tools for share and streams groups check the kind
/// first.
pub(crate) async fn delete(client: &mut Client, kind: GroupKind, ids: Vec<String>) -> Result<Outcomes, End> {
    let listed = if kind == GroupKind::Consumer { None } else { Some(super::list(client, kind, &[], &[]).await?) };
    let mut outcomes = Outcomes::new();
    for id in BTreeSet::from_iter(ids) {
        let outcome = match listed.as_ref().and_then(|listed| obstacle(kind, &id, listed)) {
            Some(error) => Err(error),
            None => client.operation("deleteConsumerGroups", async |client| groups::delete(client, &id).await).await,
        };
        outcomes.insert(id, outcome);
    }
    Ok(outcomes)
}

fn obstacle(kind: GroupKind, id: &str, listed: &[ListedGroup]) -> Option<Error> {
    let (name, class, absent) = match kind {
        GroupKind::Share => {
            ("Share", "org.apache.kafka.common.errors.GroupIdNotFoundException", "is not a share group")
        }
        _ => ("Streams", "java.lang.IllegalArgumentException", "does not exist or is not a streams group"),
    };
    match listed.iter().find(|group| **group.group_id == *id).map(|group| &*group.group_state) {
        None => Some(Error::of_class(class, format!("Group '{id}' {absent}."))),
        Some("Empty") => None,
        Some("Dead") => Some(Error::of_class(
            "java.lang.IllegalStateException",
            format!("{name} group '{id}' group state is DEAD."),
        )),
        Some(_) => Some(Error::local("GroupNotEmptyException", format!("{name} group '{id}' is not EMPTY."))),
    }
}

pub(crate) fn summary(kind: GroupKind, outcomes: &Outcomes) -> String {
    let (name, stop) = (kind.name(), if kind == GroupKind::Streams { "." } else { "" });
    let deleted = outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(group, _)| format!("'{group}'"));
    let deleted = deleted.collect::<Vec<_>>().join(", ");
    let error = |(group, outcome): (&String, &Result<(), Error>)| {
        let error = outcome.as_ref().err()?;
        Some(format!("* Group '{group}' could not be deleted due to: {}", error.with_class()))
    };
    let errors: Vec<String> = outcomes.iter().filter_map(error).collect();
    if errors.is_empty() {
        return format!("Deletion of requested {name} groups ({deleted}) was successful.");
    }
    let rest = if deleted.is_empty() {
        String::new()
    } else {
        format!("\n\nThese {name} groups were deleted successfully: {deleted}{stop}")
    };
    format!("{}\n{}{rest}", error_text(&format!("Deletion of some {name} groups failed:")), errors.join("\n"))
}

/// Deletes committed offsets. Each of `topics` is `topic` or `topic:0,1`.
pub(crate) async fn delete_offsets(
    client: &mut Client,
    kind: GroupKind,
    group: &str,
    topics: &[&str],
    shell: &mut Shell,
) -> Result<(), End> {
    let (mut partitions, mut unknown) = (BTreeSet::new(), Vec::new());
    for topic in topics {
        if let Some(listed) = reset::listed(topic) {
            partitions.extend(listed.map_err(|error| failed(kind, &error.with_class()))?);
            continue;
        }
        match reset::partitions(client, &[topic]).await {
            Ok(all) => partitions.extend(all),
            Err(error) => unknown.push((TopicPartition::new(topic, WHOLE_TOPIC), Err(error))),
        }
    }

    let attempt = async |client: &mut Client| groups::delete_offsets(client, group, &partitions).await;
    let (mut outcomes, refused) = match client.operation("deleteConsumerGroupOffsets", attempt).await {
        Ok(outcomes) => (outcomes, None),
        Err(error) => (partitions.iter().map(|it| (it.clone(), Err(error.clone()))).collect(), Some(error)),
    };
    outcomes.extend(unknown);
    shell.say(offset_deletion(group, &outcomes, refused.as_ref()));
    Ok(())
}

fn offset_deletion(
    group: &str,
    outcomes: &BTreeMap<TopicPartition, Result<(), Error>>,
    refused: Option<&Error>,
) -> String {
    let head = match refused {
        Some(error) => error_text(&error.message),
        None if outcomes.iter().all(|(partition, outcome)| outcome.is_ok() || partition.partition == WHOLE_TOPIC) => {
            format!("Request succeeded for deleting offsets from group {group}.")
        }
        None => error_text("Encountered some partition-level error, see the follow-up details."),
    };
    let width = outcomes.keys().map(|partition| partition.topic.len()).max().unwrap_or_default().max(15);
    let line = |topic: &str, partition: &str, status: &str| format!("\n{topic:<width$} {partition:<10} {status:<15}");
    let rows = outcomes.iter().map(|(partition, outcome)| {
        let status = outcome
            .as_ref()
            .map_or_else(|error| format!("Error: {}", error.with_class()), |()| "Successful".to_owned());
        let index = if partition.partition == WHOLE_TOPIC { "-".to_owned() } else { partition.partition.to_string() };
        line(&partition.topic, &index, &status)
    });
    format!("{head}\n{}{}", line("TOPIC", "PARTITION", "STATUS"), rows.collect::<String>())
}

#[cfg(test)]
mod tests {
    use milena_client::ResponseError;

    use super::*;

    #[test]
    fn deletion_names_what_failed_and_what_did_not() {
        let mut outcomes = BTreeMap::from([("a".to_owned(), Ok(()))]);
        assert_eq!(
            summary(GroupKind::Consumer, &outcomes),
            "Deletion of requested consumer groups ('a') was successful."
        );
        outcomes.insert("b".to_owned(), Err(Error::new(ResponseError::NonEmptyGroup, None)));
        assert_eq!(
            summary(GroupKind::Consumer, &outcomes),
            "\nError: Deletion of some consumer groups failed:\n\
             * Group 'b' could not be deleted due to: \
             org.apache.kafka.common.errors.GroupNotEmptyException: The group is not empty.\n\n\
             These consumer groups were deleted successfully: 'a'"
        );
    }

    #[test]
    fn offsets_that_were_deleted_are_listed() {
        let outcomes = BTreeMap::from([(TopicPartition::new("a", 1), Ok(()))]);
        assert_eq!(
            offset_deletion("g", &outcomes, None),
            "Request succeeded for deleting offsets from group g.\n\n\
             TOPIC           PARTITION  STATUS         \na               1          Successful     "
        );
    }
}
