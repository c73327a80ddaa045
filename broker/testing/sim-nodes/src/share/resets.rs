//! An administrator sets and deletes the start offset of a share group without members. The last confirmed change must hold.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DescribeShareGroupOffsetsRequest, GroupId,
};
use kafka_protocol::protocol::Request;
use tokio::time::sleep;

use crate::client::{Client, Coordinator};
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::world::up_to;
use crate::{process, produce};

const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The next group may have other coordinators.
const CHANGES_PER_GROUP: i64 = 12;
/// The start offset of a share-partition without state.
const NO_STATE: i64 = -1;

/// Runs until the last fault is over.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    for number in (0..u32::MAX).take_while(|_| !cluster.trouble_left().is_zero()) {
        let client = Client::new(cluster.world.brokers, produce::TOPIC);
        // A change that has failed may still take effect, so its group is not used again.
        Group { name: format!("reset-{number}").leak(), client }.change(&cluster).await;
        sleep(PAUSE_MAX).await;
    }
}

struct Group {
    name: &'static str,
    client: Client,
}

impl Group {
    async fn change(&mut self, cluster: &Cluster) -> Option<()> {
        // This finds the coordinator.
        self.start_offset().await;
        let mut expected = NO_STATE;
        for offset in 0..CHANGES_PER_GROUP {
            expected = if expected != NO_STATE && rand::random() { NO_STATE } else { offset };
            if expected == NO_STATE {
                self.delete().await?;
            } else {
                self.alter(offset).await?;
            }
            sleep(up_to(PAUSE_MAX)).await;

            // A former coordinator may describe an older state until the faults are over.
            let deadline = process::now() + cluster.trouble_left() + cluster.world.patience() * 2;
            while let found = self.start_offset().await
                && found != Some(expected)
            {
                let name = self.name;
                assert!(process::now() < deadline, "the share group {name} starts at {found:?}, not at {expected}");
                self.client.forget_coordinator();
                sleep(LOOK_AGAIN * 5).await;
                self.start_offset().await;
            }
        }
        Some(())
    }

    async fn alter(&mut self, offset: i64) -> Option<()> {
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset);
        let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(self.client.topic_name());
        let request = AlterShareGroupOffsetsRequest::default().with_group_id(self.id());
        let response = self.call(&request.with_topics(vec![topic.with_partitions(vec![partition])])).await?;
        let code = response.responses.first()?.partitions.first()?.error_code;
        assert!(code != ResponseError::FencedStateEpoch.code(), "the share group {} has a deleted state", self.name);
        (response.error_code == 0 && code == 0).then_some(())
    }

    async fn delete(&mut self) -> Option<()> {
        let response = self.call(&DeleteGroupsRequest::default().with_groups_names(vec![self.id()])).await?;
        (response.results.first()?.error_code == 0).then_some(())
    }

    async fn start_offset(&mut self) -> Option<i64> {
        let topic = DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(self.client.topic_name());
        let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(self.id());
        let groups = vec![group.with_topics(Some(vec![topic.with_partitions(vec![0])]))];
        let response = self.call(&DescribeShareGroupOffsetsRequest::default().with_groups(groups)).await?;
        let partition = response.groups.first()?.topics.first()?.partitions.first()?;
        (partition.error_code == 0).then_some(partition.start_offset)
    }

    async fn call<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        self.client.ask_coordinator(Coordinator::Group, self.name, R::KEY.try_into().ok()?, 0, request).await
    }

    fn id(&self) -> GroupId {
        GroupId(self.name.into())
    }
}
