//! Checks the plan after every outage of a small world. The expected results follow from what is really on the disks.
//!
//! Broker 1 was the last leader, in the epoch 3. Each record is identified by its offset and its leader epoch.

use std::collections::BTreeSet;

use milena_protocol::{LeaderEpoch, Offset};

use super::{Condition, OpenTransaction, PartitionState, Plan, Replica, ReplicaLog, Way};
use crate::peer::Epochs;

/// The last leader's log. In the second one it has written nothing itself, so [`BRANCH`] ends in a later epoch.
const HISTORIES: [[LeaderEpoch; 4]; 2] = [[1, 1, 3, 3], [1, 1, 1, 1]];
/// The log of a broker that led for a moment, and committed nothing.
const BRANCH: [LeaderEpoch; 3] = [1, 1, 2];
const TIERED_END: Offset = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Topic {
    Plain,
    Compacted,
    /// Remote storage has the offsets below [`TIERED_END`].
    Tiered,
    /// DeleteRecords has removed all committed records from the in-sync replicas.
    Emptied,
}

#[derive(Debug, Clone, Copy)]
struct World {
    history: [LeaderEpoch; 4],
    committed_end: Offset,
    topic: Topic,
    /// Whether the in-sync replicas have synced before each acknowledgement.
    is_synced: bool,
    /// Whether the replicas have stored their high watermarks.
    knows_committed: bool,
}

/// What happened to a replica before the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Past {
    /// It was in sync, and its log ends here. A power cut may have taken committed records.
    InSync(Offset),
    /// It left the ISR after the first record.
    Lagging,
    /// It left the ISR with [`BRANCH`].
    Branched,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Intact,
    Corrupt(Offset),
    /// The segment with the first record is gone.
    Headless,
    Down,
}

#[derive(Debug, Clone, Copy)]
struct Disk {
    past: Past,
    fate: Fate,
}

impl Disk {
    fn was_in_sync(self) -> bool {
        matches!(self.past, Past::InSync(_))
    }

    fn end(self) -> Offset {
        match self.past {
            Past::InSync(end) => end,
            Past::Lagging => 1,
            Past::Branched => 3,
        }
    }

    /// Below this offset, its log agrees with the last leader's.
    fn agreed_end(self) -> Offset {
        if self.past == Past::Branched { 2 } else { self.end() }
    }

    fn has_intact(self, offset: Offset) -> bool {
        let is_gone = self.fate == Fate::Corrupt(offset) || (self.fate == Fate::Headless && offset == 0);
        offset < self.agreed_end() && !is_gone
    }
}

impl World {
    fn all() -> Vec<World> {
        let mut worlds = Vec::new();
        for history in HISTORIES {
            for topic in [Topic::Plain, Topic::Compacted, Topic::Tiered, Topic::Emptied] {
                for committed_end in [3, 4] {
                    for (is_synced, knows_committed) in [(false, false), (false, true), (true, false), (true, true)] {
                        worlds.push(World { history, committed_end, topic, is_synced, knows_committed });
                    }
                }
            }
        }
        worlds
    }

    fn disks(&self) -> Vec<Disk> {
        let mut pasts = vec![Past::InSync(4), Past::Lagging, Past::Branched];
        if self.committed_end == 3 {
            pasts.push(Past::InSync(3));
        }
        if !self.is_synced && self.topic != Topic::Emptied {
            pasts.push(Past::InSync(2));
        }
        let fates: &[Fate] = match self.topic {
            Topic::Plain | Topic::Compacted => &[Fate::Intact, Fate::Corrupt(0), Fate::Corrupt(2), Fate::Headless],
            Topic::Tiered => &[Fate::Intact, Fate::Corrupt(0), Fate::Corrupt(2)],
            Topic::Emptied => &[Fate::Intact],
        };

        let mut disks = Vec::from([Past::InSync(4), Past::Lagging].map(|past| Disk { past, fate: Fate::Down }));
        for past in pasts {
            disks.extend(fates.iter().map(|fate| Disk { past, fate: *fate }));
        }
        disks.retain(|disk| match disk.fate {
            Fate::Corrupt(offset) => offset < disk.end(),
            Fate::Headless => disk.end() > 1,
            Fate::Intact | Fate::Down => true,
        });
        disks
    }

    fn tiered_end(&self) -> Offset {
        if self.topic == Topic::Tiered { TIERED_END } else { 0 }
    }

