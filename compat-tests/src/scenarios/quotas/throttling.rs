//! Clients that exceed each of the five quotas. The first throttle time of an account is exact, because no time has passed.

use std::{fmt::Debug, time::Duration};

use kafka_protocol::{
    messages::{
        ApiVersionsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteGroupsRequest, DeleteTopicsRequest,
        ListGroupsRequest, ProduceRequest, TxnOffsetCommitRequest, UnregisterControllerRequest,
        create_partitions_request::CreatePartitionsTopic, create_topics_request::CreatableTopic,
    },
    protocol::Request,
};
use serde_json::{Value, json};

use super::{altering_quotas, first_node_as, set_quotas, until_metadata_is_applied};
use crate::{
    Outcome,
    context::Context,
    raw::{
        Answer, Batch, Connection, records,
        requests::{Topic, fetch, from_offset, list_offsets, metadata, produce},
        share::{acknowledged, share_fetch},
        streams::{description_update, streams_describe, streams_join},
        topic_name,
    },
    scenarios::{
        api_versions::call_expecting,
        produce::run_time,
        share::{FROM_THE_START, ShareQueue},
    },
};

fn producing_bytes(version: i16, topic: Topic<'_>, bytes: usize) -> ProduceRequest {
    produce(version, -1, topic, &[(0, Batch::new(run_time(), &[&"x".repeat(bytes)]).encode())])
}

/// The answer to the first request on a new connection.
fn answer_to_client<R: Request<Response: Debug>>(
    context: &Context<'_>,
    client_id: &'static str,
    version: i16,
    request: &R,
) -> Outcome<Value> {
    Ok(first_node_as(context, client_id)?.call(version, request)?.to_json())
}

/// Rounds a throttle time that depends on the clock to tens of minutes.
fn in_rough_minutes(time_ms: &Value) -> Value {
    time_ms.as_i64().map(|time_ms| (time_ms + 300_000) / 600_000 * 10).into()
}

/// Records that a connection with a throttle time of many minutes does not answer.
fn record_muted(context: &mut Context<'_>, step: &str, mut connection: Connection) -> Outcome {
    connection.set_answer_timeout(Duration::from_millis(200))?;
    context.ask(step, &mut connection, 9, &metadata(&[])).map(drop)
}

pub(super) fn producer_byte_rate(context: &mut Context<'_>) -> Outcome {
    let name = "quota-produce";
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    set_quotas(context, &[("client-id", "producer_byte_rate=1")])?;
    for (version, client_id) in (3..=13).zip("p3 p4 p5 p6 p7 p8 p9 p10 p11 p12 p13".split(' ')) {
        let answer = answer_to_client(context, client_id, version, &producing_bytes(version, topic, 7000))?;
        context.record(format!("v{version}"), answer);
    }
    let (small, large) = (producing_bytes(9, topic, 100), producing_bytes(9, topic, 7000));
    context.record("within-the-quota", answer_to_client(context, "modest", 9, &small)?);
    context.record("empty-client-id", answer_to_client(context, "", 9, &large)?);
    let again = answer_to_client(context, "p9", 9, &small)?;
    context.record("minutes-on-another-connection", in_rough_minutes(&again["throttle_time_ms"]));
    for acks in [-1, 0] {
        let mut connection = first_node_as(context, if acks == 0 { "unacknowledged" } else { "acknowledged" })?;
        connection.send(9, &large.clone().with_acks(acks))?;
        if acks != 0 {
            connection.receive::<ProduceRequest>(9)?;
        }
        record_muted(context, &format!("next-request:acks={acks}"), connection)?;
    }
    set_quotas(context, &[("client-id", "producer_byte_rate")])?;
    context.record("quota-removed", answer_to_client(context, "p9", 9, &large)?["throttle_time_ms"].take());
    Ok(())
}

/// Eight quotas match one client. They are removed from the most specific on, and the throttle time shows which one applies.
pub(super) fn quota_precedence(context: &mut Context<'_>) -> Outcome {
    let name = "quota-precedence";
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    let levels = [
        ("user=ANONYMOUS client-id=ranked", "producer_byte_rate=1"),
        ("user=ANONYMOUS client-id", "producer_byte_rate=3"),
        ("user=ANONYMOUS", "producer_byte_rate=2"),
        ("user client-id=ranked", "producer_byte_rate=5"),
        ("user client-id", "producer_byte_rate=4"),
        ("user", "producer_byte_rate=6"),
        ("client-id=ranked", "producer_byte_rate=10"),
        ("client-id", "producer_byte_rate=12"),
    ];
    set_quotas(context, &levels)?;
    for (entity, _) in levels {
        let answer = answer_to_client(context, "ranked", 9, &producing_bytes(9, topic, 72_000))?;
        context.record(format!("minutes:{}", entity.replace(' ', ",")), in_rough_minutes(&answer["throttle_time_ms"]));
        set_quotas(context, &[(entity, "producer_byte_rate")])?;
    }
    Ok(())
}

