//! Outages of a partition whose logs have several leader epochs, and a second outage just after the election.
//!
//! The checks compare the records on the disks with the committed history. They do not use the controller's ranking.

use milena_metadata::image::ELIGIBLE_LEADER_REPLICAS_VERSION;
use milena_metadata::log_report::{LogReport, LogTail, Loss, Trust};
use milena_metadata::record::{NO_LEADER, PartitionChangeRecord};
use milena_metadata::{Operation, Record};

use crate::best_log::Outage;
use crate::reassignments::in_sync;
use crate::witnesses::SESSION;

const COMMITTED_END: usize = 10;

/// What happened to broker 3 before the outage. Broker 1 led, and broker 2 was in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Past {
    InSync,
    Lagging,
    /// It led for a moment. Its uncommitted records have a later epoch than all committed ones.
    FormerLeader,
    /// It was down during an unclean election, and has the longest log and the highest high watermark.
    GivenUp,
}

/// How a broker returns from the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Running,
    Starting,
    GoneAfterReport,
    Absent,
    Wiped,
}
use Presence::{Absent, GoneAfterReport, Running, Starting, Wiped};

/// The log of an in-sync replica after the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Whole,
    /// A power cut has taken committed records.
    Shorter,
    /// The leader's tail is of its own epoch. The follower has not truncated the tail of an earlier leader yet.
    UncommittedTail,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Offsets {
    /// No high watermark was stored.
    Unstored,
    Stored,
    /// The in-sync replicas have also deleted all committed records.
    Deleted,
}

#[derive(Debug, Clone)]
struct Replica {
    id: i32,
    presence: Presence,
    was_in_sync: bool,
    /// The leader epoch of each record, including the deleted ones.
    records: Vec<i32>,
    log_start_offset: usize,
    high_watermark: usize,
    trust: Trust,
    loss: Option<Loss>,
}

impl Replica {
    fn tail(&self) -> LogTail {
        let mut epochs: Vec<(i32, i64)> = self.records.iter().copied().zip(0..).skip(self.log_start_offset).collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        let end = self.records.len() as i64;
        if epochs.is_empty() {
            epochs.extend(self.records.last().map(|epoch| (*epoch, end)));
        }
        LogTail::new(end, epochs.into_iter().rev()).with_high_watermark(self.high_watermark as i64)
    }

    fn wipe(&mut self) {
        self.records.clear();
        (self.log_start_offset, self.high_watermark) = (0, 0);
        (self.presence, self.trust, self.loss) = (Wiped, Trust::Doubtful, Some(Loss::LogDir));
    }

    fn has_reported(&self) -> bool {
        matches!(self.presence, Running | GoneAfterReport | Wiped)
    }
}

#[derive(Debug, Clone)]
struct World {
    past: Past,
    is_synced: bool,
    /// Whether the controller can rely on `min.insync.replicas=2`, so that a leader commits nothing alone.
    needs_two: bool,
    /// The leader epoch of each committed record.
    history: Vec<i32>,
    replicas: Vec<Replica>,
}

impl World {
    /// How many committed records a replica has, or has deleted.
    fn committed(&self, replica: &Replica) -> usize {
        replica.records.iter().zip(&self.history).take_while(|(own, committed)| own == committed).count()
    }

    fn has_all(&self, replica: &Replica) -> bool {
        self.committed(replica) == COMMITTED_END
    }

    fn is_given_up(&self, replica: &Replica) -> bool {
        self.past == Past::GivenUp && replica.id == 3
    }

    /// Adds a replica with the records that its past and `content` have left.
    fn add(&mut self, id: i32, presence: Presence, content: Content, offsets: Offsets) {
        let epoch = self.history[COMMITTED_END - 1];
        let past = if id == 3 { self.past } else { Past::InSync };
        let (kept, tail) = match (past, content) {
            (Past::InSync, Content::Whole) => (COMMITTED_END, vec![]),
            (Past::InSync, Content::Shorter) => (6, vec![]),
            (Past::InSync, Content::UncommittedTail) if id == 1 => (COMMITTED_END, vec![epoch + 2; 2]),
            (Past::InSync, Content::UncommittedTail) => (COMMITTED_END, vec![epoch; 3]),
            (Past::Lagging, _) => (8, vec![]),
            (Past::FormerLeader, _) => (5, vec![epoch + 1; 7]),
            (Past::GivenUp, _) => (4, vec![0; 10]),
        };
        let records = [&self.history[..kept], &tail[..]].concat();

        let log_start_offset = if offsets == Offsets::Deleted && kept == COMMITTED_END { kept } else { 0 };
        let high_watermark = match (past, offsets) {
            (Past::GivenUp, _) => records.len(),
            (_, Offsets::Unstored) => 0,
            (_, Offsets::Stored | Offsets::Deleted) => kept,
        };
        // The broker of a synced log notices that it is shorter.
        let (trust, loss) = match (self.is_synced, content) {
            (true, Content::Shorter) => (Trust::Doubtful, Some(Loss::Log)),
            (true, _) => (Trust::Synced, None),
            (false, _) => (Trust::Intact, None),
        };

        let was_in_sync = past == Past::InSync;
        let mut replica = Replica { id, presence, was_in_sync, records, log_start_offset, high_watermark, trust, loss };
        if presence == Wiped {
            replica.wipe();
        }
        self.replicas.push(replica);
    }

