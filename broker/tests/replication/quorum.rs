//! The manual's procedures for the voters, with and without a separate `metadata.log.dir`.

use std::fs;
use std::path::Path;

use milena_protocol::kafka_uuid;
use milena_test_nodes::phrases;

use super::*;

const SEPARATE: &str = "metadata.log.dir=DIR-metadata";
const FORMAT_5: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-5/nodes.tar.gz");

fn directory_id(dir: &Path) -> String {
    let text = fs::read_to_string(dir.join("meta.properties")).unwrap();
    text.lines().find_map(|line| line.strip_prefix("directory.id=")).unwrap().to_owned()
}

impl Cluster {
    fn metadata_dir(&self, id: i32) -> PathBuf {
        let separate = self.dir().join(format!("node-{id}-metadata"));
        if separate.exists() { separate } else { self.log_dir(id) }
    }

    pub(super) fn until_run(&self, words: &str) {
        until(words, || (self.try_run(words).code == Some(0)).then_some(()));
    }

    fn make_voters_changeable(&self) {
        self.until_run("features upgrade --feature kraft.version=1");
    }

    fn add_controller(&self, id: i32) -> milena_test_nodes::Ran {
        self.try_run(&format!("metadata-quorum --command-config {} add-controller", self.properties_file(id).display()))
    }

    fn remove_controller(&self, id: i32, directory_id: &str) {
        self.run(&format!(
            "metadata-quorum remove-controller --controller-id {id} --controller-directory-id {directory_id}"
        ));
    }

    /// Waits until exactly these nodes vote, each with the id of its metadata log dir, and all have the whole log.
    fn until_voters(&self, ids: &[i32]) {
        let expected: Vec<_> = ids.iter().map(|id| (*id, directory_id(&self.metadata_dir(*id)), true)).collect();
        until(&format!("the voters are {expected:?}"), || {
            let quorum = Client::connect(self.address(ids[0])).describe_quorum()?.topics.pop()?.partitions.pop()?;
            let voters = quorum.current_voters.iter().map(|it| {
                (
                    it.replica_id.0,
                    kafka_uuid::encode(it.replica_directory_id),
                    it.log_end_offset >= quorum.high_watermark,
                )
            });
            voters.eq(expected.iter().cloned()).then_some(())
        });
    }

    /// Sets the metadata log of a stopped node aside. The directory keeps its id.
    fn recover_by_joining(&self, id: i32) {
        let mut command = milena_test_nodes::command_of(support::MILENA);
        command.args(["storage", "recover", "--join", "--yes", "-c"]).arg(self.properties_file(id));
        assert_eq!(milena_test_nodes::run(&mut command).code, Some(0));
    }
}

/// The node returned with its old id. That hid its voter, which could not be removed, and the node could get a second vote.
fn check_lost_metadata(keys: &str) {
    let mut cluster = Cluster::start_with(keys);
    cluster.create_topic(&[1, 2, 3]);
    cluster.make_voters_changeable();
    let new_disk = |cluster: &Cluster, id| fs::remove_dir_all(cluster.metadata_dir(id)).unwrap();
    for (id, lose) in [(1, new_disk as fn(&Cluster, i32)), (2, Cluster::recover_by_joining)] {
        cluster.until_voters(&[1, 2, 3]);
        let old = directory_id(&cluster.metadata_dir(id));
        cluster.stop(id);
        lose(&cluster, id);
        cluster.start(id);

        let second_vote = cluster.add_controller(id);
        assert!(second_vote.stderr.contains("already part of the set of voters"), "{second_vote:?}");
        cluster.remove_controller(id, &old);
        assert_eq!(cluster.add_controller(id).code, Some(0));
    }

    cluster.until_voters(&[1, 2, 3]);
    cluster.kill(3);
    cluster.create_partitions("after", 1, &[1, 2]);
}

#[test]
fn a_node_that_has_lost_its_metadata_gets_exactly_one_vote_again() {
    check_lost_metadata("");
}

#[test]
fn a_node_that_has_lost_its_separate_metadata_disk_gets_exactly_one_vote_again() {
    check_lost_metadata(SEPARATE);
}

/// After a restore on a voter whose disk had been replaced, the other first voters waited for ever for its first disk.
#[test]
fn a_first_voter_without_metadata_joins_a_quorum_whose_disks_are_new() {
    const CLUSTER_ID: &str = "cmVwbGFjZWQtdm90ZXJzIQ";
    let mut cluster = Cluster::configure("");
    let keys =
        format!("controller.quorum.voters=\ncontroller.quorum.bootstrap.servers={}", cluster.controller_address(1));
    (1..=2).for_each(|id| cluster.set(id, &keys));
    let first = |id: i32| {
        format!(
            "{id}@{}:{}",
            cluster.controller_address(id),
            kafka_uuid::encode(uuid::Uuid::from_bytes([id as u8; 16]))
        )
    };
    cluster.format(1, CLUSTER_ID, &["--standalone"]);
    cluster.format(2, CLUSTER_ID, &["--initial-controllers", &[1, 2, 3].map(first).join(",")]);

    (1..=2).for_each(|id| cluster.start(id));
    assert_eq!(cluster.add_controller(2).code, Some(0));
    cluster.until_voters(&[1, 2]);
}

