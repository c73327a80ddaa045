//! The start offsets of share groups: DescribeShareGroupOffsets (key 90), AlterShareGroupOffsets (91),
//! DeleteShareGroupOffsets (92), and what DeleteGroups does to them.

use kafka_protocol::messages::{DeleteGroupsRequest, DescribeShareGroupOffsetsRequest};

use super::{FROM_THE_START, ShareQueue};
use crate::{
    Outcome,
    context::Context,
    raw::{
        share::{ACCEPT, REJECT, alter_share_offsets, delete_share_offsets, share_describe, share_offsets},
        text,
    },
    scenarios::{Scenario, groups::settings::PROMPT_GROUPS, with},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("share_offsets/describe", PROMPT_GROUPS, describe_offsets),
    with("share_offsets/alter", PROMPT_GROUPS, alter_offsets),
    with("share_offsets/alter-under-a-session", PROMPT_GROUPS, alter_under_a_session),
    with("share_offsets/delete", PROMPT_GROUPS, delete_offsets),
    with("share_offsets/delete-the-group", PROMPT_GROUPS, delete_group),
];

fn describe_offsets(context: &mut Context<'_>) -> Outcome {
    let (group, unread) = ("share-lag", "share-lag-unread");
    context.create_topic(unread, 1, &[])?;
    let queue = ShareQueue::joined(context, group, 2, FROM_THE_START)?;
    let mut session = queue.session(context, "member", 2)?;
    queue.append(context, &[10])?;
    queue.record_offsets(context, "before-a-fetch")?;
    session.fetch(context, "acquire")?;
    queue.record_offsets(context, "acquired")?;
    session.acknowledge(context, "accept-the-first", &[(0, 2, &[ACCEPT])])?;
    queue.record_offsets(context, "the-first-are-accepted")?;
    session.acknowledge(context, "finish-some", &[(5, 6, &[ACCEPT, REJECT])])?;
    queue.append(context, &[5])?;

    let connection = &mut context.connect()?;
    for version in 0..=1 {
        let mut two_groups = share_offsets(group, Some(&[(group, &[0])]));
        two_groups.groups.extend(share_offsets("share-unknown", None).groups);
        for (step, request) in [
            ("all", share_offsets(group, None)),
            ("no-topics", share_offsets(group, Some(&[]))),
            ("some", share_offsets(group, Some(&[(group, &[1, 0]), (unread, &[0])]))),
            ("unknown-topic", share_offsets(group, Some(&[("share-missing", &[0]), (group, &[0])]))),
            ("unknown-partitions", share_offsets(group, Some(&[(group, &[7, -1])]))),
            ("unknown-group", share_offsets("share-unknown", Some(&[(group, &[0])]))),
            ("empty-group-id", share_offsets("", Some(&[(group, &[0])]))),
            ("all-of-an-empty-group-id", share_offsets("", None)),
            ("two-groups", two_groups),
            ("no-groups", DescribeShareGroupOffsetsRequest::default()),
        ] {
            context.ask(format!("v{version}:{step}"), connection, version, &request)?;
        }
    }
    Ok(())
}

fn alter_offsets(context: &mut Context<'_>) -> Outcome {
    let group = "share-alter";
    let queue = ShareQueue::new(context, group, 2, &[])?;
    let connection = &mut context.connect()?;
    queue.append(context, &[5, 5])?;
    for (step, request) in [
        ("creates-the-group", alter_share_offsets(group, &[(group, &[(0, 8)])])),
        ("backwards", alter_share_offsets(group, &[(group, &[(0, 3)])])),
        ("unknown-topic", alter_share_offsets(group, &[("share-missing", &[(0, 1)]), (group, &[(1, 0)])])),
        ("unknown-partition", alter_share_offsets(group, &[(group, &[(7, 1), (1, 0)])])),
        ("no-topics", alter_share_offsets(group, &[])),
        ("empty-group-id", alter_share_offsets("", &[(group, &[(0, 1)])])),
    ] {
        context.ask(step, connection, 0, &request)?;
    }
    context.ask("describe", connection, 1, &share_describe(&[group]))?;
    queue.record_offsets(context, "offsets")?;

    queue.join(context)?;
    context.ask("with-a-member", connection, 0, &alter_share_offsets(group, &[(group, &[(0, 0)])]))?;
    queue.session(context, "member", 2)?.fetch(context, "from-inside-a-batch").map(drop)
}

/// The leader still has the window from before the change. Its next write is fenced, and it reads the new state.
fn alter_under_a_session(context: &mut Context<'_>) -> Outcome {
    let group = "share-fenced";
    let queue = ShareQueue::joined(context, group, 1, FROM_THE_START)?;
    let mut session = queue.session(context, "member", 2)?;
    queue.append(context, &[2, 2])?;
    session.fetch(context, "acquire")?;
    session.acknowledge(context, "accept", &[(0, 2, &[ACCEPT])])?;

    queue.leave(context)?;
    context.ask("alter", &mut context.connect()?, 0, &alter_share_offsets(group, &[(group, &[(0, 1)])]))?;
    session.acknowledge(context, "fenced", &[(3, 3, &[ACCEPT])])?;
    session.fetch(context, "from-the-new-start").map(drop)
}

fn delete_offsets(context: &mut Context<'_>) -> Outcome {
    let (group, kept, unread) = ("share-delete", "share-delete-kept", "share-delete-unread");
    context.create_topic(kept, 1, &[])?;
    context.create_topic(unread, 1, &[])?;
    let queue = ShareQueue::joined(context, group, 2, &[])?;
    let connection = &mut context.connect()?;
    context.ask("with-a-member", connection, 0, &delete_share_offsets(group, &[group]))?;

    queue.leave(context)?;
    context.demand(0, &alter_share_offsets(group, &[(group, &[(0, 0)]), (kept, &[(0, 0)])]))?;
    for (step, request) in [
        ("unknown-group", delete_share_offsets("share-unknown", &[group])),
        ("empty-group-id", delete_share_offsets("", &[group])),
        ("no-topics", delete_share_offsets(group, &[])),
        ("unknown-topic", delete_share_offsets(group, &["share-missing"])),
        ("several", delete_share_offsets(group, &[unread, group, "share-missing"])),
        ("again", delete_share_offsets(group, &[group])),
    ] {
        context.ask(step, connection, 0, &request)?;
    }
    queue.record_offsets(context, "offsets")?;
    context.ask("state", connection, 1, &queue.state(&[0, 1]).summary()).map(drop)
}

fn delete_group(context: &mut Context<'_>) -> Outcome {
    let group = "share-deleted-group";
    let queue = ShareQueue::new(context, group, 2, &[])?;
    let connection = &mut context.connect()?;
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![text(group).into()]);
    for version in 0..=2 {
        let step = |name| format!("v{version}:{name}");
        queue.join(context)?;
        context.ask(step("with-a-member"), connection, version, &delete)?;

        queue.leave(context)?;
        context.demand(0, &alter_share_offsets(group, &[(group, &[(0, 0)])]))?;
        context.ask(step("state-before"), connection, 1, &queue.state(&[0, 1]).summary())?;
        context.ask(step("empty"), connection, version, &delete)?;
        context.ask(step("again"), connection, version, &delete)?;
        context.ask(step("state-after"), connection, 1, &queue.state(&[0, 1]).summary())?;
    }
    context.ask("describe", connection, 1, &share_describe(&[group]))?;
    queue.record_offsets(context, "offsets")
}
