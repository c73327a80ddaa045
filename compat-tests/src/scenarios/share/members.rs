//! The members of share groups: ShareGroupHeartbeat (key 76) and ShareGroupDescribe (77).

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteTopicsRequest, create_partitions_request::CreatePartitionsTopic,
};
use serde_json::json;

use super::ShareQueue;
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        share::{share_describe, share_heartbeat, share_join},
        text, topic_name,
    },
    scenarios::{
        Scenario,
        groups::settings::{PROMPT_GROUPS, SMALL_GROUPS, until_coordinators_know},
        with,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("share_group/joining", PROMPT_GROUPS, joining),
    with("share_group/errors", PROMPT_GROUPS, errors),
    with("share_group/assignments", PROMPT_GROUPS, assignments),
    with("share_group/topics-that-change", PROMPT_GROUPS, changing_topics),
    with("share_group/silent-member", PROMPT_GROUPS, silent_member),
    with("share_group/full", SMALL_GROUPS, full_group),
];

/// Records the answer that assigns this many partitions. Returns its epoch.
fn record_assigned(
    context: &mut Context<'_>,
    step: &str,
    queue: &ShareQueue,
    epoch: i32,
    count: usize,
) -> Outcome<i32> {
    let response = queue.until_assigned(context, "a", epoch, count)?;
    context.record(step, to_json(&response));
    Ok(response.member_epoch)
}

fn joining(context: &mut Context<'_>) -> Outcome {
    let group = "share-joining";
    let queue = ShareQueue::new(context, group, 1, &[])?;
    let connection = &mut context.connect()?;
    let join = share_join(group, "a", &[group]).with_rack_id(Some(text("north")));
    let first = context.ask("join", connection, 1, &join)?.ok_or("no answer")?.member_epoch;
    let epoch = record_assigned(context, "assigned", &queue, first, 1)?;

    for (step, request) in [
        ("no-news", share_heartbeat(group, "a", epoch)),
        ("previous-epoch", share_heartbeat(group, "a", first)),
        ("future-epoch", share_heartbeat(group, "a", epoch + 5)),
        ("same-subscription", join.clone().with_member_epoch(epoch)),
        ("other-rack", share_heartbeat(group, "a", epoch).with_rack_id(Some(text("south")))),
        ("second-member", share_join(group, "b", &[group])),
        ("after-the-second", share_heartbeat(group, "a", epoch)),
        ("epoch-before-the-previous", share_heartbeat(group, "a", first)),
        ("join-again", share_join(group, "a", &[group])),
    ] {
        context.ask(step, connection, 1, &request)?;
    }
    let describe = share_describe(&[group]);
    context.ask("describe", connection, 1, &describe)?;
    context.ask("describe-operations", connection, 1, &describe.clone().with_include_authorized_operations(true))?;

    for member in ["a", "b"] {
        context.ask(format!("{member}:leave"), connection, 1, &share_heartbeat(group, member, -1))?;
        context.ask(format!("{member}:left"), connection, 1, &describe)?;
    }
    context.ask("leave-again", connection, 1, &share_heartbeat(group, "a", -1))?;
    context.ask("join-the-empty-group", connection, 1, &join).map(drop)
}

fn errors(context: &mut Context<'_>) -> Outcome {
    let group = "share-errors";
    ShareQueue::joined(context, group, 1, &[])?;
    let connection = &mut context.connect()?;
    for (step, request) in [
        ("empty-group-id", share_join("", "a", &[group])),
        ("blank-group-id", share_join(" ", "a", &[group])),
        ("empty-member-id", share_join(group, "", &[group])),
        ("blank-member-id", share_join(group, " ", &[group])),
        ("long-member-id", share_join(group, &"m".repeat(37), &[group])),
        ("empty-rack", share_join(group, "a", &[group]).with_rack_id(Some(text("")))),
        ("no-subscription", share_heartbeat(group, "a", 0)),
        ("empty-subscription", share_join(group, "a", &[])),
        ("epoch-minus-two", share_heartbeat(group, "member", -2)),
        ("unknown-member", share_heartbeat(group, "a", 1)),
        ("unknown-member-leaves", share_heartbeat(group, "a", -1)),
        ("unknown-group", share_heartbeat("share-unknown", "a", 1)),
        ("unknown-group-is-left", share_heartbeat("share-unknown", "a", -1)),
        ("longest-member-id", share_join(group, &"m".repeat(36), &["share-missing", "not a name"])),
    ] {
        context.ask(step, connection, 1, &request)?;
    }

    for (step, groups) in [("none", &[][..]), ("empty-id", &[""]), ("several", &["share-unknown", group, ""])] {
        context.ask(format!("describe:{step}"), connection, 1, &share_describe(groups))?;
    }
    Ok(())
}