    /// The records below this offset are deleted on this disk.
    fn deleted_end(&self, disk: Disk) -> Offset {
        if self.topic == Topic::Emptied && disk.was_in_sync() { self.committed_end } else { 0 }
    }

    /// What the disk's broker reports.
    fn condition(&self, disk: Disk) -> Condition {
        let (corrupt, lost_head) = match disk.fate {
            Fate::Down => return Condition::Down,
            Fate::Intact => (None, 0..0),
            Fate::Corrupt(offset) => (Some(offset), 0..0),
            Fate::Headless => (None, 0..1),
        };
        let start = self.deleted_end(disk).max(lost_head.end);

        // A log forgets the epochs before its start, except the last one.
        let records = if disk.past == Past::Branched { &BRANCH[..] } else { &self.history[..disk.end() as usize] };
        let mut epochs: Vec<(LeaderEpoch, Offset)> = records.iter().copied().zip(0..).collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        epochs = epochs.into_iter().rev().map(|(epoch, offset)| (epoch, offset.max(start))).collect();
        epochs.dedup_by_key(|(_, offset)| *offset);

        Condition::Read(ReplicaLog {
            offsets: start..disk.end(),
            high_watermark: if self.knows_committed { self.committed_end.min(disk.agreed_end()) } else { start },
            epochs: Epochs(epochs),
            is_online: corrupt.is_none(),
            is_compacted: self.topic == Topic::Compacted,
            corrupt: corrupt.map(|offset| offset..offset + 1).into_iter().collect(),
            lost_head,
            is_synced: self.is_synced,
            obstacle: corrupt.map(|_| "no source has responded".to_owned()),
            is_in_tier: corrupt.is_some_and(|offset| offset < self.tiered_end()),
            ..ReplicaLog::default()
        })
    }

    fn state(&self, disks: [Disk; 3]) -> PartitionState {
        let replica = |(id, disk): (i32, Disk)| Replica {
            id,
            is_electable: false,
            had_all_committed: disk.was_in_sync(),
            given_up_in: None,
            condition: self.condition(disk),
        };
        PartitionState {
            leader: None,
            last_leader: Some(1),
            leader_epoch: 4,
            may_declare_lost: true,
            replicas: (1..).zip(disks).map(replica).collect(),
            tiered: 0..self.tiered_end(),
        }
    }

    /// The committed offsets that a running replica has or had, and that are gone if the partition continues with
    /// `kept`. They include the offsets of deleted records, by which the end offset falls.
    fn lost_with(&self, kept: Disk, running: &[Disk]) -> Vec<Offset> {
        let running_end = running.iter().map(|disk| disk.agreed_end()).max().unwrap_or(0);
        // An election keeps the place of the oldest record, and another replica can restore it.
        let is_restored = |offset: Offset| {
            offset == 0 && kept.fate == Fate::Headless && running.iter().any(|disk| disk.has_intact(0))
        };
        let offsets = self.tiered_end()..self.committed_end.min(running_end);
        offsets.filter(|offset| !kept.has_intact(*offset) && !is_restored(*offset)).collect()
    }

    /// Whether a corrupt log is repaired without an operator.
    fn is_repaired(&self, disk: Disk, running: &[Disk]) -> bool {
        let Fate::Corrupt(offset) = disk.fate else { return false };
        let agrees = |other: Disk| offset < 2 || (other.past == Past::Branched) == (disk.past == Past::Branched);
        let has_copy = |other: &Disk| {
            let is_gone = other.fate == disk.fate || (other.fate == Fate::Headless && offset == 0);
            offset < other.end() && agrees(*other) && !is_gone
        };
        offset < self.tiered_end() || (self.topic != Topic::Compacted && running.iter().any(has_copy))
    }
}

/// Calls `check` for each outage in these worlds.
fn each_outage(worlds: &[World], mut check: impl FnMut(&World, [Disk; 3])) {
    for world in worlds {
        let all = world.disks();
        for leader in all.iter().filter(|disk| disk.was_in_sync() && disk.past != Past::InSync(3)) {
            for second in &all {
                for third in &all {
                    check(world, [*leader, *second, *third]);
                }
            }
        }
    }
}

