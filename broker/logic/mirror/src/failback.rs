//! Decides whether a failback is possible: whether a mirror may continue a topic that exists in this cluster.
//!
//! The source's topic must have begun as a copy of the local topic. If both logs still end where that copy was stopped,
//! the topic joins the mirror. Otherwise it has diverged, and stays unchanged until an operator runs a recovery that
//! quarantines its logs.
//!
//! In a failback, the old source compares each partition's end offset with the offsets stored at the cutover. If they
//! differ, the stored offsets tell which records only the old source has. In three cases they cannot, and the
//! partition's whole log on the old source counts as diverged: no offsets were stored, the old source has lost records
//! that the mirror had copied, or the topic was FAILED at the cutover.
//!
//! `--recover` marks a diverged topic FAILED, waits until its partition leaders confirm that, and deletes it. The
//! brokers then keep the topic's logs as `-stray` directories. A broker that has not yet learned that the topic is
//! mirrored may delete them instead. The wait rules this out for the leaders, but not for the followers. A broker also
//! stores the offset at which the divergent records begin, if the last batch copied before the cutover is unchanged.
//! `--recover` does not simply truncate the divergent records. Compaction may have removed the older values of their
//! keys, so truncation could lose these keys entirely.

use milena_metadata::mirror::MirroredPartition;
use milena_protocol::kafka_uuid;
use uuid::Uuid;

use crate::api::{Mirror, Partition, State, Topic};

/// Why a topic without a stopped copy at the source is not mirrored.
pub const COLLISION: &str = "a topic with this name exists here. An existing topic can be mirrored only in a \
    failback, where the source's topic is a stopped copy of it. Exclude the topic from the mirror, or move this \
    cluster's records and clients to a topic with another name";

/// The result of comparing a topic's end offsets with its stopped copy at the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailbackPlan {
    /// Consumers of both clusters get the same records below these offsets.
    pub shared_ends: Vec<i64>,
    /// If the topic cannot join: a reason that names each differing partition, and `own_from` of all partitions.
    pub divergence: Option<(String, Vec<i64>)>,
    /// When the source stopped its copy, or 0 if that is unknown.
    pub stopped_at_ms: i64,
}

/// Whether `copy`, a mirrored topic of the source, is a stopped copy of the topic with this id.
pub fn is_stopped_copy(copy: &Topic, id: Uuid) -> bool {
    copy.state == State::Stopped && source_id(copy) == Some(id)
}

/// The topics in the source's `mirrors` that copy a topic of this cluster, each with the id of that topic.
pub fn copies(mirrors: &[Mirror]) -> impl Iterator<Item = (Uuid, &Topic)> {
    mirrors.iter().flat_map(|mirror| &mirror.topics).filter_map(|topic| Some((source_id(topic)?, topic)))
}

/// Whether `copy` has mirrored a local partition after its cutover at this offset and time. After a second cutover, the
/// source still has its stopped copy from the first.
pub fn follows_back(copy: &Topic, index: i32, stop_offset: i64, stopped_at_ms: Option<i64>) -> bool {
    let theirs = partition(copy, index).and_then(|it| Some((it.stop_offset?, it.parting.map(|it| it.at_ms))));
    copy.state != State::Stopped || theirs > Some((stop_offset, stopped_at_ms))
}

/// Compares each of our partitions, with its high watermark and its stored state, with the stopped `copy`.
pub fn compare(copy: &Topic, ours: &[(Option<i64>, MirroredPartition)]) -> Result<FailbackPlan, String> {
    let (mut shared_ends, mut own_from, mut own, mut unclear) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (index, (end, stored)) in (0..).zip(ours) {
        let end =
            end.ok_or_else(|| format!("the end offset of partition {index} is unknown; its leader does not respond"))?;
        let (stop, parting) = partition(copy, index).map_or((None, None), |it| (it.stop_offset, it.parting));
        if stop.is_some() && stop < stored.stop_offset {
            return Err("this cluster has newer records than the source, because the topic's latest cutover was to \
                this cluster. Mirror in the other direction, from this cluster to the source"
                .to_owned());
        }

        let (shared_end, copied_end) = match parting {
            _ if stop == Some(end) && parting.is_none_or(|it| it.shared_end == end) => (end, end),
            Some(parting) if parting.copied_end <= end && parting.shared_end < end => {
                let offsets = format!("the offsets {} to {} of partition {index}", parting.shared_end, end - 1);
                if parting.shared_end > 0 || stop == Some(0) { &mut own } else { &mut unclear }.push(offsets);
                (parting.shared_end, parting.copied_end)
            }
            // This log has lost records or was never copied, or the source has not stored where the logs diverge.
            _ => {
                unclear.push(format!("any offset of partition {index}"));
                (0, 0)
            }
        };
        shared_ends.push(shared_end);
        own_from.push(copied_end);
    }

    let parts = [("only this cluster has", own), ("the source may be missing", unclear)];
    let parts = parts.iter().filter(|(_, all)| !all.is_empty()).map(|(verb, all)| format!("{verb} {}", all.join(", ")));
    let reason = parts.collect::<Vec<_>>().join("; ");
    let stopped_at_ms = copy.partitions.iter().filter(|it| it.stop_offset.is_some());
    let stopped_at_ms = stopped_at_ms.map(|it| it.parting.map_or(0, |parting| parting.at_ms)).min().unwrap_or(0);
    Ok(FailbackPlan { shared_ends, divergence: (!reason.is_empty()).then_some((reason, own_from)), stopped_at_ms })
}

