//! A controller and a broker on a slow network. The network and the clock are simulated.

#![expect(clippy::unwrap_used, reason = "helpers of tests stand outside of test functions")]

mod network;

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use kafka_protocol::{
    messages::{
        IncrementalAlterConfigsRequest,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
    protocol::StrBytes,
};
use milena_controller::{Controller, ControllerConfig, ListenAddress, Operation, SubmitError, VoterAddress};
use milena_storage::{
    disk::{Disk, SimDisk},
    env::{DiskJob, DiskThreads, Env, ManualClock},
};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use network::{HOST, PORT, link};

const ENOUGH: Duration = Duration::from_mins(10);

/// Lets a controller run on the test's runtime, and so on its clock.
#[derive(Debug)]
struct NoThreads;

impl DiskThreads for NoThreads {
    fn run(&self, _: usize, job: DiskJob) {
        job();
    }

    fn are_there(&self) -> bool {
        false
    }
}

/// Starts node 1, the controller, or a broker.
async fn start(id: i32, disk: &SimDisk) -> Controller {
    let mut config = ControllerConfig::new(id, Uuid::from_u128(100 + id as u128), None, "/data");
    config.voters = vec![VoterAddress { node_id: 1, host: HOST.to_owned(), port: PORT }];
    config.is_controller = id == 1;
    config.listeners = vec![ListenAddress::open(HOST, PORT)];
    config.listeners.retain(|_| id == 1);
    config.snapshot_bytes = 5_000;
    disk.create_dir_all(Path::new("/data")).unwrap();
    let env = Env { clock: Arc::new(ManualClock::new(0)), disk_threads: Arc::new(NoThreads), seed: 0 };
    Controller::start(config, Arc::new(disk.clone()), env).await.unwrap()
}

/// The controller on `disk`, and a broker that has its metadata.
async fn start_both(disk: &SimDisk) -> (Controller, Controller) {
    let (controller, broker) = (start(1, disk).await, start(2, &SimDisk::new(0)).await);
    broker.submit(set(0, 1), Instant::now() + ENOUGH).await.unwrap();
    (controller, broker)
}

/// Gives a key of all brokers a value of this size.
fn set(key: usize, bytes: usize) -> Operation {
    let (name, value) = (StrBytes::from_string(key.to_string()), StrBytes::from_string("x".repeat(bytes)));
    let config = AlterableConfig::default().with_name(name).with_value(Some(value));
    let resource = AlterConfigsResource::default().with_resource_type(4).with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    Operation::IncrementalAlterConfigs { version: 1, request }
}

/// Adds so many bytes of metadata, which a snapshot then holds in the place of the log.
async fn grow(controller: &Controller, bytes: usize) {
    for key in 0..bytes / 10_000 {
        controller.submit(set(key, 10_000), Instant::now() + ENOUGH).await.unwrap();
    }
    sleep(Duration::from_secs(30)).await;
}

async fn caught_up(broker: &Controller, controller: &Controller) {
    let waiting = async {
        while broker.image() != controller.image() {
            sleep(Duration::from_secs(1)).await;
        }
    };
    timeout(ENOUGH, waiting).await.expect("the metadata arrives");
}

/// The transfer had a time limit for its size, and began again and again on a link that was too slow for it.
#[tokio::test(start_paused = true)]
async fn a_snapshot_arrives_over_a_slow_link_and_a_silent_transfer_begins_again() {
    const BYTES: usize = 300_000;
    let (link, controller) = (link(), start(1, &SimDisk::new(0)).await);
    grow(&controller, BYTES).await;

    link.swallows.store(true, Ordering::Relaxed);
    let (began, broker) = (Instant::now(), start(2, &SimDisk::new(0)).await);
    caught_up(&broker, &controller).await;

    assert!(!link.swallows.load(Ordering::Relaxed), "a transfer was cut off");
    assert!(broker.was_receiving(began + Duration::from_mins(2)), "a start would not give up meanwhile");
    let delivered = link.delivered.load(Ordering::Relaxed);
    assert!((BYTES..2 * BYTES).contains(&delivered), "{delivered} bytes");
}

/// The leader read and encoded it for each attempt to connect.
#[tokio::test(start_paused = true)]
async fn the_snapshot_is_not_read_again_and_again_for_an_absent_node() {
    let (link, disk) = (link(), SimDisk::new(0));
    let (controller, broker) = start_both(&disk).await;
    link.reset(Duration::from_hours(1));
    grow(&controller, 30_000).await;

    let read = disk.bytes_read();
    sleep(Duration::from_mins(1)).await;
    assert_eq!(disk.bytes_read(), read);

    link.reset(Duration::ZERO);
    caught_up(&broker, &controller).await;
}

/// The leader was given the time that had been left before the connection was opened.
#[tokio::test(start_paused = true)]
async fn an_operation_is_not_decided_after_its_deadline_passed_while_connecting() {
    let (link, (controller, broker)) = (link(), start_both(&SimDisk::new(0)).await);
    link.reset(Duration::from_millis(2_500));
    sleep(Duration::from_millis(100)).await;
    let before = controller.image();

    let submitted = broker.submit(set(1, 1), Instant::now() + Duration::from_secs(2)).await;
    assert_eq!(submitted, Err(SubmitError::TimedOut));
    sleep(Duration::from_secs(10)).await;
    assert_eq!(controller.image(), before);
}

/// Each one opened a connection to the active controller.
#[tokio::test(start_paused = true)]
async fn many_operations_of_clients_share_few_connections() {
    let (link, (_controller, broker)) = (link(), start_both(&SimDisk::new(0)).await);
    let deadline = Instant::now() + ENOUGH;
    let submitted = join_all((0..300).map(|key| broker.submit(set(key, 1), deadline))).await;

    assert!(submitted.iter().all(Result::is_ok));
    let connections = link.connections.load(Ordering::Relaxed);
    assert!(connections < 100, "{connections}");
}
