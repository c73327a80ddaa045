//! Objects that the store loses while the disks still have their records, and afterwards.

use std::io::{Read, Write};
use std::net::TcpStream;

use milena_metrics::verification::{self, Verdict, Verification};

use super::*;

impl Cluster {
    /// Two uploaded segments, which local retention keeps. Returns their chunks and indexes with their bytes.
    fn with_local_copies() -> (Self, Vec<(PathBuf, Vec<u8>)>) {
        let cluster = Cluster::with_store("follower.fetch.last.tiered.offset.enable=true\n");
        cluster.create_topic(&[1, 2]);
        cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("-2"));
        cluster.alter_config(ConfigResourceType::Topic, "remote.storage.enable", Some("true"));
        for (time, value) in (1_700_000_000_000..).step_by(10).zip(["a", "b", "c"]) {
            let mut batch = BatchBuilder::new();
            batch.append(time, None, Some(value.as_bytes()), []);
            let request = produce_to(TOPIC, 0, -1, batch.build().unwrap().freeze()).with_timeout_ms(5_000);
            until("the record is acknowledged", || {
                let answer: ProduceResponse = cluster.call(cluster.leader(), ApiKey::Produce, 9, &request)?;
                (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
            });
        }
        until("both segments are tiered", || (cluster.offset(0, LATEST_TIERED) == 1).then_some(()));

        let mut paths = files_below(&cluster.dir().join("store"));
        paths.retain(|path| path.parent().is_some_and(|folder| folder.ends_with("segments")));
        paths.sort();
        let objects = paths.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect();
        (cluster, objects)
    }

    /// The same, but the disks have dropped the first segment, and the store has lost the chunk of the second.
    /// A new replica then begins after the tier, so only the old ones have that record.
    fn with_last_local_copies() -> (Self, Vec<(PathBuf, Vec<u8>)>) {
        let (cluster, objects) = Self::with_local_copies();
        cluster.alter_config(ConfigResourceType::Topic, "local.retention.bytes", Some("100"));
        until("the first segment is dropped", || (1..=2).all(|id| !cluster.has_segment(id, 0)).then_some(()));
        fs::remove_file(&objects[2].0).unwrap();
        (cluster, objects)
    }

    /// Sends VerifyPartition to one broker; `milena verify` would look for the present leader. `None` while the work goes on.
    fn verify_at(&self, id: i32) -> Option<Verification> {
        let request = verification::Request { id: 1, topic: TOPIC.to_owned(), partition: 0, prefer: None };
        let frame = [&verification::KEY.to_be_bytes()[..], &[0; 8], &serde_json::to_vec(&request).unwrap()].concat();
        let mut stream = TcpStream::connect(self.address(id)).unwrap();
        stream.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat()).unwrap();

        let mut length = [0; 4];
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut response).unwrap();
        assert_eq!(response[..6], [0; 6], "{}", String::from_utf8_lossy(&response));
        serde_json::from_slice(&response[6..]).unwrap()
    }

    fn has_segment(&self, id: i32, base_offset: i64) -> bool {
        self.log_of(id, 0).join(format!("{base_offset:020}.log")).exists()
    }
}

const LATEST_TIERED: i64 = -5;

/// Cuts the first chunk, and removes the chunk and the index of the second segment.
fn lose_some(objects: &[(PathBuf, Vec<u8>)]) {
    let [(first_chunk, bytes), _, (second_chunk, _), (second_index, _)] = objects else { panic!("{objects:?}") };
    fs::write(first_chunk, &bytes[..10]).unwrap();
    for path in [second_chunk, second_index] {
        fs::remove_file(path).unwrap();
    }
}

fn are_back(objects: &[(PathBuf, Vec<u8>)]) -> bool {
    objects.iter().all(|(path, bytes)| fs::read(path).is_ok_and(|found| found == *bytes))
}