/// Checks a plan that continues with the disk `kept`.
fn check_loss(world: &World, disks: [Disk; 3], running: &[Disk], kept: Disk, plan: &Plan) -> Result<(), &'static str> {
    let require = |holds: bool, complaint: &'static str| if holds { Ok(()) } else { Err(complaint) };
    let is_named = |offset: &Offset| plan.loss.offsets().any(|it| it.contains(offset));

    let lost = world.lost_with(kept, running);
    require(lost.iter().all(is_named), "it does not name a lost offset")?;
    let has_lossless = running.iter().any(|other| world.lost_with(*other, running).is_empty());
    require(lost.is_empty() || !has_lossless, "it loses an offset although another log loses none")?;
    let is_in_tier = matches!(kept.fate, Fate::Corrupt(offset) if offset < world.tiered_end());
    require(!is_in_tier && !(0..world.tiered_end()).any(|it| is_named(&it)), "it gives up a tiered record")?;
    let are_committed = plan.loss.committed.iter().all(|it| it.end <= world.committed_end);
    require(are_committed && !plan.loss.has_conflict, "it calls an uncommitted record committed")?;

    let misses_deletion = running.iter().any(|other| world.deleted_end(*other) > world.deleted_end(kept));
    require(!misses_deletion, "deleted records return although another log has deleted them")?;

    // An in-sync replica that is down has all committed records.
    let may_lack = kept.agreed_end() < world.committed_end;
    for (id, _) in (1..).zip(disks).filter(|(_, disk)| disk.fate == Fate::Down && disk.was_in_sync() && may_lack) {
        require(plan.start_first.contains(&id), "it does not name an absent broker that has the lost records")?;
    }
    Ok(())
}

#[test]
fn a_plan_gives_up_nothing_that_can_be_saved_and_names_all_that_it_gives_up() {
    let mut seen = BTreeSet::new();
    each_outage(&World::all(), |world, disks| {
        let running: Vec<Disk> = disks.into_iter().filter(|disk| disk.fate != Fate::Down).collect();
        let plan = world.state(disks).plan();
        let kept = |id: i32| check_loss(world, disks, &running, disks[id as usize - 1], &plan);
        let (kind, verdict) = match plan.way {
            Way::Elect(id) => ("elect", kept(id)),
            Way::DeclareLost(id) => ("declare lost", kept(id)),
            Way::RepairOffline(id) => ("repair offline", kept(id)),
            Way::Wait if running.iter().any(|disk| world.is_repaired(*disk, &running)) => ("wait", Ok(())),
            Way::StartBrokers if running.is_empty() => ("start", Ok(())),
            _ => ("other", Err("it never ends the wait")),
        };
        assert_eq!(verdict, Ok(()), "{plan:?} for {disks:?} in {world:?}");
        seen.insert(kind);
    });
    assert_eq!(seen.len(), 5, "{seen:?}");
}

/// The worlds that differ only in their topic.
fn one_world_per_topic() -> Vec<World> {
    let mut worlds = World::all();
    worlds.retain(|it| it.history == HISTORIES[0] && it.committed_end == 4 && it.is_synced && it.knows_committed);
    worlds
}

#[test]
fn a_plan_waits_for_a_starting_broker_until_it_is_given_up() {
    each_outage(&one_world_per_topic(), |world, disks| {
        let mut state = world.state(disks);
        let without_it = state.plan();
        let Some(replica) = state.replicas.iter_mut().find(|it| it.condition == Condition::Down) else { return };
        replica.condition = Condition::Starting;
        let id = replica.id;

        state.give_up(&[id + 1]);
        let expected = if without_it.way == Way::Wait { Way::Wait } else { Way::AwaitStart(id) };
        assert_eq!(state.plan().way, expected, "{disks:?} in {world:?}");
        state.give_up(&[id]);
        assert_eq!(state.plan(), without_it, "{disks:?} in {world:?}");
    });
}

#[test]
fn a_leader_that_has_lost_a_marker_never_just_waits() {
    let open = OpenTransaction { producer_id: 7, first_offset: 1, is_checked: true };
    each_outage(&one_world_per_topic(), |world, disks| {
        let mut state = world.state(disks);
        let Way::Elect(leader) = state.plan().way else { return };
        state.leader = Some(leader);
        let otherwise = state.plan().way;

        let Condition::Read(log) = &mut state.replicas[leader as usize - 1].condition else { panic!("{disks:?}") };
        log.undecided = Some(vec![open]);
        let expected = if otherwise == Way::Wait { Way::EndTransactions } else { otherwise };
        assert_eq!(state.plan().way, expected, "{disks:?} in {world:?}");
        assert_eq!(state.undecided(), Some(&[open][..]));
    });
}
