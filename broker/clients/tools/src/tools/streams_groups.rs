//! `kafka-streams-groups.sh` (`org.apache.kafka.tools.streams.StreamsGroupCommand`).
//!
//! Errors from brokers are printed on standard output.

mod describe;
mod reset_offsets;
mod topology;

use std::{collections::BTreeMap, sync::LazyLock};

use milena_client::{
    Client, Error, GroupKind, ResponseError,
    streams_groups::{self, StreamsGroup},
};

use super::streams_application_reset::is_named_as_internal;
use crate::{
    group_tools::{
        self, deletion, error_text, requires_one_of,
        reset::{self, TARGET_OPTIONS},
    },
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, optional, value},
    shell::{End, Shell},
    topic_changes,
};

pub(super) static OPTIONS: LazyLock<Vec<Opt>> = LazyLock::new(|| [OWN_OPTIONS, reset::OPTIONS].concat());
const OWN_OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    flag(&["list"], "List all streams groups."),
    flag(&["describe"], "Show a group's lag. With --members or --state, show its members or state instead."),
    flag(&["delete"], "Delete streams groups and their offsets. The groups must have no members."),
    flag(&["delete-offsets"], "Delete a group's offsets for the given input topics."),
    flag(
        &["reset-offsets"],
        "Set a group's offsets. It needs --dry-run or --execute. The exit code is 1 if no offset results.",
    ),
    value(&["group"], "group", "The streams group. May be repeated, except with --delete-offsets."),
    flag(&["all-groups"], "All streams groups."),
    value(&["input-topic"], "topic", "A topic, or some of its partitions as in topic1:0,1,2. May be repeated."),
    flag(&["all-input-topics"], "All source topics of the group's topology."),
    value(&["timeout"], "ms", "How long an operation may take; 30000 by default."),
    flag(&["members"], "describe: the members of the group, and their tasks."),
    flag(&["offsets"], "describe: the lag (the default)."),
    optional(
        &["state"],
        "state,…",
        "With --describe: show the state of the group. With --list: show each group's state, or list only groups in \
         the given states.",
    ),
    flag(&["topology"], "describe: the topology, if the broker stores a description of it."),
    flag(&["verbose"], "describe: show more details."),
    flag(&["to-current"], "Keep the committed offsets; partitions without a committed offset are skipped."),
    flag(&["dry-run"], "reset-offsets: only show the new offsets."),
    flag(&["execute"], "reset-offsets: change the offsets."),
    flag(&["export"], "reset-offsets: print the new offsets as CSV."),
    value(&["delete-internal-topic"], "topic", "reset-offsets: also delete this topic. May be repeated."),
    flag(&["delete-all-internal-topics"], "reset-offsets, delete: also delete the repartition and changelog topics."),
];

const KIND: GroupKind = GroupKind::Streams;
const ACTIONS: [&str; 5] = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
const VIEWS: &[&str] = &["members", "offsets", "state", "topology"];
const STATES: [&str; 6] = ["Stable", "Dead", "Empty", "Assigning", "Reconciling", "NotReady"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to list, describe, delete and manage the offsets of streams groups.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    check_options(&options)?;
    let Some(action) = options.only_one_of(&ACTIONS) else {
        let actions = "--list, --describe, --delete, --reset-offsets, or --delete-offsets";
        return Err(options.usage(format!("Command must include exactly one action: {actions}.")));
    };

    let client = &mut group_tools::client(&options, shell)?;
    match action {
        "list" => group_tools::print_list(client, KIND, &STATES, &options, shell).await,
        "describe" if options.has("topology") => topology::run(client, &options, shell).await,
        "describe" => describe::run(client, &options, shell).await,
        "delete" => delete(client, &options, shell).await,
        "reset-offsets" => Box::pin(reset_offsets::run(client, &options, shell)).await,
        _ => delete_offsets(client, &options, shell).await,
    }
}

fn check_options(options: &Options) -> Result<(), End> {
    group_tools::check_available(options, VIEWS)?;
    options.required("bootstrap-server")?;
    for action in ["describe", "delete", "reset-offsets"] {
        requires_one_of(options, action, &["all-groups", "group"])?;
    }
    group_tools::check_views(options, VIEWS)?;
    requires_one_of(options, "delete-all-internal-topics", &["delete", "reset-offsets"])?;

    let has = |name| options.has(name);
    let (has_topics, resets, executes) =
        (has("input-topic") || has("all-input-topics"), has("reset-offsets"), has("execute"));
    let groups = options.values("group");
    let several =
        format!("Option [delete-offsets] supports only one [group] at a time, but found: [{}]", groups.join(", "));
    for (is_wrong, rule) in [
        (
            has("delete") && has_topics,
            "Kafka Streams does not support topic-specific offset deletion from a streams group.",
        ),
        (
            has("delete-offsets") && (groups.is_empty() || !has_topics),
            "Option [delete-offsets] takes the [group] and one of these options: [all-input-topics], [input-topic]",
        ),
        (has("delete-offsets") && groups.len() > 1, &several),
        (resets && executes && has("dry-run"), reset::EXECUTE_AND_DRY_RUN),
        (resets && !executes && !has("dry-run"), "Option [reset-offsets] takes the option: [execute] or [dry-run]"),
        (
            has("delete-all-internal-topics") && resets && !executes,
            "Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.",
        ),
        (
            has("delete-internal-topic") && has("delete"),
            "Option [delete-internal-topic] can't be used with [delete]. Use [delete-all-internal-topics] instead.",
        ),
        (
            has("delete-internal-topic") && !(resets && executes),
            "Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.",
        ),
        (!resets && (executes || has("dry-run")), "Only Option [reset-offsets] accepts [execute] or [dry-run]"),
    ] {
        if is_wrong {
            return Err(options.usage(rule));
        }
    }

    reset::check_target_options(options, &TARGET_OPTIONS)?;
    if resets {
        options.excludes("all-input-topics", &["input-topic"])?;
    }
    options.excludes("group", &["all-groups", "list"])?;
    options.excludes("input-topic", &["list", "describe"])
}

