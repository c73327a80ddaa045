//! The permissions of requests about groups and transactions. Most name an unknown member or producer, and so change nothing.

use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    DescribeTransactionsRequest, ListGroupsRequest, ListTransactionsRequest, OffsetDeleteRequest,
    offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
};
use uuid::Uuid;

use super::matrix::PermissionMatrix;
use crate::{
    Outcome,
    context::Context,
    raw::{
        fields::Body,
        groups::{
            COMMIT_10, Identity, OFFSETS_OF_10, commit, commit_10, committed, coordinator_of, heartbeat,
            join_as_consumer, leave, offsets_of, offsets_of_10, sync,
        },
        requests::Topic,
        text, topic_name,
        transactions::{Producer, add_offsets, add_partitions, batch, by_topic_id, commit_in, end, init, produce_in},
    },
    scenarios::{groups::until_coordinated, produce::A_TIME, transactions::begin},
};

pub(super) fn guard_groups(context: &mut Context<'_>) -> Outcome {
    let name = "guarded-offsets";
    let id = context.create_topic(name, 2, &[])?;
    let who = Identity { group: "guarded".to_owned(), generation: -1, ..Identity::default() };
    until_coordinated(context, &who.group)?;
    let mut matrix = PermissionMatrix::new(context)?;
    for topic in [Topic { name, id }, Topic { name: "missing", id: Uuid::from_u128(77) }] {
        offsets(&mut matrix, &who, topic)?;
    }
    matrix.list("all:OffsetFetch", 2..=9, name, |version| offsets_of(version, &who.group, None))?;
    let who = who.called("unknown");
    matrix.ask("FindCoordinator", 0..=6, |version| coordinator_of(version, &who.group, 0))?;
    matrix.ask("share:FindCoordinator", 5..=6, |version| coordinator_of(version, &who.group, 2))?;
    matrix.ask("JoinGroup", 0..=9, |version| join_as_consumer(version, &who, &[name]))?;
    matrix.ask("SyncGroup", 0..=5, |version| sync(version, &who, ("consumer", "range"), &[]))?;
    matrix.ask("no-protocol:SyncGroup", 5..=5, |_| sync(4, &who, ("", ""), &[]))?;
    matrix.ask("Heartbeat", 0..=4, |version| heartbeat(version, &who))?;
    matrix.ask("LeaveGroup", 0..=5, |version| leave(version, &[&who]))?;
    matrix.ask("DescribeGroups", 0..=6, |version| {
        let request = DescribeGroupsRequest::default().with_groups(vec![text(&who.group).into()]);
        request.with_include_authorized_operations(version >= 3)
    })?;
    matrix.list("ListGroups", 0..=5, &who.group, |_| ListGroupsRequest::default())?;
    consumer_group(&mut matrix, name)
}

fn offsets(matrix: &mut PermissionMatrix<'_, '_>, who: &Identity, topic: Topic<'_>) -> Outcome {
    let step = |api| format!("{}:{api}", topic.name);
    let store = |version| commit(version, who, topic, vec![committed(0, 5)]);
    matrix.ask(&step("OffsetCommit"), 2..=9, store)?;
    matrix.by_hand(&step("OffsetCommit"), (8, 10), &commit_10(&store(10)), COMMIT_10)?;
    let load = |version| offsets_of(version, &who.group, Some((topic, &[0])));
    matrix.ask(&step("OffsetFetch"), 1..=9, load)?;
    matrix.by_hand(&step("OffsetFetch"), (9, 10), &offsets_of_10(&load(10)), OFFSETS_OF_10)?;
    matrix.ask(&step("OffsetDelete"), 0..=0, |_| {
        let partition = OffsetDeleteRequestPartition::default().with_partition_index(1);
        let row =
            OffsetDeleteRequestTopic::default().with_name(topic_name(topic.name)).with_partitions(vec![partition]);
        OffsetDeleteRequest::default().with_group_id(text(&who.group).into()).with_topics(vec![row])
    })
}

/// The first heartbeat of the only member of a group, without a subscription.
pub(super) fn joining_heartbeat(group: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(300_000)
        .with_topic_partitions(Some(Vec::new()))
}

