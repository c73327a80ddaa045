//! After an outage, a partition gets a leader and accepts writes without an operator, if a running replica has all committed records.

use std::fs;

use super::aged::COMPACTING;
use super::lost::{FOURTH, four_brokers};
use super::rebuilt::{NO_CLEANER, corrupt, remove_segment, segment_at};
use super::*;

pub(super) const SHORT_SESSIONS: &str = "broker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms=500";
pub(super) const SYNCED: &str = "log.flush.interval.messages=1";

impl Cluster {
    /// A compacted topic with `min.insync.replicas=2`. Each record has its own segment, and the last one is a tombstone.
    pub(super) fn before_outage(replicas: &[i32], keys: &str) -> Self {
        let keys = format!("{COMPACTING}{NO_CLEANER}\n{SHORT_SESSIONS}\n{keys}");
        let cluster = if replicas.contains(&FOURTH) { four_brokers(&keys) } else { Self::start_with(&keys) };
        cluster.create_partitions(TOPIC, 1, replicas);
        cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("2"));
        let mut in_sync = replicas.to_vec();
        in_sync.sort_unstable();
        cluster.until_in_sync(&in_sync);
        for (key, value) in [("a", Some("deleted")), ("b", Some("old")), ("b", Some("new value")), ("a", None)] {
            cluster.put(key, value);
        }
        cluster.until_in_sync(&in_sync);
        cluster
    }

    pub(super) fn until_marked_synced(&self, ids: &[i32]) {
        for id in ids {
            let log_dirs = [self.log_dir(*id), self.dir().join(format!("node-{id}-2"))];
            until("the log is marked", || log_dirs.iter().find(|dir| dir.join("t-0/milena-synced").exists()));
        }
    }

    /// No node sees another one die.
    pub(super) fn kill_together(&mut self) {
        let running = self.running();
        self.signal_all("STOP", &running);
        for id in running {
            self.kill(id);
        }
    }

    /// Without its index, the next startup reads the segment, and refuses the log.
    pub(super) fn corrupt_new_value(&self, id: i32) {
        corrupt(self, id, "new value");
        remove_segment(&segment_at(self, id, 2), &["index"]);
    }

    /// Whether a controller has logged this text.
    pub(super) fn has_logged(&self, text: &str) -> bool {
        (1..=3).any(|id| self.log(id).contains(text))
    }

    pub(super) fn until_leads(&self, id: i32) {
        until("the broker leads", || self.partition().filter(|it| it.leader_id == id));
    }

    /// Waits until these replicas are in sync, and produces. Then checks that each has all acknowledged records.
    pub(super) fn check_recovered(&self, replicas: &[i32]) {
        self.until_in_sync(replicas);
        self.put("last", Some("last"));
        for id in replicas {
            until("the replica serves the last record", || self.values_of(*id, "last").pop());
            assert_eq!(self.values_of(*id, "a").pop(), Some(None), "the tombstone on broker {id}");
            assert_eq!(self.values_of(*id, "b").pop(), Some(Some("new value".to_owned())), "on broker {id}");
        }
    }
}

/// The corrupt log was longer than the intact one, so it could not be rebuilt. It never reported, so no witness was elected.
#[test]
fn an_intact_replica_leads_in_the_place_of_a_corrupt_one_with_an_uncommitted_record() {
    let keys = format!("{SYNCED}\nlog.flush.offset.checkpoint.interval.ms=100\nlog.initial.task.delay.ms=0");
    let mut cluster = Cluster::before_outage(&[FOURTH, 3], &keys);
    cluster.until_marked_synced(&[FOURTH, 3]);
    // Above its recovery point, the startup would take the corrupt batch for an unfinished write.
    let checkpoint = cluster.log_dir(FOURTH).join("recovery-point-offset-checkpoint");
    until("the recovery point is stored", || fs::read_to_string(&checkpoint).ok()?.find("t 0 4"));
    cluster.signal(3, "STOP");
    cluster.produce_unreplicated("never acknowledged by all");
    cluster.kill_together();

    cluster.corrupt_new_value(FOURTH);
    cluster.start_all();
    cluster.until_printed(FOURTH, "has rebuilt t-0 from the log of broker 3");
    cluster.check_recovered(&[3, FOURTH]);
}

