//! Membership in a consumer group: the coordinator, heartbeats and commits. The two protocols have a file each.

mod classic;
mod incremental;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use kafka_protocol::protocol::{Request, StrBytes};
use milena_protocol::kafka_uuid;
use tokio::time::Instant;
use uuid::Uuid;

use super::config::GroupConfig;
use crate::{
    client::{Client, Coordinated, Error, Link, ResponseError, TopicPartition, text},
    groups::{Positions, check_commit, commit_request},
};

/// The partitions of a member.
pub(super) type Assignment = BTreeSet<TopicPartition>;

pub(super) struct Member {
    pub(super) config: GroupConfig,
    coordinator: Option<Link>,
    id: StrBytes,
    /// The generation or the member epoch; 0 outside the group.
    epoch: i32,
    topics: BTreeSet<String>,
    next_heartbeat: Instant,
    next_commit: Instant,
    /// Classic: the member must join before it continues to read.
    must_join: bool,
    /// Classic: the partition count of each topic that this member has assigned as the group's leader.
    divided: BTreeMap<String, usize>,
    /// KIP-848: the partitions that the member reads.
    owned: incremental::ByTopicId,
    /// KIP-848: the target assignment.
    target: incremental::ByTopicId,
}

impl Member {
    pub(super) fn new(config: GroupConfig) -> Self {
        Self {
            id: if config.is_classic { StrBytes::new() } else { new_member_id() },
            config,
            coordinator: None,
            epoch: 0,
            topics: BTreeSet::new(),
            next_heartbeat: Instant::now(),
            next_commit: Instant::now(),
            must_join: true,
            divided: BTreeMap::new(),
            owned: BTreeMap::new(),
            target: BTreeMap::new(),
        }
    }

    /// Updates the subscribed topics after a metadata refresh. New topics or partitions cause a rebalance.
    pub(super) async fn subscribe(&mut self, client: &mut Client, topics: BTreeSet<String>) -> Result<(), Error> {
        if topics != self.topics || classic::partition_counts(client, self.divided.keys()).await? != self.divided {
            (self.topics, self.must_join, self.next_heartbeat) = (topics, true, Instant::now());
        }
        Ok(())
    }

    /// When [`Member::tend`] must be called next.
    pub(super) fn deadline(&self) -> Instant {
        if self.config.commit_interval.is_some() {
            self.next_heartbeat.min(self.next_commit)
        } else {
            self.next_heartbeat
        }
    }

    /// Commits, sends a heartbeat or joins, if that is due. Returns the member's assignment if it has changed; the
    /// caller must stop reading other partitions before the next call.
    pub(super) async fn tend(
        &mut self,
        client: &mut Client,
        positions: &Positions,
    ) -> Result<Option<Assignment>, Error> {
        let now = Instant::now();
        if let Some(interval) = self.config.commit_interval.filter(|_| now >= self.next_commit) {
            self.next_commit = now + interval;
            // An error can be ignored: the next commit replaces this one, and the heartbeat detects changes of the
            // group.
            let _ = self.try_commit(client, positions).await;
        }
        if now < self.next_heartbeat {
            return Ok(None);
        }
        let outcome = if self.config.is_classic {
            self.tend_classic(client, positions).await
        } else {
            self.tend_incremental(client, positions).await
        };
        let Err(error) = outcome else { return outcome };
        match error.code {
            Some(
                ResponseError::UnknownMemberId
                | ResponseError::IllegalGeneration
                | ResponseError::FencedMemberEpoch
                | ResponseError::RebalanceInProgress
                | ResponseError::MemberIdRequired,
            ) => {
                if self.config.is_classic && error.is(ResponseError::UnknownMemberId) {
                    self.id = StrBytes::new();
                }
                (self.epoch, self.must_join) = (0, true);
                (self.owned, self.target) = Default::default();
                Ok(Some(Assignment::new()))
            }
            Some(ResponseError::GroupAuthorizationFailed) => {
                Err(Error { message: format!("Not authorized to access group: {}", self.config.id), ..error })
            }
            _ => {
                self.coordinator = None;
                self.next_heartbeat = Instant::now() + client.settings().retry_backoff;
                Err(error)
            }
        }
    }

    /// Commits and leaves, so that the other members get the partitions at once.
    pub(super) async fn close(&mut self, client: &mut Client, positions: &Positions) {
        self.commit(client, positions).await;
        if self.coordinator.is_some() {
            // If this fails, the session times out.
            let _ = if self.config.is_classic {
                self.leave_classic(client).await
            } else {
                self.leave_incremental(client).await
            };
        }
    }

    /// Commits with retries, before the member gives partitions up.
    async fn commit(&mut self, client: &mut Client, positions: &Positions) {
        let committed =
            client.operation("commitOffsets", async |client| self.try_commit(client, positions).await).await;
        if let Err(error) = committed {
            client.warn_once(&format!("Synchronous auto-commit of offsets failed: {error}"));
        }
    }

    async fn try_commit(&mut self, client: &mut Client, positions: &Positions) -> Result<(), Error> {
        if self.config.commit_interval.is_none() || self.epoch == 0 || positions.is_empty() {
            return Ok(());
        }
        let commits = positions.iter().map(|(partition, position)| (partition, (*position, "")));
        let request = commit_request(&self.config.id, commits)
            .with_generation_id_or_member_epoch(self.epoch)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        let committed =
            self.call(client, Duration::ZERO, |_| request).await.and_then(|response| check_commit(&response));
        if committed.as_ref().is_err_and(|error| error.is_retriable) {
            self.coordinator = None;
        }
        // Retrying does not help if the topic was deleted.
        committed
            .map_err(|error| if error.is(ResponseError::UnknownTopicOrPartition) { error.at_once() } else { error })
    }

    async fn call<R: Request>(
        &mut self,
        client: &mut Client,
        wait: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, Error> {
        let link = if let Some(link) = &mut self.coordinator {
            link
        } else {
            let node = client.coordinator(Coordinated::Group, &self.config.id).await?;
            self.coordinator.insert(client.link(node).await?)
        };
        link.call(i16::MAX, wait, request).await
    }

    fn instance_id(&self) -> Option<StrBytes> {
        self.config.instance_id.as_deref().map(text)
    }
}

/// Members choose their own ids (KIP-1082).
pub(super) fn new_member_id() -> StrBytes {
    text(&kafka_uuid::encode(Uuid::from_u128(rand::random())))
}
