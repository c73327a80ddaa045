//! Keeps the batches of an idempotent producer in order, as [`ConnectionRefusals`] decides.
//!
//! The connection's lock is taken before the broker's, which only refused batches and their retries need.
//!
//! [`ConnectionRefusals`]: milena_partition_core::ConnectionRefusals

use kafka_protocol::ResponseError;
use milena_metadata::image::TopicImage;
use milena_partition_core::{ReachedTopic, SentBatch, SequenceGap};

use super::{Context, ProduceError};

const HELD: &str =
    "An earlier batch of this producer may be missing. The leader accepts the producer's oldest batch first.";

/// The position of one batch among the other batches of its producer.
pub(super) struct Order<'a> {
    pub(super) context: &'a Context<'a>,
    /// `None` if the producer is not idempotent.
    pub(super) batch: Option<SentBatch>,
    pub(super) held_with: Option<ResponseError>,
}

impl Order<'_> {
    /// Whether the batch, which leaves this gap, has to wait for an earlier one.
    pub(super) fn holds(&mut self, topic: &TopicImage, gap: SequenceGap) -> bool {
        let Some(batch) = self.batch else { return false };
        let topic = ReachedTopic { id: topic.id, name: &topic.name };
        let mut connection = self.context.connection.state.refused_batches.lock();
        self.held_with = connection.hold(&mut self.context.node.refused_batches.lock(), batch, topic, gap);
        self.held_with.is_some()
    }

    /// Notes the result of the append, and returns the result for the producer.
    pub(super) fn conclude<T>(self, appended: Result<T, ProduceError>) -> Result<T, ProduceError> {
        let Some(batch) = self.batch else { return appended };
        if let Some(error) = self.held_with {
            return Err(ProduceError { message: Some(HELD.to_owned()), ..error.into() });
        }

        let mut connection = self.context.connection.state.refused_batches.lock();
        let broker = &self.context.node.refused_batches;
        match appended.as_ref().err().and_then(|error| ResponseError::try_from_code(error.code)) {
            Some(error) => connection.on_refused(&mut broker.lock(), batch, error),
            None if connection.on_appended(batch) => broker.lock().on_appended(batch),
            None => {}
        }
        appended
    }
}
