//! Lists running reassignments and measures their progress.

use std::collections::BTreeMap;

use milena_client::{
    Client, Error, TopicPartition, brokers,
    reassignments::{self, Ongoing},
};

use crate::survey::{refresh_brokers, replica_sizes};

/// A running reassignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningMove {
    pub partition: TopicPartition,
    /// Both the old and the new replicas.
    pub replicas: Vec<i32>,
    /// The replicas that are being added.
    pub adding: Vec<i32>,
    /// The replicas that will be removed when the new ones are in sync.
    pub removing: Vec<i32>,
    /// The brokers among `adding` that are down.
    pub down: Vec<i32>,
    /// The old replicas, if all of them are down.
    pub down_sources: Vec<i32>,
    /// The current size of the new replicas.
    pub bytes_copied: u64,
    /// The size of the new replicas when they are complete.
    pub bytes: u64,
}

/// Returns all running reassignments, sorted by partition. Replicas on a broker that does not respond count as empty.
pub async fn running_moves(client: &mut Client) -> Result<Vec<RunningMove>, Error> {
    let ongoing = reassignments::ongoing(client).await?;
    Ok(measure(client, &ongoing).await)
}

pub(crate) async fn measure(client: &mut Client, ongoing: &Ongoing) -> Vec<RunningMove> {
    let mut sizes = BTreeMap::<i32, BTreeMap<TopicPartition, u64>>::new();
    let up = refresh_brokers(client).await.unwrap_or_default();
    for id in up.iter().copied() {
        if ongoing.values().any(|reassignment| reassignment.replicas.contains(&id)) {
            let dirs = brokers::log_dirs(client, id).await.unwrap_or_default();
            sizes.insert(id, replica_sizes(&dirs).filter(|(name, _)| ongoing.contains_key(name)).collect());
        }
    }

    let moves = ongoing.iter().map(|(partition, it)| {
        let size = |id: &i32| sizes.get(id).and_then(|sizes| sizes.get(partition)).copied().unwrap_or_default();
        let is_down = |id: &i32| !up.is_empty() && !up.contains(id);
        let sources: Vec<i32> = it.replicas.iter().copied().filter(|id| !it.adding.contains(id)).collect();
        RunningMove {
            partition: partition.clone(),
            replicas: it.replicas.clone(),
            adding: it.adding.clone(),
            removing: it.removing.clone(),
            down: it.adding.iter().copied().filter(is_down).collect(),
            down_sources: if sources.iter().all(is_down) { sources } else { Vec::new() },
            bytes_copied: it.adding.iter().map(size).sum(),
            bytes: it.replicas.iter().map(size).max().unwrap_or_default() * it.adding.len() as u64,
        }
    });
    moves.collect()
}
