//! `kafka-consumer-groups.sh` (`org.apache.kafka.tools.consumer.group.ConsumerGroupCommand`).
//!
//! What brokers refuse is told on standard output, and the exit code stays 0, as with Kafka's tool.

mod describe;
mod reset;

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{
    DeleteGroupsRequest, OffsetDeleteRequest,
    list_groups_response::ListedGroup,
    offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
};
use milena_client::{
    Client, Coordinated, Error, To, TopicPartition, by_topic, check,
    groups::{GROUP_TYPES, list},
    text, topic_name,
};
use regex::Regex;

use crate::{
    java,
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, NEW_CONSUMER, Opt, Options, flag, optional, value},
    shell::{End, Shell},
};

const OPTIONS: [Opt; 30] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    NEW_CONSUMER,
    flag(&["list"], "List all consumer groups."),
    flag(&["describe"], "Show a group's offsets and lag; or its members, or its state."),
    flag(&["delete"], "Delete groups without members, with their offsets."),
    flag(&["delete-offsets"], "Delete a group's offsets of some topics."),
    flag(&["reset-offsets"], "Set a group's offsets; only with --execute are they changed."),
    value(&["validate-regex"], "regex", "Check whether consumers can subscribe to this pattern."),
    value(&["group"], "group", "The group. May be repeated, except to delete offsets."),
    flag(&["all-groups"], "All consumer groups."),
    value(&["topic"], "topic", "A topic, or some of its partitions as in topic1:0,1,2. May be repeated."),
    flag(&["all-topics"], "reset-offsets: all topics that the group has offsets for."),
    value(&["timeout"], "ms", "How long an operation may take; 30000 by default."),
    flag(&["members"], "describe: the members of the group."),
    flag(&["offsets"], "describe: offsets and lag (the default)."),
    optional(
        &["state"],
        "state,…",
        "describe: the state of the group. list: show states, or only groups in these states.",
    ),
    optional(&["type"], "type,…", "list: show types, or only groups of these types (classic, consumer)."),
    flag(&["verbose"], "describe: show more."),
    flag(&["dry-run"], "reset-offsets: only show the new offsets (the default)."),
    flag(&["execute"], "reset-offsets: change the offsets."),
    flag(&["export"], "reset-offsets: print the new offsets as CSV."),
    value(&["to-offset"], "offset", "Reset to this offset."),
    value(&["from-file"], "file", "Reset to the offsets in this CSV file."),
    value(&["to-datetime"], "YYYY-MM-DDThh:mm:ss.sss", "Reset to the first offset since this time (UTC)."),
    value(&["by-duration"], "PnDTnHnMnS", "Reset to the first offset since so long ago."),
    flag(&["to-earliest"], "Reset to the first offset."),
    flag(&["to-latest"], "Reset to the end."),
    flag(&["to-current"], "Keep the committed offsets; those that lack one get the end."),
    value(&["shift-by"], "number", "Move the committed offsets by so many records, back if negative."),
];

/// Stands for the partitions of a topic that cannot be described.
const WHOLE_TOPIC: i32 = -1;

const ACTIONS: [&str; 6] = ["list", "describe", "delete", "reset-offsets", "delete-offsets", "validate-regex"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to list all consumer groups, describe a consumer group, delete consumer group info, or \
                   reset consumer group offsets.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    let Some(action) = options.only_one_of(&ACTIONS) else {
        let actions = ACTIONS.map(|action| format!("--{action}")).join(", ");
        return Err(options.usage(format!("Command must include exactly one action: {actions}")));
    };
    if let Some(pattern) = options.value("validate-regex")? {
        shell.say(match Regex::new(pattern) {
            Ok(_) => format!("The regular expression `{pattern}` is valid."),
            Err(error) => format!("The regular expression `{pattern}` is invalid: {error}."),
        });
        return Ok(());
    }
    options.required("bootstrap-server")?;
    check_options(&options, action)?;
    let mut client = shell.client(&options)?;
    client.set_operation_timeout(options.parsed("timeout")?.unwrap_or(30_000));
    match action {
        "list" => list_groups(&mut client, &options, shell).await,
        "describe" => describe::run(&mut client, &options, shell).await,
        "delete" => delete(&mut client, &options, shell).await,
        "reset-offsets" => reset::run(&mut client, &options, shell).await,
        _ => delete_offsets(&mut client, &options, shell).await,
    }
}

