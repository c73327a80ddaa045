//! A partition whose leader changes: acknowledgements, the high watermark, truncation and the next start.

use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Instant;

use bytes::BytesMut;
use milena::fetch::Copies;
use milena::fetch::read::checked;
use milena::replica::host::Host;
use milena::replica::leader::waiting_followers::Waiting;
use milena::replica::log_dirs::committer::{Commit as _, Need};
use milena::replica::log_dirs::{Directories, FoundDir};
use milena::replica::partition::{
    AccessError, AckWait, Acks, Appended, FetchSpec, Fetched, Found, Isolation, LeaderResponse, Partition,
    PartitionError,
};
use milena::replication::leader::sessions::FollowerSessions;
use milena_metadata::record::LEADER_RECOVERED;
use milena_metadata::{MetadataImage, PartitionRegistration};
use milena_partition_core::{FollowerFetch, Settings};
use milena_protocol::TopicPartition;
use milena_protocol::fetch_request::Replica;
use milena_protocol::records::BatchBuilder;
use milena_storage::disk::Crash;
use milena_storage::env::{Clock, Env, InlineThreads, ManualClock};
use milena_storage::log_dir::{LoadLog, OffsetCheckpoint};
use milena_storage::{AppendOrigin, Descriptors, LogConfig, LogDir, Reason, SimDisk};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::client::PATIENCE;

pub(crate) const NOW: i64 = 1_000;
/// This broker, and another one.
pub(crate) const LOCAL: i32 = 1;
pub(crate) const OTHER: i32 = 2;

/// Partition 0 of a topic on a disk that outlives it.
pub(crate) struct Fixture {
    disk: SimDisk,
    directories: Directories,
    pub(crate) host: Arc<Host>,
    pub(crate) partition: Arc<Partition>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.directories.stop_committers();
    }
}

fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn load(flush_messages: i64) -> LoadLog {
    LoadLog {
        topic_partition: name(),
        topic_id: Some(Uuid::from_u128(1)),
        config: Arc::new(LogConfig { flush_messages, ..LogConfig::default() }),
        now: NOW,
        producer_id_expiration_ms: i64::MAX,
    }
}

impl Fixture {
    pub(crate) fn new(flush_messages: i64) -> Self {
        Self::open(SimDisk::new(1), flush_messages)
    }

    fn open(disk: SimDisk, flush_messages: i64) -> Self {
        Self::with_lag_time(disk, flush_messages, i64::MAX)
    }

    fn with_lag_time(disk: SimDisk, flush_messages: i64, replica_lag_time_max_ms: i64) -> Self {
        Self::load(disk, load(flush_messages), replica_lag_time_max_ms)
    }

    pub(crate) fn with_config(config: LogConfig) -> Self {
        Self::load(SimDisk::new(1), LoadLog { config: Arc::new(config), ..load(i64::MAX) }, i64::MAX)
    }

    fn load(disk: SimDisk, load: LoadLog, replica_lag_time_max_ms: i64) -> Self {
        let flush_messages = load.config.flush_messages;
        let path = Path::new("/data");
        let dir = LogDir::open(Arc::new(disk.clone()), Descriptors::new(10, 1 << 20), path).unwrap();
        let found = FoundDir { path: path.to_owned(), dir: Some((dir, Uuid::from_u128(2))) };
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::new(NOW));
        let env = Env { clock: Arc::clone(&clock), disk_threads: Arc::new(InlineThreads), seed: 0 };
        let directories = Directories::new(vec![found], path, 1, &env).unwrap();
        let log = directories.open_log(0, load, &Default::default()).unwrap();
        let host = Host::new(LOCAL, 1, directories.shared(), clock, Arc::default());
        let settings = Settings { min_in_sync_replicas: 1, flush_messages, replica_lag_time_max_ms };
        let partition = Partition::new(&host, Uuid::from_u128(1), 0, log, settings);
        Self { disk, directories, host, partition }
    }
}

