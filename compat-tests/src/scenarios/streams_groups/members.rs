//! The members of streams groups: their requests, epochs, tasks and commits.

use milena_protocol::messages::streams_group::{
    Endpoint, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest as Heartbeat, TaskIds, TaskOffset,
};
use serde_json::{Value, json};

use super::{StreamThread, record_streams_group, streams_source};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        groups::{Identity, commit, committed, offsets_of},
        requests::Topic,
        streams::{
            description_update, internal_topic, key_values, stateful, streams_describe, streams_heartbeat,
            streams_join, subtopology, task_ids,
        },
        text,
        transactions::{commit_in, end},
    },
    scenarios::{
        Scenario,
        groups::{
            offsets::{ask_commit, ask_offsets, delete, nobody_of},
            settings::{PROMPT_GROUPS, SMALL_GROUPS, configure_group},
        },
        transactions::begin,
        with,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("streams_group/joining", PROMPT_GROUPS, joining),
    with("streams_group/version-1", PROMPT_GROUPS, version_1),
    with("streams_group/invalid-requests", PROMPT_GROUPS, invalid_requests),
    with("streams_group/epochs", PROMPT_GROUPS, epochs),
    with("streams_group/handover", PROMPT_GROUPS, handover),
    with("streams_group/standbys", PROMPT_GROUPS, standbys),
    with("streams_group/commits", PROMPT_GROUPS, commits),
    with("streams_group/commits-in-an-older-epoch", PROMPT_GROUPS, commits_in_an_older_epoch),
    with("streams_group/timeouts", PROMPT_GROUPS, timeouts),
    with("streams_group/full", SMALL_GROUPS, full_group),
];

fn joining(context: &mut Context<'_>) -> Outcome {
    let group = "streams-joining";
    streams_source(context, group, 2, &[])?;
    let (mut a, topology) = (StreamThread::new(group, "a"), [subtopology("0", &[group])]);
    let join = Heartbeat {
        rack_id: Some("north".into()),
        user_endpoint: Some(Endpoint { host: "a.example".into(), port: 65_000 }),
        client_tags: Some(key_values(&[("zone", "1")])),
        ..a.joining(&topology)
    };
    a.say(context, "join", &join)?;
    a.own(context, "own")?;
    a.say(context, "no-news", &a.beating())?;
    a.say(context, "other-endpoint-epoch", &Heartbeat { endpoint_information_epoch: 77, ..a.beating() })?;
    record_streams_group(context, "describe", group)?;

    a.say(context, "other-rack", &Heartbeat { rack_id: Some("south".into()), ..a.beating() })?;
    a.say(context, "other-tags", &Heartbeat { client_tags: Some(key_values(&[("zone", "2")])), ..a.beating() })?;
    a.join(context, "join-again", &topology)?;
    let connection = &mut context.connect()?;
    for (step, groups) in [("none", &[][..]), ("empty-id", &[""]), ("several", &["streams-unknown", group, ""])] {
        let request = StreamsGroupDescribeRequest { include_authorized_operations: true, ..streams_describe(groups) };
        context.ask(format!("describe:{step}"), connection, 0, &request)?;
    }

    a.leave(context, "leave")?;
    a.leave(context, "leave-again")?;
    record_streams_group(context, "describe-empty", group)
}