#[test]
fn verify_uploads_lost_objects_again() {
    let (cluster, objects) = Cluster::with_local_copies();
    lose_some(&objects);
    let (code, said) = cluster.verify("");
    assert!(code == 0 && said.matches("were uploaded again").count() == 2, "{said}");
    assert!(are_back(&objects));
}

/// A replica had compacted the log at another time than the uploader. Its index made the intact chunk unreadable for good.
#[test]
fn a_lost_index_is_not_made_from_other_bytes_than_the_chunk_has() {
    let (cluster, objects) = Cluster::with_local_copies();
    let [(chunk, bytes), (index, _), ..] = &objects[..] else { panic!("{objects:?}") };
    let mut other = bytes.clone();
    *other.last_mut().unwrap() ^= 1;
    fs::write(chunk, other).unwrap();
    fs::remove_file(index).unwrap();
    let (code, said) = cluster.verify("");
    assert!(
        code == 1 && said.contains("Remote storage is missing offsets between 0 and 0") && !index.exists(),
        "{said}"
    );

    fs::write(chunk, bytes).unwrap();
    assert_eq!(cluster.verify("").0, 0);
    assert!(are_back(&objects));
}

#[test]
fn local_retention_uploads_lost_objects_first_and_a_later_loss_is_reported() {
    let (cluster, objects) = Cluster::with_local_copies();
    lose_some(&objects);
    cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("1"));
    until("the records are only in the store", || (cluster.offset(0, EARLIEST_LOCAL) == 3).then_some(()));
    assert!(are_back(&objects));
    cluster.expect(0, &["a", "b", "c"]);

    // A follower would upload the object again, too.
    until("the local copies are removed", || (1..=3).all(|id| !cluster.has_segment(id, 0)).then_some(()));
    fs::remove_file(&objects[0].0).unwrap();
    let (code, said) = cluster.verify("");
    assert!(code == 1 && said.contains("t-0 damaged: Remote storage is missing offsets between 0 and 0"), "{said}");
}

/// A former leader reported objects as lost that its successor had removed.
#[test]
fn a_leader_without_current_metadata_reports_no_loss() {
    let (mut cluster, objects) = Cluster::with_last_local_copies();
    let leader = cluster.leader();
    (1..=3).filter(|id| *id != leader).for_each(|id| cluster.kill(id));
    fs::remove_file(&objects[0].0).unwrap();

    let Verification { verdict, findings, .. } = until("the verification ends", || cluster.verify_at(leader));
    assert_eq!(verdict, Verdict::NotSeen, "{findings:?}");
    assert!(findings.iter().any(|finding| finding.ends_with("metadata may be outdated")), "{findings:?}");
}

#[test]
fn an_old_replica_uploads_lost_objects_before_it_is_deleted() {
    let (cluster, objects) = Cluster::with_last_local_copies();
    cluster.reassign(&[3]);
    cluster.until_in_sync(&[3]);
    until("the objects are back", || are_back(&objects).then_some(()));
    cluster.expect(0, &["a", "b", "c"]);
}

#[test]
fn a_follower_uploads_lost_objects_before_it_drops_what_its_new_leader_never_had() {
    let (mut cluster, objects) = Cluster::with_last_local_copies();
    cluster.reassign(&[3, 1, 2]);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.restart(1);

    until("the local copy is dropped", || (!cluster.has_segment(2, 1)).then_some(()));
    assert!(are_back(&objects));
}

/// The tier got the leader's hole, and local retention then removed the whole copy of the follower.
#[test]
fn a_gap_is_filled_before_its_segment_is_uploaded() {
    let mut cluster = Cluster::with_store("log.roll.ms=604800000\n").with_records(&[1, 2]);
    cluster.let_hole_lead();

    for (key, value) in [("remote.storage.enable", "true"), ("local.retention.ms", "1")] {
        cluster.alter_config(ConfigResourceType::Topic, key, Some(value));
    }
    until("the records are only in the store", || (cluster.offset(0, EARLIEST_LOCAL) == 3).then_some(()));
    cluster.expect(0, &["first", "second", "third"]);
}
