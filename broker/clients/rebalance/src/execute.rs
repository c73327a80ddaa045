//! Runs a plan: starts a few moves for each broker, waits, and starts the next ones.

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::messages::ApiKey;
use milena_client::{
    Client, Error, ResponseError, TopicPartition,
    reassignments::{self, Ongoing},
};
use milena_utils::Backoff;
use tokio::time::{Instant, sleep};

use crate::{
    plan::{Move, Plan, some},
    refusal,
    running::{RunningMove, measure},
    survey::serves,
    throttle::{self, Throttle},
};

/// A broker takes part in five large moves at a time, or in fifty small ones.
const SLOTS: usize = 50;
const SLOTS_OF_LARGE_MOVE: usize = 10;
const LARGE_BYTES: u64 = 1 << 20;
/// Maximum partitions in one request. The controller processes them together.
pub(crate) const PARTITIONS_MAX: usize = 1_000;
/// The shortest pause between two polls of the cluster. The pause doubles while no move ends.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a broker may show the old replicas of a move that has ended.
const METADATA_LAG_MAX: Duration = Duration::from_secs(10);
const PREFERRED: i8 = 0;

/// The progress of a plan. Reassignments that the plan waits for count as moves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of moves that have ended.
    pub moves_done: usize,
    /// The total number of moves.
    pub moves: usize,
    /// The bytes copied so far.
    pub bytes_copied: u64,
    /// The total bytes to copy. The number grows while producers write.
    pub bytes: u64,
    /// The running moves. They are measured about once a second.
    pub running: Vec<RunningMove>,
}

/// The result of running a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The number of moves made.
    pub moved: usize,
    /// Messages about the steps that were skipped.
    pub notes: Vec<String>,
}

/// Makes the moves of a plan, elects preferred leaders and removes throttles. It waits for a broker that is down.
///
/// `throttle` is in bytes per second for each broker. A move is skipped if its partition has changed since the plan was
/// made, and the function fails if another client cancels a move. It is cancel-safe: running moves continue, and the next plan
/// covers the rest.
pub async fn execute(
    client: &mut Client,
    plan: &Plan,
    throttle: Option<u64>,
    mut report: impl FnMut(&Progress),
) -> Result<Outcome, Error> {
    let mut throttle = match throttle {
        Some(rate) => Some(Throttle::new(client, rate).await?),
        None => None,
    };
    cancel(client, &plan.cancelled).await?;
    let mut waiting: Vec<&Move> = plan.moves.iter().collect();
    // The planned bytes of each move in progress. They are unknown for the moves of an earlier run.
    let mut active: BTreeMap<&TopicPartition, Option<u64>> = plan.running.iter().map(|name| (name, None)).collect();
    let mut progress = Progress { moves: waiting.len() + active.len(), ..Progress::default() };
    let (mut skipped, mut bytes_done) = (Vec::new(), 0);
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut next_measurement = Instant::now();

    let mut ongoing = Ongoing::new();
    loop {
        let mut ended = std::mem::replace(&mut ongoing, reassignments::ongoing(client).await?);
        ended.retain(|name, it| active.contains_key(name) && !ongoing.contains_key(name) && !it.adding.is_empty());
        refuse_if_cancelled(client, ended).await?;
        for (name, planned) in active.extract_if(.., |name, _| !ongoing.contains_key(name)) {
            let measured = progress.running.iter().find(|it| it.partition == *name).map(|it| it.bytes);
            bytes_done += measured.max(planned).unwrap_or_default();
            backoff.reset();
        }

        let batch = next_batch(&mut waiting, &ongoing, &active);
        let started = start(client, &batch, &ongoing, throttle.as_mut()).await?;
        active.extend(started.iter().map(|it| (&it.partition, Some(it.bytes))));
        skipped.extend(batch.iter().map(|it| &it.partition).filter(|name| !active.contains_key(name)));

        if Instant::now() >= next_measurement {
            progress.running = measure(client, &ongoing).await;
            next_measurement = Instant::now() + PAUSE_MAX;
        }
        progress.update(&waiting, &active, bytes_done);
        report(&progress);
        if waiting.is_empty() && active.is_empty() {
            break;
        }
        sleep(backoff.next_pause()).await;
    }

    throttle::remove(client, plan).await?;
    let mut outcome = Outcome { moved: plan.moves.len() - skipped.len(), notes: Vec::new() };
    if !skipped.is_empty() {
        outcome.notes.push(format!(
            "These partitions were not moved, because they changed after the plan was created: {}.",
            some(&skipped)
        ));
    }
    let unelected = elect(client, plan).await?;
    if !unelected.is_empty() {
        outcome
            .notes
            .push(format!("The preferred leader is not in sync for {}, so it was not elected.", some(&unelected)));
    }
    Ok(outcome)
}

