//! The share coordinator: InitializeShareGroupState (key 83), ReadShareGroupState (84), WriteShareGroupState (85),
//! DeleteShareGroupState (86) and ReadShareGroupStateSummary (87).

use uuid::Uuid;

use super::{FROM_THE_START, ShareQueue};
use crate::{
    Outcome,
    context::Context,
    raw::{groups::coordinator_of, share::SharePartitions},
    scenarios::{Scenario, groups::settings::PROMPT_GROUPS, with},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("share_state/find-coordinator", PROMPT_GROUPS, find_coordinator),
    with("share_state/versions", PROMPT_GROUPS, versions),
    with("share_state/errors", PROMPT_GROUPS, errors),
    with("share_state/fences", PROMPT_GROUPS, fences),
    with("share_state/batches", PROMPT_GROUPS, batches),
    with("share_state/read-by-the-leader", PROMPT_GROUPS, read_by_the_leader),
];

/// The states of stored records.
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVED: i8 = 4;

fn find_coordinator(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::new(context, "state-found", 1, &[])?;
    let (connection, key) = (&mut context.connect()?, queue.key(0));
    for version in 1..=6 {
        context.ask(format!("v{version}"), connection, version, &coordinator_of(version, &key, 2))?;
    }
    for (step, key) in [
        ("group-with-colons", format!("a:b:{key}")),
        ("unknown-partition", queue.key(9)),
        ("empty", String::new()),
        ("only-a-group", queue.group.clone()),
        ("no-group", key.replace(&queue.group, "")),
        ("invalid-topic-id", format!("{}:topic:0", queue.group)),
        ("invalid-partition", format!("{key}x")),
    ] {
        context.ask(step, connection, 6, &coordinator_of(6, &key, 2))?;
    }
    Ok(())
}

fn versions(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::new(context, "state-versions", 2, &[])?;
    let (connection, state) = (&mut context.connect()?, queue.state(&[0, 1]));
    for version in 0..=1 {
        let step = |name| format!("v{version}:{name}");
        context.ask(step("initialize"), connection, 0, &state.initialize(3, if version == 0 { -1 } else { 4 }))?;
        context.ask(step("summary-of-new"), connection, version, &state.summary())?;
        context.ask(step("read-new"), connection, 0, &state.read(2))?;

        let write = state.write((3, 2), 10, &[(10, 11, AVAILABLE, 1), (12, 14, ACKNOWLEDGED, 2)]);
        context.ask(step("write"), connection, version, &write)?;
        context.ask(step("read"), connection, 0, &state.read(2))?;
        context.ask(step("summary:v0"), connection, 0, &state.summary())?;
        context.ask(step("summary:v1"), connection, 1, &state.summary())?;

        context.ask(step("delete"), connection, 0, &state.delete())?;
        context.ask(step("summary-of-deleted"), connection, version, &state.summary())?;
        context.ask(step("read-deleted"), connection, 0, &state.read(2))?;
    }
    Ok(())
}

fn errors(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::new(context, "state-errors", 3, &[])?;
    let (connection, state) = (&mut context.connect()?, queue.state(&[0]));
    // Other keys may belong to any partition of the state topic.
    context.until("all share coordinators", |context| {
        let partitions: Vec<_> = (0..30).collect();
        let response = context.demand(1, &queue.state(&partitions).summary())?;
        Ok(response.results[0].partitions.iter().all(|row| !(14..=16).contains(&row.error_code)).then_some(()))
    })?;

    for (name, state) in [
        ("not-initialized", state),
        ("empty-group-id", SharePartitions { group: "", ..state }),
        ("unknown-topic", SharePartitions { topic_id: Uuid::from_u128(77), ..state }),
        ("unknown-partition", queue.state(&[9])),
        ("negative-partition", queue.state(&[-1])),
        ("no-partitions", queue.state(&[])),
        ("known-and-unknown", queue.state(&[1, 9])),
    ] {
        context.ask(format!("{name}:read"), connection, 0, &state.read(0))?;
        for version in 0..=1 {
            context.ask(format!("{name}:write:v{version}"), connection, version, &state.write((0, 0), 0, &[]))?;
            context.ask(format!("{name}:summary:v{version}"), connection, version, &state.summary())?;
        }
        context.ask(format!("{name}:delete"), connection, 0, &state.delete())?;
        context.ask(format!("{name}:initialize"), connection, 0, &state.initialize(0, 0))?;
    }
    Ok(())
}