/// The settings for tasks, required client tags, and descriptions of the topology without a plug-in.
fn version_1(context: &mut Context<'_>) -> Outcome {
    let group = "streams-version-1";
    streams_source(context, group, 1, &[])?;
    let mut a = StreamThread { version: 1, ..StreamThread::new(group, "a") };
    a.join(context, "join", &[subtopology("0", &[group])])?;
    let configs = [
        ("streams.rack.aware.assignment.tags", "zone, row"),
        ("streams.acceptable.recovery.lag", "5000000000"),
        ("streams.task.offset.interval.ms", "20000"),
    ];
    configure_group(context, group, &configs)?;
    a.own(context, "no-tags")?;
    let connection = &mut context.connect()?;
    context.ask("no-tags:v0", connection, 0, &a.owning())?;
    for (step, tags) in [("one-tag", &[("row", "1")][..]), ("all-tags", &[("row", "1"), ("zone", "2")])] {
        a.say(context, step, &Heartbeat { client_tags: Some(key_values(tags)), ..a.beating() })?;
    }
    a.say(context, "warmup-task", &Heartbeat { warmup_tasks: Some(task_ids("0", &[0])), ..a.owning() })?;

    for (step, group) in [("member", group), ("unknown-group", "streams-unknown"), ("empty-id", "")] {
        context.ask(format!("update:{step}"), connection, 0, &description_update(group, "a"))?;
        for asks in [false, true] {
            let request =
                StreamsGroupDescribeRequest { include_topology_description: asks, ..streams_describe(&[group]) };
            context.ask(format!("describe:{step}:{asks}"), connection, 1, &request)?;
        }
    }
    a.leave(context, "leave")
}

fn invalid_requests(context: &mut Context<'_>) -> Outcome {
    let group = "streams-invalid";
    streams_source(context, group, 2, &[])?;
    let (mut a, topology) = (StreamThread::new(group, "a"), [subtopology("0", &[group])]);
    a.join(context, "join", &topology)?;
    let join = || streams_join(group, "b", &topology);
    let offsets = Some(vec![TaskOffset { subtopology_id: "0".into(), partition: 0, offset: 1 }; 2]);
    let tasks = |subtopology, partition| Some(task_ids(subtopology, &[partition]));

    let connection = &mut context.connect()?;
    for (step, request) in [
        ("empty-group-id", streams_join("", "b", &topology)),
        ("empty-member-id", streams_join(group, "", &topology)),
        ("blank-member-id", streams_join(group, " ", &topology)),
        ("empty-rack", Heartbeat { rack_id: Some("".into()), ..join() }),
        ("empty-instance-id", Heartbeat { instance_id: Some("".into()), ..join() }),
        ("no-rebalance-timeout", Heartbeat { rebalance_timeout_ms: -1, ..join() }),
        ("no-topology", Heartbeat { topology: None, ..join() }),
        ("no-active-tasks", Heartbeat { active_tasks: None, ..join() }),
        ("no-standby-tasks", Heartbeat { standby_tasks: None, ..join() }),
        ("no-warmup-tasks", Heartbeat { warmup_tasks: None, ..join() }),
        ("join-with-active-tasks", Heartbeat { active_tasks: tasks("0", 0), ..join() }),
        ("join-with-standby-tasks", Heartbeat { standby_tasks: tasks("0", 0), ..join() }),
        ("unknown-warmup-task", Heartbeat { warmup_tasks: tasks("0", 2), ..a.owning() }),
        ("task-offset-twice", Heartbeat { task_offsets: offsets.clone(), ..a.beating() }),
        ("task-end-offset-twice", Heartbeat { task_end_offsets: offsets, ..a.beating() }),
        ("only-one-list", Heartbeat { active_tasks: tasks("0", 0), ..a.beating() }),
        ("topology-after-joining", Heartbeat { topology: join().topology, ..a.beating() }),
        ("unknown-subtopology", Heartbeat { active_tasks: tasks("9", 0), ..a.owning() }),
        ("unknown-task", Heartbeat { active_tasks: tasks("0", 2), ..a.owning() }),
        ("negative-task", Heartbeat { standby_tasks: tasks("0", -1), ..a.owning() }),
        ("epoch-minus-two", streams_heartbeat(group, "a", -2)),
        ("epoch-minus-three", streams_heartbeat(group, "a", -3)),
        ("unknown-member", streams_heartbeat(group, "b", 1)),
        ("unknown-member-leaves", streams_heartbeat(group, "b", -1)),
        ("unknown-group", streams_heartbeat("streams-unknown", "a", 1)),
        ("unknown-group-is-left", streams_heartbeat("streams-unknown", "a", -1)),
    ] {
        context.ask(step, connection, 0, &request)?;
    }
    record_streams_group(context, "nothing-has-changed", group)
}

