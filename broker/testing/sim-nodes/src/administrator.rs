//! Moves partitions about while nodes break: a replica goes and may come back at once, and a move may be cancelled.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse, ApiKey, BrokerId, ElectLeadersRequest, ElectLeadersResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::decide::{OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC};
use rand::seq::{IndexedRandom, SliceRandom};

use crate::client::Client;
use crate::cluster::Cluster;
use crate::world::Kind;
use crate::{files, produce, transactions};

/// With their numbers of partitions.
const TOPICS: [(&str, i32); 4] = [
    (produce::TOPIC, produce::PARTITIONS),
    (transactions::TOPIC, transactions::PARTITIONS),
    (OFFSETS_TOPIC, 3),
    (TRANSACTIONS_TOPIC, 3),
];
const PAUSE_MS_MAX: u64 = 4_000;
/// Until a replica that was taken away comes back.
const ABSENCE_MS_MAX: u64 = 300;
/// Usually enough for a new replica to catch up.
const COPY_TIME: Duration = Duration::from_secs(3);

/// Asks for one change after the other until nothing breaks any more. What is refused or not answered is given up.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let (brokers, history) = (cluster.world.brokers, &cluster.history);
    let mut client = produce::client(brokers);
    let mut topics = TOPICS.to_vec();
    topics.extend(cluster.world.has(Kind::ShareGroups).then_some((SHARE_GROUPS_TOPIC, 3)));
    while !history.lock().is_calm {
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..PAUSE_MS_MAX))).await;
        if rand::random_ratio(1, 4) {
            let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(2_000);
            let answer = client.ask_any::<ElectLeadersResponse>(ApiKey::ElectLeaders, 2, &request).await;
            tracing::info!("preferred replicas lead: {}", answer.is_ok());
            continue;
        }
        let (topic, partitions) = *topics.choose(&mut rand::rng()).expect("there are topics");
        let partition = (topic, rand::random_range(0..partitions));
        let mut replicas: Vec<BrokerId> = (1..=brokers).map(BrokerId).collect();
        replicas.shuffle(&mut rand::rng());
        // `min.insync.replicas` is 2.
        replicas.truncate(3);
        let all = replicas.clone();
        replicas.truncate(rand::random_range(2..=3));
        assign(&mut client, partition, &replicas).await;
        if replicas.len() < all.len() && rand::random() {
            tokio::time::sleep(Duration::from_millis(rand::random_range(0..ABSENCE_MS_MAX))).await;
            assign(&mut client, partition, &all).await;
        }
        if rand::random_ratio(1, 3) {
            tokio::time::sleep(
                Duration::from_millis(rand::random_range(0..ABSENCE_MS_MAX)) / rand::random_range(1..20),
            )
            .await;
            reassign(&mut client, partition, None).await;
        }
    }
}

/// Rotates a partition of the transactions' topic over three brokers. In the end a replica copies the log from a leader that has
/// just copied it too.
pub(crate) async fn copy_twice(cluster: &Cluster, client: &mut Client) {
    let partition = (transactions::TOPIC, rand::random_range(0..transactions::PARTITIONS));
    let mut brokers: Vec<BrokerId> = (1..=cluster.world.brokers).map(BrokerId).collect();
    brokers.shuffle(&mut rand::rng());

    let (one, two, three) = (brokers[0], brokers[1], brokers[2]);
    for replicas in [&[two, three][..], &[one, two], &[one, three], &[one, two, three]] {
        if cluster.trouble_left().is_zero() {
            return;
        }
        assign(client, partition, replicas).await;
        tokio::time::sleep(COPY_TIME).await;
    }
}

/// Moves one replica after the other to its broker's other log dir, until nothing breaks any more.
pub(crate) async fn move_between_log_dirs(cluster: Arc<Cluster>) {
    let mut client = produce::client(cluster.world.brokers);
    while !cluster.history.lock().is_calm {
        tokio::time::sleep(Duration::from_millis(rand::random_range(0..PAUSE_MS_MAX))).await;
        let broker = rand::random_range(1..=cluster.world.brokers);
        let Some(request) = any_move(&cluster, broker) else { continue };
        let answer = client.call::<AlterReplicaLogDirsResponse>(broker, ApiKey::AlterReplicaLogDirs, 2, &request).await;
        tracing::info!("broker {broker} is asked to move a replica to another log dir: {}", answer.is_ok());
    }
}

/// A request that moves a replica with records. Larger replicas are chosen more often.
fn any_move(cluster: &Cluster, broker: i32) -> Option<AlterReplicaLogDirsRequest> {
    let replicas = cluster.machine(broker).node()?.replicas.all();
    let replica = replicas.choose_weighted(&mut rand::rng(), |it| it.reader().size_in_bytes().isqrt()).ok()?;
    let (name, log_dir) = (&replica.topic_partition, files::log_dirs(&cluster.world).get(1 - replica.log_dir())?);
    let topic =
        AlterReplicaLogDirTopic::default().with_name(topic_name(&name.topic)).with_partitions(vec![name.partition]);
    let dir = AlterReplicaLogDir::default().with_path((*log_dir).into()).with_topics(vec![topic]);
    Some(AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]))
}

/// Asks once to let the first replica of a partition lead.
pub(crate) async fn elect_preferred(client: &mut Client, (name, partition): (&str, i32)) {
    let wanted = TopicPartitions::default().with_topic(topic_name(name)).with_partitions(vec![partition]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![wanted])).with_timeout_ms(2_000);
    let answer = client.ask_any::<ElectLeadersResponse>(ApiKey::ElectLeaders, 2, &request).await;
    tracing::info!("the preferred replica of {name}-{partition} leads: {}", answer.is_ok());
}

pub(crate) async fn assign(client: &mut Client, partition: (&str, i32), replicas: &[BrokerId]) {
    reassign(client, partition, Some(replicas)).await;
}

/// Without replicas, it cancels the move.
async fn reassign(client: &mut Client, (name, partition): (&str, i32), replicas: Option<&[BrokerId]>) {
    let row =
        ReassignablePartition::default().with_partition_index(partition).with_replicas(replicas.map(<[_]>::to_vec));
    let topic = ReassignableTopic::default().with_name(topic_name(name)).with_partitions(vec![row]);
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(2_000).with_topics(vec![topic]);
    let answer: std::io::Result<AlterPartitionReassignmentsResponse> =
        client.ask_any(ApiKey::AlterPartitionReassignments, 0, &request).await;
    let code = answer.map(|answer| {
        let rows = answer.responses.iter().flat_map(|topic| &topic.partitions);
        rows.map(|row| row.error_code).find(|code| *code != 0).unwrap_or(answer.error_code)
    });
    tracing::info!("{name}-{partition} moves to {replicas:?}: {code:?}");
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
