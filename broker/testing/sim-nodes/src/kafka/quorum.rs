//! The metadata log of Kafka's controllers, its leader, and the brokers' sessions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerRegistrationResponse;
use milena_metadata::decide::{LogReports, formatted_records};
use milena_metadata::image::{ELIGIBLE_LEADER_REPLICAS_VERSION, MILENA_VERSION};
use milena_metadata::record::FeatureLevelRecord;
use milena_metadata::{Context, Decision, MetadataImage, Operation, Record, Response};
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::records::BatchBuilder;
use parking_lot::Mutex;

use super::{CONTROLLERS, rules, runs};
use crate::process;
use crate::world::{Kind, World, nearly};

/// `broker.session.timeout.ms`
const SESSION: Duration = Duration::from_secs(9);
/// `metadata.max.idle.interval.ms`
const IDLE: Duration = Duration::from_millis(500);
/// Until the other controllers replace a silent leader.
const ELECTION: Duration = Duration::from_millis(2_500);
/// A snapshot replaces the log when it has so many committed batches, so brokers that lag need one too.
const SNAPSHOT_BATCHES: usize = 40;

/// One batch of the log.
struct Entry {
    bytes: Bytes,
    /// The metadata after it.
    image: Arc<MetadataImage>,
    commits_at: Duration,
}

/// The state of all three controllers.
pub(super) struct Quorum {
    pub(super) world: Arc<World>,
    pub(super) leader: i32,
    pub(super) epoch: i32,
    /// The metadata before the log, and the file that holds it.
    pub(super) snapshot: (Arc<MetadataImage>, Bytes),
    log: Vec<Entry>,
    /// So many of the first entries are committed.
    committed: usize,
    /// When the leader has last run.
    led_at: Duration,
    written_at: Duration,
    /// When the leader has last heard each broker.
    sessions: BTreeMap<i32, Duration>,
    static_config: BTreeMap<String, String>,
}

impl Quorum {
    pub(super) fn start(world: Arc<World>) -> Arc<Mutex<Self>> {
        let settings = [("default.replication.factor", "3"), ("min.insync.replicas", "2")];
        let static_config = settings.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let off = FeatureLevelRecord { name: ELIGIBLE_LEADER_REPLICAS_VERSION.into(), feature_level: 0 };
        let off = world.has(Kind::OldKafka).then_some(Record::FeatureLevel(off));
        let mut first = formatted_records(&static_config, off.as_slice());
        // Kafka does not know Milena's own records.
        first.retain(|record| match record {
            Record::FeatureLevel(feature) => &*feature.name != MILENA_VERSION,
            other => *other != Record::MinIsrFromFile,
        });

        let mut quorum = Self {
            world,
            leader: CONTROLLERS[0],
            epoch: 1,
            snapshot: (Arc::new(MetadataImage::empty()), Bytes::new()),
            log: Vec::new(),
            committed: 0,
            led_at: Duration::ZERO,
            written_at: Duration::ZERO,
            sessions: BTreeMap::new(),
            static_config,
        };
        quorum.append(&first);
        Arc::new(Mutex::new(quorum))
    }

    /// The metadata with all records, committed or not.
    pub(super) fn newest(&self) -> &Arc<MetadataImage> {
        self.image_after(self.log.len())
    }

    fn image_after(&self, entries: usize) -> &Arc<MetadataImage> {
        self.log[..entries].last().map_or(&self.snapshot.0, |entry| &entry.image)
    }

    /// -1 until the leader has committed a record of its own epoch.
    pub(super) fn high_watermark(&self) -> i64 {
        let image = self.image_after(self.committed);
        if image.epoch == self.epoch { image.offset + 1 } else { -1 }
    }

    /// The batches from `offset` on: at least one, and no more than `max_bytes` otherwise.
    pub(super) fn read(&self, offset: i64, max_bytes: usize) -> Bytes {
        let mut bytes = Vec::new();
        for entry in self.log.iter().filter(|entry| entry.image.offset >= offset) {
            if !bytes.is_empty() && bytes.len() + entry.bytes.len() > max_bytes {
                break;
            }
            bytes.extend_from_slice(&entry.bytes);
        }
        bytes.into()
    }

