//! Finds out why the consumers of an application's group get no records.

use std::collections::BTreeSet;

use milena_client::{
    Client, Error, GroupKind,
    groups::{self, Group, Positions},
    timestamp,
};
use milena_protocol::coordinator_key::partition_for;

use super::{
    application::{Application, OFFSETS_RETENTION, POLICY, RETENTION, number},
    configs::Known,
    layout::{Layout, Partition},
};
use crate::{
    kinds,
    report::{Finding, Observations, list, tool, word},
};

/// The name of each assignor in the protocol, and its class in Java.
const ASSIGNORS: [(&str, &str); 4] = [
    ("range", "RangeAssignor"),
    ("roundrobin", "RoundRobinAssignor"),
    ("sticky", "StickyAssignor"),
    ("cooperative-sticky", "CooperativeStickyAssignor"),
];

pub(super) async fn examine(
    client: &mut Client,
    layout: &Layout,
    configs: &Known,
    application: &Application,
) -> Result<Vec<Finding>, Error> {
    layout.require_all_brokers()?;
    // Only a listed group is described: FindCoordinator would create `__consumer_offsets`.
    let listed = groups::list(client, &[], &[]).await?;

    let mut seen = Observations::default();
    for id in &application.groups {
        if let Some(home) = home_of(layout, id).filter(|home| !home.is_online) {
            let evidence = format!(
                "the state of group {id} is stored in {}, which has replicas on brokers {}",
                home.name,
                list(&home.replicas)
            );
            seen.add(&kinds::COORDINATOR_OFFLINE, evidence, []);
            continue;
        }

        let committed = match listed.iter().find(|group| group.group_id.as_str() == id) {
            None => Positions::new(),
            Some(group) if GroupKind::of(group) != GroupKind::Consumer => continue,
            Some(group) if !["", "consumer"].contains(&&*group.protocol_type) => continue,
            Some(_) => {
                let group = groups::describe(client, id).await?;
                judge_members(&mut seen, application, &group);
                // A running consumer has its positions, whether it has committed them or not.
                if !group.members.is_empty() {
                    continue;
                }
                groups::committed(client, id).await?
            }
        };
        // In a mirrored topic the offsets come from the source, and a reset here would overtake them.
        let own = application.topics.iter().filter(|topic| !layout.mirrored.contains(*topic));
        for topic in own.filter(|topic| committed.keys().all(|it| it.topic != **topic)) {
            let starts = layout.offsets(client, topic, timestamp::EARLIEST).await?;
            if layout.offsets(client, topic, timestamp::LATEST).await? != starts {
                judge_start(&mut seen, application, configs, id, topic);
            }
        }
    }
    Ok(seen.findings())
}

/// Returns the partition of `__consumer_offsets` that stores a group.
fn home_of<'a>(layout: &'a Layout, group: &str) -> Option<&'a Partition> {
    let partitions = &layout.topics.get("__consumer_offsets").filter(|it| !it.partitions.is_empty())?.partitions;
    partitions.get(partition_for(group, i32::try_from(partitions.len()).ok()?) as usize)
}

/// Checks a group that has no committed offset in a topic with records.
fn judge_start(seen: &mut Observations, application: &Application, configs: &Known, group: &str, topic: &str) {
    let without = format!("group {group} has no committed offset in topic {topic}");
    let reset = application.text("auto.offset.reset").unwrap_or("latest");
    if ["latest", "largest", "end"].contains(&reset) {
        let options =
            format!("--reset-offsets --group {} --topic {} --to-earliest --execute", word(group), word(topic));
        let evidence = format!("{without}, and the client has auto.offset.reset={reset}");
        seen.add(&kinds::GROUP_STARTS_AT_END, evidence, [tool("consumer-groups", options)]);
    }

    let expires = configs.of_topic(topic, POLICY).is_some_and(|policy| policy.contains("delete"));
    let times = number(configs.of_brokers(OFFSETS_RETENTION)).zip(number(configs.of_topic(topic, RETENTION)));
    if let Some((minutes, ms)) =
        times.filter(|(minutes, ms)| expires && (*ms < 0 || minutes.saturating_mul(60_000) < *ms))
    {
        let evidence =
            format!("{without}; the brokers have {OFFSETS_RETENTION}={minutes}, and the topic has {RETENTION}={ms}");
        seen.add(&kinds::OFFSETS_EXPIRE_FIRST, evidence, []);
    }
}

fn judge_members(seen: &mut Observations, application: &Application, group: &Group) {
    let Group { id, assignor, members, .. } = group;
    if group.state != "Stable" {
        return;
    }

    let own = application.text("partition.assignment.strategy").and_then(assignors);
    if let Some(own) = own.filter(|own| group.epochs.is_none() && !own.contains(&assignor.as_str())) {
        seen.add(
            &kinds::ASSIGNOR_DIFFERS,
            format!("group {id} uses {assignor}, but the client has {} in partition.assignment.strategy", list(own)),
            [],
        );
    }

    let subscriptions: BTreeSet<BTreeSet<&String>> = members.iter().map(|it| it.topics.iter().collect()).collect();
    for topics in subscriptions.iter().filter(|_| subscriptions.len() > 1) {
        seen.add(&kinds::SUBSCRIPTIONS_DIFFER, format!("members of group {id} subscribe to {}", list(topics)), []);
    }

    let busy: Vec<_> = members.iter().filter(|member| !member.partitions.is_empty()).collect();
    if !busy.is_empty() && busy.len() < members.len() {
        let owners = list(busy.iter().map(|member| format!("{} at {}", member.client_id, member.host)));
        let evidence =
            format!("group {id} has {} members, but its partitions are assigned only to {owners}", members.len());
        seen.add(&kinds::MEMBERS_IDLE, evidence, []);
    }
}

/// Reads Java's classes or librdkafka's names. Returns `None` if an assignor is unknown.
fn assignors(strategy: &str) -> Option<Vec<&'static str>> {
    let names = strategy.split(',').map(|item| {
        let item = item.trim().rsplit('.').next()?;
        ASSIGNORS.iter().find(|(name, class)| [*name, *class].contains(&item)).map(|(name, _)| *name)
    });
    names.collect()
}
