//! Share groups: one for each of three topics. `member` is a share consumer, and `ledger` checks what the members were told.

mod ledger;
mod member;
pub(crate) mod resets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiKey, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupId};
use milena_metadata::ConfigResourceType;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::client::{Client, Coordinator};
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::consume::{Isolation, Source, read};
use crate::simulation::LAST_PROGRESS;
use crate::world::World;
use crate::{checks, configs, plain, process, produce, transactions};
use ledger::{DELIVERY_LIMIT, Ledger};

/// Each topic with its partitions, and the members of the group of the same name.
const GROUPS: [(&str, i32, usize); 3] = [
    (produce::TOPIC, produce::PARTITIONS, 2),
    (transactions::TOPIC, transactions::PARTITIONS, 3),
    (plain::TOPIC, produce::PARTITIONS, 1),
];
const CONFIGS: [(&str, &str); 2] =
    [("share.auto.offset.reset", "earliest"), ("share.isolation.level", "read_committed")];
const DESCRIBE_PAUSE: Duration = Duration::from_secs(2);

/// The brokers' keys. Locks and sessions end soon, windows get full, and `__share_group_state` is cut often.
pub(crate) fn properties(world: &World) -> String {
    format!(
        "group.share.min.record.lock.duration.ms=1000\ngroup.share.record.lock.duration.ms={}\n\
         group.share.delivery.count.limit={DELIVERY_LIMIT}\ngroup.share.partition.max.record.locks=100\n\
         group.share.min.heartbeat.interval.ms=2000\ngroup.share.heartbeat.interval.ms=2000\n\
         group.share.min.session.timeout.ms=8000\ngroup.share.session.timeout.ms=8000\n\
         group.share.initialize.retry.interval.ms=3000\nshare.coordinator.state.topic.num.partitions=3\n\
         share.coordinator.snapshot.update.records.per.snapshot=20\n\
         share.coordinator.cold.partition.snapshot.interval.ms=3000\n\
         share.coordinator.state.topic.prune.interval.ms=3000\n",
        lock_duration(world).as_millis()
    )
}

fn lock_duration(world: &World) -> Duration {
    Duration::from_secs(3) + (world.round_trip_max + world.sync_max) * 4
}

/// What the members of one group share.
struct Group {
    /// Of the group and of its topic.
    name: &'static str,
    partitions: i32,
    cluster: Arc<Cluster>,
    ledger: Mutex<Ledger>,
}

/// The share groups at work. Dropping it ends their members.
pub(crate) struct Groups {
    groups: Vec<Arc<Group>>,
    _tasks: JoinSet<()>,
}

impl Groups {
    pub(crate) fn start(cluster: &Arc<Cluster>) -> Self {
        let (mut groups, mut tasks) = (Vec::new(), JoinSet::new());
        for (name, partitions, members) in GROUPS {
            let ledger = Mutex::new(Ledger::new(name, lock_duration(&cluster.world)));
            let group = Arc::new(Group { name, partitions, cluster: Arc::clone(cluster), ledger });
            groups.push(Arc::clone(&group));
            tasks.spawn(async move {
                group.configure().await;
                tokio::join!(join_all((0..members).map(|_| member::run(&group))), group.follow_start_offsets());
            });
        }
        Self { groups, _tasks: tasks }
    }

    /// Checks that the groups finish all records. Call it when all producers have ended.
    pub(crate) async fn finish(self) {
        join_all(self.groups.iter().map(|group| group.finish())).await;
    }
}

impl Group {
    fn client(&self) -> Client {
        Client::new(self.cluster.world.brokers, self.name)
    }