/// The group has one task, which stays with the first member.
fn epochs(context: &mut Context<'_>) -> Outcome {
    let group = "streams-epochs";
    streams_source(context, group, 1, &[])?;
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|member| StreamThread::new(group, member));
    let topology = [subtopology("0", &[group])];
    a.join(context, "a:join", &topology)?;
    let first = a.epoch;
    b.join(context, "b:join", &topology)?;
    a.own(context, "a:next-epoch")?;

    a.say(context, "previous-epoch", &Heartbeat { member_epoch: first, ..a.owning() })?;
    a.say(context, "previous-epoch-without-tasks", &Heartbeat { member_epoch: first, ..a.beating() })?;
    let more = Some(task_ids("0", &[0]));
    a.say(context, "previous-epoch-with-more", &Heartbeat { member_epoch: first, standby_tasks: more, ..a.owning() })?;
    a.say(context, "future-epoch", &Heartbeat { member_epoch: a.epoch + 1, ..a.owning() })?;

    c.join(context, "c:join", &topology)?;
    a.own(context, "a:third-epoch")?;
    a.say(context, "epoch-before-the-previous", &Heartbeat { member_epoch: first, ..a.owning() })
}

/// Records an answer with the numbers of its partitions: which tasks move follows Kafka's hash maps.
fn record_counted(context: &mut Context<'_>, step: &str, answer: &impl std::fmt::Debug) {
    fn count(value: &mut Value) {
        match value {
            Value::Object(fields) => fields.iter_mut().for_each(|(name, field)| match field.as_array() {
                Some(partitions) if name == "partitions" => *field = json!(partitions.len()),
                _ => count(field),
            }),
            Value::Array(items) => items.iter_mut().for_each(count),
            _ => {}
        }
    }
    let mut answer = to_json(answer);
    count(&mut answer);
    context.record(step, answer);
}

fn say_counted(context: &mut Context<'_>, step: &str, thread: &mut StreamThread, request: &Heartbeat) -> Outcome {
    let response = thread.send(context, request)?;
    record_counted(context, step, &response);
    Ok(())
}

fn partitions_of(tasks: &[TaskIds]) -> Vec<i32> {
    let mut partitions: Vec<_> = tasks.iter().flat_map(|ids| ids.partitions.clone()).collect();
    partitions.sort_unstable();
    partitions
}

/// A task moves only after its owner has given it back.
fn handover(context: &mut Context<'_>) -> Outcome {
    let group = "streams-handover";
    streams_source(context, group, 4, &[])?;
    let mut threads = ["a", "b"].map(|member| StreamThread::new(group, member));
    for thread in &mut threads {
        let user_endpoint = Some(Endpoint { host: thread.member.into(), port: 80 });
        let request = Heartbeat { user_endpoint, ..thread.joining(&[subtopology("0", &[group])]) };
        say_counted(context, &format!("{}:join", thread.member), thread, &request)?;
    }

    for (step, index, owns) in [
        ("a:is-told-to-revoke", 0, true),
        ("b:waits", 1, true),
        ("a:says-nothing", 0, false),
        ("b:still-waits", 1, true),
        ("a:has-revoked", 0, true),
        ("b:gets-them", 1, true),
        ("a:learns-the-endpoints", 0, true),
    ] {
        let thread = &mut threads[index];
        say_counted(context, step, thread, &if owns { thread.owning() } else { thread.beating() })?;
        let described = context.demand(0, &streams_describe(&[group]))?;
        context.record(format!("{step}:state"), json!(&*described.groups[0].group_state));
    }
    let [a, b] = &mut threads;
    context.record("all-tasks", json!(partitions_of(&[&a.active[..], &b.active].concat())));

    a.leave(context, "a:leave")?;
    record_counted(context, "describe", &context.demand(0, &streams_describe(&[group]))?);
    b.own(context, "b:gets-all")
}

