//! `kafka-streams-groups.sh --describe`.

use std::collections::BTreeSet;

use milena_client::{
    Client, Error, TopicPartition,
    groups::{self, Group},
    timestamp,
};
use milena_protocol::messages::streams_group::{Assignment, DescribedGroup, TaskIds};

use super::{KIND, described, failed};
use crate::{
    group_tools::{self, error_text, or_missing, reset::list_offsets},
    options::Options,
    shell::{End, Shell},
    table::columns_without,
};

/// The columns that only `--verbose` shows.
const DETAILS: [&str; 8] = [
    "GROUP-EPOCH",
    "TARGET-ASSIGNMENT-EPOCH",
    "TOPOLOGY-EPOCH",
    "MEMBER-PROTOCOL",
    "MEMBER-EPOCH",
    "CURRENT-OFFSET",
    "LEADER-EPOCH",
    "LOG-END-OFFSET",
];

pub(super) async fn run(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let hidden: &[&str] = if options.has("verbose") { &[] } else { &DETAILS };
    for id in group_tools::chosen(client, KIND, options).await? {
        let streams_group = described(client, &id).await.map_err(failed)?;
        let group = streams_group.to_group();

        match &*group.state {
            "Dead" => shell.say(error_text(&format!("Streams group '{id}' does not exist."))),
            "Empty" => shell.complain(format_args!("\nStreams group '{id}' has no active members.")),
            _ => {}
        }

        if options.has("state") {
            let coordinator = group_tools::node(client, group.coordinator).await.map_err(failed)?;
            let headers = [
                ("GROUP", 15),
                ("COORDINATOR (ID)", 25),
                ("ASSIGNOR", 15),
                ("STATE", 25),
                ("GROUP-EPOCH", 15),
                ("TARGET-ASSIGNMENT-EPOCH", 25),
                ("#MEMBERS", 0),
            ];
            let mut row = group_tools::state_row(&group, coordinator.as_ref(), " ");
            row.insert(2, group.assignor);
            shell.say(columns_without(hidden, &headers, [row]));
        } else if options.has("members") {
            if !group.members.is_empty() {
                shell.say(members(&streams_group.described, hidden));
            }
        } else if let Some(table) =
            offsets(client, &group, &streams_group.consumed_topics(), hidden).await.map_err(failed)?
        {
            shell.say(table);
        }
    }
    Ok(())
}

fn members(group: &DescribedGroup, hidden: &[&str]) -> String {
    let headers = [
        ("GROUP", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("TOPOLOGY-EPOCH", 14),
        ("MEMBER", 15),
        ("MEMBER-PROTOCOL", 15),
        ("MEMBER-EPOCH", 15),
        ("PROCESS", 15),
        ("CLIENT-ID", 15),
        ("ASSIGNMENTS", 0),
    ];
    let rows = group.members.iter().map(|member| {
        let target = if hidden.is_empty() { tasks("TARGET-", &member.target_assignment) } else { String::new() };
        vec![
            group.group_id.to_string(),
            group.assignment_epoch.to_string(),
            or_missing(group.topology.as_ref().map(|topology| topology.epoch)),
            member.member_id.to_string(),
            if member.is_classic { "classic" } else { "streams" }.to_owned(),
            member.member_epoch.to_string(),
            member.process_id.to_string(),
            member.client_id.to_string(),
            tasks("", &member.assignment) + &target,
        ]
    });
    columns_without(hidden, &headers, rows)
}

/// Tasks as `ACTIVE: 0:[0,1]; 1:[0]; STANDBY: 1:[1]; `.
fn tasks(prefix: &str, assignment: &Assignment) -> String {
    let of_subtopology = |tasks: &TaskIds| {
        let partitions: Vec<String> = tasks.partitions.iter().map(ToString::to_string).collect();
        format!("{}:[{}]; ", tasks.subtopology_id, partitions.join(","))
    };
    let roles = [
        ("ACTIVE", &assignment.active_tasks),
        ("STANDBY", &assignment.standby_tasks),
        ("WARMUP", &assignment.warmup_tasks),
    ];
    let roles = roles.into_iter().filter(|(_, tasks)| !tasks.is_empty());
    let texts =
        roles.map(|(role, tasks)| format!("{prefix}{role}: {}", tasks.iter().map(of_subtopology).collect::<String>()));
    texts.collect::<Vec<_>>().concat()
}

/// The partitions of active tasks, and those of `topics` with a committed offset. Returns `None` if there are none.
/// Without a committed offset, all records count as lag.
async fn offsets(
    client: &mut Client,
    group: &Group,
    topics: &BTreeSet<&str>,
    hidden: &[&str],
) -> Result<Option<String>, Error> {
    let committed =
        client.operation("listStreamsGroupOffsets", async |client| groups::committed(client, &group.id).await).await?;
    let owned = group.members.iter().flat_map(|member| &member.partitions);
    let partitions: BTreeSet<TopicPartition> =
        owned.chain(committed.keys().filter(|partition| topics.contains(&*partition.topic))).cloned().collect();
    if partitions.is_empty() {
        return Ok(None);
    }

    let starts = list_offsets(client, &partitions, timestamp::EARLIEST).await?;
    let ends = list_offsets(client, &partitions, timestamp::LATEST).await?;

    let headers = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("CURRENT-OFFSET", 15),
        ("LEADER-EPOCH", 15),
        ("LOG-END-OFFSET", 15),
        ("OFFSET-LAG", 0),
    ];
    let entries = ends.iter().map(|(partition, end)| {
        let position = committed.get(partition);
        let offset = position.map(|position| position.offset);
        vec![
            group.id.clone(),
            partition.topic.clone(),
            partition.partition.to_string(),
            or_missing(offset),
            or_missing(position.and_then(|position| position.leader_epoch)),
            end.to_string(),
            or_missing(offset.or(starts.get(partition).copied()).map(|offset| end.saturating_sub(offset))),
        ]
    });
    Ok(Some(columns_without(hidden, &headers, entries)))
}