/// The metadata names a leader; these replicas are in sync.
pub(crate) fn elect(partition: &Arc<Partition>, leader: i32, leader_epoch: i32, isr: &[i32]) {
    partition.follow_metadata(&registration(leader, leader_epoch, isr), &MetadataImage::default()).unwrap();
}

fn registration(leader: i32, leader_epoch: i32, isr: &[i32]) -> PartitionRegistration {
    PartitionRegistration {
        replicas: vec![LOCAL, OTHER],
        directories: vec![Uuid::nil(); 2],
        isr: isr.to_vec(),
        removing_replicas: vec![],
        adding_replicas: vec![],
        elr: vec![],
        last_known_elr: vec![],
        partial_election_epoch: -1,
        integrity: milena_metadata::integrity::PartitionIntegrity::default(),
        leader,
        leader_recovery_state: LEADER_RECOVERED,
        leader_epoch,
        partition_epoch: leader_epoch,
    }
}

pub(crate) fn batch(value: &str) -> BytesMut {
    let mut builder = BatchBuilder::new();
    builder.append(NOW, None, Some(value.as_bytes()), []);
    builder.build().unwrap()
}

/// Runs a future that at most waits for the append lock. Without a runtime, which would forbid partitions to block.
pub(crate) fn run<T>(future: impl Future<Output = T>) -> T {
    let (mut future, give_up) = (std::pin::pin!(future), Instant::now() + PATIENCE);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return result;
        }
        assert!(Instant::now() < give_up, "the append lock is not released");
        std::thread::yield_now();
    }
}

pub(crate) fn append(partition: &Arc<Partition>, value: &str, acks: Acks) -> Appended {
    run(partition.append(batch(value), AppendOrigin::Client, acks, NOW)).unwrap()
}

/// How the wait for an acknowledgement ends.
fn outcome(wait: Option<AckWait>) -> Result<(), PartitionError> {
    let Some(wait) = wait else { return Ok(()) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(PATIENCE, wait.done()).await }).unwrap()
}

fn plan(partition: &Partition, spec: FetchSpec) -> Result<Fetched, PartitionError> {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(partition.fetch(spec))
}

