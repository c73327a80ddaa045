//! What happens by itself: members that fall silent, groups that are full, offsets and transactions that expire. On a
//! cluster where all of this comes soon.

use kafka_protocol::messages::{JoinGroupRequest, consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest};
use serde_json::json;

use super::{
    admin::{group_state, state_of},
    classic::Member,
    consumer::Consumer,
    offsets::nobody_of,
    until_coordinated,
};
use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{
        groups::{commit, committed, heartbeat, join, offsets_of},
        requests::Topic,
        transactions::{add_partitions, batch, end, init, produce_in},
    },
    scenarios::{Scenario, produce::run_time, transactions, with},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("limits/initial-delay", SOON, initial_delay),
    with("limits/full-groups", SOON, full_groups),
    with("limits/silent-members", SOON, silent_members),
    with("limits/who-does-not-join-again", SOON, dropped),
    // A group without members and offsets goes, too, be it one that members are about to join.
    with("limits/offsets-with-a-retention-time", &[("offsets.retention.check.interval.ms", "100")], retention),
    with("limits/metadata", SOON, metadata),
    with("limits/transactions-that-take-too-long", SOON, timeouts),
];

/// What a step has to be done before takes seconds, which a busy machine may need for it.
const SOON: Config = &[
    ("group.initial.rebalance.delay.ms", "3000"),
    ("group.min.session.timeout.ms", "10"),
    ("group.max.size", "2"),
    ("group.consumer.max.size", "2"),
    ("group.consumer.min.session.timeout.ms", "300"),
    ("group.consumer.session.timeout.ms", "5000"),
    ("offset.metadata.max.bytes", "10"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100"),
];

/// Who comes within the delay is in the first generation.
fn initial_delay(context: &mut Context<'_>) -> Outcome {
    until_coordinated(context, "limits-delay")?;
    let mut members = Vec::new();
    for name in ["first", "second"] {
        let mut member = Member::new(context, "limits-delay", name)?;
        member.ask_for_id(context)?;
        members.push(member);
    }
    for member in &mut members {
        member.send_join(9)?;
    }
    let mut leaders = 0;
    for member in &mut members {
        let joined = member.connection.receive::<JoinGroupRequest>(9)?.response().ok_or("no answer to JoinGroup")?;
        context.record(format!("{}:generation", member.name), json!([joined.error_code, joined.generation_id]));
        leaders += i32::from(joined.leader == joined.member_id);
    }
    context.record("leaders", json!(leaders));
    Ok(())
}

fn full_groups(context: &mut Context<'_>) -> Outcome {
    context.create_topic("limits-full", 1, &[])?;
    until_coordinated(context, "limits-full")?;
    let mut members = Vec::new();
    for name in ["first", "second"] {
        let mut member = Member::new(context, "limits-full", name)?;
        member.ask_for_id(context)?;
        member.send_join(9)?;
        members.push(member);
    }
    context.until("both joins are there", |context| {
        let state = group_state(context, "limits-full")?;
        Ok((state.members.len() == 2).then_some(()))
    })?;
    let mut third = Member::new(context, "limits-full", "third")?;
    third.join(context, "one-too-many", 4)?;
    let mut static_one = Member::new(context, "limits-full", "static")?.called("one");
    static_one.join(context, "a-static-one-too-many", 9)?;

    until_coordinated(context, "limits-full-modern")?;
    for name in ["member-a", "member-b", "member-c"] {
        let member = Consumer::new(context, "limits-full-modern", name)?;
        let request: ConsumerGroupHeartbeatRequest = member.joining(&["limits-full"]);
        let response = context.demand(1, &request)?;
        context.record(format!("modern:{name}"), json!([response.error_code, response.error_message.as_deref()]));
    }

    // A static member that comes back takes its own place.
    until_coordinated(context, "limits-full-static")?;
    for (step, name, instance, epoch) in [
        ("first-joins", "member-a", "one", 0),
        ("second-joins", "member-b", "two", 0),
        ("second-stops", "member-b", "two", -2),
        ("one-too-many", "member-c", "three", 0),
        ("second-comes-back", "member-d", "two", 0),
    ] {
        let request = Consumer::new(context, "limits-full-static", name)?.joining(&["limits-full"]);
        let request = request.with_instance_id(Some(crate::raw::text(instance))).with_member_epoch(epoch);
        let response = context.demand(1, &request)?;
        context.record(format!("static:{step}"), json!(response.error_code));
    }
    Ok(())
}

fn silent_members(context: &mut Context<'_>) -> Outcome {
    context.create_topic("limits-silent", 1, &[])?;
    until_coordinated(context, "limits-silent")?;
    let mut member = Member::new(context, "limits-silent", "member")?;
    member.ask_for_id(context)?;
    let request = join(9, &member.who, "tests", &["p"]).with_session_timeout_ms(200);
    let joined = member.connection.call(9, &request)?.response().ok_or("no answer to JoinGroup")?;
    context.record("joined", json!([joined.error_code, joined.generation_id]));
    context.until("the silent member is gone", |context| {
        Ok((group_state(context, "limits-silent")?.group_state == *"Empty").then_some(()))
    })?;
    member.who.generation = joined.generation_id;
    member.beat(context, "too-late")?;
    state_of(context, "state", "limits-silent")?;

    until_coordinated(context, "limits-silent-modern")?;
    let member = Consumer::new(context, "limits-silent-modern", "member-a")?;
    context.demand(1, &member.joining(&["limits-silent"]))?;
    let late = context.until("the silent consumer is gone", |context| {
        let described = context.demand(1, &super::consumer::describing(&["limits-silent-modern"]))?;
        Ok((described.groups[0].members.is_empty()).then(|| member.beating().with_member_epoch(2)))
    })?;
    let mut connection = context.connect()?;
    context.ask("too-late:modern", &mut connection, 1, &late)?;
    Ok(())
}

/// A rebalance waits for all members, but not for ever.
fn dropped(context: &mut Context<'_>) -> Outcome {
    until_coordinated(context, "limits-dropped")?;
    let mut first = Member::new(context, "limits-dropped", "first")?;
    let mut second = Member::new(context, "limits-dropped", "second")?;
    for (step, member) in [("first", &mut first), ("second", &mut second)] {
        member.ask_for_id(context)?;
        let request = join(9, &member.who, "tests", &["p"]).with_rebalance_timeout_ms(5000);
        member.connection.send(9, &request)?;
        if step == "first" {
            member.hear_join(context, step, 9)?;
        }
    }
    second.hear_join(context, "second", 9)?;
    context.ask("first-is-unknown", &mut first.connection, 4, &heartbeat(4, &first.who))?;
    state_of(context, "state", "limits-dropped")
}

/// Versions 2 to 4 of OffsetCommit say how long the offset is to be kept.
fn retention(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("limits-retention", 2, &[])?;
    let topic = Topic { name: "limits-retention", id };
    until_coordinated(context, "limits-retention")?;
    for (partition, retention_ms) in [(0, -1), (1, 1)] {
        let request = commit(3, &nobody_of("limits-retention"), topic, vec![committed(partition, 5)]);
        context.demand(3, &request.with_retention_time_ms(retention_ms))?;
    }
    context.until("one offset is gone", |context| {
        let response = context.demand(7, &offsets_of(7, "limits-retention", None))?;
        let rows: usize = response.topics.iter().map(|topic| topic.partitions.len()).sum();
        Ok((rows == 1).then_some(()))
    })?;
    let mut connection = context.connect()?;
    context.ask("what-is-left", &mut connection, 7, &offsets_of(7, "limits-retention", None))?;
    Ok(())
}

fn metadata(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("limits-metadata", 1, &[])?;
    until_coordinated(context, "limits-metadata")?;
    let mut connection = context.connect()?;
    for (step, metadata) in
        [("fits", "0123456789"), ("too-large", "0123456789a"), ("counted-in-characters", "ääääääääää")]
    {
        let row = committed(0, 5).with_committed_metadata(Some(crate::raw::text(metadata)));
        let request = commit(8, &nobody_of("limits-metadata"), Topic { name: "limits-metadata", id }, vec![row]);
        context.ask(step, &mut connection, 8, &request)?;
    }
    Ok(())
}

/// The coordinator ends what its producer does not, and the producer is told.
fn timeouts(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("limits-transactions", 1, &[])?;
    let topic = Topic { name: "limits-transactions", id };
    let mut connection = context.connect()?;
    for (version, produces) in [(3, 9), (4, 11), (5, 12)] {
        let name = format!("limits-v{version}");
        let step = |what: &str| format!("v{version}:{what}");
        let first = crate::raw::transactions::Producer::new(&name);
        let producer = transactions::begin_with(context, &init(&first).with_transaction_timeout_ms(300), "producer")?;
        context.demand(3, &add_partitions(3, &producer, &[(topic.name, &[0])]))?;
        let late =
            |sequence| produce_in(produces, &producer, topic, &[(0, batch(&producer, sequence, "x", run_time()))]);
        transactions::until_state(context, &name, "CompleteAbort")?;
        context.ask(step("produce"), &mut connection, produces, &late(0))?;
        context.ask(step("add"), &mut connection, 3, &add_partitions(3, &producer, &[(topic.name, &[0])]))?;
        context.ask(step("commit"), &mut connection, version, &end(&producer, true))?;
        context.ask(step("abort"), &mut connection, version, &end(&producer, false))?;
        let next = transactions::begin(context, &name, "producer")?;
        context.record(step("epochs-later"), json!([next.id == producer.id, next.epoch - producer.epoch]));
    }
    Ok(())
}
