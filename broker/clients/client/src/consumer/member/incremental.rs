//! The group protocol of KIP-848 (`group.protocol=consumer`): the coordinator assigns, and heartbeats carry everything.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, consumer_group_heartbeat_request::TopicPartitions};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Assignment, Member};
use crate::{
    client::{Client, Error, TopicPartition, check, text, topic_name},
    groups::Positions,
};

/// The member epoch with which a member leaves.
const LEAVES: i32 = -1;
/// The member epoch with which a static member leaves. It keeps its partitions until its session ends.
const LEAVES_FOR_A_WHILE: i32 = -2;

/// Partitions by topic id, as in heartbeats.
pub(super) type ByTopicId = BTreeMap<Uuid, BTreeSet<i32>>;

impl Member {
    pub(super) async fn tend_incremental(
        &mut self,
        client: &mut Client,
        positions: &Positions,
    ) -> Result<Option<Assignment>, Error> {
        let owned = self.owned.iter().map(|(id, partitions)| {
            TopicPartitions::default().with_topic_id(*id).with_partitions(partitions.iter().copied().collect())
        });
        // Every heartbeat has all fields, so a lost response needs no special handling.
        let request = self
            .heartbeat(self.epoch)
            .with_rebalance_timeout_ms(self.config.rebalance_timeout.as_millis() as i32)
            .with_subscribed_topic_names(Some(self.topics.iter().map(|topic| topic_name(topic)).collect()))
            .with_server_assignor(self.config.remote_assignor.as_deref().map(text))
            .with_topic_partitions(Some(owned.collect()));
        let response = self.call(client, Duration::ZERO, |_| request).await?;
        check(response.error_code, response.error_message.as_ref())?;
        self.epoch = response.member_epoch;
        self.next_heartbeat = Instant::now() + Duration::from_millis(response.heartbeat_interval_ms.max(0) as u64);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.target = topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect())).collect();
        }
        if self.target == self.owned { Ok(None) } else { self.reconcile(client, positions).await }
    }

    pub(super) async fn leave_incremental(&mut self, client: &mut Client) -> Result<(), Error> {
        let request = self.heartbeat(if self.config.instance_id.is_some() { LEAVES_FOR_A_WHILE } else { LEAVES });
        check(self.call(client, Duration::ZERO, |_| request).await?.error_code, None)
    }

    /// Adopts the target assignment, for the topics whose names are known. The next heartbeat acknowledges it.
    async fn reconcile(&mut self, client: &mut Client, positions: &Positions) -> Result<Option<Assignment>, Error> {
        let names: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        let (mut owned, mut assignment) = (ByTopicId::new(), Assignment::new());
        for (name, topic) in client.topics(Some(&names), false).await? {
            if let Some((id, partitions)) = topic.ok().and_then(|topic| self.target.get_key_value(&topic.id)) {
                assignment.extend(partitions.iter().map(|index| TopicPartition::new(&name, *index)));
                owned.insert(*id, partitions.clone());
            }
        }
        if owned == self.owned {
            return Ok(None);
        }
        self.commit(client, positions).await;
        (self.owned, self.next_heartbeat) = (owned, Instant::now());
        Ok(Some(assignment))
    }

    fn heartbeat(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&self.config.id).into())
            .with_member_id(self.id.clone())
            .with_member_epoch(epoch)
            .with_instance_id(self.instance_id())
    }
}