    /// Returns when all nodes know the group's configs: a leader without them would begin at the end of its log.
    async fn configure(&self) {
        let (mut client, resource) = (self.client(), (ConfigResourceType::Group, self.name));
        for (key, value) in CONFIGS {
            let any = || rand::random_range(1..=self.cluster.world.brokers);
            while !configs::alter_resource(&mut client, any(), resource, &[key], Some(value)).await {
                sleep(LOOK_AGAIN).await;
            }
        }

        let offset = self.cluster.image().map(|image| image.offset);
        while self.cluster.nodes().any(|node| Some(node.image().offset) < offset) {
            sleep(LOOK_AGAIN).await;
        }
    }

    async fn follow_start_offsets(&self) {
        let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(GroupId(self.name.into()));
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group.with_topics(None)]);
        let mut client = self.client();
        loop {
            sleep(DESCRIBE_PAUSE).await;
            let key = ApiKey::DescribeShareGroupOffsets;
            let answer: Option<DescribeShareGroupOffsetsResponse> =
                client.ask_coordinator(Coordinator::Group, self.name, key, 0, &request).await;
            for group in answer.into_iter().flat_map(|answer| answer.groups) {
                if group.error_code != 0 {
                    client.forget_coordinator();
                }
                for row in group.topics.iter().flat_map(|topic| &topic.partitions).filter(|row| row.error_code == 0) {
                    self.ledger.lock().on_start_offset(row.partition_index, row.start_offset);
                }
            }
        }
    }

    async fn finish(&self) {
        let deadline = || process::now() + self.cluster.world.patience() * 2;
        for partition in 0..self.partitions {
            let (mut fewest, mut give_up) = (usize::MAX, deadline());
            let mut left = if self.name == plain::TOPIC { Vec::new() } else { self.lasting_records(partition).await };
            loop {
                if self.name == plain::TOPIC {
                    left = self.retained_records(partition).await;
                }
                left.retain(|offset| !self.ledger.lock().may_be_finished((partition, *offset)));
                if left.is_empty() {
                    break;
                }
                // One member on a slow network may need minutes for its backlog.
                if left.len() < fewest {
                    tracing::info!(
                        "share group {}: {} records are left in partition {partition}",
                        self.name,
                        left.len()
                    );
                    (fewest, give_up) = (left.len(), deadline());
                    *LAST_PROGRESS.lock() = Some(process::now());
                }
                let name = self.name;
                assert!(process::now() < give_up, "the share group has lost records of {name}-{partition}: {left:?}");
                sleep(LOOK_AGAIN * 5).await;
            }
        }

        if self.name == transactions::TOPIC {
            self.ledger.lock().check_committed(&self.cluster.history.lock().committed);
        }
        tracing::info!("{}", self.ledger.lock());
    }

    /// The offsets of the committed records that no replica may have removed by compaction.
    async fn lasting_records(&self, partition: i32) -> Vec<i64> {
        let from = if self.name == transactions::TOPIC { self.cluster.history.lock().first_offset } else { 0 };
        let source = Source { partition, replica: None, isolation: Isolation::ReadCommitted };
        let is_whole = |end, row: &PartitionData| end >= row.high_watermark;
        let records = read(&mut self.client(), source, from, is_whole).await;

        let last_of_key: BTreeMap<_, _> = records.iter().map(|record| (&record.key, record.offset)).collect();
        let lasting =
            records.iter().filter(|record| record.key.is_empty() || last_of_key[&record.key] == record.offset);
        lasting.filter(|record| record.value.is_some()).map(|record| record.offset).collect()
    }

    /// The offsets that the leader still has. Each batch of this topic is one record.
    async fn retained_records(&self, partition: i32) -> Vec<i64> {
        let Self { name, cluster, .. } = self;
        loop {
            for broker in 1..=cluster.world.brokers {
                if let Some(leader) = cluster.replica(broker, name, partition).filter(|it| it.leader_epoch().is_some())
                {
                    let headers = checks::stored::headers(&cluster.machine(broker).disk(), name, partition);
                    let start = leader.reader().log_start_offset();
                    return headers.iter().map(|header| header.base_offset).filter(|offset| *offset >= start).collect();
                }
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}