fn consumer_group(matrix: &mut PermissionMatrix<'_, '_>, topic: &str) -> Outcome {
    let group = "guarded-consumers";
    until_coordinated(matrix.context, group)?;
    let join = joining_heartbeat(group).with_subscribed_topic_names(Some(vec![topic_name(topic)]));
    matrix.ask("ConsumerGroupHeartbeat", 0..=1, |_| join.clone())?;
    matrix.ask("CVE-2026-41115:ConsumerGroupDescribe", 0..=1, |_| {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text(group).into()]);
        request.with_include_authorized_operations(true)
    })?;
    matrix.ask("DeleteGroups", 0..=3, |_| DeleteGroupsRequest::default().with_groups_names(vec![text(group).into()]))
}

/// Another broker once served these APIs without authorization (CVE-2023-50976).
pub(super) fn guard_transactions(context: &mut Context<'_>) -> Outcome {
    let (name, id) = ("guarded-by-transaction", "guarded-transaction");
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    until_coordinated(context, id)?;
    // Refused rows have producer id 0, which must not be this producer's.
    context.until("a producer id", |context| {
        let request = init(&Producer::new(id)).with_transactional_id(None);
        Ok((context.demand(4, &request)?.error_code == 0).then_some(()))
    })?;
    let producer = begin(context, id, "producer")?;
    let mut matrix = PermissionMatrix::new(context)?;
    matrix.ask("FindCoordinator", 1..=6, |version| coordinator_of(version, id, 1))?;
    matrix.ask("InitProducerId", 0..=5, |_| init(&producer).with_transaction_timeout_ms(-1))?;
    matrix.ask("idempotent:InitProducerId", 0..=5, |_| init(&producer).with_transactional_id(None))?;
    matrix.ask("AddPartitionsToTxn", 0..=3, |version| add_partitions(version, &producer, &[(name, &[0])]))?;
    matrix
        .ask("missing:AddPartitionsToTxn", 3..=5, |version| add_partitions(version, &producer, &[("missing", &[0])]))?;
    matrix.ask("AddOffsetsToTxn", 0..=4, |_| add_offsets(&producer, id))?;
    let records = [(0, batch(&producer, 0, "the same batch again", A_TIME))];
    matrix.ask("Produce", 3..=13, |version| produce_in(version, &producer, topic, &records))?;
    matrix.ask("CVE-2018-17196:Produce-without-id", 3..=13, |version| {
        produce_in(version, &producer, topic, &records).with_transactional_id(None)
    })?;
    matrix.ask("TxnOffsetCommit", 0..=5, |_| commit_in(&producer, id, name, 0, 5))?;
    matrix.ask("missing:TxnOffsetCommit", 5..=5, |_| commit_in(&producer, id, "missing", 0, 5))?;
    for (step, named) in [("TxnOffsetCommit", name), ("missing:TxnOffsetCommit", "missing")] {
        matrix.ask(step, 6..=6, |_| by_topic_id(&commit_in(&producer, id, named, 0, 5), &[topic]))?;
    }
    matrix.ask("EndTxn", 0..=5, |_| end(&Producer { id: 1 << 40, ..producer.clone() }, true))?;
    let describe = |_| DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
    matrix.ask("DescribeTransactions", 0..=0, describe)?;
    matrix.list("topics:DescribeTransactions", 0..=0, name, describe)?;
    matrix.list("ListTransactions", 0..=2, id, |_| ListTransactionsRequest::default())?;
    for version in 1..=2 {
        // In these versions a list of one element begins with a 2.
        let body =
            Body::default().i8(2).i64(1 << 40).i16(0).i8(0).i8(2).text(Some("missing")).i8(2).i32(0).end().i32(0);
        let body = if version == 2 { body.i8(0) } else { body };
        let layout = "markers{id:i64 topics{name:text partitions{index:i32 error:i16 :end} :end} :end} :end";
        matrix.by_hand("WriteTxnMarkers", (27, version), &body.end().end(), layout)?;
    }
    Ok(())
}
