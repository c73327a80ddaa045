//! A share consumer. While the trouble lasts it also releases, rejects and keeps records, falls silent, leaves and dies.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, GroupId, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchedPartition, FetchedTopic, ForgottenTopic, RequestedPartition, RequestedTopic,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use milena_protocol::record_batch::batches;
use milena_protocol::records::records;
use rand::seq::IteratorRandom;
use tokio::time::sleep;
use uuid::Uuid;

use super::ledger::{Content, Exchange, Place};
use super::{Group, lock_duration};
use crate::client::{Client, Coordinator};
use crate::world::up_to;
use crate::{faults, process, store};

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
/// The epoch that ends a session or a membership.
const FINAL_EPOCH: i32 = -1;
const VERSION: i16 = 2;
/// Each record at a multiple of this offset is always released, and so reaches the delivery limit.
const POISON_EVERY: i64 = 61;
const PAUSE_MS_MAX: u64 = 60;
const WAIT_MS: i32 = 300;

/// The type of acknowledgement for each offset.
type Acknowledgements = BTreeMap<Place, i8>;

struct Member<'a> {
    group: &'a Group,
    id: String,
    /// As in Java, heartbeats have a connection of their own.
    heartbeats: Client,
    fetches: Client,
    epoch: i32,
    next_heartbeat: Duration,
    topic_id: Uuid,
    partitions: BTreeSet<i32>,
    /// By broker.
    sessions: BTreeMap<i32, Session>,
}

#[derive(Default)]
struct Session {
    number: u64,
    epoch: i32,
    partitions: BTreeSet<i32>,
    /// The acquired offsets, and whether each has a record.
    held: BTreeMap<Place, bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Fetch,
    Acknowledge,
    Close,
}

/// One member after the other. It never returns.
pub(super) async fn run(group: &Group) {
    loop {
        let member = Member {
            group,
            id: format!("member-{:08x}", rand::random::<u32>()),
            heartbeats: group.client(),
            fetches: group.client(),
            epoch: 0,
            next_heartbeat: Duration::ZERO,
            topic_id: Uuid::nil(),
            partitions: BTreeSet::new(),
            sessions: BTreeMap::new(),
        };
        member.live().await;
    }
}

