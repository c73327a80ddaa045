//! Whether a restore fits on the disks. It leaves a reserve on each, for the producers of other topics.
//!
//! The tool refuses a plan with [`check_plan`]. That check ignores racks, cordons and other writers, so a leader also asks
//! [`Disk::has_room`] for every replica before it appends.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use milena_protocol::{Timestamp, TopicIdPartition};

/// The configs that decide, together with `retention.*` and `segment.bytes`, how much of a topic stays on the disks.
pub const TIERING: [&str; 4] =
    ["local.retention.bytes", "local.retention.ms", "remote.log.copy.disable", "remote.storage.enable"];
/// An append waits while a partition has this many closed segments to upload.
pub const UPLOADS_MAX: u64 = 2;

/// Several leaders may each send records to a follower before any of them sees the records of the others.
const RESERVE_BYTES_MIN: u64 = 16 << 20;
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// A file system with one or more log dirs of a broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Disk {
    pub total_bytes: u64,
    pub usable_bytes: u64,
    /// The sizes of the replicas that are being restored on it.
    pub logs: BTreeMap<TopicIdPartition, u64>,
}

/// An append to one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Growth {
    /// The size of the leader's log before the append.
    pub log_bytes: u64,
    pub added_bytes: u64,
}

/// One partition of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    /// The size that each replica reaches.
    pub bytes: u64,
    pub placement: Placement,
}

/// Where the replicas of a partition are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// On the disks that list this partition.
    Created(TopicIdPartition),
    /// On this many brokers, which the controller has not chosen yet.
    Planned(usize),
}

/// Why a plan cannot fit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// The brokers that have too little space, together or on one disk.
    pub brokers: Vec<i32>,
    pub needed_bytes: u64,
    /// Without the reserves.
    pub free_bytes: u64,
}

impl Disk {
    /// Whether the replicas on this disk can take the appends. A follower that is behind must also copy what it lacks.
    pub fn has_room(&self, appends: &BTreeMap<TopicIdPartition, Growth>) -> bool {
        let needs = self.logs.iter().filter_map(|(id, own_bytes)| {
            let growth = appends.get(id)?;
            Some(growth.log_bytes.saturating_sub(*own_bytes).saturating_add(growth.added_bytes))
        });
        sum(needs) <= self.free_bytes()
    }

    /// The bytes that a restore may add. The reserve is a tenth of the disk, within limits.
    fn free_bytes(&self) -> u64 {
        self.usable_bytes.saturating_sub((self.total_bytes / 10).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX))
    }
}

/// The size that a replica reaches during its restore. `configs` are the topic's effective ones. `extents` are the sizes of
/// the partition's runs of batches, each with its oldest timestamp.
///
/// A tiered replica keeps its local retention, and the segment that is being written.
pub fn local_bytes(configs: &BTreeMap<String, String>, extents: &[(u64, Option<Timestamp>)], now: Timestamp) -> u64 {
    let total = sum(extents.iter().map(|(bytes, _)| *bytes));
    let is_true = |key: &str| configs.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    if !is_true("remote.storage.enable") || is_true("remote.log.copy.disable") {
        return total;
    }

    let number = |key: &str| configs.get(key).and_then(|value| value.trim().parse::<i64>().ok());
    let limit = |local: &str, whole: &str| {
        number(local).filter(|limit| *limit != -2).or_else(|| number(whole)).filter(|limit| *limit >= 0)
    };
    let mut kept = total;
    if let Some(limit_ms) = limit("local.retention.ms", "retention.ms") {
        let young = extents.iter().filter(|(_, oldest_ms)| *oldest_ms >= Some(now.saturating_sub(limit_ms)));
        kept = sum(young.map(|(bytes, _)| *bytes));
    }
    if let Some(limit_bytes) = limit("local.retention.bytes", "retention.bytes") {
        kept = kept.min(limit_bytes as u64);
    }
    total.min(kept.saturating_add(number("segment.bytes").unwrap_or(0).max(0) as u64))
}

