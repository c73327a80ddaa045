//! What keeps tasks with their state: static members, reported task offsets, and the promotion of standbys.

use milena_protocol::messages::streams_group::{Endpoint, StreamsGroupHeartbeatRequest as Heartbeat, TaskOffset};

use super::{StreamThread, record_streams_group, streams_source};
use crate::{
    Outcome,
    context::Context,
    raw::streams::{internal_topic, stateful, streams_heartbeat, subtopology},
    scenarios::{Scenario, groups::settings::PROMPT_GROUPS, with},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("streams_group/static-members", PROMPT_GROUPS, static_members),
    with("streams_group/task-offsets", PROMPT_GROUPS, task_offsets),
    with("streams_group/promotion", PROMPT_GROUPS, promotion),
];

fn static_members(context: &mut Context<'_>) -> Outcome {
    let group = "streams-static";
    streams_source(context, group, 2, &[])?;
    let [mut a, mut b] = ["a", "b"].map(|member| StreamThread::new(group, member));
    let topology = [subtopology("0", &[group])];
    let one = |request: Heartbeat| Heartbeat { instance_id: Some("one".into()), ..request };
    let user_endpoint = Some(Endpoint { host: "a".into(), port: 80 });
    a.say(context, "join", &one(Heartbeat { user_endpoint, ..a.joining(&topology) }))?;

    let connection = &mut context.connect()?;
    for (step, request) in [
        ("unreleased", one(b.joining(&topology))),
        ("unreleased-by-itself", one(a.joining(&topology))),
        ("other-member", one(streams_heartbeat(group, "b", a.epoch))),
        ("other-member-leaves", one(streams_heartbeat(group, "b", -2))),
        ("unknown-instance", Heartbeat { instance_id: Some("two".into()), ..a.beating() }),
        ("other-timeout", one(Heartbeat { rebalance_timeout_ms: 200_000, ..a.beating() })),
        ("leave-for-a-while", one(streams_heartbeat(group, "a", -2))),
        ("absent", one(a.beating())),
    ] {
        context.ask(step, connection, 0, &request)?;
    }
    record_streams_group(context, "describe-absent", group)?;

    let process_id = Some("process-of-a".into());
    b.say(context, "successor", &one(Heartbeat { process_id, ..b.joining(&topology) }))?;
    a.say(context, "predecessor", &one(a.beating()))?;
    record_streams_group(context, "describe-successor", group)?;

    b.say(context, "successor-leaves", &one(streams_heartbeat(group, "b", -2)))?;
    b.say(context, "other-process", &one(b.joining(&topology)))?;
    b.say(context, "leave", &one(streams_heartbeat(group, "b", -1)))?;
    record_streams_group(context, "describe-empty", group)
}

/// The group has one task. When its owner leaves, it goes to the member with the most state.
fn task_offsets(context: &mut Context<'_>) -> Outcome {
    let group = "streams-task-offsets";
    streams_source(context, group, 1, &[])?;
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|member| StreamThread::new(group, member));
    let topology = [subtopology("0", &[group])];
    let at = |id: &str, offset| TaskOffset { subtopology_id: id.into(), partition: 0, offset };
    a.join(context, "a:join", &topology)?;
    a.say(context, "offsets", &Heartbeat { task_offsets: Some(vec![at("9", 1), at("0", 30)]), ..a.beating() })?;
    a.say(context, "end-offsets", &Heartbeat { task_end_offsets: Some(vec![at("0", 40)]), ..a.beating() })?;
    record_streams_group(context, "describe", group)?;

    b.say(context, "b:join", &Heartbeat { task_offsets: Some(vec![at("0", 10)]), ..b.joining(&topology) })?;
    c.say(context, "c:join", &Heartbeat { task_offsets: Some(vec![at("0", 20)]), ..c.joining(&topology) })?;
    a.leave(context, "a:leave")?;
    b.own(context, "b:gets-nothing")?;
    c.own(context, "c:gets-the-task")
}

/// A standby becomes active in one step.
fn promotion(context: &mut Context<'_>) -> Outcome {
    let (group, changelog) = ("streams-promotion", "streams-promotion-changelog");
    context.create_topic(changelog, 1, &[])?;
    streams_source(context, group, 1, &[("streams.num.standby.replicas", "1")])?;
    let [mut a, mut b] = ["a", "b"].map(|member| StreamThread::new(group, member));
    let topology = [stateful("0", &[group], internal_topic(changelog, &[]))];
    a.join(context, "a:join", &topology)?;
    b.join(context, "b:join", &topology)?;
    a.leave(context, "a:leave")?;
    b.own(context, "b:is-promoted")
}