impl Member<'_> {
    fn is_calm(&self) -> bool {
        self.group.cluster.trouble_left().is_zero()
    }

    async fn live(mut self) {
        let world = &self.group.cluster.world;
        loop {
            if process::now() >= self.next_heartbeat {
                self.heartbeat().await;
            }
            let Some(&partition) = self.partitions.iter().choose(&mut rand::rng()) else {
                sleep(Duration::from_millis(200)).await;
                continue;
            };
            let Some(broker) = self.fetches.leader(partition) else {
                self.fetches.find_leaders(partition).await;
                continue;
            };

            self.call(broker, Step::Fetch).await;
            if self.is_calm() {
                self.call(broker, Step::Acknowledge).await;
                continue;
            }
            sleep(world.client_pause(PAUSE_MS_MAX)).await;
            let holds_records = self.sessions.get(&broker).is_some_and(|session| session.held.len() > 2);
            if holds_records && rand::random_ratio(1, 10) && faults::isolate_once(&self.group.cluster, broker) {
                self.call(broker, Step::Acknowledge).await;
            }
            match rand::random_range(0..100) {
                0 => return tracing::info!("{} dies", self.id),
                1 => return self.leave().await,
                2 => sleep(up_to(lock_duration(world) * 3)).await,
                3..15 => self.call(broker, Step::Close).await,
                15..70 => self.call(broker, Step::Acknowledge).await,
                // The next fetch from this broker has the acknowledgements.
                _ => {}
            }
        }
    }

    async fn leave(mut self) {
        for broker in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.call(broker, Step::Close).await;
        }
        self.epoch = FINAL_EPOCH;
        self.heartbeat().await;
    }

    async fn heartbeat(&mut self) {
        let name = self.group.name;
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(name.into()))
            .with_member_id(StrBytes::from_string(self.id.clone()))
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(Some(vec![self.heartbeats.topic_name()]));
        let answer =
            self.heartbeats.ask_coordinator(Coordinator::Group, name, ApiKey::ShareGroupHeartbeat, 1, &request);
        let Some(answer): Option<ShareGroupHeartbeatResponse> = answer.await else { return };
        match ResponseError::try_from_code(answer.error_code) {
            None => {}
            Some(
                ResponseError::UnknownMemberId | ResponseError::FencedMemberEpoch | ResponseError::GroupIdNotFound,
            ) => {
                self.epoch = 0;
                self.partitions.clear();
                return self.heartbeats.sent_away().await;
            }
            Some(error) if error.is_retriable() => return self.heartbeats.sent_away().await,
            Some(error) => panic!("the heartbeat of a share consumer is refused: {error}: {answer:?}"),
        }

        self.epoch = answer.member_epoch;
        self.next_heartbeat = process::now() + Duration::from_millis(answer.heartbeat_interval_ms.max(0) as u64);
        let Some(assignment) = answer.assignment else { return };
        // Some members keep their former partitions, so that several compete for each.
        if self.is_calm() || rand::random_ratio(1, 3) {
            self.partitions.clear();
        }
        for topic in assignment.topic_partitions {
            self.topic_id = topic.topic_id;
            self.partitions.extend(topic.partitions);
        }
    }

    /// Sends one request of a session, and tells the ledger what came of it.
    async fn call(&mut self, broker: i32, step: Step) {
        let is_led = |partition: &i32| self.fetches.leader(*partition) == Some(broker);
        let wanted: BTreeSet<i32> = self.partitions.iter().copied().filter(is_led).collect();
        let mut session = match self.sessions.remove(&broker) {
            Some(session) if step == Step::Acknowledge && session.held.is_empty() => {
                self.sessions.insert(broker, session);
                return;
            }
            Some(session) => session,
            None if step == Step::Fetch => Session { number: rand::random(), ..Session::default() },
            None => return,
        };
        let acknowledgements = self.decide(&mut session);
        let fetched = if step == Step::Fetch { wanted } else { BTreeSet::new() };

        let (group, sent) = (self.group, process::now());
        let leader_epoch = |partition| group.cluster.replica(broker, group.name, partition)?.leader_epoch();
        let before: Vec<_> =
            (0..group.partitions).map(|it| (leader_epoch(it), group.ledger.lock().start_offset(it))).collect();
        let answer = self.send(broker, step, &session, &fetched, &acknowledgements).await;
        let exchange = |partition: i32| {
            let leader_epoch = before[partition as usize].0.filter(|epoch| leader_epoch(partition) == Some(*epoch));
            Exchange { session: session.number, sent, leader_epoch }
        };

        let rows = match answer {
            Ok(answer) if answer.error_code == 0 => answer.responses.into_iter().flat_map(|topic| topic.partitions),
            Ok(answer) => return self.on_error(answer.error_code).await,
            Err(error) => {
                tracing::info!("{}: no answer to {step:?} from broker {broker}: {error}", self.id);
                for (place, _) in acknowledgements.iter().filter(|(_, kind)| is_decision(**kind)) {
                    group.ledger.lock().on_decision(*place, None);
                }
                // The fetch of a session reads all its partitions.
                for partition in fetched.into_iter().filter(|_| error.kind() != io::ErrorKind::ConnectionRefused) {
                    let replicas =
                        (1..=group.cluster.world.brokers).map(|id| group.cluster.replica(id, group.name, partition));
                    let end = replicas.flatten().map(|replica| replica.reader().log_end_offset()).max();
                    let offsets = before[partition as usize].1..end.unwrap_or(i64::MAX);
                    group.ledger.lock().on_unanswered_fetch(partition, offsets);
                }
                return self.fetches.sent_away().await;
            }
        };

        group.ledger.lock().on_session_alive(session.number, sent);
        let mut codes = Vec::new();
        for row in rows {
            let exchange = exchange(row.partition_index);
            self.note_acknowledgements(&row, &acknowledgements, exchange);
            self.note_records(&row, &mut session.held, exchange);
            codes.extend([row.error_code, row.acknowledge_error_code].into_iter().filter(|code| *code != 0));
        }
        if step == Step::Fetch {
            session.partitions = fetched;
        }
        if step != Step::Close {
            session.epoch += 1;
            self.sessions.insert(broker, session);
        }
        for code in codes {
            self.on_error(code).await;
        }
    }

    async fn on_error(&mut self, code: i16) {
        let error = ResponseError::try_from_code(code).expect("it is an error");
        tracing::info!("{}: {error}", self.id);
        match error {
            // A lock or a window has ended.
            ResponseError::InvalidRecordState | ResponseError::InvalidRequest => {}
            ResponseError::UnknownServerError if store::has_failed_lately() => self.fetches.sent_away().await,
            error if error.is_retriable() => self.fetches.sent_away().await,
            error => panic!("a share consumer of {} is refused: {error}", self.group.name),
        }
    }

    /// Takes the records that the member acknowledges now out of the session.
    fn decide(&self, session: &mut Session) -> Acknowledgements {
        let mut acknowledgements = Acknowledgements::new();
        let keeps_some = !self.is_calm() && rand::random_ratio(1, 3);
        for (place, has_record) in session.held.extract_if(.., |_, _| !(keeps_some && rand::random())) {
            let kind = match rand::random_range(0..20) {
                _ if !has_record => GAP,
                _ if place.1 % POISON_EVERY == 0 => RELEASE,
                0 | 1 if !self.is_calm() => RELEASE,
                2 => REJECT,
                _ => ACCEPT,
            };
            if has_record {
                self.group.ledger.lock().on_giving_back(place, session.number);
            }
            acknowledgements.insert(place, kind);
        }
        acknowledgements
    }

    /// Returns the answer to a ShareAcknowledge as that of a fetch without records.
    async fn send(
        &mut self,
        broker: i32,
        step: Step,
        session: &Session,
        fetched: &BTreeSet<i32>,
        acknowledgements: &Acknowledgements,
    ) -> io::Result<ShareFetchResponse> {
        let (group_id, member_id) = (Some(Arc::from(self.group.name)), Some(Arc::from(&*self.id)));
        let topics = vec![RequestedTopic { topic_id: self.topic_id, partitions: rows(fetched, acknowledgements) }];
        let share_session_epoch = if step == Step::Close { FINAL_EPOCH } else { session.epoch };
        if step == Step::Fetch {
            let named = session.partitions.iter().chain(acknowledgements.keys().map(|(partition, _)| partition));
            let forgotten: BTreeSet<i32> = named.copied().filter(|partition| !fetched.contains(partition)).collect();
            let request = ShareFetchRequest {
                group_id,
                member_id,
                share_session_epoch,
                max_wait_ms: WAIT_MS,
                min_bytes: 1,
                max_records: if self.is_calm() { 500 } else { rand::random_range(1..60) },
                batch_size: rand::random_range(1..20),
                share_acquire_mode: rand::random_range(0..=1),
                topics,
                forgotten_topics_data: vec![ForgottenTopic {
                    topic_id: self.topic_id,
                    partitions: Vec::from_iter(forgotten),
                }],
                ..ShareFetchRequest::default()
            };
            return self.fetches.call(broker, ApiKey::ShareFetch, VERSION, &request).await;
        }

        let request = ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, is_renew_ack: false, topics };
        let answer: ShareAcknowledgeResponse =
            self.fetches.call(broker, ApiKey::ShareAcknowledge, VERSION, &request).await?;
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|row| FetchedPartition {
            partition_index: row.partition_index,
            acknowledge_error_code: row.error_code,
            ..FetchedPartition::default()
        });
        let responses = vec![FetchedTopic { topic_id: self.topic_id, partitions: partitions.collect() }];
        Ok(ShareFetchResponse { error_code: answer.error_code, responses, ..ShareFetchResponse::default() })
    }

    fn note_acknowledgements(&self, row: &FetchedPartition, acknowledgements: &Acknowledgements, exchange: Exchange) {
        let confirmed_in = match ResponseError::try_from_code(row.acknowledge_error_code) {
            None => exchange.leader_epoch,
            Some(ResponseError::InvalidRecordState | ResponseError::InvalidRequest) => return,
            Some(_) => None,
        };
        for (place, kind) in acknowledgements {
            if place.0 == row.partition_index && is_decision(*kind) {
                self.group.ledger.lock().on_decision(*place, confirmed_in);
            }
        }
    }

    fn note_records(&self, row: &FetchedPartition, held: &mut BTreeMap<Place, bool>, exchange: Exchange) {
        let mut contents = contents(&row.records.in_memory().expect("they came over the network"));
        for range in &row.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let (place, content) = ((row.partition_index, offset), contents.remove(&offset));
                held.insert(place, content.is_some());
                if let Some(content) = content {
                    self.group.ledger.lock().on_delivery(place, content, range.delivery_count, exchange);
                }
            }
        }
    }
}