/// Fails if another client has cancelled one of these moves. That may have removed the throttle, too.
async fn refuse_if_cancelled(client: &mut Client, mut ended: Ongoing) -> Result<(), Error> {
    let give_up = Instant::now() + METADATA_LAG_MAX;
    while !ended.is_empty() {
        let current = reassignments::assignment(client, &ended.keys().map(|it| &*it.topic).collect()).await?;
        let has_any = |name: &TopicPartition, ids: &[i32]| current[name].iter().any(|id| ids.contains(id));
        // A broker with stale metadata still shows both the old and the new replicas.
        ended.retain(|name, it| {
            current.contains_key(name) && (has_any(name, &it.removing) || !has_any(name, &it.adding))
        });
        if Instant::now() >= give_up {
            let Some((name, _)) = ended.iter().find(|(name, it)| !has_any(name, &it.adding)) else { break };
            return Err(refusal(format!(
                "The move of {name} was cancelled by another client. This command starts no further moves."
            )));
        } else if !ended.is_empty() {
            sleep(PAUSE_MIN).await;
        }
    }
    Ok(())
}

/// Cancels reassignments, except those of which only the new replicas are in sync. With unclean elections, the
/// controller would drop their records.
async fn cancel(client: &mut Client, partitions: &[TopicPartition]) -> Result<(), Error> {
    let mut unclean = Vec::new();
    for chunk in partitions.chunks(PARTITIONS_MAX) {
        let ongoing = reassignments::ongoing(client).await?;
        let in_sync = reassignments::in_sync_replicas(client, &chunk.iter().map(|it| &*it.topic).collect()).await?;
        let is_unclean = |name: &&TopicPartition| {
            let Some((running, in_sync)) = ongoing.get(*name).zip(in_sync.get(*name)) else { return false };
            in_sync.iter().all(|id| running.adding.contains(id))
        };
        let (kept, clean): (Vec<_>, Vec<_>) = chunk.iter().partition(is_unclean);
        unclean.extend(kept);

        for (partition, error) in
            reassignments::alter(client, reassignments::changes(clean.into_iter().map(|it| (it, None)))).await?
        {
            if !error.is(ResponseError::UnknownTopicOrPartition) && !error.is(ResponseError::NoReassignmentInProgress) {
                return Err(refusal(format!(
                    "The controller rejected the cancellation of the move of {partition}: {error}"
                )));
            }
        }
    }
    if unclean.is_empty() {
        return Ok(());
    }
    Err(refusal(format!(
        "No old replica of {} is in sync, so the move was not cancelled: that could lose records. Start a broker that \
         had a replica before the move, or choose other replicas with milena reassign-partitions.",
        some(&unclean)
    )))
}

impl Progress {
    fn update(&mut self, waiting: &[&Move], active: &BTreeMap<&TopicPartition, Option<u64>>, bytes_done: u64) {
        self.running.retain(|it| active.contains_key(&it.partition));
        self.moves_done = self.moves - waiting.len() - active.len();
        self.bytes_copied = bytes_done + self.running.iter().map(|it| it.bytes_copied).sum::<u64>();

        let measured: BTreeMap<&TopicPartition, u64> =
            self.running.iter().map(|it| (&it.partition, it.bytes)).collect();
        let under_way = active.iter().filter_map(|(name, planned)| measured.get(name).copied().max(*planned));
        self.bytes = bytes_done + under_way.sum::<u64>() + waiting.iter().map(|it| it.bytes).sum::<u64>();
    }
}

/// Removes and returns the waiting moves whose brokers have free slots. A move uses slots on each broker that receives
/// a copy, and on one old replica, which represents the leader.
fn next_batch<'a>(
    waiting: &mut Vec<&'a Move>,
    ongoing: &Ongoing,
    active: &BTreeMap<&TopicPartition, Option<u64>>,
) -> Vec<&'a Move> {
    let slots = |bytes: u64| if bytes < LARGE_BYTES { 1 } else { SLOTS_OF_LARGE_MOVE };
    let mut used = BTreeMap::<i32, usize>::new();
    for (name, reassignment) in ongoing {
        if let Some(&planned) = active.get(name) {
            let sender = reassignment.replicas.iter().find(|id| !reassignment.adding.contains(id));
            for id in reassignment.adding.iter().chain(sender) {
                *used.entry(*id).or_default() += slots(planned.unwrap_or(LARGE_BYTES));
            }
        }
    }

    let fitting = waiting.extract_if(.., |change| {
        let sender = change.to.iter().chain(&change.from).copied().find(|id| change.from.contains(id));
        let brokers: Vec<i32> = change.added().chain(change.added().next().and(sender)).collect();
        let fits = brokers.iter().all(|id| used.get(id).copied().unwrap_or_default() + slots(change.bytes) <= SLOTS);
        for id in brokers.into_iter().filter(|_| fits) {
            *used.entry(id).or_default() += slots(change.bytes);
        }
        fits
    });
    fitting.take(PARTITIONS_MAX).collect()
}

