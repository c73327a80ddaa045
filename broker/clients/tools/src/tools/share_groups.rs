//! `kafka-share-groups.sh` (`org.apache.kafka.tools.consumer.group.ShareGroupCommand`).
//!
//! As with Kafka's tool, errors from brokers are printed on standard output, and the exit code stays 0.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::{
    Client, Error, GroupKind, Node, ResponseError, TopicPartition,
    groups::{Group, Member},
    share_groups::{self, SharePosition},
};

use crate::{
    group_tools::{
        self, assignment, deletion, error_text, or_missing, requires_one_of,
        reset::{self, Offsets, Reset, ResetTarget},
    },
    offsets_file::Plan,
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, optional, value},
    shell::{End, Shell},
    table::{columns, columns_without},
};

pub(super) const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    flag(&["list"], "List all share groups."),
    flag(
        &["describe"],
        "Show a group's start offsets and lag. With --members or --state, show its members or state instead.",
    ),
    flag(&["delete"], "Delete share groups and their state. The groups must have no members."),
    flag(&["delete-offsets"], "Delete a share group's offsets and delivery state for the given topics."),
    flag(&["reset-offsets"], "Set a group's start offsets. It needs --dry-run or --execute."),
    value(&["group"], "group", "The group. May be repeated with --describe or --delete."),
    flag(&["all-groups"], "All share groups."),
    value(
        &["topic"],
        "topic",
        "A topic. With --reset-offsets, you can also select partitions, as in topic1:0,1,2. May be repeated.",
    ),
    flag(&["all-topics"], "reset-offsets: all topics in which the share group has offsets."),
    value(&["timeout"], "ms", "How long an operation may take; 30000 by default."),
    flag(&["members"], "describe: the members of the group."),
    flag(&["offsets"], "describe: start offsets and lag (the default)."),
    optional(
        &["state"],
        "state,…",
        "With --describe: show the state of the group. With --list: show each group's state, or list only groups in \
         the given states.",
    ),
    flag(&["verbose"], "describe: also show epochs."),
    flag(&["dry-run"], "reset-offsets: only show the new offsets."),
    flag(&["execute"], "reset-offsets: change the offsets."),
    flag(&["export"], "reset-offsets: print the new start offsets as CSV, without the later acknowledgements."),
    value(&["to-offset"], "offset", "Reset to this offset."),
    value(&["from-file"], "file", "Reset to the offsets in this CSV file."),
    flag(
        &["to-current"],
        "Keep the start offsets. Skip the group's partitions that have none; other partitions get the latest offset.",
    ),
    value(&["to-datetime"], "YYYY-MM-DDThh:mm:ss.sss", "Reset to the first offset at or after this time (UTC)."),
    flag(&["to-earliest"], "Reset to the earliest offset."),
    flag(&["to-latest"], "Reset to the latest offset."),
];

const KIND: GroupKind = GroupKind::Share;
const ACTIONS: [&str; 5] = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
const TARGET_OPTIONS: [&str; 6] = ["to-offset", "to-datetime", "to-earliest", "to-latest", "to-current", "from-file"];
/// The options that select the partitions of a reset.
const SCOPES: [&str; 3] = ["topic", "all-topics", "from-file"];
const STATES: [&str; 3] = ["Stable", "Dead", "Empty"];

type Positions = BTreeMap<TopicPartition, SharePosition>;

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to list, describe, delete and manage the offsets of share groups.";
    let options = Options::parse(purpose, OPTIONS, arguments)?;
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
        "reset-offsets" => Box::pin(reset_offsets(client, &options, shell)).await,
        _ => delete_offsets(client, &options, shell).await,
    }
}

