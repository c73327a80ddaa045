//! W31, W34 and W35: steps that give a broker many producers or groups. Each ends when the broker has done its part.

use std::{
    thread::{scope, sleep},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use clap::ValueEnum;
use kafka_protocol::{
    messages::{
        ConsumerGroupHeartbeatRequest, ListGroupsRequest, OffsetCommitRequest,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
    protocol::Request,
};
use uuid::Uuid;

use super::{
    PATIENCE,
    rebalances::until_coordinated,
    transactions::{self, Plan},
};
use crate::{
    Outcome,
    raw::{
        Batch, Connection,
        requests::{Topic, produce},
        route, text, topic_name,
    },
};

/// Requests that are sent before the first answer is read.
const IN_FLIGHT: u32 = 100;
/// Producers that commit at the same time, so that followers fetch markers together with other batches.
const PRODUCERS: u32 = 8;
/// Above the producer ids that the broker gives out.
const FIRST_PRODUCER_ID: i64 = 1 << 40;

/// What to do.
#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Step {
    /// Idempotent producers write one record each.
    Producers,
    /// Transactions are committed.
    Transactions,
    /// Groups of KIP-848 get one member each.
    Join,
    /// These members leave, and their groups expire.
    Expire,
    /// Groups without members commit offsets for ten partitions each.
    Commit,
}

/// Takes the step `plan.count` times.
pub(super) fn run(step: Step, plan: &Plan) -> Outcome {
    match step {
        Step::Producers => old_producers(plan),
        Step::Transactions => scope(|scope| {
            let commit = |index| {
                let id = format!("{}-{index}", plan.topic);
                transactions::commit(&plan.broker, &id, &plan.topic, plan.count / PRODUCERS)
                    .map_err(|it| it.to_string())
            };
            let threads: Vec<_> = (0..PRODUCERS).map(|index| scope.spawn(move || commit(index))).collect();
            threads.into_iter().try_for_each(|thread| Ok(thread.join().map_err(|_| "a producer panicked")??))
        }),
        Step::Join => {
            let request = ConsumerGroupHeartbeatRequest::default()
                .with_rebalance_timeout_ms(30_000)
                .with_subscribed_topic_names(Some(vec![topic_name(&plan.topic)]))
                .with_topic_partitions(Some(Vec::new()));
            // Enough names to reach every partition of `__consumer_offsets`.
            (0..500).try_for_each(|index| until_coordinated(&plan.broker, &format!("group-{index}")))?;
            beat_in_all_groups(plan, &request)
        }
        Step::Commit => commit_in_all_groups(plan),
        Step::Expire => {
            beat_in_all_groups(plan, &ConsumerGroupHeartbeatRequest::default().with_member_epoch(-1))?;
            until_no_group_is_left(&plan.broker)
        }
    }
}

fn old_producers(plan: &Plan) -> Outcome {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let request = |index| {
        let batch = Batch::new(now, &["value"]).by_producer(FIRST_PRODUCER_ID + i64::from(index), 0, 0);
        let acks = if index + 1 == plan.count { -1 } else { 1 };
        produce(7, acks, Topic { name: &plan.topic, id: Uuid::nil() }, &[(0, batch.encode())])
    };
    let leader = route::to_leaders(&plan.broker, &plan.topic)?.pop().ok_or("no leader")?;
    send_all(leader, 7, plan.count, request, |answer| answer.responses[0].partition_responses[0].error_code)
}

fn commit_in_all_groups(plan: &Plan) -> Outcome {
    (0..500).try_for_each(|index| until_coordinated(&plan.broker, &format!("group-{index}")))?;
    let request = |index: u32| {
        let row = |row| OffsetCommitRequestPartition::default().with_partition_index((index % 100 * 10 + row) as i32);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(&plan.topic));
        OffsetCommitRequest::default()
            .with_group_id(text(&format!("group-{index}")).into())
            .with_topics(vec![topic.with_partitions((0..10).map(row).collect())])
    };
    send_all(Connection::open(&plan.broker)?, 7, plan.count, request, |answer| {
        answer.topics[0].partitions[0].error_code
    })
}

fn beat_in_all_groups(plan: &Plan, request: &ConsumerGroupHeartbeatRequest) -> Outcome {
    let request = |index| {
        request
            .clone()
            .with_group_id(text(&format!("group-{index}")).into())
            .with_member_id(text(&format!("{index:022}")))
    };
    send_all(Connection::open(&plan.broker)?, 1, plan.count, request, |answer| answer.error_code)
}

fn send_all<R: Request<Response: std::fmt::Debug>>(
    mut connection: Connection,
    version: i16,
    count: u32,
    request: impl Fn(u32) -> R,
    error_code: impl Fn(&R::Response) -> i16,
) -> Outcome {
    connection.set_answer_timeout(PATIENCE)?;
    for first in (0..count).step_by(IN_FLIGHT as usize) {
        let indexes = first..count.min(first + IN_FLIGHT);
        indexes.clone().try_for_each(|index| connection.send(version, &request(index)))?;
        for index in indexes {
            match error_code(&connection.receive_any::<R>(version)?.response().ok_or("no answer")?) {
                0 => {}
                code => return Err(format!("request {index} was answered with error {code}").into()),
            }
        }
    }
    Ok(())
}

fn until_no_group_is_left(broker: &str) -> Outcome {
    let (mut connection, started) = (Connection::open(broker)?, Instant::now());
    while started.elapsed() < PATIENCE {
        sleep(Duration::from_secs(1));
        let listed = connection.call(4, &ListGroupsRequest::default())?.response().ok_or("no list of groups")?;
        if listed.error_code == 0 && listed.groups.is_empty() {
            return Ok(());
        }
    }
    Err(format!("groups are left after {PATIENCE:?}").into())
}
