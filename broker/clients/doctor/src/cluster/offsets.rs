//! Finds committed offsets that are outside the log of their partition.

use std::collections::BTreeMap;

use milena_client::{
    Client, Error, GroupKind, ListedOffset, TopicPartition,
    groups::{self, Positions},
    lag::Standing,
    timestamp,
};

use super::{LONG, layout::Layout, within};
use crate::{
    kinds,
    report::{Observations, Report, tool, word},
};

/// The protocol types of groups that have offsets. A group without members may have an empty type.
const PROTOCOLS: [&str; 4] = ["", "consumer", "streams", "share"];

type Listed = BTreeMap<TopicPartition, ListedOffset>;

/// The offsets of all groups, and the start and end offsets of the logs. All are empty if there is no group.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    pub(super) groups: Vec<Committer>,
    pub(super) starts: Listed,
    pub(super) ends: Listed,
}

/// A group with its committed offsets, or a share group with the start offsets of the partitions in which it has lag.
#[derive(Debug)]
pub(super) struct Committer {
    pub(super) id: String,
    pub(super) kind: GroupKind,
    pub(super) state: String,
    pub(super) committed: Positions,
}

pub(super) async fn examine(client: &mut Client, layout: &Layout, report: &mut Report) -> Result<Offsets, Error> {
    let (mut seen, mut gaps) = (Observations::default(), Vec::new());
    let offsets = within(LONG, examine_groups(client, layout, &mut seen, &mut gaps)).await;
    gaps.extend(offsets.as_ref().err().map(|error| error.message.clone()));
    report.add("offsets", seen.findings(), gaps);
    offsets
}

async fn examine_groups(
    client: &mut Client,
    layout: &Layout,
    seen: &mut Observations,
    gaps: &mut Vec<String>,
) -> Result<Offsets, Error> {
    layout.require_all_brokers()?;
    let mut groups = groups::list(client, &[], &[]).await?;
    groups.retain(|group| PROTOCOLS.contains(&&*group.protocol_type));
    groups.retain(|group| GroupKind::of(group) != GroupKind::Share || &*group.group_state == "Stable");
    if groups.is_empty() {
        return Ok(Offsets::default());
    }

    // Read the log start offsets first, because Kafka Streams deletes records right after it commits them.
    let starts = client.offsets(&layout.served_and_own().map(|it| (it.clone(), timestamp::EARLIEST)).collect()).await?;

    let mut all = Vec::new();
    for group in &groups {
        let (id, kind, state) = (group.group_id.to_string(), GroupKind::of(group), group.group_state.to_string());
        match Box::pin(Standing::read(client, kind, &id)).await {
            Ok(standing) => {
                // The stored start offset of a share group may trail behind the records that it has finished.
                let is_done = |partition| standing.lag(partition, &BTreeMap::new()) == Some(0);
                let open = standing.positions.iter().filter(|(partition, _)| !is_done(partition));
                let committed = open.map(|(partition, position)| (partition.clone(), *position)).collect();
                all.push(Committer { id, kind, state, committed });
            }
            Err(error) => gaps.push(format!("group {id}: {error}")),
        }
    }

    // Read the end offsets last, because consumers continue meanwhile.
    let ends = client.offsets(&layout.served_and_own().map(|it| (it.clone(), timestamp::LATEST)).collect()).await?;
    let failed =
        starts.iter().chain(ends.iter().filter(|(partition, _)| starts.get(partition).is_some_and(Result::is_ok)));
    gaps.extend(failed.filter_map(|(partition, offset)| Some(format!("{partition}: {}", offset.as_ref().err()?))));
    // The broker moves the start offset of a share group with the log start offset.
    for Committer { id, kind, committed, .. } in all.iter().filter(|group| group.kind != GroupKind::Share) {
        judge(seen, *kind, id, committed, &starts, &ends);
    }
    Ok(Offsets { groups: all, starts, ends })
}

fn judge(seen: &mut Observations, kind: GroupKind, group: &str, committed: &Positions, starts: &Listed, ends: &Listed) {
    for (partition, position) in committed {
        let (finding, bound) = match (starts.get(partition), ends.get(partition)) {
            (Some(Ok(start)), _) if position.offset < *start => (&kinds::OFFSETS_DELETED, format!("starts at {start}")),
            (_, Some(Ok(end))) if position.offset > *end => (&kinds::OFFSETS_AHEAD, format!("ends at {end}")),
            _ => continue,
        };

        let evidence = format!(
            "group {group} has committed offset {} in {partition}, but the partition's log {bound}",
            position.offset
        );
        let (name, option) =
            if kind == GroupKind::Streams { ("streams-groups", "input-topic") } else { ("consumer-groups", "topic") };
        let scope = format!("--group {} --{option} {}:{}", word(group), word(&partition.topic), partition.partition);
        let reset = tool(name, format_args!("--reset-offsets {scope} --to-earliest --execute"));
        seen.add(finding, evidence, [reset]);
    }
}
