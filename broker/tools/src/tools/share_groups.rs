//! `kafka-share-groups.sh` (`org.apache.kafka.tools.consumer.group.ShareGroupCommand`).
//!
//! What brokers refuse is told on standard output, and the exit code stays 0, as with Kafka's tool.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::{
    Client, Error, GroupKind, Node, TopicPartition,
    error::code,
    groups::{Group, Member},
    share_groups::{self, SharePosition},
};

use crate::{
    group_tools::{
        self, assignment, deletion, error_text, or_missing, requires_one_of,
        reset::{self, Offsets, Reset},
    },
    offsets_file::Plan,
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, optional, value},
    shell::{End, Shell},
    table::{columns, columns_without},
};

const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    flag(&["list"], "List all share groups."),
    flag(&["describe"], "Show a group's start offsets and lag; or its members, or its state."),
    flag(&["delete"], "Delete groups without members, with their state."),
    flag(&["delete-offsets"], "Delete a group's state of some topics."),
    flag(&["reset-offsets"], "Set a group's start offsets. It needs --dry-run or --execute."),
    value(&["group"], "group", "The group. May be repeated to describe or delete."),
    flag(&["all-groups"], "All share groups."),
    value(&["topic"], "topic", "A topic; to reset, also some of its partitions as in topic1:0,1,2. May be repeated."),
    flag(&["all-topics"], "reset-offsets: all topics that the group has state for."),
    value(&["timeout"], "ms", "How long an operation may take; 30000 by default."),
    flag(&["members"], "describe: the members of the group."),
    flag(&["offsets"], "describe: start offsets and lag (the default)."),
    optional(&["state"], "state,…", "describe: the state of the group. list: show states, or only groups in these states."),
    flag(&["verbose"], "describe: also show epochs."),
    flag(&["dry-run"], "reset-offsets: only show the new offsets."),
    flag(&["execute"], "reset-offsets: change the offsets."),
    value(&["to-datetime"], "YYYY-MM-DDThh:mm:ss.sss", "Reset to the first offset since this time (UTC)."),
    flag(&["to-earliest"], "Reset to the first offset."),
    flag(&["to-latest"], "Reset to the end."),
];

const KIND: GroupKind = GroupKind::Share;
const ACTIONS: [&str; 5] = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
const PLACES: [&str; 3] = ["to-datetime", "to-earliest", "to-latest"];
const STATES: [&str; 3] = ["Stable", "Dead", "Empty"];

type Positions = BTreeMap<TopicPartition, SharePosition>;

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let options = Options::parse("This tool helps to list, describe, reset and delete share groups.", OPTIONS, arguments)?;
    check_options(&options)?;
    let Some(action) = options.only_one_of(&ACTIONS) else {
        return Err(options.usage(format!("Command must include exactly one action: --{}.", ACTIONS.join(", --"))));
    };

    let client = &mut group_tools::client(&options, shell)?;
    match action {
        "list" => group_tools::print_list(client, KIND, &STATES, &options, shell).await,
        "describe" => describe(client, &options, shell).await,
        "delete" => {
            let groups = group_tools::chosen(client, KIND, &options).await?;
            shell.say(deletion::summary(KIND, &deletion::delete(client, KIND, groups).await?));
            Ok(())
        }
        "reset-offsets" => reset_offsets(client, &options, shell).await,
        _ => delete_offsets(client, &options, shell).await,
    }
}

fn check_options(options: &Options) -> Result<(), End> {
    group_tools::check_available(options)?;
    options.required("bootstrap-server")?;
    requires_one_of(options, "describe", &["all-groups", "group"])?;
    group_tools::check_views(options)?;

    let has = |name| options.has(name);
    for (action, is_wrong, rule) in [
        ("delete", !has("group") && !has("all-groups"), "takes the options [group] or [all-groups]"),
        ("delete", has("group") && has("all-groups"), "takes either [group] or [all-groups], not both."),
        ("delete", has("topic"), "does not take the option: [topic]"),
        ("delete-offsets", !has("group") || !has("topic"), "takes the following options: [group], [topic]"),
        ("reset-offsets", has("execute") && has("dry-run"), "only accepts one of [execute] and [dry-run]"),
        ("reset-offsets", !has("execute") && !has("dry-run"), "takes the option: [execute] or [dry-run]"),
        ("reset-offsets", !has("group"), "takes the option: [group]"),
    ] {
        if has(action) && is_wrong {
            return Err(options.usage(format!("Option [{action}] {rule}")));
        }
    }

    requires_one_of(options, "reset-offsets", &["all-topics", "topic"])?;
    requires_one_of(options, "reset-offsets", &PLACES)?;
    reset::check_places(options, &PLACES)?;
    options.excludes("group", &["all-groups", "list"])?;
    options.excludes("topic", &["list", "describe"])
}

fn failed(error: Error) -> End {
    group_tools::failed(KIND, &error.with_class())
}

async fn positions(client: &mut Client, group: &str) -> Result<Positions, Error> {
    client.operation("describeShareGroupOffsets", async |client| share_groups::positions(client, group).await).await
}