/// Checks that the partitions can fit on the disks of these brokers.
///
/// # Errors
/// A disk is too small for the replicas that it has, or no placement of the other replicas fits.
pub fn check_plan(demands: &[Demand], brokers: &BTreeMap<i32, Vec<Disk>>) -> Result<(), Shortage> {
    let (mut created, mut planned) = (BTreeMap::<TopicIdPartition, u64>::new(), Vec::new());
    for demand in demands {
        match demand.placement {
            Placement::Created(id) => _ = created.insert(id, demand.bytes),
            Placement::Planned(replicas) => planned.push((demand.bytes, replicas.min(brokers.len()))),
        }
    }

    // The bytes that are left on each broker, and on its emptiest disk.
    let (mut by_broker, mut by_disk) = (Vec::new(), Vec::new());
    for (&broker, disks) in brokers {
        let mut left = Vec::new();
        for disk in disks {
            let planned_bytes = sum(disk.logs.keys().filter_map(|id| created.get(id)).copied());
            let written = disk.logs.iter().filter(|(id, _)| created.contains_key(*id)).map(|(_, bytes)| *bytes);
            left.push(subtract(disk.free_bytes(), planned_bytes.saturating_sub(sum(written)), &[broker])?);
        }
        by_broker.push((sum(left.iter().copied()), broker));
        by_disk.push((left.into_iter().max().unwrap_or(0), broker));
    }

    // The fullest brokers get at least those replicas of each partition that exceed the number of the other brokers.
    by_broker.sort_unstable();
    for count in 1..=by_broker.len() {
        let (fullest, others) = by_broker.split_at(count);
        let needs = planned.iter().map(|&(bytes, replicas)| {
            let forced = replicas.saturating_sub(others.len());
            bytes.saturating_mul(forced as u64)
        });
        let ids: Vec<i32> = fullest.iter().map(|(_, broker)| *broker).collect();
        subtract(sum(fullest.iter().map(|(free, _)| *free)), sum(needs), &ids)?;
    }

    // A replica cannot span disks.
    by_disk.sort_unstable_by_key(|disk| Reverse(*disk));
    for (bytes, replicas) in planned {
        if let Some(&(free_bytes, broker)) = by_disk[..replicas].last() {
            subtract(free_bytes, bytes, &[broker])?;
        }
    }
    Ok(())
}

fn subtract(free_bytes: u64, needed_bytes: u64, brokers: &[i32]) -> Result<u64, Shortage> {
    free_bytes.checked_sub(needed_bytes).ok_or_else(|| Shortage { brokers: brokers.to_vec(), needed_bytes, free_bytes })
}

