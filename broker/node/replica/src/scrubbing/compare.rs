//! Compares one range of a partition on several replicas.
//!
//! A difference counts only after several rounds have found it. Each round uses a new secret and the current log
//! bounds, and covers only the offsets where the previous round found a difference, so the ranges become exact.
//!
//! Each replica reads the range from disk, and returns up to 256 hashes. It bypasses the page cache, so that it sees
//! the disk's real content and evicts no cached data.
//!
//! * If the log was never compacted, the hash covers the offsets, leader epoch and checksum of each batch. The compared
//!   range goes from the highest local log start offset of all replicas to their lowest high watermark.
//! * If the log was ever compacted, the hash covers the last committed record of each key, except tombstones.
//!
//! If a replica does not respond, is out of sync or was truncated during the comparison, it counts as unverified, and
//! is compared again later.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join, try_join_all};
use milena_integrity::Peer;
use milena_metadata::PartitionRegistration;
use milena_protocol::{Offset, TopicIdPartition};
use milena_storage::LogReader;
use milena_storage::scrub::{Corruption, Digest, Method, Question};
use tokio::time::sleep;

use super::api::{CheckResponse, Job, Operation, Status, Urgency};
use super::scrubber::Scrubber;
use crate::replica::repair::rewrite_locks::HOLD_TIME;

/// How many rounds may narrow a difference down. Each makes a single range 256 times smaller.
const ROUNDS_MAX: usize = 4;
/// The pauses before an incomplete round is repeated. A follower learns the high watermark with its next fetch.
const PAUSES_MS: [u64; 6] = [20, 100, 300, 1_000, 2_000, 4_000];
/// Maximum ranges in a message.
const RANGES_MAX: usize = 10;

/// One side of a comparison.
pub(super) enum Party {
    /// The replica on this broker or another one.
    Replica(i32),
    /// A log that was removed from this broker. It must be the first party, and is compared with one replica. A key is
    /// ignored if that replica has a later record for it.
    Old(Arc<LogReader>, Status),
}

/// What to compare. Each other party is compared with the first one.
pub(super) struct Comparison<'a> {
    pub(super) partition_id: TopicIdPartition,
    pub(super) parties: &'a [Party],
    /// Every party must have committed the records up to the end of this range. Offsets below the highest log start are
    /// ignored.
    pub(super) offsets: Range<Offset>,
    /// Whether the topic is being compacted. Otherwise live keys are compared only where batches differ.
    pub(super) is_compacted: bool,
    pub(super) urgency: Urgency,
}

pub(super) enum Outcome {
    Equal,
    /// The corruption that each party has found.
    Corrupt(Vec<Vec<Corruption>>),
    Different(Difference),
}

pub(super) struct Difference {
    /// For each party, where it differs from the first one.
    pub(super) ranges: Vec<Vec<Range<Offset>>>,
    /// For each party, offsets in these ranges for which it has no batch. Empty for a log that was ever compacted.
    pub(super) gaps: Vec<Vec<Offset>>,
    pub(super) is_of_keys: bool,
}

/// The parameters of the next round.
struct Round {
    offsets: Range<Offset>,
    is_of_keys: bool,
    /// How many earlier rounds of this method have differed.
    differences: usize,
}

impl Scrubber {
    /// Compares the parties. The error says why the range could not be compared. Cancel-safe.
    pub(super) async fn compare(self: &Arc<Self>, comparison: &Comparison<'_>) -> Result<Outcome, String> {
        let id = |party: &Party| if let Party::Replica(broker) = party { Some(*broker) } else { None };
        let held: Vec<i32> = comparison.parties.iter().filter_map(id).filter(|_| comparison.is_compacted).collect();
        self.holding(comparison.partition_id, &held, rand::random(), Box::pin(self.compare_in_rounds(comparison))).await
    }

    /// Pauses the cleaners of these brokers for this log during `work`. The work also runs if a broker rejects the
    /// hold.
    pub(super) async fn holding<T>(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
        brokers: &[i32],
        id: u64,
        work: impl Future<Output = T>,
    ) -> T {
        let call_each = |operation: Operation| {
            join_all(brokers.iter().map(move |broker| self.call(*broker, partition_id, operation.clone())))
        };
        let renew = async {
            loop {
                sleep(HOLD_TIME / 4).await;
                call_each(Operation::Renew(id)).await;
            }
        };

        call_each(Operation::Hold(id)).await;
        let outcome = tokio::select! {
            biased;
            outcome = work => outcome,
            outcome = renew => outcome,
        };
        call_each(Operation::Release(id)).await;
        outcome
    }