fn failed(error: Error) -> End {
    group_tools::failed(KIND, &error.with_class())
}

async fn described(client: &mut Client, id: &str) -> Result<StreamsGroup, Error> {
    client.operation("describeStreamsGroups", async |client| streams_groups::describe(client, id).await).await
}

/// The internal topics of a group that may be deleted: those with a name that Kafka Streams gives.
async fn internal_topics(client: &mut Client, id: &str, shell: &mut Shell) -> Result<Vec<String>, Error> {
    let group = described(client, id).await?;
    let (named, others): (Vec<_>, Vec<_>) =
        group.internal_topics().into_iter().partition(|topic| is_named_as_internal(topic, id));
    for topic in others {
        shell.say(error_text(&format!(
            "The internal topic '{topic}' is not inferred as internal and thus will not be deleted with the group '{id}'."
        )));
    }
    Ok(named.into_iter().map(str::to_owned).collect())
}

async fn delete(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let groups = group_tools::chosen(client, KIND, options).await?;
    let mut topics = BTreeMap::new();
    for id in groups.iter().filter(|_| options.has("delete-all-internal-topics")) {
        match internal_topics(client, id, shell).await {
            Ok(names) => _ = topics.insert(id.clone(), names),
            Err(error) if error.is(ResponseError::GroupIdNotFound) => {}
            Err(error) => {
                shell.say(error_text(&format!("Retrieving internal topics failed due to {}", error.with_class())));
            }
        }
    }

    let outcomes = deletion::delete(client, KIND, groups).await?;
    topics.retain(|id, names| !names.is_empty() && outcomes.get(id).is_some_and(Result::is_ok));
    let mut failures = Vec::new();
    for (id, names) in &topics {
        let mut first_error = None;
        for name in names {
            if let Err(error) = topic_changes::delete(client, &[name]).await {
                shell.say(format_args!("Failed to delete internal topic: {name}"));
                first_error.get_or_insert(error.with_class());
            }
        }
        failures.extend(first_error.map(|error| {
            format!("* Internal topics of the streams group '{id}' could not be deleted due to: {error}")
        }));
    }

    shell.say(deletion::summary(KIND, &outcomes));
    if !failures.is_empty() {
        shell.say(format_args!("Deletion of some associated internal topics failed:\n{}", failures.join("\n")));
    } else if !topics.is_empty() {
        let ids = topics.into_keys().collect::<Vec<_>>().join("', '");
        shell.say(format_args!(
            "Deletion of associated internal topics of the streams groups ('{ids}') was successful."
        ));
    }
    Ok(())
}

async fn delete_offsets(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let id = options.required("group")?;
    if !options.has("all-input-topics") {
        return deletion::delete_offsets(client, KIND, id, &options.values("input-topic"), shell).await;
    }

    let present = reset::committed(client, id).await.map_err(failed)?;
    let group = described(client, id).await.map_err(failed)?;
    let topics = group.input_topics();
    let partitions = present.keys().filter(|partition| topics.contains(&*partition.topic));
    let named: Vec<String> = partitions.map(|it| format!("{}:{}", it.topic, it.partition)).collect();
    deletion::delete_offsets(client, KIND, id, &named.iter().map(String::as_str).collect::<Vec<_>>(), shell).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(words: &str) -> String {
        let words: Vec<String> =
            format!("--bootstrap-server a:1 --group g {words}").split(' ').map(str::to_owned).collect();
        let refused = check_options(&Options::parse("", &OPTIONS, &words).unwrap()).unwrap_err().stderr;
        refused.lines().next().unwrap().to_owned()
    }

    #[test]
    fn a_deletion_with_one_internal_topic_names_the_option_that_works() {
        assert!(refusal("--delete --delete-internal-topic t").ends_with("Use [delete-all-internal-topics] instead."));
    }

    #[test]
    fn a_reset_takes_either_some_input_topics_or_all() {
        assert_eq!(
            refusal("--reset-offsets --execute --to-latest --input-topic t --all-input-topics"),
            r#"Option "[all-input-topics]" can't be used with option "[input-topic]""#
        );
    }
}
