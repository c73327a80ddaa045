//! Finds committed offsets that are below the log start offset of their partition.

use std::collections::BTreeMap;

use milena_client::{
    Client, Error, ListedOffset, TopicPartition,
    groups::{self, GroupKind, Positions},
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

type Starts = BTreeMap<TopicPartition, ListedOffset>;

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
    let starts = client.offsets(&layout.served().map(|it| (it.clone(), timestamp::EARLIEST)).collect()).await?;
    gaps.extend(starts.iter().filter_map(|(partition, start)| Some(format!("{partition}: {}", start.as_ref().err()?))));

    for (kind, group) in groups.iter().map(|group| (GroupKind::of(group), group.group_id.as_str())) {
        match groups::committed(client, group).await {
            Ok(committed) => judge(seen, kind, group, &committed, &starts),
            Err(error) => gaps.push(format!("group {group}: {error}")),
        }
    }
    Ok(())
}

fn judge(seen: &mut Observations, kind: GroupKind, group: &str, committed: &Positions, starts: &Starts) {
    for (partition, position) in committed {
        let Some(Ok(start)) = starts.get(partition) else { continue };
        if position.offset >= *start {
            continue;
        }

        let evidence = format!("group {group} is at {} in {partition}, which starts at {start}", position.offset);
        let (name, option) =
            if kind == GroupKind::Streams { ("streams-groups", "input-topic") } else { ("consumer-groups", "topic") };
        let scope = format!("--group {} --{option} {}:{}", word(group), word(&partition.topic), partition.partition);
        let reset = tool(name, format_args!("--reset-offsets {scope} --to-earliest --execute"));
        seen.add(&kinds::OFFSETS_DELETED, evidence, [reset]);
    }
}