    async fn compare_in_rounds(self: &Arc<Self>, comparison: &Comparison<'_>) -> Result<Outcome, String> {
        let Comparison { offsets, is_compacted, parties, .. } = comparison;
        // A single replica is only checked for corruption. An old log often has the same batches as its successor, and
        // its caller does the retries.
        let is_of_old_log = matches!(parties, [Party::Old(..), _]);
        let is_of_keys = *is_compacted && parties.len() > 1 && !is_of_old_log;
        let mut round = Round { offsets: offsets.clone(), is_of_keys, differences: 0 };
        let mut pauses = PAUSES_MS.into_iter().filter(|_| !is_of_old_log);
        loop {
            let (question, statuses, digests) = match self.call_all(comparison, &round).await {
                Ok(responses) => responses,
                Err(reason) => {
                    sleep(Duration::from_millis(pauses.next().ok_or(reason)?)).await;
                    continue;
                }
            };
            if digests.iter().any(|digest| !digest.corruptions.is_empty()) {
                return Ok(Outcome::Corrupt(digests.into_iter().map(|digest| digest.corruptions).collect()));
            }
            let ranges: Vec<_> = digests.iter().map(|digest| question.differences(&digests[0], digest)).collect();
            let all = || ranges.iter().flatten();
            let Some((start, end)) = all().map(|it| it.start).min().zip(all().map(|it| it.end).max()) else {
                return Ok(Outcome::Equal);
            };

            let was_compacted = statuses.iter().any(|it| it.is_compacted) || digests.iter().any(|it| it.is_thinned);
            if was_compacted && !round.is_of_keys {
                round = Round { is_of_keys: true, differences: 0, ..round };
                continue;
            }
            let is_narrower = end - start < (round.offsets.end - round.offsets.start) / 2;
            round = Round { offsets: start..end, differences: round.differences + 1, ..round };
            if round.differences == ROUNDS_MAX || (round.differences > 1 && !is_narrower) {
                let gaps = digests.into_iter().map(|digest| if round.is_of_keys { Vec::new() } else { digest.gaps });
                return Ok(Outcome::Different(Difference {
                    ranges,
                    gaps: gaps.collect(),
                    is_of_keys: round.is_of_keys,
                }));
            }
        }
    }

    async fn call_all(
        self: &Arc<Self>,
        comparison: &Comparison<'_>,
        round: &Round,
    ) -> Result<(Question, Vec<Status>, Vec<Digest>), String> {
        let Comparison { partition_id, parties, urgency, .. } = *comparison;
        let statuses = try_join_all(parties.iter().map(|party| self.status_of(party, partition_id))).await?;
        let question = question(comparison, round, &statuses, [rand::random(), rand::random()])?;
        let digests = match (parties, &statuses[..]) {
            ([Party::Old(old, _), new], [_, status]) if round.is_of_keys => {
                self.digests_without_replaced(comparison, old, (new, status), &question).await?
            }
            _ => {
                try_join_all(parties.iter().map(|it| self.digest_of(it, partition_id, question.clone(), urgency)))
                    .await?
            }
        };
        Ok((question, statuses, digests))
    }

    /// The replica may have compacted its log with later records that the old log never had. So it lists the keys of
    /// those records, and both digests leave these keys out.
    async fn digests_without_replaced(
        self: &Arc<Self>,
        &Comparison { partition_id, urgency, .. }: &Comparison<'_>,
        old: &Arc<LogReader>,
        (new, status): (&Party, &Status),
        question: &Question,
    ) -> Result<Vec<Digest>, String> {
        let mut up_to_now = question.clone();
        let Method::LiveKeys { end, .. } = &mut up_to_now.method else {
            return Err("the replica check request does not ask for a comparison of record keys".to_owned());
        };
        let mut later = std::mem::replace(end, status.last_stable_offset).max(status.log_start_offset)..*end;
        let unreadable = |error| format!("the old log cannot be read: {error}");

        let mut table = self.reading.key_table(old);
        while !later.is_empty() {
            let listing = Question { offsets: later.clone(), method: Method::Keys, ..*question };
            let listed = self.digest_of(new, partition_id, listing, urgency).await?;
            if !listed.corruptions.is_empty() {
                return Ok(vec![Digest::default(), listed]);
            }
            later.start = listed.more_keys_from.map_or(later.end, |from| from.max(later.start + 1));
            let replace = self.reading.run(Urgency::Now, move |_| Ok(table.replace(listed.keys).map(|()| table)?));
            table = replace.await.map_err(unreadable)?;
        }

        let of_old = self.reading.digest_with(Arc::clone(old), question.clone(), table, urgency);
        let of_old = async { of_old.await.map_err(unreadable) };
        let (of_old, of_new) = try_join(of_old, self.digest_of(new, partition_id, up_to_now, urgency)).await?;
        Ok(vec![of_old, of_new])
    }