/// The late replica counted as diverged although its log was equal, so it was no source for the repair.
#[test]
fn a_late_replica_repairs_the_witness_that_was_elected_without_it() {
    let mut cluster = Cluster::before_outage(&[3, FOURTH], SYNCED);
    cluster.until_marked_synced(&[3, FOURTH]);
    cluster.kill_together();
    (1..=3).for_each(|id| cluster.launch(id));
    until("broker 3 is elected", || cluster.has_logged("Elected broker 3 as the leader of t-0").then_some(()));
    cluster.until_leads(3);

    cluster.stop(3);
    cluster.corrupt_new_value(3);
    cluster.start(3);
    cluster.until_printed(3, "t-0 stays offline");

    cluster.start(FOURTH);
    cluster.check_recovered(&[3, FOURTH]);
    assert_eq!(cluster.lying_in(FOURTH, "-stray"), [""; 0]);
}

/// The partition had no leader until the operator stopped the broker with the dead disk.
#[test]
fn a_dead_disk_of_a_running_broker_does_not_block_the_election() {
    let mut cluster =
        Cluster::before_outage(&[3, 1, 2], &format!("{SYNCED}\nlog.dirs=DIR,DIR-2\nmetadata.log.dir=DIR-metadata"));
    cluster.until_marked_synced(&[1, 2, 3]);
    cluster.kill_together();

    let log_dirs = [cluster.log_dir(3), cluster.dir().join("node-3-2")];
    let dead = log_dirs.iter().find(|dir| dir.join("t-0").exists()).unwrap();
    fs::rename(dead, cluster.dir().join("gone")).unwrap();
    fs::write(dead, "").unwrap();
    cluster.start_all();
    cluster.check_recovered(&[1, 2]);
}

/// Each late replica was rebuilt, which needs the space for a second copy and leaves the old log on the disk.
#[test]
fn an_equal_compacted_log_is_not_rebuilt_after_an_election_without_it() {
    for keys in [SYNCED, ""] {
        let mut cluster = Cluster::before_outage(&[3, FOURTH], keys);
        if keys == SYNCED {
            cluster.until_marked_synced(&[3, FOURTH]);
        }
        cluster.kill_together();
        (1..=3).for_each(|id| cluster.launch(id));
        until("broker 3 is elected", || {
            if keys == SYNCED {
                return cluster.has_logged("Elected broker 3 as the leader of t-0").then_some(());
            }
            cluster.try_run("leader-election --election-type unclean --topic t --partition 0");
            cluster.has_logged("UNCLEAN partition change for t-0").then_some(())
        });

        cluster.start(FOURTH);
        cluster.check_recovered(&[3, FOURTH]);
        assert_eq!(cluster.lying_in(FOURTH, "-stray"), [""; 0], "{keys}");
    }
}

/// The election waited for the last leader, because its report was still current.
#[test]
fn a_last_leader_that_dies_after_its_report_does_not_block_the_election() {
    let mut cluster = Cluster::before_outage(&[FOURTH, 3], "");
    cluster.kill_together();
    (1..=2).for_each(|id| cluster.launch(id));
    // A broker reports its logs before it is ready.
    cluster.start(FOURTH);
    cluster.kill(FOURTH);
    until("the dead broker is fenced", || {
        let metadata: MetadataResponse = cluster.call(1, ApiKey::Metadata, 12, &about_the_topic())?;
        metadata.brokers.iter().all(|broker| broker.node_id != FOURTH).then_some(())
    });

    cluster.start(3);
    cluster.until_leads(3);
    cluster.start(FOURTH);
    cluster.check_recovered(&[3, FOURTH]);
}

/// The leader waited for a copy from a follower whose log ended before its own began, and the follower waited for the leader.
#[test]
fn a_follower_that_ends_inside_the_leaders_lost_segments_quarantines_its_log_and_rejoins() {
    let mut cluster = Cluster::start_with("log.roll.ms=1\nlog.retention.ms=-1");
    cluster.create_partitions(TOPIC, 1, &[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.until_in_sync(&[1, 2]);
    cluster.put("a", Some("only on the follower"));
    cluster.stop(2);
    for value in ["lost", "kept", "newest"] {
        cluster.put(value, Some(value));
    }
    cluster.stop(1);
    for offset in [0, 1] {
        remove_segment(&segment_at(&cluster, 1, offset), &["log", "index", "timeindex"]);
    }

    cluster.start_all();
    cluster.until_in_sync(&[1, 2]);
    cluster.until_printed(1, "The offsets 0 to 1 of t-0 are lost");
    assert!(lost::quarantined(&cluster, 2).contains("only on the follower"));
}