/// Which member gets which partition follows Kafka's hash maps, so only the numbers are recorded.
fn assignments(context: &mut Context<'_>) -> Outcome {
    let group = "share-assignments";
    ShareQueue::joined(context, group, 4, &[])?;
    let mut members = vec!["member"];
    for new in ["b", "c", "d", "e", "f"] {
        members.push(new);
        for member in members.iter().rev() {
            context.demand(1, &share_join(group, member, &[group]))?;
        }

        let described = context.demand(1, &share_describe(&[group]))?.groups.remove(0);
        let (mut partitions, mut readers) = (Vec::new(), BTreeMap::<i32, usize>::new());
        for member in &described.members {
            let assigned = member.assignment.topic_partitions.iter().flat_map(|topic| &topic.partitions);
            partitions.push(assigned.clone().count());
            assigned.for_each(|&partition| *readers.entry(partition).or_default() += 1);
        }
        let mut readers: Vec<_> = readers.into_values().collect();
        partitions.sort_unstable();
        readers.sort_unstable();
        let seen = json!({"epoch": described.group_epoch, "partitions": partitions, "readers": readers});
        context.record(format!("{}-members", members.len()), seen);
    }
    Ok(())
}

fn changing_topics(context: &mut Context<'_>) -> Outcome {
    let (group, late) = ("share-changes", "share-changes-late");
    let queue = ShareQueue::new(context, group, 1, &[])?;
    let epoch = context.demand(1, &share_join(group, "a", &[group, late]))?.member_epoch;
    let epoch = record_assigned(context, "one-topic", &queue, epoch, 1)?;

    context.create_topic(late, 2, &[])?;
    until_coordinators_know(context)?;
    let epoch = record_assigned(context, "topic-created", &queue, epoch, 3)?;

    let grown = CreatePartitionsTopic::default().with_name(topic_name(group)).with_count(2).with_assignments(None);
    context.demand(3, &CreatePartitionsRequest::default().with_topics(vec![grown]).with_timeout_ms(30_000))?;
    context.until_ready(group, 2)?;
    until_coordinators_know(context)?;
    let epoch = record_assigned(context, "partition-added", &queue, epoch, 4)?;
    let added = context.demand(1, &queue.state(&[1]).summary())?;
    context.record("start-of-the-added-partition", json!(added.results[0].partitions[0].start_offset));

    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(late)]).with_timeout_ms(30_000);
    context.demand(5, &delete)?;
    until_coordinators_know(context)?;
    let epoch = record_assigned(context, "topic-deleted", &queue, epoch, 2)?;

    let connection = &mut context.connect()?;
    context.ask("unsubscribe", connection, 1, &share_join(group, "a", &[]).with_member_epoch(epoch))?;
    context.ask("describe", connection, 1, &share_describe(&[group])).map(drop)
}

fn silent_member(context: &mut Context<'_>) -> Outcome {
    let group = "share-silent";
    ShareQueue::new(context, group, 1, &[("share.session.timeout.ms", "500"), ("share.heartbeat.interval.ms", "100")])?;
    let connection = &mut context.connect()?;
    let joined = context.ask("join", connection, 1, &share_join(group, "a", &[group]))?.ok_or("no answer")?;

    context.until("the session ends", |context| {
        Ok(context.demand(1, &share_describe(&[group]))?.groups[0].members.is_empty().then_some(()))
    })?;
    context.ask("describe", connection, 1, &share_describe(&[group]))?;
    context.ask("too-late", connection, 1, &share_heartbeat(group, "a", joined.member_epoch)).map(drop)
}

fn full_group(context: &mut Context<'_>) -> Outcome {
    let group = "share-full";
    ShareQueue::new(context, group, 1, &[("share.assignment.interval.ms", "0")])?;
    let connection = &mut context.connect()?;
    let join = |member| share_join(group, member, &["share-missing"]);
    for (step, request) in [
        ("first", join("a")),
        ("second", join("b")),
        ("third", join("c")),
        ("second-again", join("b")),
        ("first-leaves", share_heartbeat(group, "a", -1)),
        ("third-again", join("c")),
    ] {
        context.ask(step, connection, 1, &request)?;
    }
    Ok(())
}