    pub(super) async fn status_of(
        self: &Arc<Self>,
        party: &Party,
        partition_id: TopicIdPartition,
    ) -> Result<Status, String> {
        match party {
            Party::Old(_, status) => Ok(status.clone()),
            Party::Replica(broker) => match self.call(*broker, partition_id, Operation::Status).await? {
                CheckResponse::Status(status) => Ok(status),
                _ => Err(format!("broker {broker} did not return the status of its replica")),
            },
        }
    }

    /// Requests the status of these replicas of a partition.
    pub(super) async fn peers(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
        partition: &PartitionRegistration,
        brokers: &[i32],
    ) -> Vec<Peer> {
        let peer = async |id: i32| Peer {
            id,
            is_in_sync: partition.isr.contains(&id),
            is_leaving: partition.removing_replicas.contains(&id),
            log: self.status_of(&Party::Replica(id), partition_id).await.ok().map(|status| status.log()),
        };
        join_all(brokers.iter().map(|id| peer(*id))).await
    }

    async fn digest_of(
        self: &Arc<Self>,
        party: &Party,
        partition_id: TopicIdPartition,
        question: Question,
        urgency: Urgency,
    ) -> Result<Digest, String> {
        match party {
            Party::Old(reader, _) => {
                let digest = self.reading.digest(Arc::clone(reader), question, urgency).await;
                digest.map_err(|error| format!("the old log cannot be read: {error}"))
            }
            Party::Replica(broker) => {
                match self.run_job(*broker, partition_id, Job::Digest(question, urgency)).await? {
                    CheckResponse::Digest(digest) => Ok(digest),
                    _ => Err(format!("broker {broker} did not return a digest (checksum) of its records")),
                }
            }
        }
    }
}

fn question(
    comparison: &Comparison<'_>,
    round: &Round,
    statuses: &[Status],
    secret: [u64; 2],
) -> Result<Question, String> {
    let start = statuses.iter().map(|status| status.log_start_offset).fold(round.offsets.start, Offset::max);
    let is_behind = |(party, status): (&Party, &Status)| match party {
        Party::Replica(broker) if status.high_watermark < round.offsets.end => Some((*broker, status.high_watermark)),
        _ => None,
    };
    if let Some((broker, end)) = comparison.parties.iter().zip(statuses).find_map(is_behind) {
        return Err(format!("the replica on broker {broker} is behind: it has committed only the offsets below {end}"));
    }
    if !round.is_of_keys {
        return Ok(Question { offsets: start..round.offsets.end, method: Method::Batches, secret });
    }

    let end = statuses.iter().map(|status| status.last_stable_offset).min().unwrap_or(0);
    let cleaned = statuses.iter().filter_map(|status| status.first_dirty_offset).max().unwrap_or(0);
    let keyless_from = if comparison.is_compacted { Offset::MAX } else { cleaned };
    let method = Method::LiveKeys { end, keyless_from, is_thorough: round.differences > 0 };
    Ok(Question { offsets: start..round.offsets.end.min(end), method, secret })
}

/// Formats ranges for a message, such as `3 to 7, 9`. The last offset is inclusive.
pub(super) fn describe(ranges: &[Range<Offset>]) -> String {
    let one = |it: &Range<Offset>| {
        if it.end - it.start > 1 { format!("{} to {}", it.start, it.end - 1) } else { it.start.to_string() }
    };
    let mut text = ranges.iter().take(RANGES_MAX).map(one).collect::<Vec<_>>().join(", ");
    if let Some(last) = ranges.last().filter(|_| ranges.len() > RANGES_MAX) {
        _ = write!(text, " and more up to {}", last.end - 1);
    }
    text
}