fn standbys(context: &mut Context<'_>) -> Outcome {
    let (group, changelog) = ("streams-standbys", "streams-standbys-changelog");
    context.create_topic(changelog, 2, &[])?;
    streams_source(context, group, 2, &[])?;
    let topology = [stateful("0", &[group], internal_topic(changelog, &[]))];
    let mut threads = ["a", "b"].map(|member| StreamThread::new(group, member));
    for thread in &mut threads {
        thread.send(context, &thread.joining(&topology))?;
    }
    record_at_rest(context, "without-standbys", &mut threads)?;

    configure_group(context, group, &[("streams.num.standby.replicas", "2")])?;
    record_at_rest(context, "more-standbys-than-processes", &mut threads)?;

    // Two threads of one process never have the same task.
    threads[1].send(context, &Heartbeat { process_id: Some("process-of-a".into()), ..threads[1].owning() })?;
    record_at_rest(context, "one-process", &mut threads)?;
    threads[1].leave(context, "b:leave")?;
    record_at_rest(context, "alone", &mut threads[..1])
}

/// Sends heartbeats until the group is stable. Records the numbers of tasks, and whether a member has one twice.
fn record_at_rest(context: &mut Context<'_>, step: &str, threads: &mut [StreamThread]) -> Outcome {
    let described = context.until("the group is stable", |context| {
        for thread in &mut *threads {
            thread.send(context, &thread.owning())?;
        }
        let described = context.demand(0, &streams_describe(&[threads[0].group]))?;
        Ok((&*described.groups[0].group_state == "Stable").then_some(described))
    })?;
    record_counted(context, step, &described);

    let is_twice = |thread: &StreamThread| {
        partitions_of(&thread.active).iter().any(|partition| partitions_of(&thread.standby).contains(partition))
    };
    context.record(format!("{step}:active-and-standby"), json!(threads.iter().any(is_twice)));
    Ok(())
}

fn identity(thread: &StreamThread, generation: i32) -> Identity {
    Identity { group: thread.group.to_owned(), member_id: thread.member.to_owned(), instance: None, generation }
}

fn commits(context: &mut Context<'_>) -> Outcome {
    let (group, other) = ("streams-commits", "streams-commits-other");
    let other = Topic { name: other, id: context.create_topic(other, 1, &[])? };
    let topic = Topic { name: group, id: streams_source(context, group, 1, &[])? };
    let (connection, mut a) = (&mut context.connect()?, StreamThread::new(group, "a"));
    a.join(context, "join", &[subtopology("0", &[group])])?;
    let who = identity(&a, a.epoch);

    for version in 8..=10 {
        for (step, who, topic) in [
            ("member", who.clone(), topic),
            ("other-topic", who.clone(), other),
            ("future-epoch", who.in_generation(a.epoch + 1), topic),
            ("unknown-member", who.called("b"), topic),
            ("no-member", nobody_of(group), topic),
        ] {
            let request = commit(version, &who, topic, vec![committed(0, version.into())]);
            ask_commit(context, &format!("commit:v{version}:{step}"), connection, version, &request)?;
        }
    }
    for (step, member, epoch) in [("member", "a", a.epoch), ("old-epoch", "a", 1), ("unknown", "b", a.epoch)] {
        let mut request = offsets_of(9, group, Some((topic, &[0])));
        (request.groups[0].member_id, request.groups[0].member_epoch) = (Some(text(member)), epoch);
        ask_offsets(context, &format!("fetch:{step}"), connection, 9, &request)?;
    }
    context.ask("delete:source-topic", connection, 0, &delete(group, group, &[0]))?;
    context.ask("delete:other-topic", connection, 0, &delete(group, other.name, &[0]))?;

    a.leave(context, "leave")?;
    let request = commit(9, &nobody_of(group), topic, vec![committed(0, 20)]);
    ask_commit(context, "empty:commit", connection, 9, &request)?;
    ask_offsets(context, "empty:fetch", connection, 9, &offsets_of(9, group, None))?;
    context.ask("empty:delete", connection, 0, &delete(group, group, &[0])).map(drop)
}