async fn describe(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let mut groups = Vec::new();
    for id in BTreeSet::from_iter(group_tools::chosen(client, KIND, options).await?) {
        groups.push(group_tools::describe(client, KIND, &id).await.map_err(failed)?);
    }

    let hidden: &[&str] =
        if options.has("verbose") { &[] } else { &["LEADER-EPOCH", "MEMBER-EPOCH", "GROUP-EPOCH", "ASSIGNMENT-EPOCH"] };
    for group in &groups {
        let id = &group.id;
        if !options.has("members") && !options.has("state") {
            shell.say(offsets_table(id, &positions(client, id).await.map_err(failed)?, hidden));
            continue;
        }

        match &*group.state {
            "Dead" => shell.say(error_text(&format!("Share group '{id}' does not exist."))),
            "Empty" => shell.complain(format_args!("\nShare group '{id}' has no active members.")),
            _ => {}
        }
        if options.has("state") {
            let coordinator = group_tools::node(client, group.coordinator).await.map_err(failed)?;
            shell.say(state_table(group, coordinator.as_ref(), hidden));
        } else if !group.members.is_empty() {
            shell.say(members_table(group, hidden));
        }
    }
    Ok(())
}

fn offsets_table(group: &str, positions: &Positions, hidden: &[&str]) -> String {
    if positions.is_empty() {
        return format!("\nShare group '{group}' has no offset information.");
    }

    let headers = [("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("LEADER-EPOCH", 13), ("START-OFFSET", 13), ("LAG", 0)];
    let rows = positions.iter().map(|(partition, SharePosition { start, lag })| {
        let (epoch, offset) = (or_missing(start.and_then(|it| it.leader_epoch)), or_missing(start.map(|it| it.offset)));
        vec![group.to_owned(), partition.topic.clone(), partition.partition.to_string(), epoch, offset, or_missing(*lag)]
    });
    format!("\n{}", columns_without(hidden, &headers, rows))
}

fn state_table(group: &Group, coordinator: Option<&Node>, hidden: &[&str]) -> String {
    let headers =
        [("GROUP", 15), ("COORDINATOR (ID)", 25), ("STATE", 15), ("GROUP-EPOCH", 12), ("ASSIGNMENT-EPOCH", 17), ("#MEMBERS", 0)];
    format!("\n{}", columns_without(hidden, &headers, [group_tools::state_row(group, coordinator, "  ")]))
}

fn members_table(group: &Group, hidden: &[&str]) -> String {
    let headers = [
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", 12),
        ("MEMBER-EPOCH", 13),
        ("ASSIGNMENT", 0),
    ];
    let mut members: Vec<&Member> = group.members.iter().collect();
    members.sort_by_key(|member| &member.id);
    let rows = members.into_iter().map(|Member { id, host, client_id, partitions, target, .. }| {
        let (count, epoch) = (partitions.len().to_string(), or_missing(target.as_ref().map(|(epoch, _)| epoch)));
        vec![group.id.clone(), id.clone(), host.clone(), client_id.clone(), count, epoch, assignment(partitions)]
    });
    format!("\n{}", columns_without(hidden, &headers, rows))
}

async fn reset_offsets(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let (group, topics) = (options.required("group")?, options.values("topic"));
    let reset = Reset { kind: KIND, options, place: reset::place(options, &PLACES, &[])? };
    match group_tools::describe(client, KIND, group).await {
        Ok(described) if !["Empty", "Dead"].contains(&&*described.state) => {
            return Err(End::failed(format!("Share group '{group}' is not empty.")));
        }
        Err(error) if !error.is(code::GROUP_ID_NOT_FOUND) => return Err(error.into()),
        _ => {}
    }

    let wanted = if topics.is_empty() {
        all_partitions(client, group).await
    } else {
        reset::partitions(client, &topics).await
    };
    let wanted = wanted.map_err(|error| group_tools::failed(KIND, &error.message))?;
    let offsets = reset.apply(client, group, wanted, &Offsets::new(), shell).await?;
    shell.say(reset::table(&Plan::from([(group.to_owned(), offsets)])));
    Ok(())
}

/// Unlike Kafka's tool, it includes partitions without state. Otherwise an added partition would deliver its whole backlog.
async fn all_partitions(client: &mut Client, group: &str) -> Result<BTreeSet<TopicPartition>, Error> {
    let topics: BTreeSet<String> = positions(client, group).await?.into_keys().map(|partition| partition.topic).collect();
    if topics.is_empty() {
        return Ok(BTreeSet::new());
    }
    reset::partitions(client, &topics.iter().map(String::as_str).collect::<Vec<_>>()).await
}

async fn delete_offsets(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let (group, topics) = (options.required("group")?, Vec::from_iter(BTreeSet::from_iter(options.values("topic"))));
    let deleted =
        client.operation("deleteShareGroupOffsets", async |client| share_groups::delete_offsets(client, group, &topics).await);
    let outcomes = deleted.await.unwrap_or_else(|error| {
        shell.say(error_text(&error.message));
        topics.iter().map(|topic| ((*topic).to_owned(), Err(error.clone()))).collect()
    });

    let status = |outcome: Result<(), Error>| outcome.map_or_else(|error| format!("Error: {error}"), |()| "Successful".to_owned());
    let rows = outcomes.into_iter().map(|(topic, outcome)| vec![topic, status(outcome)]);
    shell.say(format_args!("\n{}", columns(&[("TOPIC", 15), ("STATUS", 0)], rows)));
    Ok(())
}