fn is_over(wait: &AckWait) -> bool {
    std::pin::pin!(wait.clone().done()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// Waits for the append lock, and acts at the moment when its holder releases it.
struct AtRelease {
    turn: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
    act: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Wake for AtRelease {
    fn wake(self: Arc<Self>) {
        let (turn, act) = (self.turn.lock().unwrap().take(), self.act.lock().unwrap().take());
        if let (Some(turn), Some(act)) = (turn, act) {
            run(turn);
            act();
        }
    }
}

/// After an append the high watermark was checked without the leader epoch. If the leadership ended in between, the record was
/// truncated and another leader's records took its offset, the lost record was acknowledged.
#[test]
fn the_high_watermark_of_another_leadership_acknowledges_nothing() {
    let fixture = Fixture::new(i64::MAX);
    let partition = &fixture.partition;
    elect(partition, LOCAL, 1, &[LOCAL, OTHER]);

    let meanwhile = Arc::clone(partition);
    let act = move || {
        elect(&meanwhile, OTHER, 2, &[OTHER]);
        meanwhile.truncate_to(0, NOW, || Ok(())).unwrap();
        elect(&meanwhile, LOCAL, 3, &[LOCAL]);
        append(&meanwhile, "another", Acks::Leader);
    };
    let owner = Arc::clone(partition);
    let mut lost = Box::pin(partition.append(batch("lost"), AppendOrigin::Client, Acks::All, NOW));
    let at_release = Arc::new(AtRelease {
        turn: Mutex::new(Some(Box::pin(async move { owner.with_log(|_| ()).await }))),
        act: Mutex::new(Some(Box::new(act))),
    });
    // The lock is fair: the append gets it first, then `at_release`.
    partition.with_log_blocking(|_| {
        assert!(lost.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let waker = Waker::from(Arc::clone(&at_release));
        let mut turn = at_release.turn.lock().unwrap();
        assert!(turn.as_mut().unwrap().as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    });
    let appended = run(lost).unwrap();

    assert_eq!(partition.high_watermark(), 1, "the other record is committed");
    assert!(matches!(outcome(appended.wait), Err(PartitionError::Refused(AccessError::NotLeader))));
}

/// The published recovery point never went back. After a truncation the checkpoint lay beyond the log's end, and the next start
/// refused the log.
#[test]
fn a_truncated_log_opens_after_a_crash() {
    let mut fixture = Fixture::new(1);
    let partition = &fixture.partition;
    elect(partition, LOCAL, 1, &[LOCAL]);
    for value in ["a", "b", "c"] {
        outcome(append(partition, value, Acks::Leader).wait).unwrap();
    }
    assert_eq!(partition.recovery_point(), 3);

    elect(partition, OTHER, 2, &[OTHER]);
    let write = || {
        let (which, offset) =
            (OffsetCheckpoint::RecoveryPoint, |partition: &Partition| Some(partition.recovery_point()));
        assert!(fixture.directories.write_checkpoint(0, which, &[Arc::clone(partition)], offset));
        Ok(())
    };
    partition.truncate_to(1, NOW, write).unwrap();
    assert_eq!((partition.recovery_point(), partition.high_watermark()), (1, 1));
    write().unwrap();

    fixture.disk.crash(Crash::Power(1));
    fixture = Fixture::open(fixture.disk.clone(), 1);
    assert_eq!(fixture.partition.reader().log_end_offset(), 1);
}

/// A sync that began before a truncation covers nothing that was written after it. It counted all the same, and records were
/// acknowledged before they were on stable storage.
#[test]
fn a_sync_that_began_before_a_truncation_acknowledges_nothing() {
    let fixture = Fixture::new(1);
    let partition = &fixture.partition;
    elect(partition, LOCAL, 1, &[LOCAL]);
    outcome(append(partition, "first", Acks::Leader).wait).unwrap();

    let (disk, meanwhile) = (fixture.disk.clone(), Arc::clone(partition));
    let (report, reported) = std::sync::mpsc::channel();
    fixture.disk.during_next_sync(move || {
        elect(&meanwhile, OTHER, 2, &[OTHER]);
        meanwhile.truncate_to(1, NOW, || Ok(())).unwrap();
        elect(&meanwhile, LOCAL, 3, &[LOCAL]);
        let wait = append(&meanwhile, "new", Acks::All).wait.unwrap();
        disk.during_next_sync(move || {
            let seen = (is_over(&wait), meanwhile.high_watermark());
            report.send((wait, seen)).unwrap();
        });
    });
    let lost = append(partition, "lost", Acks::Leader).wait;

    let (wait, before_its_own_sync) = reported.recv_timeout(PATIENCE).unwrap();
    assert_eq!(before_its_own_sync, (false, 1));
    outcome(Some(wait)).unwrap();
    assert_eq!(partition.high_watermark(), 2);
    assert!(matches!(outcome(lost), Err(PartitionError::Refused(AccessError::NotLeader))));
}

/// With `flush.messages=1` consumers see only records that survive a power cut. But a new leader's high watermark covered its
/// whole log.
#[test]
fn a_new_leader_shows_unsynced_records_only_after_their_sync() {
    let fixture = Fixture::new(1);
    let partition = &fixture.partition;
    let (report, reported) = std::sync::mpsc::channel();
    let meanwhile = Arc::clone(partition);
    partition.with_log_blocking(|log| {
        // The first append syncs the topic id. The sync of the record begins after the lock is released.
        log.append_as_leader(batch("a"), 0, AppendOrigin::Coordinator, NOW).unwrap();
        fixture.disk.during_next_sync(move || {
            elect(&meanwhile, LOCAL, 1, &[LOCAL]);
            report.send(meanwhile.high_watermark()).unwrap();
        });
    });

    assert_eq!(reported.recv_timeout(PATIENCE), Ok(0));
    outcome(partition.until_committed(1, 1)).unwrap();
    assert_eq!(partition.high_watermark(), 1);
}

/// A reader below the log start was told the offset where the logs diverge, from which it could not fetch (KAFKA-12996).
#[test]
fn a_fetch_below_the_log_start_is_out_of_range_even_if_the_logs_diverge() {
    let fixture = Fixture::new(i64::MAX);
    let partition = &fixture.partition;
    for (leader_epoch, value) in [(1, "a"), (1, "b"), (1, "c"), (5, "d")] {
        elect(partition, LOCAL, leader_epoch, &[LOCAL]);
        append(partition, value, Acks::Leader);
    }
    partition.with_log_blocking(|log| log.delete_records(2, 4, Reason::DeleteRecords)).unwrap();
    // The reader's last record has epoch 3, which this log does not know.
    let fetch = |fetch_offset| {
        plan(
            partition,
            FetchSpec {
                current_leader_epoch: 5,
                fetch_offset,
                last_fetched_epoch: 3,
                max_bytes: 1_000,
                isolation: Isolation::ReadUncommitted,
                min_one_batch: true,
                now: NOW,
            },
        )
    };
    assert!(matches!(fetch(1), Err(PartitionError::Refused(AccessError::OffsetOutOfRange))));
    assert!(matches!(fetch(2).unwrap().found, Found::Diverging(_)));
}

/// A consumer that caught up on 1,000 partitions got records of 50 in an answer, and the indexes of all were searched.
#[test]
fn a_fetch_without_room_for_records_reads_nothing_from_the_disk() {
    let Fixture { disk, partition, .. } = &Fixture::new(i64::MAX);
    elect(partition, LOCAL, 1, &[LOCAL]);
    for _ in 0..200 {
        append(partition, "value", Acks::Leader);
    }
    for isolation in [Isolation::ReadUncommitted, Isolation::ReadCommitted] {
        let reads = |fetch_offset, max_bytes| {
            let (current_leader_epoch, last_fetched_epoch, min_one_batch) = (1, -1, false);
            let spec = FetchSpec {
                current_leader_epoch,
                fetch_offset,
                last_fetched_epoch,
                max_bytes,
                isolation,
                min_one_batch,
                now: NOW,
            };
            let before = disk.reads();
            plan(partition, spec).map(|fetched| (fetched.found.bytes() > 0, disk.reads() > before))
        };
        assert_eq!((reads(5, 0).unwrap(), reads(5, 1_000).unwrap()), ((false, false), (true, true)));
        assert!(matches!(reads(201, 0), Err(PartitionError::Refused(AccessError::OffsetOutOfRange))));
    }
}

/// The next leader refused the batch that came during the handover, and accepted the producer's next one.
#[tokio::test(start_paused = true)]
async fn the_next_leader_appends_a_batch_that_came_during_the_handover() {
    let Fixture { host, partition, .. } = &Fixture::new(i64::MAX);
    elect(partition, OTHER, 1, &[LOCAL, OTHER]);
    let handover = host.handovers.begin();
    let (appended, ()) =
        tokio::join!(partition.append(batch("early"), AppendOrigin::Client, Acks::Leader, NOW), async {
            elect(partition, LOCAL, 2, &[LOCAL, OTHER]);
            drop(handover);
        });
    assert_eq!(appended.unwrap().info.last_offset, 0);
}

/// The refusal left before the metadata named the next leader, and the producer backed off.
#[tokio::test(start_paused = true)]
async fn the_last_leader_refuses_when_the_handover_is_over() {
    let Fixture { host, partition, .. } = &Fixture::new(i64::MAX);
    elect(partition, LOCAL, 1, &[LOCAL, OTHER]);
    let wait = append(partition, "late", Acks::All).wait.unwrap();
    let handover = host.handovers.begin();
    elect(partition, OTHER, 2, &[OTHER]);
    assert!(!is_over(&wait));
    drop(handover);
    assert!(is_over(&wait));
    assert!(matches!(wait.done().await, Err(PartitionError::Refused(AccessError::NotLeader))));
}

/// KAFKA-18723: the leader's file may be truncated and written again while the kernel sends it.
#[test]
fn a_follower_fetches_again_after_a_wrong_checksum() {
    let Fixture { partition, .. } = &Fixture::new(i64::MAX);
    elect(partition, OTHER, 1, &[LOCAL, OTHER]);
    let answer_with = |records: &[u8]| {
        let (_, fetch) = partition.next_fetch().unwrap();
        assert_eq!(fetch.fetch_offset, 0);
        let answer = LeaderResponse::Records {
            records,
            high_watermark: 0,
            log_start_offset: 0,
            gap_end: 0,
            cleaned_everywhere: 0,
        };
        run(partition.on_fetch_response(fetch.position(), answer, NOW, || Ok(())))
    };
    let mut torn = batch("value");
    *torn.last_mut().unwrap() ^= 1;
    assert!(answer_with(&torn).is_err());
    answer_with(&batch("value")).unwrap();
    assert_eq!(partition.reader().log_end_offset(), 1);
}

/// The bytes of a follower's fetch were gone when they were checked, and the sound partition went offline as damaged.
#[test]
fn a_fetch_that_a_truncation_overtakes_finds_no_damage() {
    let Fixture { partition, .. } = &Fixture::new(i64::MAX);
    elect(partition, LOCAL, 1, &[LOCAL, OTHER]);
    for value in ["a", "b"] {
        append(partition, value, Acks::Leader);
    }
    let fetch = first_fetch();
    let local = partition.read_for_follower(&fetch, 1_000, true, NOW).unwrap().found.take_local().unwrap();

    elect(partition, OTHER, 2, &[OTHER]);
    partition.truncate_to(1, NOW, || Ok(())).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert!(matches!(
        runtime.block_on(checked(partition, local, &mut Copies::for_client())),
        Err(PartitionError::Refused(AccessError::NotLeader))
    ));
    assert!(!partition.is_offline());
}

/// A consumer of a follower searched a file that was already shorter than the log said, and the log went offline.
#[test]
fn a_read_in_the_middle_of_a_truncation_finds_no_damage() {
    let Fixture { disk, partition, .. } = &Fixture::new(i64::MAX);
    elect(partition, LOCAL, 1, &[LOCAL, OTHER]);
    for value in ["a", "b", "c"] {
        append(partition, value, Acks::Leader);
    }
    elect(partition, OTHER, 2, &[OTHER]);

    let (meanwhile, (report, reported)) = (Arc::clone(partition), std::sync::mpsc::channel());
    disk.during_next_sync(move || report.send(meanwhile.read(|log| log.read(0, 1_000, 1, true)).err()).unwrap());
    partition.truncate_to(1, NOW, || Ok(())).unwrap();
    assert!(matches!(
        reported.recv_timeout(PATIENCE),
        Ok(None | Some(PartitionError::Refused(AccessError::NotLeader)))
    ));
    assert!(!partition.is_offline());
}

/// After an unclean election the log started lower than its checkpoint. The next start hid the records below the old start.
#[test]
fn a_truncation_lowers_the_checkpoints_of_the_log_start_and_of_the_cleaner() {
    let fixture = Fixture::new(i64::MAX);
    let partition = &fixture.partition;
    elect(partition, LOCAL, 1, &[LOCAL]);
    for value in ["a", "b", "c"] {
        append(partition, value, Acks::Leader);
    }
    partition.with_log_blocking(|log| {
        log.cleaned_up_to(&log.cleanable(), 3);
        log.delete_records(3, 3, Reason::DeleteRecords).unwrap();
    });
    let write = || {
        assert!(fixture.directories.write_bounds(0, &[Arc::clone(partition)]));
        Ok(())
    };
    write().unwrap();

    elect(partition, OTHER, 2, &[OTHER]);
    partition.truncate_to(1, NOW, write).unwrap();
    elect(partition, LOCAL, 3, &[LOCAL]);
    for value in ["x", "y"] {
        append(partition, value, Acks::Leader);
    }
    fixture.disk.crash(Crash::Process);
    let restarted = Fixture::open(fixture.disk.clone(), i64::MAX);
    let log = restarted.partition.reader();
    assert_eq!((log.log_start_offset(), log.first_dirty_offset(), log.log_end_offset()), (1, Some(1), 3));
}

/// The request had waited for the append lock, and then deleted records of a replica that no longer led.
#[test]
fn delete_records_ends_with_the_leadership() {
    let Fixture { partition, .. } = &Fixture::new(i64::MAX);
    elect(partition, LOCAL, 1, &[LOCAL]);
    append(partition, "a", Acks::Leader);
    let mut deleted = Box::pin(partition.delete_records(-1, Reason::DeleteRecords));
    partition.with_log_blocking(|_| {
        assert!(deleted.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        partition.retire();
    });
    assert!(matches!(run(deleted), Err(PartitionError::Refused(AccessError::NotLeader))));
    assert_eq!(partition.reader().log_start_offset(), 0);
}

/// A repair may bring a replica online while its new segment is being synced. The sync must not take it offline again.
#[test]
fn a_sync_of_an_offline_replica_does_not_undo_its_revival() {
    let Fixture { host, partition, .. } = &Fixture::new(i64::MAX);
    elect(partition, OTHER, 1, &[OTHER]);
    assert_eq!([partition.fail(), partition.fail()], [true, false]);

    host.following.set_leader(partition, Some(OTHER));
    assert!(!partition.commit(Need::Awaited, NOW));
    assert!(!host.following.divide(OTHER, 1)[0].is_empty(), "it still follows");
}

/// The leader had accepted a fetch, and then forgot it because the controller removed the follower from the ISR. The fetch did not
/// wait yet, so nothing woke it. The follower of an idle partition never fetched again, and stayed out of the ISR.
#[test]
fn a_fetch_that_the_leader_has_forgotten_does_not_wait() {
    for is_removed in [false, true] {
        let fixture = Fixture::new(i64::MAX);
        let partition = Arc::clone(&fixture.partition);
        elect(&partition, LOCAL, 1, &[LOCAL, OTHER]);
        let fetch = first_fetch();
        run(partition.on_follower_fetch(&fetch, 0)).unwrap();

        let isr: &[i32] = if is_removed { &[LOCAL] } else { &[LOCAL, OTHER] };
        let changed = PartitionRegistration { partition_epoch: 2, ..registration(LOCAL, 1, isr) };
        partition.follow_metadata(&changed, &MetadataImage::default()).unwrap();

        let follower = Replica { id: OTHER, ..Replica::NONE };
        let session = FollowerSessions::default().begin((&follower, false), 0, 0).unwrap();
        session.wait(Waiting { partition, fetch, max_bytes: 1, has_readers: false, stream: None }, 0);
        assert_eq!(session.next_ready().is_some(), is_removed);
    }
}

/// The leader skipped a partition whose log was busy, for example with a cleaner's swap. The ISR then changed only at the next
/// check, half of `replica.lag.time.max.ms` later.
#[test]
fn a_busy_log_delays_the_check_of_followers_only_until_it_is_free() {
    // The clock stands still, so only a negative limit lets the follower lag.
    let fixture = Fixture::with_lag_time(SimDisk::new(1), i64::MAX, -1);
    let partition = &fixture.partition;
    elect(partition, LOCAL, 1, &[LOCAL, OTHER]);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let mut late = JoinSet::new();
    partition.with_log_blocking(|_| runtime.block_on(partition.check_followers(&mut late)));

    let changes = runtime.block_on(async { tokio::time::timeout(PATIENCE, fixture.host.in_sync_changes.next()).await });
    assert!(!changes.unwrap()[0].1.new_isr.iter().any(|replica| replica.broker_id == OTHER));
}

/// The fetch of a follower with an empty log, in leader epoch 1.
pub(crate) fn first_fetch() -> FollowerFetch {
    FollowerFetch {
        replica_id: OTHER,
        broker_epoch: 1,
        leader_epoch: 1,
        fetch_offset: 0,
        last_fetched_epoch: -1,
        log_start_offset: 0,
        cleaned: 0,
    }
}
