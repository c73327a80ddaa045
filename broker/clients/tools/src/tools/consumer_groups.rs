//! `kafka-consumer-groups.sh` (`org.apache.kafka.tools.consumer.group.ConsumerGroupCommand`).
//!
//! As with Kafka's tool, errors from brokers are printed on standard output, and the exit code stays 0.

mod describe;
mod reset;

use std::sync::LazyLock;

use kafka_protocol::messages::list_groups_response::ListedGroup;
use milena_client::{Client, Error, GroupKind, groups::GROUP_TYPES};
use regex::Regex;

use crate::{
    group_tools::{
        self, deletion, known,
        reset::{OPTIONS as RESET_TARGET_OPTIONS, TO_CURRENT},
    },
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, NEW_CONSUMER, Opt, Options, flag, optional, value},
    shell::{End, Shell},
};

pub(super) static OPTIONS: LazyLock<Vec<Opt>> =
    LazyLock::new(|| [&OWN_OPTIONS, RESET_TARGET_OPTIONS, &[TO_CURRENT]].concat());
const OWN_OPTIONS: [Opt; 22] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    NEW_CONSUMER,
    flag(&["list"], "List all consumer groups."),
    flag(
        &["describe"],
        "Show a group's offsets and lag. With --members or --state, show its members or state instead.",
    ),
    flag(&["delete"], "Delete groups and their offsets. The groups must have no members."),
    flag(&["delete-offsets"], "Delete a group's offsets for the given topics."),
    flag(&["reset-offsets"], "Reset a group's offsets. They are changed only with --execute."),
    value(&["validate-regex"], "regex", "Check whether consumers can subscribe to this pattern."),
    value(&["group"], "group", "The consumer group. May be repeated, except with --delete-offsets."),
    flag(&["all-groups"], "All consumer groups."),
    value(&["topic"], "topic", "A topic, or some of its partitions as in topic1:0,1,2. May be repeated."),
    flag(&["all-topics"], "reset-offsets: all topics that the group has offsets for."),
    value(&["timeout"], "ms", "How long an operation may take; 30000 by default."),
    flag(&["members"], "describe: the members of the group."),
    flag(&["offsets"], "describe: offsets and lag (the default)."),
    optional(
        &["state"],
        "state,…",
        "With --describe: show the state of the group. With --list: show each group's state, or list only groups in \
         the given states.",
    ),
    optional(
        &["type"],
        "type,…",
        "With --list: show each group's type, or list only groups of the given types (classic, consumer).",
    ),
    flag(&["verbose"], "describe: show more details."),
    flag(&["dry-run"], "reset-offsets: only show the new offsets (the default)."),
    flag(&["execute"], "reset-offsets: change the offsets."),
    flag(&["export"], "reset-offsets: print the new offsets as CSV."),
];

const KIND: GroupKind = GroupKind::Consumer;

const ACTIONS: [&str; 6] = ["list", "describe", "delete", "reset-offsets", "delete-offsets", "validate-regex"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to list, describe, delete and manage the offsets of consumer groups.";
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
    let mut client = group_tools::client(&options, shell)?;
    match action {
        "list" => list_groups(&mut client, &options, shell).await,
        "describe" => describe::run(&mut client, &options, shell).await,
        "delete" => {
            let groups = group_tools::chosen(&mut client, KIND, &options).await?;
            shell.say(deletion::summary(KIND, &deletion::delete(&mut client, KIND, groups).await?));
            Ok(())
        }
        "reset-offsets" => reset::run(&mut client, &options, shell).await,
        _ => {
            deletion::delete_offsets(&mut client, KIND, options.required("group")?, &options.values("topic"), shell)
                .await
        }
    }
}

fn check_options(options: &Options, action: &str) -> Result<(), End> {
    let has_groups = options.has("group") || options.has("all-groups");
    if ["describe", "delete", "reset-offsets"].contains(&action) && !has_groups {
        return Err(options.usage(format!("Option [{action}] takes one of these options: [group], [all-groups]")));
    }
    group_tools::check_views(options, group_tools::VIEWS)?;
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

fn failed(error: Error) -> End {
    group_tools::failed(KIND, &error.with_class())
}

/// States of consumer groups.
const STATES: [&str; 7] =
    ["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty", "Assigning", "Reconciling"];

async fn list_groups(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let states = known(options, "state", &STATES)?;
    let types = known(options, "type", &GROUP_TYPES[..2])?;
    let groups = group_tools::list(client, KIND, &states, &types).await?;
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

#[cfg(test)]
mod tests {
    use milena_client::text;

    use super::*;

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
    fn states_are_read_as_kafka_reads_them() {
        crate::accepted::check("state", |list| {
            let states = known(&crate::accepted::options(&OPTIONS, "state", list), "state", &STATES).ok()?;
            Some(states.into_iter().map(str::to_owned).collect())
        });
    }
}