fn check_options(options: &Options) -> Result<(), End> {
    group_tools::check_available(options, group_tools::VIEWS)?;
    options.required("bootstrap-server")?;
    requires_one_of(options, "describe", &["all-groups", "group"])?;
    group_tools::check_views(options, group_tools::VIEWS)?;

    let has = |name| options.has(name);
    for (action, is_wrong, rule) in [
        ("delete", !has("group") && !has("all-groups"), "takes the options [group] or [all-groups]."),
        ("delete", has("group") && has("all-groups"), "takes either [group] or [all-groups], not both."),
        ("delete", has("topic"), "does not take the options [topic] or [all-topics]."),
        ("delete-offsets", !has("group") || !has("topic"), "takes the following options: [group], [topic]"),
        ("reset-offsets", has("execute") && has("dry-run"), "only accepts one of [execute] and [dry-run]"),
        ("reset-offsets", !has("execute") && !has("dry-run"), "takes the option: [execute] or [dry-run]"),
        ("reset-offsets", !has("group"), "takes the option: [group]"),
    ] {
        if has(action) && is_wrong {
            return Err(options.usage(format!("Option [{action}] {rule}")));
        }
    }

    requires_one_of(options, "reset-offsets", &SCOPES)?;
    if has("reset-offsets") {
        // Unlike Kafka's tool, it accepts `--topic` with `--all-topics`, so that existing scripts keep working.
        options.excludes("topic", &["from-file"])?;
        options.excludes("all-topics", &["from-file"])?;
    }
    requires_one_of(options, "reset-offsets", &TARGET_OPTIONS)?;
    reset::check_target_options(options, &TARGET_OPTIONS)?;
    options.excludes("group", &["all-groups", "list"])?;
    options.excludes("topic", &["list", "describe"])
}

fn failed(error: Error) -> End {
    group_tools::failed(KIND, &error.with_class())
}

/// As [`failed`], where Kafka's tool does not name the class of the error.
fn failed_without_class(error: Error) -> End {
    group_tools::failed(KIND, &error.message)
}

