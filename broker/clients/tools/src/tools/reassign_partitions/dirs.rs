//! The log dirs of replicas, and moves between the log dirs of one broker.

use std::{collections::BTreeMap, time::Duration};

use milena_client::{Client, ResponseError, TopicPartition, brokers};
use tokio::time::{Instant, sleep};

use super::plan::{Replica, joined, plural};
use crate::shell::{End, Shell};

const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The log dirs and sizes of replicas.
#[derive(Debug, Default)]
pub(super) struct Locations {
    pub(super) current: BTreeMap<Replica, String>,
    /// The destination log dir of each move in progress.
    pub(super) future: BTreeMap<Replica, String>,
    pub(super) bytes: BTreeMap<Replica, u64>,
}

impl Locations {
    /// Queries these brokers, and skips those that are not running.
    pub(super) async fn on(client: &mut Client, brokers: impl IntoIterator<Item = i32>) -> Result<Self, End> {
        let (mut not_queried, mut found) = (brokers::alive(client).await.map_err(End::of_class)?, Self::default());
        for broker in brokers.into_iter().filter(|broker| not_queried.remove(broker).is_some()) {
            let described =
                client.operation("describeReplicaLogDirs", async |client| brokers::log_dirs(client, broker).await);
            for dir in described.await.map_err(End::of_class)? {
                for (topic, entry) in
                    dir.topics.iter().flat_map(|it| it.partitions.iter().map(|entry| (&it.name, entry)))
                {
                    let replica = Replica { broker, partition: TopicPartition::new(topic, entry.partition_index) };
                    if entry.is_future_key {
                        found.future.insert(replica, dir.log_dir.to_string());
                    } else {
                        found.bytes.insert(replica.clone(), entry.partition_size.max(0) as u64);
                        found.current.insert(replica, dir.log_dir.to_string());
                    }
                }
            }
        }
        Ok(found)
    }

    /// Whether the replica exists and is not moving.
    pub(super) fn is_at_rest(&self, replica: &Replica) -> bool {
        self.current.contains_key(replica) && !self.future.contains_key(replica)
    }

    /// The line of `--verify` for a replica that is to be in `target`.
    pub(super) fn status(&self, replica: &Replica, target: &str) -> String {
        let Replica { broker, partition } = replica;
        match (self.current.get(replica), self.future.get(replica)) {
            (None, _) => format!(
                "Partition {partition} is not found in any live log dir on broker {broker}. There is likely an offline log \
                 directory on the broker."
            ),
            (_, Some(dir)) if dir == target => format!("Reassignment of replica {replica} is still in progress."),
            (_, Some(dir)) => {
                format!("Partition {partition} on broker {broker} is being moved to log dir {dir} instead of {target}.")
            }
            (Some(dir), None) if dir == target => format!("Reassignment of replica {replica} completed successfully."),
            (Some(dir), None) => {
                format!("Partition {partition} on broker {broker} is not being moved from log dir {dir} to {target}.")
            }
        }
    }
}

/// Starts moves. Waits up to `timeout` for replicas that a reassignment has yet to create.
pub(super) async fn start_moves(
    client: &mut Client,
    mut moves: BTreeMap<Replica, String>,
    timeout: Duration,
    shell: &mut Shell,
) -> Result<(), End> {
    let start = Instant::now();
    loop {
        for (replica, dir) in moves.clone() {
            if start_move(client, &replica, &dir).await? {
                let Replica { broker, partition } = &replica;
                shell.say(format_args!(
                    "Successfully started moving log directory to {dir} for replica {partition} with broker {broker} "
                ));
                moves.remove(&replica);
            }
        }
        if moves.is_empty() {
            return Ok(());
        }
        if start.elapsed() >= timeout {
            let (s, list) = (plural(moves.len()), joined(moves.keys(), ","));
            return Err(End::failed_aloud(format!(
                "Timed out before log directory move{s} could be started for: {list}"
            )));
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Starts a move. Returns `false` if the broker has not created the replica yet.
async fn start_move(client: &mut Client, replica: &Replica, dir: &str) -> Result<bool, End> {
    match brokers::move_replica(client, replica.broker, &replica.partition, dir).await {
        Err(error) if !error.is(ResponseError::ReplicaNotAvailable) => {
            Err(End::failed(format!("Failed to alter dir for {replica}\n{}", error.with_class())))
        }
        started => Ok(started.is_ok()),
    }
}