pub(super) fn consumer_byte_rate(context: &mut Context<'_>) -> Outcome {
    let name = "quota-fetch";
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    // An hour allows 36,000 bytes: one of the small batches, but neither both nor the large one.
    for bytes in [72_000, 30_000, 30_000] {
        context.demand(9, &producing_bytes(9, topic, bytes))?;
    }
    set_quotas(context, &[("client-id=reader", "consumer_byte_rate=10")])?;
    for version in 4..=18 {
        let request = fetch(version, topic, vec![from_offset(0, 0)]);
        let mut answer = answer_to_client(context, "reader", version, &request)?;
        answer["throttle_time_ms"] = in_rough_minutes(&answer["throttle_time_ms"]);
        context.record(format!("v{version}:in-minutes"), answer);
    }
    let mut connection = first_node_as(context, "reader")?;
    let mut session_id = 0;
    for (epoch, offset) in [(0, 2), (1, 1)] {
        let request =
            fetch(12, topic, vec![from_offset(0, offset)]).with_session_id(session_id).with_session_epoch(epoch);
        let response = connection.call(12, &request)?.response().ok_or("no answer")?;
        session_id = response.session_id;
        let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
        let records = rows.filter_map(|row| row.records.as_ref()).flat_map(records::values).count();
        let seen = json!({"records": records, "throttled": response.throttle_time_ms > 0, "session": session_id != 0});
        context.record(format!("session-epoch-{epoch}"), seen);
    }
    record_muted(context, "next-request", connection)?;
    set_quotas(context, &[("client-id=reader", "consumer_byte_rate")])
}

pub(super) fn share_consumer_byte_rate(context: &mut Context<'_>) -> Outcome {
    set_quotas(context, &[("client-id=sharer", "consumer_byte_rate=10")])?;
    for version in 1..=2 {
        let queue = ShareQueue::joined(context, &format!("quota-share-v{version}"), 1, FROM_THE_START)?;
        let fetching = |epoch| share_fetch(&queue.group, "member", epoch, vec![acknowledged(queue.id, 0, &[])]);
        let mut connection = first_node_as(context, "sharer")?;

        // An hour allows 36,000 bytes.
        for (epoch, bytes) in [(0, 100), (1, 72_000)] {
            context.demand(9, &producing_bytes(9, queue.topic(), bytes))?;
            let mut answer = connection.call(version, &fetching(epoch))?.to_json();
            answer["throttle_time_ms"] = in_rough_minutes(&answer["throttle_time_ms"]);
            context.record(format!("v{version}:{bytes}-bytes:in-minutes"), answer);
        }
        record_muted(context, &format!("v{version}:next-request"), connection)?;
    }
    set_quotas(context, &[("client-id=sharer", "consumer_byte_rate")])
}

pub(super) fn request_percentage(context: &mut Context<'_>) -> Outcome {
    let name = "quota-request";
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    set_quotas(context, &[("client-id=busy", "request_percentage=1e-12")])?;
    let unregistration = UnregisterControllerRequest::default().with_controller_id(77);
    for (step, mut answer) in [
        ("api-versions", answer_to_client(context, "busy", 2, &ApiVersionsRequest::default())?),
        ("api-versions-5", call_expecting(&mut first_node_as(context, "busy")?, None, -1)?.to_json()),
        ("misrouted", call_expecting(&mut first_node_as(context, "busy")?, Some("other"), 1)?.to_json()),
        ("txn-offset-commit", answer_to_client(context, "busy", 6, &TxnOffsetCommitRequest::default())?),
        ("delete-groups", answer_to_client(context, "busy", 3, &DeleteGroupsRequest::default())?),
        ("streams-heartbeat", answer_to_client(context, "busy", 1, &streams_join(name, "", &[]))?),
        ("streams-describe", answer_to_client(context, "busy", 1, &streams_describe(&[]))?),
        ("description-update", answer_to_client(context, "busy", 0, &description_update(name, "member"))?),
        ("unregister-controller", answer_to_client(context, "busy", 0, &unregistration)?),
        ("metadata", answer_to_client(context, "busy", 12, &metadata(&[name]))?),
        ("produce", answer_to_client(context, "busy", 9, &producing_bytes(9, topic, 1))?),
        ("fetch", answer_to_client(context, "busy", 12, &fetch(12, topic, vec![from_offset(0, 0)]))?),
        ("list-offsets", answer_to_client(context, "busy", 4, &list_offsets(name, &[(0, -1)]))?),
        ("list-groups", answer_to_client(context, "busy", 4, &ListGroupsRequest::default())?),
        ("alter-client-quotas", answer_to_client(context, "busy", 1, &altering_quotas(&[]))?),
        ("another-client", answer_to_client(context, "idle", 12, &metadata(&[name]))?),
    ] {
        context.record(step, answer["throttle_time_ms"].take());
    }
    let mut connection = first_node_as(context, "busy")?;
    connection.call(0, &ApiVersionsRequest::default())?;
    record_muted(context, "after-a-version-without-throttle-time", connection)?;
    set_quotas(context, &[("client-id=busy", "request_percentage")])
}