    /// Delivers the reports in the session `first_session`, and returns the leader one session later.
    fn elect(&self, outage: &mut Outage, first_session: u32) -> Option<&Replica> {
        let starting = || self.replicas.iter().filter(|it| it.presence == Starting).map(|it| it.id);
        let (topic_id, leader_epoch) = (outage.0.topic("t").id, outage.partition().leader_epoch);
        outage.0.log_reports.observe(&outage.0.image, SESSION * first_session, SESSION, starting());

        let mut repeated = None;
        for replica in self.replicas.iter().filter(|it| it.has_reported()) {
            let (loss, tail, trust) = (replica.loss, replica.tail(), replica.trust);
            let report = LogReport { topic_id, partition_id: 0, leader_epoch, loss, tail, trust };
            let request = LogReport::request(replica.id, outage.epoch(replica.id), &[report]);
            let operation = Operation::AssignReplicasToDirs { version: 0, request };
            outage.0.log_reports.note(&outage.0.image, &operation);
            if replica.presence != GoneAfterReport {
                repeated = Some(operation);
            }
        }

        outage.0.log_reports.observe(&outage.0.image, SESSION * (first_session + 1), SESSION, starting());
        outage.0.run(repeated?);
        let leader = outage.leader();
        self.replicas.iter().find(|it| it.id == leader)
    }

    /// The rules of `docs/guarantees.md`: one synced witness runs, or all replicas have reported and a running one has all records.
    fn is_provable(&self) -> bool {
        let has_all_records = self.replicas.iter().any(|it| it.presence == Running && self.has_all(it));
        has_all_records && (self.is_synced || self.replicas.iter().all(Replica::has_reported))
    }

    /// The committed records that no election may lose: those of an in-sync replica that has all of them, wherever its
    /// disk is, and those below a reported high watermark.
    fn protected(&self) -> usize {
        if self.replicas.iter().any(|it| it.was_in_sync && self.has_all(it)) {
            return COMMITTED_END;
        }
        let reported = self.replicas.iter().filter(|it| it.has_reported() && !self.is_given_up(it));
        reported.map(|it| it.high_watermark).fold(0, usize::max)
    }

    /// Returns whether the case has reached a second outage.
    fn check(mut self, mut outage: Outage, offsets: Offsets) -> bool {
        if self.replicas.iter().any(|it| it.presence == Starting) {
            assert!(self.elect(&mut outage, 1).is_none(), "a starting broker is passed over in {self:?}");
            for replica in self.replicas.iter_mut().filter(|it| it.presence == Starting) {
                outage.restart(replica.id);
                replica.presence = Running;
            }
        }

        let lossy_before = outage.partition().lossy_election_epoch();
        let Some(leader) = self.elect(&mut outage, 3) else {
            assert!(!self.is_provable(), "no leader in {self:?}: {:?}", outage.partition());
            return false;
        };
        assert!(leader.presence == Running && !self.is_given_up(leader), "{leader:?} leads in {self:?}");
        assert!(self.committed(leader) >= self.protected(), "{leader:?} loses records in {self:?}");
        if !self.has_all(leader) {
            return false;
        }
        assert_eq!(outage.partition().lossy_election_epoch(), lossy_before, "{self:?}");

        // Without high watermarks, only the metadata protects the records.
        if offsets == Offsets::Unstored {
            let leader = leader.id;
            self.check_second_outage(outage, leader);
        }
        offsets == Offsets::Unstored
    }

    /// The new leader dies before any replica joins its ISR. The controller cannot tell whether that was just before
    /// its election, or just after it. All other brokers restart.
    fn check_second_outage(mut self, mut outage: Outage, leader: i32) {
        let leader_epoch = outage.partition().leader_epoch;
        outage.fence(leader);
        for replica in self.replicas.iter_mut().filter(|it| it.id != leader && it.presence != Wiped) {
            outage.restart(replica.id);
            replica.presence = Running;
        }

        for presence in [Absent, Wiped, Running] {
            let (mut world, mut outage) = (self.clone(), Outage(outage.0.clone()));
            let former = &mut world.replicas[leader as usize - 1];
            former.records.push(leader_epoch);
            former.presence = presence;
            if presence == Wiped {
                former.wipe();
                assert_eq!(outage.report_loss(leader, Loss::LogDir), NO_LEADER);
            } else if presence == Running {
                outage.restart(leader);
            }

            let Some(next) = world.elect(&mut outage, 5) else {
                let is_provable = presence == Running || (world.needs_two && world.is_synced && world.is_provable());
                assert!(!is_provable, "no second leader in {world:?}: {:?}", outage.partition());
                continue;
            };
            assert!(world.has_all(next), "{next:?} loses records after the leader {leader} in {world:?}");
            assert!(world.needs_two || next.id == leader, "{next:?} lacks the commits of {leader} in {world:?}");
        }
    }
}