/// An elastic file system reports 8 EiB, so a sum can overflow.
fn sum(bytes: impl Iterator<Item = u64>) -> u64 {
    bytes.fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::Placement::{Created, Planned};
    use super::*;

    fn id(index: i32) -> TopicIdPartition {
        TopicIdPartition::new(Uuid::max(), index)
    }

    /// A disk with this much space above its reserve, and with replicas of these partitions and sizes.
    fn disk(free_bytes: u64, logs: &[(i32, u64)]) -> Disk {
        let logs = logs.iter().map(|(index, bytes)| (id(*index), *bytes)).collect();
        Disk { total_bytes: 0, usable_bytes: free_bytes + RESERVE_BYTES_MIN, logs }
    }

    /// The brokers have the ids from 1 on. Returns those that are short, what they need, and what they have.
    fn shortage(demands: &[(u64, Placement)], brokers: &[&[Disk]]) -> Option<(Vec<i32>, u64, u64)> {
        let demands: Vec<_> = demands.iter().map(|&(bytes, placement)| Demand { bytes, placement }).collect();
        let brokers: BTreeMap<i32, Vec<Disk>> = (1..).zip(brokers).map(|(id, disks)| (id, disks.to_vec())).collect();
        check_plan(&demands, &brokers).err().map(|it| (it.brokers, it.needed_bytes, it.free_bytes))
    }

    #[test]
    fn the_reserve_is_a_tenth_of_the_disk_within_limits() {
        for (total_mib, reserve_mib) in [(64_u64, 16_u64), (1_000, 100), (1 << 20, 1 << 10)] {
            let disk = Disk { total_bytes: total_mib << 20, usable_bytes: total_mib << 20, ..Disk::default() };
            assert_eq!(disk.free_bytes() >> 20, total_mib - reserve_mib);
        }
    }

    #[test]
    fn an_append_needs_room_for_itself_and_for_what_the_replica_lacks() {
        let appends = BTreeMap::from([0, 1].map(|index| (id(index), Growth { log_bytes: 100, added_bytes: 10 })));
        for (needed_bytes, logs) in [(10, vec![(0, 100)]), (10, vec![(0, 500), (2, 0)]), (60, vec![(0, 60), (1, 100)])]
        {
            assert!(disk(needed_bytes, &logs).has_room(&appends), "{logs:?}");
            assert!(!disk(needed_bytes - 1, &logs).has_room(&appends), "{logs:?}");
        }
        assert!(Disk::default().has_room(&appends), "a full disk without these replicas delays nothing");
    }

    #[test]
    fn every_replica_of_a_new_topic_needs_a_broker_and_a_disk() {
        let (small, large) = ([disk(10, &[])], [disk(100, &[])]);
        let brokers: [&[Disk]; 3] = [&large, &small, &large];
        for (demands, expected) in [
            (vec![(100, Planned(2)), (10, Planned(1))], None),
            (vec![(10, Planned(3))], None),
            (vec![(6, Planned(3)); 2], Some((vec![2], 12, 10))),
            (vec![(6, Planned(5)); 2], Some((vec![2], 12, 10))),
            (vec![(60, Planned(2)); 2], Some((vec![2, 1], 120, 110))),
            (vec![(50, Planned(1)); 5], Some((vec![2, 1, 3], 250, 210))),
            (vec![(101, Planned(1))], Some((vec![3], 101, 100))),
        ] {
            assert_eq!(shortage(&demands, &brokers), expected, "{demands:?}");
        }

        let two_disks = [disk(100, &[]), disk(100, &[])];
        assert_eq!(shortage(&[(100, Planned(1)); 2], &[&two_disks]), None);
        assert_eq!(shortage(&[(150, Planned(1))], &[&two_disks]), Some((vec![1], 150, 100)));
        let elastic = [disk(1 << 63, &[]), disk(1 << 63, &[])];
        assert_eq!(shortage(&[(1 << 60, Planned(2))], &[&elastic, &elastic]), None);
    }

    #[test]
    fn a_created_replica_needs_its_remaining_bytes_on_its_own_disk() {
        let disks = [disk(30, &[(0, 70), (9, 500)]), disk(20, &[])];
        for (demands, expected) in [
            (vec![(100, Created(id(0))), (20, Planned(1))], None),
            (vec![(101, Created(id(0)))], Some((vec![1], 31, 30))),
            (vec![(100, Created(id(0))), (21, Planned(1))], Some((vec![1], 21, 20))),
            // The uploads of a tiered partition will free space.
            (vec![(500, Created(id(0))), (100, Created(id(9)))], None),
        ] {
            assert_eq!(shortage(&demands, &[&disks]), expected, "{demands:?}");
        }
    }

    #[test]
    fn a_tiered_replica_keeps_its_local_retention_and_one_segment() {
        let extents = [(500, Some(1_000)), (300, Some(8_000)), (200, Some(9_500))];
        for (changes, expected) in [
            ("retention.ms=-1", 1_000),
            ("local.retention.bytes=100", 110),
            ("local.retention.bytes=995", 1_000),
            ("retention.bytes=100", 110),
            ("retention.bytes=100 local.retention.bytes=-1", 1_000),
            ("local.retention.ms=2000", 510),
            ("retention.ms=1000", 210),
            ("local.retention.ms=2000 local.retention.bytes=400", 410),
            ("local.retention.bytes=100 remote.log.copy.disable=true", 1_000),
            ("retention.bytes=100 remote.storage.enable=false", 1_000),
        ] {
            let text = format!(
                "remote.storage.enable=true segment.bytes=10 local.retention.bytes=-2 local.retention.ms=-2 {changes}"
            );
            let mut configs = BTreeMap::new();
            for (key, value) in text.split(' ').filter_map(|pair| pair.split_once('=')) {
                configs.insert(key.to_owned(), value.to_owned());
            }
            assert_eq!(local_bytes(&configs, &extents, 10_000), expected, "{changes}");
        }
    }
}
