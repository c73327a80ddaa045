//! Finds committed offsets that are outside the log of their partition.

use std::collections::BTreeMap;

use milena_client::{
    Client, Error, GroupKind, ListedOffset, TopicPartition,
    groups::{self, Positions},
    timestamp,
};

use super::{LONG, layout::Layout, within};
use crate::{
    kinds,
    report::{Observations, Report, tool, word},
};

/// The protocol types of groups that commit offsets. A group without members may have an empty type. Share groups
/// commit none: the broker moves their start offset with the log start offset.
const PROTOCOLS: [&str; 3] = ["", "consumer", "streams"];

type Listed = BTreeMap<TopicPartition, ListedOffset>;

pub(super) async fn examine(client: &mut Client, layout: &Layout, report: &mut Report) {
    let (mut seen, mut gaps) = (Observations::default(), Vec::new());
    if let Err(error) = within(LONG, examine_groups(client, layout, &mut seen, &mut gaps)).await {
        gaps.push(error.message);
    }
    report.add("offsets", seen.findings(), gaps);
}

async fn examine_groups(
    client: &mut Client,
    layout: &Layout,
    seen: &mut Observations,
    gaps: &mut Vec<String>,
) -> Result<(), Error> {
    layout.require_all_brokers()?;
    let mut groups = groups::list(client, &[], &[]).await?;
    groups.retain(|group| PROTOCOLS.contains(&&*group.protocol_type));
    if groups.is_empty() {
        return Ok(());
    }

    // Read the log start offsets first, because Kafka Streams deletes records right after it commits them.
    let starts = client.offsets(&layout.served_and_own().map(|it| (it.clone(), timestamp::EARLIEST)).collect()).await?;

    let mut all = Vec::new();
    for (kind, group) in groups.iter().map(|group| (GroupKind::of(group), group.group_id.as_str())) {
        match groups::committed(client, group).await {
            Ok(committed) => all.push((kind, group, committed)),
            Err(error) => gaps.push(format!("group {group}: {error}")),
        }
    }

    // Read the ends last, because consumers go on meanwhile.
    let ends = client.offsets(&layout.served_and_own().map(|it| (it.clone(), timestamp::LATEST)).collect()).await?;
    let failed =
        starts.iter().chain(ends.iter().filter(|(partition, _)| starts.get(partition).is_some_and(Result::is_ok)));
    gaps.extend(failed.filter_map(|(partition, offset)| Some(format!("{partition}: {}", offset.as_ref().err()?))));
    for (kind, group, committed) in &all {
        judge(seen, *kind, group, committed, &starts, &ends);
    }
    Ok(())
}

fn judge(seen: &mut Observations, kind: GroupKind, group: &str, committed: &Positions, starts: &Listed, ends: &Listed) {
    for (partition, position) in committed {
        let (finding, bound) = match (starts.get(partition), ends.get(partition)) {
            (Some(Ok(start)), _) if position.offset < *start => (&kinds::OFFSETS_DELETED, format!("starts at {start}")),
            (_, Some(Ok(end))) if position.offset > *end => (&kinds::OFFSETS_AHEAD, format!("ends at {end}")),
            _ => continue,
        };

        let evidence = format!("group {group} is at {} in {partition}, which {bound}", position.offset);
        let (name, option) =
            if kind == GroupKind::Streams { ("streams-groups", "input-topic") } else { ("consumer-groups", "topic") };
        let scope = format!("--group {} --{option} {}:{}", word(group), word(&partition.topic), partition.partition);
        let reset = tool(name, format_args!("--reset-offsets {scope} --to-earliest --execute"));
        seen.add(finding, evidence, [reset]);
    }
}