#[test]
fn a_broker_with_a_separate_metadata_disk_takes_the_place_of_the_active_controller() {
    let mut cluster = Cluster::start_with(SEPARATE);
    cluster.make_voters_changeable();
    let (id, voters) = (cluster.add_broker(), (1..=3).map(|id| cluster.controller_address(id)).collect::<Vec<_>>());
    let keys = SEPARATE.replace("DIR", cluster.log_dir(id).to_str().unwrap());
    cluster.set(
        id,
        &format!("{keys}\ncontroller.quorum.voters=\ncontroller.quorum.bootstrap.servers={}", voters.join(",")),
    );
    cluster.start(id);
    assert!(!cluster.log(id).contains(phrases::CAN_VOTE));

    let listeners =
        format!("PLAINTEXT://{},CONTROLLER://127.0.0.1:{}", cluster.address(id), milena_test_nodes::free_port());
    cluster
        .set(id, &format!("process.roles=broker,controller\nlisteners={listeners}\nadvertised.listeners={listeners}"));
    cluster.restart(id);
    assert_eq!(cluster.add_controller(id).code, Some(0));
    cluster.until_voters(&[1, 2, 3, 4]);

    let active = until("a controller is active", || cluster.controller_of(1));
    cluster.remove_controller(active, &directory_id(&cluster.metadata_dir(active)));
    cluster.until_voters(&(1..=4).filter(|id| *id != active).collect::<Vec<_>>());
    assert!(!cluster.log(active).contains(phrases::VOTER_CHANGE_FAILED));
}

/// The last leader was described with a lag of 0, by itself and by a broker.
#[test]
fn no_node_describes_a_quorum_without_a_majority() {
    let mut cluster = Cluster::start();
    let broker = cluster.add_broker();
    cluster.start(broker);
    let active = until("a controller is active", || cluster.controller_of(broker));
    let check = |cluster: &Cluster, id| {
        let row = Client::connect(cluster.address(id)).describe_quorum().unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!(row.error_code, ResponseError::NotLeaderOrFollower.code());
        assert!(row.error_message.unwrap().contains("[1, 2, 3]"));
    };

    (1..=3).filter(|id| *id != active).for_each(|id| cluster.kill(id));
    check(&cluster, active);
    cluster.kill(active);
    check(&cluster, broker);
}

#[test]
fn a_paused_follower_does_not_report_a_lost_quorum() {
    let cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    let paused = until("a controller is active", || cluster.controller_of(1)) % 3 + 1;
    cluster.signal(paused, "STOP");
    cluster.until_in_sync(&(1..=3).filter(|id| *id != paused).collect::<Vec<_>>());
    let before = cluster.log(paused).matches(phrases::NO_QUORUM_LEADER).count();
    cluster.signal(paused, "CONT");
    cluster.until_in_sync(&[1, 2, 3]);
    assert_eq!(cluster.log(paused).matches(phrases::NO_QUORUM_LEADER).count(), before);
}

/// `tests/data/format-5` says what is in them.
#[test]
fn nodes_of_format_version_5_keep_their_votes_and_their_records() {
    let mut cluster = Cluster::configure(&format!("{SEPARATE}\nlog.retention.ms=-1"));
    assert!(Command::new("tar").args(["-xzf", FORMAT_5, "-C"]).arg(cluster.dir()).status().unwrap().success());
    // There is no majority without the vote of node 3, which the quorum knows by its directory.
    (2..=3).for_each(|id| cluster.launch(id));
    (2..=3).for_each(|id| cluster.until_started(id));
    cluster.start(1);
    cluster.until_in_sync(&[1, 2, 3]);
    assert_eq!(cluster.produce("11"), 10);
    assert_eq!(cluster.read_all(), (0..11).map(|offset| (offset, (offset + 1).to_string())).collect());

    assert_eq!(Client::connect(cluster.address(1)).milena_version(), 9);
    cluster.make_voters_changeable();
    cluster.restart(3);
    cluster.until_voters(&[1, 2, 3]);
    assert_eq!(directory_id(&cluster.metadata_dir(3)), directory_id(&cluster.log_dir(3)));
    cluster.until_run("verify");
}

/// The directory was taken for one of an earlier release, and got the id of the first log dir.
#[test]
fn a_log_dir_keeps_its_id_when_it_becomes_the_separate_metadata_disk() {
    let mut cluster = Cluster::start_with(&format!("{SEPARATE}\nlog.dirs=DIR,DIR-metadata"));
    let before = directory_id(&cluster.metadata_dir(1));
    let log_dirs = format!("log.dirs={}", cluster.log_dir(1).display());
    cluster.set(1, &log_dirs);
    cluster.restart(1);
    assert_eq!(directory_id(&cluster.metadata_dir(1)), before);
}
