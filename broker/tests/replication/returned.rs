//! A node has run while one of its disks was not mounted, and the disk returns.

use std::fs;
use std::path::Path;

use super::*;

/// Puts an empty directory in the place of a disk, or the disk back.
fn swap(mount_point: &Path) {
    let [away, hidden] = ["away", "hidden"].map(|name| mount_point.with_extension(name));
    if away.exists() {
        fs::rename(mount_point, hidden).unwrap();
        fs::rename(away, mount_point).unwrap();
    } else {
        fs::rename(mount_point, away).unwrap();
        fs::create_dir(mount_point).unwrap();
    }
}

impl Cluster {
    /// Does nothing if the partition has a leader.
    fn give_missing_disks_up(&self) {
        let command = format!("leader-election --election-type unclean --topic {TOPIC} --partition 0");
        until("the partition has a leader", || (self.try_run(&command).code == Some(0)).then_some(()));
    }
}

/// Kills three nodes while only the leader, node 1, has the last record. Also returns the log dir that holds this record.
fn killed_with_an_unreplicated_record() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::start_with("log.dirs=DIR,DIR-second\ncordoned.log.dirs=DIR\n");
    let disk = cluster.dir().join("node-1-second");
    cluster.create_topic(&[1, 2, 3]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.produce("a");
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.signal_all("STOP", &[2, 3]);
    // It leads until it notices that the others are silent.
    let lonely = produce_request(BatchBuilder::new(), 1, "only on the disk");
    let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &lonely).unwrap();
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    (1..=3).for_each(|id| cluster.kill(id));
    (cluster, disk)
}

/// The old log counted as that of the last leader, and both other replicas truncated what was acknowledged since.
#[test]
fn the_log_of_a_disk_that_returns_does_not_outvote_newer_ones() {
    let (mut cluster, disk) = killed_with_an_unreplicated_record();

    swap(&disk);
    cluster.start_all();
    cluster.give_missing_disks_up();
    cluster.until_in_sync(&[1, 2, 3]);
    let acknowledged = ["b", "c", "d"].map(|value| (cluster.produce(value), value));
    cluster.stop(2);
    cluster.stop(3);
    cluster.kill(1);

    // The doubt outlasts a restart in which the metadata has learnt the log dir.
    swap(&disk);
    cluster.launch(2);
    cluster.start(1);
    cluster.kill(1);
    let integrity = disk.join("milena-logs.integrity");
    assert!(
        fs::read_to_string(&integrity).unwrap_or_default().contains("ReturnedDisk"),
        "the returned disk is not doubted"
    );
    cluster.start_all();
    cluster.until_in_sync(&[1, 2, 3]);
    let values = cluster.read_all();
    for (offset, value) in acknowledged {
        assert_eq!(values.get(&offset).map(String::as_str), Some(value), "{values:?}");
    }
    until("the doubt ends", || (!integrity.exists()).then_some(()));
}

/// The node said for a minute that the quorum had no leader, and then that a deadline had passed.
#[test]
fn a_metadata_disk_whose_place_another_has_taken_names_its_cure() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    cluster.produce("a");
    cluster.stop(3);
    swap(&cluster.log_dir(3));
    cluster.start(3);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.stop(3);

    swap(&cluster.log_dir(3));
    cluster.launch(3);
    assert_eq!(cluster.until_ended(3), Some(1));
    let log = cluster.log(3);
    assert!(
        log.contains("has recorded a different disk for this node")
            && log.lines().last().unwrap().contains("recover --join"),
        "{log}"
    );

    let mut recover = support::milena();
    recover.args(["storage", "recover", "--join", "--yes", "--config"]).arg(cluster.properties_file(3));
    assert_eq!(milena_test_nodes::run(&mut recover).code, Some(0));
    cluster.start(3);
    cluster.until_in_sync(&[1, 2, 3]);
}

/// Returns the text of all that lies aside in a log dir.
fn aside(log_dir: &Path) -> String {
    let files = milena_storage::quarantine::list(&milena_storage::OsDisk, log_dir)
        .unwrap()
        .into_iter()
        .flat_map(|it| it.segments);
    files.map(|file| String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned()).collect()
}