fn check_options(options: &Options, action: &str) -> Result<(), End> {
    let has_groups = options.has("group") || options.has("all-groups");
    if ["describe", "delete", "reset-offsets"].contains(&action) && !has_groups {
        return Err(options.usage(format!("Option [{action}] takes one of these options: [group], [all-groups]")));
    }
    if action == "describe" {
        let views = ["members", "offsets", "state"].into_iter().filter(|view| options.has(view)).count();
        if views > 1 {
            let message = "Option [describe] takes at most one of these options: [members], [offsets], [state]";
            return Err(options.usage(message));
        }
        if options.value("state")?.is_some() {
            return Err(options.usage("Option [describe] does not take a value for [state]"));
        }
    }
    if action == "delete" && options.has("topic") {
        let message = "The consumer does not support topic-specific offset deletion from a consumer group.";
        return Err(options.usage(message));
    }
    if action == "delete-offsets" && !(options.has("group") && options.has("topic")) {
        return Err(options.usage("Option [delete-offsets] takes the following options: [group], [topic]"));
    }
    options.excludes("group", &["all-groups", "list"])?;
    options.excludes("topic", &["list", "describe"])
}

/// What Kafka's tool prints for an error of a broker, before it ends well.
fn failed(error: Error) -> End {
    End::said(error_text(&format!("Executing consumer group command failed due to {}", error.with_class())))
}

fn error_text(message: &str) -> String {
    format!("\nError: {message}")
}

/// States of consumer groups.
const STATES: [&str; 7] =
    ["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty", "Assigning", "Reconciling"];

/// The groups of `--group` or `--all-groups`.
async fn chosen(client: &mut Client, options: &Options) -> Result<Vec<String>, End> {
    if !options.has("all-groups") {
        return Ok(options.values("group").into_iter().map(str::to_owned).collect());
    }
    let groups = client.operation("listGroups", async |client| consumer_groups(client, &[], &[]).await).await;
    Ok(groups.map_err(failed)?.into_iter().map(|group| group.group_id.to_string()).collect())
}

async fn consumer_groups(client: &mut Client, states: &[&str], types: &[&str]) -> Result<Vec<ListedGroup>, Error> {
    let mut groups = list(client, states, types).await?;
    groups.retain(|group| ["", "consumer"].contains(&&*group.protocol_type));
    Ok(groups)
}

async fn list_groups(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let states = known(options, "state", &STATES)?;
    let types = known(options, "type", &GROUP_TYPES[..2])?;
    let groups = client.operation("listGroups", async |client| consumer_groups(client, &states, &types).await);
    let groups = groups.await.map_err(failed)?;
    let (with_type, with_state) = (options.has("type"), options.has("state"));
    if with_type || with_state {
        shell.say(table(&groups, with_type, with_state));
    } else {
        for group in &groups {
            shell.say(&*group.group_id);
        }
    }
    Ok(())
}

/// The values of a list, spelled as brokers do.
fn known<'a>(options: &Options, option: &str, valid: &[&'a str]) -> Result<Vec<&'a str>, End> {
    let Some(list) = options.value(option)?.filter(|list| !list.is_empty()) else { return Ok(Vec::new()) };
    let known = |word: &str| valid.iter().find(|valid| valid.eq_ignore_ascii_case(word.trim())).copied();
    java::split(list, ',').map(known).collect::<Option<_>>().ok_or_else(|| {
        let what = if option == "type" { "types" } else { option };
        options.usage(format!("Invalid {what} list '{list}'. Valid {what} are: {}", valid.join(", ")))
    })
}

fn table(groups: &[ListedGroup], with_type: bool, with_state: bool) -> String {
    let width = groups.iter().map(|group| group.group_id.len()).max().unwrap_or_default().max(15) + 10;
    let line = |id: &str, kind: &str, state: &str| {
        let kind = if with_type { format!(" {kind:<20}") } else { String::new() };
        let state = if with_state { format!(" {state:<20}") } else { String::new() };
        format!("{id:<width$}{kind}{state}")
    };
    let kind = |group: &ListedGroup| {
        let kind = GROUP_TYPES.into_iter().find(|kind| kind.eq_ignore_ascii_case(&group.group_type));
        kind.unwrap_or("Unknown")
    };
    let rows = groups.iter().map(|group| line(&group.group_id, kind(group), &group.group_state));
    std::iter::once(line("GROUP", "TYPE", "STATE")).chain(rows).collect::<Vec<_>>().join("\n")
}