fn fences(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::new(context, "state-fences", 1, &[])?;
    let (connection, state) = (&mut context.connect()?, queue.state(&[0]));
    context.ask("initialize", connection, 0, &state.initialize(5, 0))?;
    context.ask("initialize:older", connection, 0, &state.initialize(4, 1))?;
    context.ask("initialize:same", connection, 0, &state.initialize(5, 2))?;
    for (step, leader_epoch) in [("read", 3), ("read:same", 3), ("read:older", 2), ("read:newer", 4)] {
        context.ask(step, connection, 0, &state.read(leader_epoch))?;
    }

    for (step, epochs, start_offset) in [
        ("older-leader", (5, 3), 10),
        ("older-state", (4, 4), 11),
        ("both-older", (4, 3), 12),
        ("present", (5, 4), 13),
        ("newer-leader", (5, 9), 14),
        ("newer-state", (9, 4), 15),
        ("present-again", (5, 4), 16),
    ] {
        context.ask(format!("write:{step}"), connection, 1, &state.write(epochs, start_offset, &[]))?;
        context.ask(format!("summary:{step}"), connection, 1, &state.summary())?;
    }

    context.ask("reset", connection, 0, &state.initialize(6, 1))?;
    context.ask("reset:summary", connection, 1, &state.summary())?;
    context.ask("reset:write-of-the-old-state", connection, 1, &state.write((5, 4), 20, &[]))?;
    context.ask("reset:read-of-an-older-leader", connection, 0, &state.read(3))?;

    context.ask("minus-one:write-state", connection, 1, &state.write((-1, 4), 21, &[]))?;
    context.ask("minus-one:write-leader", connection, 1, &state.write((6, -1), 21, &[]))?;
    context.ask("minus-one:read", connection, 0, &state.read(-1))?;
    context.ask("minus-one:initialize", connection, 0, &state.initialize(-1, 0))?;

    context.ask("delete", connection, 0, &state.delete())?;
    context.ask("deleted:initialize-older", connection, 0, &state.initialize(1, 0))?;
    context.ask("deleted:read-of-an-older-leader", connection, 0, &state.read(1)).map(drop)
}

/// How the coordinator combines the batches of successive writes.
fn batches(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::new(context, "state-batches", 1, &[])?;
    let (connection, state) = (&mut context.connect()?, queue.state(&[0]));
    context.demand(0, &state.initialize(1, 0))?;
    for (step, start_offset, batches) in [
        ("first", 0, &[(0, 9, AVAILABLE, 1)][..]),
        ("adjacent", 0, &[(10, 14, AVAILABLE, 1)]),
        ("behind-a-hole", 0, &[(20, 24, AVAILABLE, 1)]),
        ("higher-count-inside", 0, &[(3, 5, AVAILABLE, 2)]),
        ("lower-count", 0, &[(4, 4, AVAILABLE, 1)]),
        ("finished-across", 0, &[(5, 7, ACKNOWLEDGED, 2)]),
        ("available-after-finished", 0, &[(6, 6, AVAILABLE, 2)]),
        ("unsorted", 0, &[(22, 22, ARCHIVED, 1), (12, 12, ARCHIVED, 1)]),
        ("start-inside-a-batch", 6, &[]),
        ("start-stays", -1, &[(30, 30, AVAILABLE, 1)]),
        ("below-the-start", 6, &[(0, 2, ACKNOWLEDGED, 3)]),
        ("start-behind-all", 40, &[]),
    ] {
        context.ask(format!("{step}:write"), connection, 1, &state.write((1, 0), start_offset, batches))?;
        context.ask(format!("{step}:read"), connection, 0, &state.read(0))?;
    }
    Ok(())
}

/// A leader that finds stored state delivers the available records and the holes between the batches.
fn read_by_the_leader(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::new(context, "state-loaded", 1, FROM_THE_START)?;
    let state = queue.state(&[0]);
    queue.append(context, &[4, 4, 4])?;
    context.demand(0, &state.initialize(1, 1))?;
    context
        .demand(1, &state.write((1, 0), 1, &[(2, 3, ACKNOWLEDGED, 1), (5, 6, AVAILABLE, 1), (9, 9, ARCHIVED, 5)]))?;

    let mut session = queue.session(context, "member", 2)?;
    session.fetch(context, "acquire")?;
    session.fetch_briefly(context, "nothing-is-left")
}