/// An older epoch is good for a task that the member has had since then.
fn commits_in_an_older_epoch(context: &mut Context<'_>) -> Outcome {
    let group = "streams-older-epoch";
    let topic = Topic { name: group, id: streams_source(context, group, 2, &[])? };
    let topology = [subtopology("0", &[group])];
    let [mut a, mut b] = ["a", "b"].map(|member| StreamThread::new(group, member));
    a.send(context, &a.joining(&topology))?;
    let first = a.epoch;
    b.send(context, &b.joining(&topology))?;
    a.send(context, &a.owning())?;
    let kept = *partitions_of(&a.active).first().ok_or("no task is kept")?;
    let producer = begin(context, group, "producer")?;

    for stage in ["revoking", "revoked", "got-back"] {
        for (step, epoch, partition) in [
            ("kept", first, kept),
            ("moved", first, 1 - kept),
            ("before-joining", first - 1, kept),
            ("moved-in-the-present-epoch", a.epoch, 1 - kept),
            ("future-epoch", a.epoch + 1, kept),
        ] {
            let plain = context.demand(9, &commit(9, &identity(&a, epoch), topic, vec![committed(partition, 1)]))?;
            let request = commit_in(&producer, group, group, partition, 2);
            let transactional =
                context.demand(5, &request.with_member_id(text("a")).with_generation_id_or_member_epoch(epoch))?;
            let errors = [plain.topics[0].partitions[0].error_code, transactional.topics[0].partitions[0].error_code];
            context.record(format!("{stage}:{step}"), json!(errors));
        }
        if stage == "revoked" {
            b.send(context, &streams_heartbeat(group, "b", -1))?;
        }
        a.send(context, &a.owning())?;
    }
    context.demand(5, &end(&producer, true)).map(drop)
}

fn timeouts(context: &mut Context<'_>) -> Outcome {
    let until_members = |context: &Context<'_>, group, count| {
        context.until("a member is removed", |context| {
            Ok((context.demand(0, &streams_describe(&[group]))?.groups[0].members.len() == count).then_some(()))
        })
    };

    let group = "streams-silent";
    let configs = [("streams.session.timeout.ms", "500"), ("streams.heartbeat.interval.ms", "100")];
    streams_source(context, group, 1, &configs)?;
    let mut a = StreamThread::new(group, "a");
    a.join(context, "silent:join", &[subtopology("0", &[group])])?;
    until_members(context, group, 0)?;
    a.own(context, "silent:too-late")?;
    record_streams_group(context, "silent:describe", group)?;

    let group = "streams-stubborn";
    streams_source(context, group, 2, &[])?;
    let topology = [subtopology("0", &[group])];
    let [mut a, mut b] = ["a", "b"].map(|member| StreamThread::new(group, member));
    a.send(context, &Heartbeat { rebalance_timeout_ms: 100, ..a.joining(&topology) })?;
    b.send(context, &b.joining(&topology))?;
    a.send(context, &a.owning())?;
    until_members(context, group, 1)?;
    a.own(context, "stubborn:too-late")?;
    b.own(context, "stubborn:the-other-gets-all")
}

/// The first assignment waits for the initial delay, which outlasts the scenario.
fn full_group(context: &mut Context<'_>) -> Outcome {
    let group = "streams-full";
    streams_source(context, group, 1, &[("streams.initial.rebalance.delay.ms", "600000")])?;
    let topology = [subtopology("0", &[group])];
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|member| StreamThread::new(group, member));
    a.join(context, "first", &topology)?;
    a.own(context, "first-waits")?;
    b.join(context, "second", &topology)?;
    c.join(context, "third", &topology)?;
    b.join(context, "second-again", &topology)?;
    record_streams_group(context, "describe", group)?;
    a.leave(context, "first-leaves")?;
    c.join(context, "third-again", &topology)
}
