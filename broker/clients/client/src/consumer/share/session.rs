//! The share session with one leader. It has a fixed set of partitions: another set gets a new session.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use milena_protocol::TopicIdPartition;
use milena_protocol::messages::share_fetch::{
    AcknowledgementBatch, RequestedPartition, RequestedTopic, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareFetchResponse,
};
use uuid::Uuid;

use crate::{
    client::{Error, Link, check_text},
    consumer::config::Config,
};

/// The session epoch that ends a session and releases its records.
const CLOSES: i32 = -1;

/// Topic ids with indexes of partitions.
pub(super) type Partitions = BTreeSet<TopicIdPartition>;

/// What all requests of a member have in common.
#[derive(Clone)]
pub(super) struct Terms {
    pub(super) group_id: Arc<str>,
    pub(super) member_id: Arc<str>,
    pub(super) config: Config,
    pub(super) records_max: i32,
    pub(super) acquire_mode: i8,
}

/// A finished request.
pub(super) struct Fetched {
    pub(super) node: i32,
    pub(super) session: Session,
    pub(super) response: Result<ShareFetchResponse, Error>,
}

pub(super) struct Session {
    link: Link,
    terms: Terms,
    /// The epoch of the next request; 0 while the broker has no session.
    epoch: i32,
    partitions: Partitions,
    unsent: BTreeMap<TopicIdPartition, Vec<AcknowledgementBatch>>,
}

impl Session {
    pub(super) fn new(link: Link, terms: Terms) -> Self {
        Self { link, terms, epoch: 0, partitions: Partitions::new(), unsent: BTreeMap::new() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.epoch > 0
    }

    /// Keeps acknowledgements for the next request.
    pub(super) fn acknowledge(&mut self, partition: TopicIdPartition, batches: Vec<AcknowledgementBatch>) {
        self.unsent.entry(partition).or_default().extend(batches);
    }

    /// Sends the acknowledgements and fetches records from `wanted`. If `wanted` is empty, only closes the session.
    pub(super) async fn fetch(mut self, node: i32, wanted: Partitions, records_max: i32) -> Fetched {
        let response = self.try_fetch(wanted, records_max).await;
        Fetched { node, session: self, response }
    }

    async fn try_fetch(&mut self, wanted: Partitions, records_max: i32) -> Result<ShareFetchResponse, Error> {
        if wanted != self.partitions {
            self.close().await?;
            self.partitions = wanted;
        }
        if self.partitions.is_empty() {
            return Ok(ShareFetchResponse::default());
        }

        let (topics, epoch) = (self.take_topics(), mem::take(&mut self.epoch));
        let Terms { group_id, member_id, config, acquire_mode, .. } = self.terms.clone();
        let request = ShareFetchRequest {
            group_id: Some(group_id),
            member_id: Some(member_id),
            share_session_epoch: epoch,
            max_wait_ms: config.fetch_wait.as_millis() as i32,
            min_bytes: config.fetch_bytes_min,
            max_bytes: config.fetch_bytes_max,
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: acquire_mode,
            topics,
            ..ShareFetchRequest::default()
        };
        let response = self.link.call(i16::MAX, config.fetch_wait, |_| request).await?;
        check_text(response.error_code, response.error_message.as_deref())?;

        self.epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(response)
    }

    /// Sends the acknowledgements and ends the session.
    pub(super) async fn close(&mut self) -> Result<(), Error> {
        let mut topics = self.take_topics();
        if mem::take(&mut self.epoch) == 0 {
            return Ok(());
        }

        topics.retain_mut(|topic| {
            topic.partitions.retain(|partition| !partition.acknowledgement_batches.is_empty());
            !topic.partitions.is_empty()
        });
        let request = ShareAcknowledgeRequest {
            group_id: Some(Arc::clone(&self.terms.group_id)),
            member_id: Some(Arc::clone(&self.terms.member_id)),
            share_session_epoch: CLOSES,
            is_renew_ack: false,
            topics,
        };
        let response = self.link.call(i16::MAX, Duration::ZERO, |_| request).await?;
        check_text(response.error_code, response.error_message.as_deref())?;

        // If an acknowledgement is rejected, its records are delivered again, so the consumer can continue.
        let mut partition_responses = response.responses.iter().flat_map(|topic| &topic.partitions);
        let acknowledged = partition_responses.try_for_each(|partition_response| {
            check_text(partition_response.error_code, partition_response.error_message.as_deref())
        });
        acknowledged.map_err(|error| Error { is_retriable: true, ..error })
    }

    /// All partitions of the session, each with its unsent acknowledgements.
    fn take_topics(&mut self) -> Vec<RequestedTopic> {
        let (mut unsent, mut topics) = (mem::take(&mut self.unsent), BTreeMap::<Uuid, Vec<_>>::new());
        for partition @ TopicIdPartition { topic_id, partition: index } in &self.partitions {
            let acknowledgement_batches = unsent.remove(partition).unwrap_or_default();
            topics
                .entry(*topic_id)
                .or_default()
                .push(RequestedPartition { partition_index: *index, acknowledgement_batches });
        }
        topics.into_iter().map(|(topic_id, partitions)| RequestedTopic { topic_id, partitions }).collect()
    }
}