async fn positions(client: &mut Client, group: &str) -> Result<Positions, End> {
    let found =
        client.operation("describeShareGroupOffsets", async |client| share_groups::positions(client, group).await);
    found.await.map_err(failed_without_class)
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
            shell.say(offsets_table(id, &positions(client, id).await?, hidden));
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

    let headers =
        [("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("LEADER-EPOCH", 13), ("START-OFFSET", 13), ("LAG", 0)];
    let rows = positions.iter().map(|(partition, SharePosition { start, lag })| {
        let (epoch, offset) = (or_missing(start.and_then(|it| it.leader_epoch)), or_missing(start.map(|it| it.offset)));
        vec![
            group.to_owned(),
            partition.topic.clone(),
            partition.partition.to_string(),
            epoch,
            offset,
            or_missing(*lag),
        ]
    });
    format!("\n{}", columns_without(hidden, &headers, rows))
}

fn state_table(group: &Group, coordinator: Option<&Node>, hidden: &[&str]) -> String {
    let headers = [
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("STATE", 15),
        ("GROUP-EPOCH", 12),
        ("ASSIGNMENT-EPOCH", 17),
        ("#MEMBERS", 0),
    ];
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
    let group = options.required("group")?;
    let reset =
        Reset { kind: KIND, options, target: reset::reset_target(options, &TARGET_OPTIONS, &[group.to_owned()])? };
    match group_tools::describe(client, KIND, group).await {
        Ok(described) if !["Empty", "Dead"].contains(&&*described.state) => {
            return Err(End::failed(format!("Share group '{group}' is not empty.")));
        }
        Err(error) if !error.is(ResponseError::GroupIdNotFound) => return Err(error.into()),
        _ => {}
    }

    let offsets = reset_group(client, &reset, group, shell).await?;
    let plan = if offsets.is_empty() { Plan::new() } else { Plan::from([(group.to_owned(), offsets)]) };
    if options.has("export") {
        reset::export(&plan, options, shell);
    } else {
        shell.say(reset::table(&plan));
    }
    Ok(())
}

async fn reset_group(client: &mut Client, reset: &Reset<'_>, group: &str, shell: &mut Shell) -> Result<Offsets, End> {
    let (topics, keeps_offsets) = (reset.options.values("topic"), reset.target == ResetTarget::Committed);
    let known = if keeps_offsets || reset.options.has("all-topics") {
        positions(client, group).await?
    } else {
        Positions::new()
    };
    let wanted = match reset.target {
        ResetTarget::These(_) => Ok(BTreeSet::new()),
        _ if !topics.is_empty() => reset::partitions(client, &topics).await,
        ResetTarget::Committed => Ok(known.keys().cloned().collect()),
        _ => all_partitions(client, &known).await,
    };

    let mut wanted = wanted.map_err(failed_without_class)?;
    let present = if keeps_offsets { current_offsets(&known, &mut wanted) } else { Offsets::new() };
    reset.apply(client, group, wanted, &present, shell).await
}

/// The start offsets for `--to-current`. It removes from `wanted` the group's partitions that have none yet: a move to
/// the end would skip their records. Kafka's tool fails on them.
fn current_offsets(known: &Positions, wanted: &mut BTreeSet<TopicPartition>) -> Offsets {
    wanted.retain(|partition| known.get(partition).is_none_or(|position| position.start.is_some()));
    known.iter().filter_map(|(partition, position)| Some((partition.clone(), position.start?.offset))).collect()
}

/// Unlike Kafka's tool, it includes partitions without state. Otherwise an added partition would deliver its whole backlog.
async fn all_partitions(client: &mut Client, known: &Positions) -> Result<BTreeSet<TopicPartition>, Error> {
    let mut topics: Vec<&str> = known.keys().map(|partition| &*partition.topic).collect();
    topics.dedup();
    if topics.is_empty() {
        return Ok(BTreeSet::new());
    }
    reset::partitions(client, &topics).await
}

async fn delete_offsets(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let (group, topics) = (options.required("group")?, Vec::from_iter(BTreeSet::from_iter(options.values("topic"))));
    let deleted = client.operation("deleteShareGroupOffsets", async |client| {
        share_groups::delete_offsets(client, group, &topics).await
    });
    let outcomes = deleted.await.unwrap_or_else(|error| {
        shell.say(error_text(&error.message));
        topics.iter().map(|topic| ((*topic).to_owned(), Err(error.clone()))).collect()
    });

    let status = |outcome: Result<(), Error>| {
        outcome.map_or_else(|error| format!("Error: {error}"), |()| "Successful".to_owned())
    };
    let entries = outcomes.into_iter().map(|(topic, outcome)| vec![topic, status(outcome)]);
    shell.say(format_args!("\n{}", columns(&[("TOPIC", 15), ("STATUS", 0)], entries)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use milena_client::groups::Committed;

    use super::*;

    /// The first line of the error; empty if the options are accepted.
    fn refusal(line: &str) -> String {
        let words: Vec<String> = format!("-b a:1 --group g {line}").split(' ').map(str::to_owned).collect();
        let checked = check_options(&Options::parse("", OPTIONS, &words).unwrap());
        checked.err().map(|end| end.stderr.lines().next().unwrap().to_owned()).unwrap_or_default()
    }

    #[test]
    fn a_reset_takes_one_scope_and_one_place() {
        for (line, message) in [
            ("--from-file a --export", ""),
            ("--topic a --to-offset 1", ""),
            ("--to-current", "Option [reset-offsets] takes one of these options: [all-topics], [from-file], [topic]"),
            ("--from-file a --topic a", r#"Option "[topic]" can't be used with option "[from-file]""#),
            ("--all-topics --topic a --to-latest", ""),
            ("--from-file a --all-topics", r#"Option "[all-topics]" can't be used with option "[from-file]""#),
            ("--from-file a --to-latest", r#"Option "[to-latest]" can't be used with option "[from-file]""#),
        ] {
            assert_eq!(refusal(&format!("--reset-offsets --dry-run {line}")), message, "{line}");
        }
    }

    #[test]
    fn a_deletion_refuses_a_topic_and_ignores_all_topics() {
        assert_eq!(refusal("--delete --topic a"), "Option [delete] does not take the options [topic] or [all-topics].");
        assert_eq!(refusal("--delete --all-topics"), "");
    }

    #[test]
    fn to_current_leaves_a_partition_that_was_never_fetched() {
        let [fetched, unfetched, unknown] = [0, 1, 2].map(|index| TopicPartition::new("a", index));
        let position = SharePosition { start: Some(Committed { offset: 7, leader_epoch: None }), lag: None };
        let known = Positions::from([(fetched.clone(), position), (unfetched.clone(), SharePosition::default())]);
        let mut wanted = BTreeSet::from([fetched.clone(), unfetched, unknown.clone()]);

        assert_eq!(current_offsets(&known, &mut wanted), Offsets::from([(fetched.clone(), 7)]));
        assert_eq!(wanted, BTreeSet::from([fetched, unknown]));
    }
}