/// Starts the moves whose partitions have not changed since the plan was made, and returns these moves.
async fn start<'a>(
    client: &mut Client,
    batch: &[&'a Move],
    ongoing: &Ongoing,
    throttle: Option<&mut Throttle>,
) -> Result<Vec<&'a Move>, Error> {
    if batch.is_empty() && throttle.as_ref().is_none_or(|throttle| throttle.is_set()) {
        return Ok(Vec::new());
    }

    let current = reassignments::assignment(client, &batch.iter().map(|it| &*it.partition.topic).collect()).await?;
    let mut moves = batch.to_vec();
    moves.retain(|it| current.get(&it.partition) == Some(&it.from) && !ongoing.contains_key(&it.partition));
    if let Some(throttle) = throttle {
        throttle.apply(client, &moves, ongoing).await?;
    }

    // A broker with stale metadata may list both the old and the new replicas of a finished move. The controller
    // therefore checks that the replication factor does not change.
    let checks_factor = async |client: &mut Client| serves(client, ApiKey::AlterPartitionReassignments, 1).await;
    let request = reassignments::changes(moves.iter().map(|it| (&it.partition, Some(&it.to))))
        .with_allow_replication_factor_change(!client.operation("apiVersions", checks_factor).await?);
    for (partition, error) in reassignments::alter(client, request).await? {
        if !error.is(ResponseError::UnknownTopicOrPartition) && !error.is(ResponseError::InvalidReplicationFactor) {
            return Err(refusal(format!("The controller rejected the move of {partition}: {error}")));
        }
        moves.retain(|it| it.partition != partition);
    }
    Ok(moves)
}

/// Elects the preferred leaders of the plan's partitions. Returns the partitions that keep another leader.
async fn elect(client: &mut Client, plan: &Plan) -> Result<Vec<TopicPartition>, Error> {
    let partitions = plan.moves.iter().map(|it| &it.partition).chain(&plan.running).chain(&plan.elections);
    let partitions: Vec<TopicPartition> = partitions.cloned().collect();

    let mut unelected = Vec::new();
    for chunk in partitions.chunks(PARTITIONS_MAX) {
        let elect = async |client: &mut Client| reassignments::elect_leaders(client, PREFERRED, Some(chunk)).await;
        for (partition, result) in client.operation("electLeaders", elect).await? {
            if result.is_err_and(|error| {
                !error.is(ResponseError::ElectionNotNeeded) && !error.is(ResponseError::UnknownTopicOrPartition)
            }) {
                unelected.push(partition);
            }
        }
    }
    Ok(unelected)
}

#[cfg(test)]
mod tests {
    use milena_client::reassignments::Reassignment;

    use super::*;

    fn moves(count: i32, from: &[i32], to: &[i32], bytes: u64) -> Vec<Move> {
        let change =
            |index| Move { partition: TopicPartition::new("t", index), from: from.to_vec(), to: to.to_vec(), bytes };
        (0..count).map(change).collect()
    }

    fn first_batch(moves: &[Move]) -> usize {
        let mut waiting: Vec<&Move> = moves.iter().collect();
        let taken = next_batch(&mut waiting, &Ongoing::new(), &BTreeMap::new()).len();
        assert_eq!(taken + waiting.len(), moves.len());
        taken
    }

    #[test]
    fn a_broker_takes_part_in_few_large_moves_or_in_more_small_ones() {
        let large = |from, to| moves(9, &[from], &[to], LARGE_BYTES);
        assert_eq!(first_batch(&[large(1, 2), large(1, 3)].concat()), 5);
        assert_eq!(first_batch(&[large(1, 3), large(2, 3)].concat()), 5);
        assert_eq!(first_batch(&[large(1, 2), large(3, 4)].concat()), 10);
        assert_eq!(first_batch(&moves(99, &[1], &[2], 0)), 50);
        assert_eq!(first_batch(&moves(2000, &[1, 2], &[2, 1], 0)), PARTITIONS_MAX);
    }

    #[test]
    fn a_running_move_keeps_its_slots() {
        let (moves, running) = (moves(9, &[3], &[2], LARGE_BYTES), TopicPartition::new("other", 0));
        let ongoing = [(running.clone(), Reassignment { replicas: vec![2, 1], adding: vec![2], removing: vec![1] })];
        assert_eq!(next_batch(&mut moves.iter().collect(), &ongoing.into(), &[(&running, None)].into()).len(), 4);
    }
}
