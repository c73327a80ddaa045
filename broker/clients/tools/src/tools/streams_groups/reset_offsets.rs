//! `kafka-streams-groups.sh --reset-offsets`. It exits with 1 if no group gets a new offset.

use std::collections::BTreeSet;

use milena_client::{Client, ResponseError, TopicPartition, streams_groups::StreamsGroup};

use super::{KIND, described, failed, internal_topics};
use crate::{
    group_tools::{
        self, error_text,
        reset::{self, Offsets, Reset, ResetTarget, TARGET_OPTIONS},
    },
    offsets_file::Plan,
    options::Options,
    shell::{End, Shell},
    topic_changes,
};

/// The options that make no sense before the application's first start.
const NEEDING_A_GROUP: [&str; 4] =
    ["all-groups", "all-input-topics", "delete-internal-topic", "delete-all-internal-topics"];

pub(super) async fn run(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let groups = group_tools::chosen(client, KIND, options).await?;
    let reset = Reset { kind: KIND, options, target: reset::reset_target(options, &TARGET_OPTIONS, &groups)? };
    let mut plan = Plan::new();
    for id in groups {
        let is_inactive = reset.is_inactive(client, &id, shell).await?;
        let offsets = if is_inactive { reset_group(client, &reset, &id, shell).await? } else { Offsets::new() };
        // An application that loses its state and keeps its offsets computes wrong results.
        if options.has("execute") && !offsets.is_empty() {
            delete_topics_after_reset(client, options, &id, shell).await;
        }
        plan.insert(id, offsets);
    }

    if options.has("export") {
        reset::export(&plan, options, shell);
    } else {
        shell.say(table(&plan));
    }
    if plan.values().all(Offsets::is_empty) { Err(End::failed("")) } else { Ok(()) }
}

/// Returns no offsets if the reset is refused.
async fn reset_group(client: &mut Client, reset: &Reset<'_>, id: &str, shell: &mut Shell) -> Result<Offsets, End> {
    let options = reset.options;
    let group = match described(client, id).await {
        Err(error) if error.is(ResponseError::GroupIdNotFound) => None,
        group => Some(group.map_err(failed)?),
    };
    if let (None, Some(option)) = (&group, NEEDING_A_GROUP.iter().find(|option| options.has(option))) {
        shell.complain(format_args!("Option [{option}] needs an existing streams group, but '{id}' does not exist."));
        return Ok(Offsets::new());
    }

    let (present, topics) = (reset::committed(client, id).await.map_err(failed)?, options.values("input-topic"));
    let mut wanted = match &group {
        _ if matches!(reset.target, ResetTarget::These(_)) => BTreeSet::new(),
        Some(group) if options.has("all-input-topics") => input_partitions(client, group, shell).await?,
        _ if topics.is_empty() => {
            return Err(options.usage("One of the reset scopes should be defined: --all-input-topics, --input-topic."));
        }
        _ => reset::partitions(client, &topics).await.map_err(|error| group_tools::failed(KIND, &error.message))?,
    };

    if let Some(group) = &group {
        // The doctor and the console also name topics that only an earlier topology has read.
        let mut known = group.consumed_topics();
        known.extend(present.keys().map(|partition| &*partition.topic));
        if !wanted.iter().all(|partition| known.contains(&*partition.topic)) {
            shell.say(error_text(&format!("One or more topics are not part of the group '{id}'.")));
            return Ok(Offsets::new());
        }
    }

    if matches!(reset.target, ResetTarget::Committed | ResetTarget::Shifted(_)) {
        for partition in wanted.iter().filter(|partition| !present.contains_key(partition)) {
            shell.complain(format_args!(
                "Skipping partition {partition} for group '{id}' because it has no current committed offset."
            ));
        }
        wanted.retain(|partition| present.contains_key(partition));
    }
    reset.apply(client, id, wanted, &present, shell).await
}

/// All partitions of the input topics that exist.
async fn input_partitions(
    client: &mut Client,
    group: &StreamsGroup,
    shell: &mut Shell,
) -> Result<BTreeSet<TopicPartition>, End> {
    let mut partitions = BTreeSet::new();
    for topic in group.input_topics() {
        match reset::partitions(client, &[topic]).await {
            Err(error) if error.is(ResponseError::UnknownTopicOrPartition) => {
                shell.complain(format_args!("Skipping input topic '{topic}' because it was not found."));
            }
            found => partitions.extend(found.map_err(failed)?),
        }
    }
    Ok(partitions)
}

async fn delete_topics_after_reset(client: &mut Client, options: &Options, id: &str, shell: &mut Shell) {
    let names = if options.has("delete-all-internal-topics") {
        internal_topics(client, id, shell).await
    } else {
        Ok(options.values("delete-internal-topic").into_iter().map(str::to_owned).collect())
    };
    let deleted = match names {
        Ok(names) if !names.is_empty() => topic_changes::delete(client, &names).await,
        names => names.map(drop),
    };

    let reason = match deleted {
        Ok(()) => return,
        Err(error) if error.is(ResponseError::UnknownTopicOrPartition) => "because the topics do not exist.".to_owned(),
        Err(error) => format!("due to {}", error.with_class()),
    };
    shell.say(error_text(&format!("Deleting internal topics for group '{id}' failed {reason}")));
}

fn table(plan: &Plan) -> String {
    let line = |group: &str, topic: &str, partition: &str, offset: &str| {
        format!("\n{group:<30} {topic:<30} {partition:<10} {offset:<15}")
    };
    let mut text = if plan.is_empty() { String::new() } else { line("GROUP", "TOPIC", "PARTITION", "NEW-OFFSET") };
    for (group, offsets) in plan {
        for (TopicPartition { topic, partition }, offset) in offsets {
            text += &line(group, topic, &partition.to_string(), &offset.to_string());
        }
    }
    text
}