/// Whether a recovery may remove this topic. A broker that does not know yet that a diverged topic has failed would
/// delete its log.
pub fn may_recover(topic: &Topic) -> bool {
    topic.state == State::Failed && topic.partitions.iter().all(|it| it.own_from.is_none() || it.progress.is_some())
}

fn source_id(copy: &Topic) -> Option<Uuid> {
    copy.source_topic_id.as_deref().and_then(kafka_uuid::decode)
}

fn partition(copy: &Topic, index: i32) -> Option<&Partition> {
    copy.partitions.get(usize::try_from(index).ok()?).filter(|partition| partition.index == index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Parting;

    /// Each partition has a shared end, a copied end and a stop offset.
    fn copy(stops: &[[i64; 3]]) -> Topic {
        let partition = |(index, &[shared_end, copied_end, stop]): (i32, &[i64; 3])| {
            let parting = Some(Parting { shared_end, copied_end, at_ms: 100 + i64::from(index), last_crc: None });
            Partition { index, stop_offset: Some(stop), parting, ..Partition::default() }
        };
        let (partitions, source_topic_id) =
            ((0..).zip(stops).map(partition).collect(), Some(kafka_uuid::encode(Uuid::max())));
        Topic { state: State::Stopped, partitions, source_topic_id, ..Topic::default() }
    }

    fn plan(copy: &Topic, ends: &[i64]) -> FailbackPlan {
        compare(copy, &ends.iter().map(|end| (Some(*end), MirroredPartition::default())).collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn the_source_must_have_stopped_a_copy_of_this_very_topic() {
        let cases = [(State::Stopped, Uuid::max()), (State::Stopped, Uuid::nil()), (State::Stopping, Uuid::max())];
        assert_eq!(cases.map(|(state, id)| is_stopped_copy(&Topic { state, ..copy(&[]) }, id)), [true, false, false]);
    }

    #[test]
    fn a_topic_joins_if_every_partition_ends_at_its_stop_offset() {
        let joined = FailbackPlan { shared_ends: vec![5, 0], divergence: None, stopped_at_ms: 100 };
        assert_eq!(plan(&copy(&[[5; 3], [0; 3]]), &[5, 0]), joined);
        assert!(compare(&copy(&[[5; 3]]), &[(None, MirroredPartition::default())]).is_err());
    }

    #[test]
    fn every_differing_partition_is_named_from_its_first_aborted_record() {
        let plan = plan(&copy(&[[2; 3], [5; 3], [1, 2, 3], [1, 2, 3]]), &[3, 5, 5, 3]);
        let reason = "only this cluster has the offsets 2 to 2 of partition 0, the offsets 1 to 4 of partition 2, the offsets 1 to 2 \
                      of partition 3";
        assert_eq!(
            (plan.shared_ends, plan.divergence),
            (vec![2, 5, 1, 1], Some((reason.to_owned(), vec![2, 5, 2, 2])))
        );
    }

    #[test]
    fn nothing_counts_as_shared_without_evidence() {
        let mut older = copy(&[[5; 3], [5; 3]]);
        older.partitions[0].parting = None;
        assert_eq!(plan(&older, &[5, 5]), FailbackPlan { shared_ends: vec![5, 5], divergence: None, stopped_at_ms: 0 });
        let (reason, own_from) = plan(&older, &[7, 4, 9]).divergence.unwrap();
        assert_eq!((reason.matches("any offset").count(), own_from), (3, vec![0; 3]));
    }

    #[test]
    fn a_copy_from_an_earlier_cut_over_does_not_count() {
        let stored = MirroredPartition { stop_offset: Some(9), ..MirroredPartition::default() };
        assert!(compare(&copy(&[[5; 3]]), &[(Some(12), stored)]).unwrap_err().contains("has newer records"));
        let follows = |(stop, at_ms)| follows_back(&copy(&[[5; 3]]), 0, stop, Some(at_ms));
        assert_eq!([(9, 0), (5, 200), (5, 50), (3, 200)].map(follows), [false, false, true, true]);
    }
}
