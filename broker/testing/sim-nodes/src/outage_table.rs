//! One outage of all three nodes in each seed, with power cuts, and with or without eligible leader replicas.
//!
//! Node 3 leads some partitions and follows others. It is the one that stays away, or gets a new disk.
//!
//! Any 36 consecutive seeds have each case.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{ApiKey, UpdateFeaturesRequest, UpdateFeaturesResponse};
use milena_metadata::image::ELIGIBLE_LEADER_REPLICAS_VERSION;
use milena_protocol::record_batch::BatchHeader;
use milena_storage::disk::Crash;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::checks::stored;
use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::history::Batch;
use crate::plain;
use crate::produce::{self, Acks, PARTITIONS};
use crate::trouble::Trouble;
use crate::world::up_to;

const SYNCED: &str = "synced";
const TOPICS: [(&str, &[(&str, &str)]); 3] = [
    ("one", &[("min.insync.replicas", "1")]),
    ("two", &[("min.insync.replicas", "2")]),
    (SYNCED, &[("min.insync.replicas", "1"), ("flush.messages", "1")]),
];
const NODES: [i32; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Row {
    AllReturn,
    TwoReturn,
    NewDisk,
    OneStoppedEarlier,
    StopAllReturn,
    StopTwoReturn,
}

const ROWS: [Row; 6] =
    [Row::AllReturn, Row::TwoReturn, Row::NewDisk, Row::OneStoppedEarlier, Row::StopAllReturn, Row::StopTwoReturn];

/// The acknowledged batches, with their topics.
type Ledger = Arc<Mutex<Vec<(&'static str, Batch)>>>;

/// Any 36 seeds in a row have each row with and without ELR, and with power cuts of all nodes, of one, and of none.
pub(crate) async fn run(cluster: Arc<Cluster>, seed: u64) {
    let (row, has_elr) = (ROWS[seed as usize % 6], (seed / 6).is_multiple_of(2));
    let unpowered = [&NODES[..], &[rand::random_range(1..=3)], &[]][seed as usize / 12 % 3].to_vec();
    tracing::info!("{row:?}, ELR: {has_elr}, power cuts: {unpowered:?}");
    let ledger = Ledger::default();
    let producers = begin(&cluster, has_elr, &ledger).await;

    let earlier = if row == Row::OneStoppedEarlier { Some(cluster.stop(3).await) } else { None };
    sleep(up_to(Duration::from_secs(3))).await;
    let mut down = Vec::from(NODES.map(|id| Trouble::Down(id).begin()));
    go_down(&cluster, row, &unpowered).await;
    drop((producers, earlier));

    // Only a replica that had left the ISR may be passed over. A synced topic may lose nothing.
    let acknowledged = ledger.lock().clone();
    let complete = if row == Row::OneStoppedEarlier { &NODES[..2] } else { &NODES };
    let (promised, mut others): (Vec<_>, Vec<_>) =
        acknowledged.into_iter().partition(|it| it.0 == SYNCED || complete.iter().any(|id| has(&cluster, *id, it)));
    others.retain(|it| has(&cluster, 3, it));

    let absent = down.pop_if(|_| matches!(row, Row::TwoReturn | Row::OneStoppedEarlier | Row::StopTwoReturn));
    down.shuffle(&mut rand::rng());
    for node in down {
        drop(node);
        sleep(up_to(Duration::from_secs(4))).await;
    }
    if absent.is_some() {
        sleep(cluster.world.patience() * 3 / 2).await;
        check_waiting(&cluster, row, !unpowered.is_empty());
    }

    drop(absent);
    for id in NODES {
        cluster.until_whole(id).await;
        for batch in &promised {
            assert!(has(&cluster, id, batch), "{row:?}: node {id} lacks the acknowledged {batch:?}");
        }
    }
    for batch in &others {
        let is_kept = has(&cluster, 3, batch) || stored::lies_aside(&cluster, &batch.1);
        assert!(is_kept, "{row:?}: the last copy of {batch:?} was removed");
    }
    let mut history = cluster.history.lock();
    (history.faults, history.other_writes) = (1, promised.len() + others.len());
}

/// Returns the producers, once each has written and all replicas are in sync.
async fn begin(cluster: &Cluster, has_elr: bool, ledger: &Ledger) -> JoinSet<()> {
    for id in NODES {
        cluster.until_whole(id).await;
    }
    let off = FeatureUpdateKey::default().with_feature(ELIGIBLE_LEADER_REPLICAS_VERSION.into()).with_upgrade_type(2);
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![off]);
    while cluster.image().is_none_or(|image| image.features.elr_enabled() != has_elr) {
        _ = produce::client(3).ask_any::<UpdateFeaturesResponse>(ApiKey::UpdateFeatures, 1, &request).await;
    }

    let mut producers = JoinSet::new();
    for (topic, configs) in TOPICS {
        Client::new(3, topic).create_topic(PARTITIONS, configs).await;
        for partition in 0..PARTITIONS {
            producers.spawn(write(topic, partition, Arc::clone(ledger)));
            while !ledger.lock().iter().any(|(name, batch)| (*name, batch.partition) == (topic, partition)) {
                sleep(LOOK_AGAIN).await;
            }
        }
    }
    sleep(Duration::from_secs(1)).await;
    producers
}

async fn write(topic: &'static str, partition: i32, ledger: Ledger) {
    let mut client = Client::new(3, topic);
    loop {
        let batch = plain::batch();
        let crc = BatchHeader::parse(&batch).expect("a client has built it").crc;
        let offset = produce::append(&mut client, partition, Acks::All, None, batch).await.expect("a valid batch");
        ledger.lock().extend(offset.map(|offset| (topic, Batch { partition, offset, crc })));
        sleep(up_to(Duration::from_millis(600))).await;
    }
}

async fn go_down(cluster: &Cluster, row: Row, unpowered: &[i32]) {
    if matches!(row, Row::StopAllReturn | Row::StopTwoReturn) {
        for machine in &cluster.machines {
            machine.terminate();
        }
        while cluster.machines.iter().any(|machine| machine.is_running()) {
            sleep(LOOK_AGAIN).await;
        }
    }
    for id in NODES {
        cluster.machine(id).crash(if unpowered.contains(&id) { Crash::Power(rand::random()) } else { Crash::Process });
    }
    if row == Row::NewDisk {
        cluster.machine(3).replace_disk();
    }
}

/// Checks which partitions wait for node 3.
fn check_waiting(cluster: &Cluster, row: Row, has_power_cuts: bool) {
    let image = cluster.image().expect("two nodes serve");
    for (topic, index) in TOPICS.into_iter().flat_map(|(topic, _)| (0..PARTITIONS).map(move |index| (topic, index))) {
        let partition = image.topics.partition(topic, index).expect("it was created");
        let end = |id| cluster.replica(id, topic, index).map(|it| it.reader().log_end_offset());
        let is_sound = |id: &i32| {
            cluster.replica(*id, topic, index).is_some_and(|it| !it.with_log_blocking(|log| log.was_corrupt()))
        };
        let witnesses = if has_power_cuts { [1, 2].into_iter().filter(is_sound).count() } else { 2 };
        let is_right = match row {
            Row::TwoReturn => partition.has_leader() == (topic == SYNCED && witnesses > 0),
            _ if partition.has_leader() => true,
            // A log that is known to lack committed records is no witness.
            Row::OneStoppedEarlier if topic != SYNCED => witnesses < 2 || (has_power_cuts && end(1) != end(2)),
            Row::OneStoppedEarlier => witnesses == 0,
            // Node 3 was the last in the ISR.
            _ => NODES.map(|id| partition.counts_on(id)) == [false, false, true],
        };
        assert!(is_right, "{row:?}: wrong election without node 3 in {topic}-{index}: {partition:?}");
    }
}

fn has(cluster: &Cluster, id: i32, (topic, batch): &(&str, Batch)) -> bool {
    stored::log(&cluster.machine(id).disk(), topic, batch.partition).contains(batch)
}