    /// Does what is due: an election, commits, the end of sessions, a snapshot.
    pub(super) fn step(&mut self, now: Duration) {
        if !runs(self.leader) {
            if now > self.led_at + ELECTION {
                self.elect(now);
            }
            return;
        }

        self.led_at = now;
        self.committed += self.log[self.committed..].iter().take_while(|entry| entry.commits_at <= now).count();
        for (id, _) in self.sessions.extract_if(.., |_, heard_at| now > *heard_at + SESSION).collect::<Vec<_>>() {
            if self.newest().brokers.is_unfenced(id) {
                tracing::info!("KAFKA fences broker {id}");
                self.append(&rules::fence(self.newest(), id));
            }
        }
        if now > self.written_at + IDLE {
            self.append(&[Record::NoOp]);
        }
        if self.committed >= SNAPSHOT_BATCHES {
            self.take_snapshot();
        }
    }

    /// The next leader has only some of the uncommitted records, and gives each unfenced broker a new session.
    fn elect(&mut self, now: Duration) {
        let Some(leader) = CONTROLLERS.into_iter().find(|id| runs(*id)) else { return };
        (self.leader, self.epoch) = (leader, self.epoch + 1);
        self.log.truncate(rand::random_range(self.committed..=self.log.len()));
        self.sessions = self.newest().brokers.alive().map(|broker| (broker.id, now)).collect();
        tracing::info!("KAFKA controller {leader} leads in epoch {} after offset {}", self.epoch, self.newest().offset);
        self.append(&[Record::NoOp]);
    }

    fn take_snapshot(&mut self) {
        let image = Arc::clone(self.image_after(self.committed));
        let records = image.records();
        let mut footer = BatchBuilder::new().base_offset(records.len() as i64).control(true);
        footer.append(0, Some(&ControlRecordType::SnapshotFooter.key()), Some(&[0; 3]), []);
        let file = [batch(0, image.epoch, &records), footer.build().expect("nothing is compressed").freeze()].concat();

        self.snapshot = (image, file.into());
        self.log.drain(..std::mem::take(&mut self.committed));
    }

    fn append(&mut self, records: &[Record]) {
        if records.is_empty() {
            return;
        }
        let (before, now) = (self.newest(), process::now());
        let (image, _) = before.apply(records, before.offset + records.len() as i64, self.epoch);
        let bytes = batch(before.offset + 1, self.epoch, records);
        let commits_at = now + nearly(self.world.round_trip_max + self.world.sync_max);
        self.log.push(Entry { bytes, image: Arc::new(image), commits_at });
        self.written_at = now;
    }

    /// Decides an operation, and appends its records. The response must wait until they are committed.
    pub(super) fn decide(&mut self, mut operation: Operation) -> Response {
        let image = Arc::clone(self.newest());
        match &mut operation {
            Operation::RegisterBroker { request, .. } => {
                // Unlike Milena's controller, it keeps the session of a broker that has stopped in order.
                let is_other = image
                    .brokers
                    .get(request.broker_id.0)
                    .is_some_and(|it| it.incarnation_id != request.incarnation_id);
                if is_other && self.sessions.contains_key(&request.broker_id.0) {
                    let code = ResponseError::DuplicateBrokerRegistration.code();
                    return Response::RegisterBroker(BrokerRegistrationResponse::default().with_error_code(code));
                }
                if self.world.has(Kind::KafkaSessions) {
                    request.features.retain(|feature| !feature.name.starts_with("milena."));
                }
            }
            Operation::BrokerHeartbeat { request, .. }
                if image.brokers.get(request.broker_id.0).is_some_and(|it| it.epoch == request.broker_epoch) =>
            {
                self.sessions.insert(request.broker_id.0, process::now());
            }
            _ => {}
        }

        let context = Context {
            image: &image,
            now: process::wall_clock_ms(),
            next_offset: image.offset + 1,
            node_id: self.leader,
            controllers: &CONTROLLERS,
            voters: &CONTROLLERS,
            static_config: &self.static_config,
            seed: rand::random(),
            kraft_version: 0,
            kraft_refusal: None,
            controller_versions: &[],
            log_reports: &LogReports::default(),
        };
        let Decision { records, response } = rules::decide(&context, operation);
        self.append(&records);
        response
    }
}

fn batch(base_offset: i64, epoch: i32, records: &[Record]) -> Bytes {
    let mut batch = BatchBuilder::new().base_offset(base_offset).leader_epoch(epoch);
    for record in records {
        batch.append(0, None, Some(&record.encode()), []);
    }
    batch.build().expect("nothing is compressed").freeze()
}
