//! Batches and markers that arrive twice, in the cases where Kafka loses or duplicates records.

use kafka_protocol::ResponseError;
use milena_protocol::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};

use super::{begin, finish};
use crate::{
    Outcome,
    context::Context,
    raw::{
        Batch,
        requests::{Topic, list_offsets, produce},
        text,
        transactions::{Producer, add_partitions, batch, produce_in},
    },
    scenarios::{Scenario, alone, produce::run_time, shared},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("repeats/sequence-of-an-aborted-batch", aborted_sequence),
    shared("repeats/late-marker", late_marker),
    alone("repeats/old-timestamps", &[], old_timestamps).about_one_node(),
];

/// Writes one record in a transaction, and returns the error code.
fn write_one(context: &Context<'_>, producer: &Producer, topic: Topic<'_>, sequence: i32) -> Outcome<i16> {
    context.demand(3, &add_partitions(3, producer, &[(topic.name, &[0])]))?;
    let request = produce_in(9, producer, topic, &[(0, batch(producer, sequence, "value", run_time()))]);
    Ok(context.demand(9, &request)?.responses[0].partition_responses[0].error_code)
}

/// Decision 17.
fn aborted_sequence(context: &mut Context<'_>) -> Outcome {
    let name = "aborted-sequence";
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    let mut producer = begin(context, name, "producer")?;
    context.record("first", write_one(context, &producer, topic, 0)?.into());
    context.record("retry", write_one(context, &producer, topic, 0)?.into());
    finish(context, "abort", &mut context.connect()?, 3, &mut producer, false)?;

    let code = write_one(context, &producer, topic, 0)?;
    context.record_deviation("next-transaction", code, ResponseError::OutOfOrderSequenceNumber.code())?;
    finish(context, "abort-again", &mut context.connect()?, 3, &mut producer, false)
}

/// The scenario sends markers as a Milena coordinator does. Kafka ignores their tagged fields.
fn late_marker(context: &mut Context<'_>) -> Outcome {
    let name = "late-marker";
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    let mut producer = begin(context, name, "producer")?;
    let (partition_indexes, leader_epochs) = (vec![0], vec![0]);
    let abort = WritableTxnMarker {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics: vec![WritableTxnMarkerTopic { name: text(name), partition_indexes, topic_id: topic.id, leader_epochs }],
        coordinator_epoch: -1,
        transaction_number: 1,
        ..WritableTxnMarker::default()
    };
    let abort = WriteTxnMarkersRequest { markers: vec![abort] };

    for (sequence, step) in [(0, "in-time"), (1, "late")] {
        context.record(format!("{step}:record"), write_one(context, &producer, topic, sequence)?.into());
        context.record(step, context.demand(2, &abort)?.markers[0].topics[0].partitions[0].error_code.into());
    }
    let stable = context.demand(7, &list_offsets(name, &[(0, -1)]).with_isolation_level(1))?;
    context.record_deviation("last-stable-offset", stable.topics[0].partitions[0].offset, 2)?;
    finish(context, "commit", &mut context.connect()?, 3, &mut producer, true)
}

/// A backfill retries a batch after the broker has restarted.
fn old_timestamps(context: &mut Context<'_>) -> Outcome {
    let topic = Topic { name: "backfill", id: context.create_topic("backfill", 1, &[])? };
    let two_days_old = Batch::new(run_time() - 2 * 86_400_000, &["event"]).by_producer(7, 0, 0);
    let request = produce(9, -1, topic, &[(0, two_days_old.encode())]);
    context.ask("first", &mut context.connect()?, 9, &request)?;

    context.cluster.stop()?;
    context.cluster.start()?;
    context.until_ready(topic.name, 1)?;
    let offset = context.demand(9, &request)?.responses[0].partition_responses[0].base_offset;
    context.record_deviation("offset-of-the-retry", offset, 0)
}