async fn delete(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let mut outcomes = BTreeMap::new();
    for group in BTreeSet::from_iter(chosen(client, options).await?) {
        let deleted = client.operation("deleteConsumerGroups", async |client| {
            let coordinator = client.coordinator(Coordinated::Group, &group).await?;
            let request = DeleteGroupsRequest::default().with_groups_names(vec![text(&group).into()]);
            let answer = client.ask(To::Node(coordinator), |_| request).await?;
            answer.results.iter().try_for_each(|row| check(row.error_code, None))
        });
        let deleted = deleted.await;
        outcomes.insert(group, deleted);
    }
    shell.say(deletion(&outcomes));
    Ok(())
}

fn deletion(outcomes: &BTreeMap<String, Result<(), Error>>) -> String {
    let deleted = outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(group, _)| format!("'{group}'"));
    let deleted = deleted.collect::<Vec<_>>().join(", ");
    let error = |(group, outcome): (&String, &Result<(), Error>)| {
        let error = outcome.as_ref().err()?;
        Some(format!("* Group '{group}' could not be deleted due to: {}", error.with_class()))
    };
    let errors: Vec<String> = outcomes.iter().filter_map(error).collect();
    if errors.is_empty() {
        return format!("Deletion of requested consumer groups ({deleted}) was successful.");
    }
    let rest = if deleted.is_empty() {
        String::new()
    } else {
        format!("\n\nThese consumer groups were deleted successfully: {deleted}")
    };
    format!("{}\n{}{rest}", error_text("Deletion of some consumer groups failed:"), errors.join("\n"))
}

async fn delete_offsets(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let group = options.required("group")?;
    let (mut partitions, mut unknown) = (BTreeSet::new(), Vec::new());
    for topic in options.values("topic") {
        if let Some(listed) = reset::listed(topic) {
            partitions.extend(listed.map_err(failed)?);
            continue;
        }
        match client.operation("describeTopics", async |client| reset::partitions(client, &[topic]).await).await {
            Ok(all) => partitions.extend(all),
            Err(error) => unknown.push((TopicPartition::new(topic, WHOLE_TOPIC), Err(error))),
        }
    }
    let answer = client.operation("deleteConsumerGroupOffsets", async |client| {
        let coordinator = client.coordinator(Coordinated::Group, group).await?;
        let topic = |(name, partitions): (&str, Vec<(i32, ())>)| {
            let row = |(index, ())| OffsetDeleteRequestPartition::default().with_partition_index(index);
            let partitions = partitions.into_iter().map(row).collect();
            OffsetDeleteRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        };
        let topics = by_topic(partitions.iter().map(|partition| (partition, ())));
        let request = OffsetDeleteRequest::default()
            .with_group_id(text(group).into())
            .with_topics(topics.into_iter().map(topic).collect());
        let answer = client.ask(To::Node(coordinator), |_| request).await?;
        check(answer.error_code, None)?;
        let rows = answer.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|row| (TopicPartition::new(&topic.name, row.partition_index), check(row.error_code, None)))
        });
        Ok(rows.collect::<BTreeMap<_, _>>())
    });
    let (mut outcomes, refused) = match answer.await {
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
        None if outcomes.iter().all(|(row, outcome)| outcome.is_ok() || row.partition == WHOLE_TOPIC) => {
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
    use super::*;

    #[test]
    fn deletion_names_what_failed_and_what_did_not() {
        let mut outcomes = BTreeMap::from([("a".to_owned(), Ok(()))]);
        assert_eq!(deletion(&outcomes), "Deletion of requested consumer groups ('a') was successful.");
        outcomes.insert("b".to_owned(), Err(Error::new(68, None)));
        assert_eq!(
            deletion(&outcomes),
            "\nError: Deletion of some consumer groups failed:\n\
             * Group 'b' could not be deleted due to: \
             org.apache.kafka.common.errors.GroupNotEmptyException: The group is not empty.\n\n\
             These consumer groups were deleted successfully: 'a'"
        );
    }

    #[test]
    fn groups_are_listed_with_type_and_state() {
        let group = ListedGroup::default().with_group_id(text("a").into()).with_group_type(text("classic"));
        let groups = [group.with_group_state(text("Stable"))];
        assert_eq!(
            table(&groups, true, true),
            "GROUP                     TYPE                 STATE               \n\
             a                         Classic              Stable              "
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

    #[test]
    fn states_are_read_as_kafka_reads_them() {
        crate::accepted::check("state", |list| {
            let states = known(&crate::accepted::options(&OPTIONS, "state", list), "state", &STATES).ok()?;
            Some(states.into_iter().map(str::to_owned).collect())
        });
    }
}