/// Returns the controller after all brokers have died, and the leader epoch of the last committed record.
fn outage_after(past: Past, features_off: &[&str], min_in_sync: &str) -> (Outage, i32) {
    let mut outage = Outage::with_replicas(&[1, 2, 3], features_off);
    let next_epoch = |outage: &mut Outage| {
        let record = PartitionChangeRecord { leader: 1, ..PartitionChangeRecord::new(outage.0.topic("t").id, 0) };
        outage.0.apply(&[Record::PartitionChange(record)]);
    };
    if past == Past::GivenUp {
        (1..=3).for_each(|id| outage.fence(id));
        outage.restart(1);
        assert_eq!(outage.request_unclean_election(), 1);
        outage.restart(2);
        in_sync(&mut outage.0, &[1, 2]);
    } else {
        next_epoch(&mut outage);
    }
    let epoch = outage.partition().leader_epoch;

    outage.set("min.insync.replicas", min_in_sync);
    if matches!(past, Past::Lagging | Past::FormerLeader) {
        outage.fence(3);
    }
    next_epoch(&mut outage);
    next_epoch(&mut outage);
    let isr = outage.partition().isr;
    outage.0.run(Operation::FenceBrokers(isr.iter().map(|id| (*id, outage.epoch(*id))).collect()));
    (outage, epoch)
}

/// Checks all logs with which the brokers can return in this way. Returns how many cases have reached a second outage.
fn check_logs(world: &World, outage: &Outage, presences: [Presence; 3]) -> usize {
    let mut outage = Outage(outage.0.clone());
    for (id, presence) in (1..).zip(presences) {
        match presence {
            Running => outage.restart(id),
            GoneAfterReport => {
                outage.restart(id);
                outage.fence(id);
            }
            Wiped => _ = outage.report_loss(id, Loss::LogDir),
            Starting | Absent => {}
        }
    }

    let all = [Content::Whole, Content::Shorter, Content::UncommittedTail];
    let [of_leader, of_follower] = [0, 1].map(|index| if presences[index] == Running { &all[..] } else { &all[..1] });
    let mut second_outages = 0;
    for contents in of_leader.iter().flat_map(|first| of_follower.iter().map(|it| [*first, *it, Content::Whole])) {
        for is_synced in [false, true] {
            for offsets in [Offsets::Unstored, Offsets::Stored, Offsets::Deleted] {
                let mut world = World { is_synced, ..world.clone() };
                for (id, (presence, content)) in (1..).zip(presences.into_iter().zip(contents)) {
                    world.add(id, presence, content, offsets);
                }
                second_outages += usize::from(world.check(Outage(outage.0.clone()), offsets));
            }
        }
    }
    second_outages
}

fn sweep(features_off: &[&str], min_in_sync: &str) {
    let presences = [Running, Starting, GoneAfterReport, Absent, Wiped];
    for past in [Past::InSync, Past::Lagging, Past::FormerLeader, Past::GivenUp] {
        let (outage, epoch) = outage_after(past, features_off, min_in_sync);
        let history = [vec![0; 4], vec![epoch; COMMITTED_END - 4]].concat();
        let needs_two = features_off.is_empty() && min_in_sync == "2";
        let world = World { past, is_synced: false, needs_two, history, replicas: Vec::new() };

        let mut second_outages = 0;
        for leader in presences {
            for follower in presences {
                // A wiped disk has no past.
                for third in [Running, Starting, GoneAfterReport, Absent] {
                    second_outages += check_logs(&world, &outage, [leader, follower, third]);
                }
            }
        }
        assert!(second_outages > 0, "{past:?}");
    }
}

#[test]
fn no_election_loses_records_if_two_replicas_must_be_in_sync() {
    sweep(&[], "2");
}

#[test]
fn no_election_loses_records_if_a_leader_commits_alone() {
    sweep(&[], "1");
}

/// The controller then ignores `min.insync.replicas`, because each broker may have its own value.
#[test]
fn no_election_loses_records_without_eligible_leader_replicas() {
    sweep(&[ELIGIBLE_LEADER_REPLICAS_VERSION], "2");
}