fn is_decision(kind: i8) -> bool {
    matches!(kind, ACCEPT | REJECT)
}

/// The partitions of a request. Adjacent offsets form one batch.
fn rows(fetched: &BTreeSet<i32>, acknowledgements: &Acknowledgements) -> Vec<RequestedPartition> {
    let mut rows: BTreeMap<i32, Vec<AcknowledgementBatch>> = fetched.iter().map(|index| (*index, Vec::new())).collect();
    for (&(partition, offset), &kind) in acknowledgements {
        let batches = rows.entry(partition).or_default();
        match batches.last_mut().filter(|batch| batch.last_offset + 1 == offset) {
            Some(batch) => {
                batch.last_offset = offset;
                batch.acknowledge_types.push(kind);
            }
            None => batches.push(AcknowledgementBatch {
                first_offset: offset,
                last_offset: offset,
                acknowledge_types: vec![kind],
            }),
        }
    }
    let row =
        |(partition_index, acknowledgement_batches)| RequestedPartition { partition_index, acknowledgement_batches };
    rows.into_iter().map(row).collect()
}

/// The records in these batches by their offsets, without markers.
fn contents(bytes: &[u8]) -> BTreeMap<i64, Content> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut contents = BTreeMap::new();
    for batch in batches(bytes) {
        let batch = batch.expect("a whole batch");
        let header = batch.header();
        assert!(batch.crc_is_valid(), "a share consumer gets a damaged batch at offset {}", header.base_offset);
        for record in records(batch.record_bytes(), header.records_count).filter(|_| !header.attributes.is_control()) {
            let record = record.expect("a record");
            let content = (text(record.key.unwrap_or_default()), record.value.map(text));
            contents.insert(header.base_offset + i64::from(record.offset_delta), content);
        }
    }
    contents
}