/// One token takes ten minutes. Each request names two topics: new versions refuse the second, old ones only throttle.
pub(super) fn controller_mutation_rate(context: &mut Context<'_>) -> Outcome {
    let clients = ["client-id=creates", "client-id=grows", "client-id=deletes", "client-id=old"];
    set_quotas(context, &clients.map(|entity| (entity, "controller_mutation_rate=0.0016667")))?;
    for name in ["mutated-a", "mutated-b"] {
        context.create_topic(name, 1, &[])?;
    }
    let create = |names: [&str; 2]| {
        let topic = CreatableTopic::default().with_num_partitions(2).with_replication_factor(1);
        let topics = names.map(|name| topic.clone().with_name(topic_name(name)));
        CreateTopicsRequest::default().with_topics(topics.into()).with_timeout_ms(30_000)
    };
    let grow = |names: [&str; 2]| {
        let topic = CreatePartitionsTopic::default().with_count(4).with_assignments(None);
        let topics = names.map(|name| topic.clone().with_name(topic_name(name)));
        CreatePartitionsRequest::default().with_topics(topics.into()).with_timeout_ms(30_000)
    };
    let delete = |names: [&str; 2]| {
        DeleteTopicsRequest::default().with_topic_names(names.map(topic_name).into()).with_timeout_ms(30_000)
    };
    let (existing, new) = (["mutated-a", "mutated-b"], ["mutated-c", "mutated-d"]);
    for (step, rows, answer) in [
        ("create:v6", "topics", answer_to_client(context, "creates", 6, &create(["mutated-e", "mutated-f"]))?),
        ("create:v7:in-debt", "topics", answer_to_client(context, "creates", 7, &create(["mutated-e", "mutated-f"]))?),
        ("create:v5", "topics", answer_to_client(context, "old", 5, &create(new))?),
        ("grow:v3", "results", answer_to_client(context, "grows", 3, &grow(existing))?),
        ("grow:v2", "results", answer_to_client(context, "old", 2, &grow(new))?),
        ("delete:v5", "responses", answer_to_client(context, "deletes", 5, &delete(new))?),
        ("delete:v4", "responses", answer_to_client(context, "old", 4, &delete(existing))?),
    ] {
        let rows = answer[rows].as_array().ok_or_else(|| format!("{step}: {answer}"))?.iter();
        let mut errors: Vec<_> = rows.map(|row| format!("{} {}", row["error_code"], row["error_message"])).collect();
        errors.sort();
        context.record(step, json!({"errors": errors, "minutes": in_rough_minutes(&answer["throttle_time_ms"])}));
    }
    let wanted = metadata(&["mutated-automatically"]);
    answer_to_client(context, "creates", 12, &wanted.clone().with_allow_auto_topic_creation(true))?;
    until_metadata_is_applied(context)?;
    context.record("automatic-creation-in-debt", context.demand(12, &wanted)?.topics[0].error_code.into());
    let mut connection = first_node_as(context, "creates")?;
    connection.call(7, &create(existing))?;
    record_muted(context, "next-request", connection)?;
    set_quotas(context, &clients.map(|entity| (entity, "controller_mutation_rate")))
}

pub(super) fn connection_creation_rate(context: &mut Context<'_>) -> Outcome {
    let (mut older, request) = (context.connect()?, ApiVersionsRequest::default());
    let is_closed = |context: &Context<'_>| -> Outcome<bool> {
        Ok(matches!(context.connect()?.call(0, &request)?, Answer::Closed))
    };
    context.ask("set", &mut older, 1, &altering_quotas(&[("ip=127.0.0.1", "connection_creation_rate=1")]))?;
    context.until("a new connection is closed", |context| Ok(is_closed(context)?.then_some(())))?;
    let removal = altering_quotas(&[("ip=127.0.0.1", "connection_creation_rate")]);
    context.ask("removed-on-an-older-connection", &mut older, 1, &removal)?;
    context.until("ten connections in a row are served", |context| {
        Ok((0..10).all(|_| matches!(is_closed(context), Ok(false))).then_some(()))
    })
}

pub(super) fn throttled_java_clients(context: &mut Context<'_>) -> Outcome {
    context.create_topic("quota-java", 1, &[])?;
    set_quotas(context, &[("client-id=throttled", "producer_byte_rate=20000 consumer_byte_rate=20000")])?;
    context.java_client("4.4.0", &["ThrottledClient"], &[&context.cluster.bootstrap(), "quota-java"])
}