/// The copy had the id of the disk, so it counted as the last leader's log, and the others truncated all newer records.
#[test]
fn an_older_copy_of_the_last_leaders_disk_does_not_outvote_newer_logs() {
    let (mut cluster, disk) = killed_with_an_unreplicated_record();
    let copy = cluster.dir().join("copy");
    assert!(Command::new("cp").arg("-a").args([&disk, &copy]).status().unwrap().success());

    fs::remove_dir_all(disk.join(format!("{TOPIC}-0"))).unwrap();
    cluster.start_all();
    cluster.until_in_sync(&[1, 2, 3]);
    let acknowledged = ["b", "c", "d"].map(|value| (cluster.produce(value), value));
    cluster.stop(2);
    cluster.stop(3);
    cluster.kill(1);

    fs::remove_dir_all(&disk).unwrap();
    fs::rename(&copy, &disk).unwrap();
    cluster.start_all();
    cluster.until_in_sync(&[1, 2, 3]);
    let values = cluster.read_all();
    for (offset, value) in acknowledged {
        assert_eq!(values.get(&offset).map(String::as_str), Some(value), "{values:?}");
    }
}

/// A replica that lagged was elected while the disk was away, and the log that returned was cut to its end.
#[test]
fn the_last_copies_on_a_disk_that_returns_lie_aside() {
    let mut cluster = Cluster::start_with("log.dirs=DIR,DIR-second\ncordoned.log.dirs=DIR\n");
    let disk = cluster.dir().join("node-1-second");
    cluster.create_topic(&[1, 3]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.produce("a");
    cluster.stop(3);
    cluster.until_in_sync(&[1]);
    cluster.produce("the last copy");
    cluster.kill(1);

    swap(&disk);
    cluster.start_all();
    cluster.give_missing_disks_up();
    cluster.until_in_sync(&[1, 3]);
    cluster.stop(1);
    swap(&disk);
    cluster.start(1);
    cluster.until_in_sync(&[1, 3]);
    assert!(aside(&disk).contains("the last copy"));
    cluster.until_printed(1, "does not have the offsets 1 to 1");
}

/// Broker 3 led, although unclean elections were off and it lacked acknowledged records.
#[test]
fn a_partition_waits_for_the_disks_of_its_last_in_sync_replicas() {
    let ends: [fn(&mut Cluster, i32); 2] = [|cluster, id| _ = cluster.stop(id), |cluster, id| cluster.kill(id)];
    for end in ends {
        let mut cluster = Cluster::start_with("log.dirs=DIR,DIR-second\ncordoned.log.dirs=DIR\n");
        let disks = [1, 2].map(|id| cluster.dir().join(format!("node-{id}-second")));
        cluster.create_topic(&[1, 2, 3]);
        cluster.produce("a");
        cluster.stop(3);
        cluster.until_in_sync(&[1, 2]);
        let offset = cluster.produce("not on broker 3");
        (1..=2).for_each(|id| end(&mut cluster, id));

        for disk in &disks {
            swap(disk);
        }
        cluster.start_all();
        let warning = cluster.until_printed(1, "t-0, were stored in a log dir that this broker cannot find");
        assert!(warning.contains("milena recover-partitions"), "{warning}");
        assert_eq!(cluster.partition().unwrap().leader_id, -1);

        // After the kills, the broker that registers first may still see a leader and begin an empty log. Its old disk is then
        // doubted, and does not end the wait alone.
        let id = (1..=2).find(|id| cluster.log(*id).contains("t-0 has no log on this broker")).unwrap();
        cluster.stop(id);
        swap(&disks[id as usize - 1]);
        cluster.start(id);
        cluster.until_in_sync(&[1, 2, 3]);
        cluster.produce("b");
        assert_eq!(cluster.read_all().get(&offset).map(String::as_str), Some("not on broker 3"));
    }
}

/// The whole node ended, also with its other log dir and its controller.
#[test]
fn an_unreadable_file_costs_only_its_log_dir() {
    let mut cluster = Cluster::start_with("log.dirs=DIR,DIR-second\ncordoned.log.dirs=DIR\n");
    cluster.create_topic(&[1, 2, 3]);
    cluster.produce("a");
    cluster.stop(1);
    let file = cluster.dir().join(format!("node-1-second/{TOPIC}-0/partition.metadata"));
    fs::remove_file(&file).unwrap();
    std::os::unix::fs::symlink(&file, &file).unwrap();
    cluster.start(1);
    cluster.until_printed(1, "it is offline until the next restart");
}
