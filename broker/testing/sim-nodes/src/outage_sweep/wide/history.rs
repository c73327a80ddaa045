//! Writes the logs of all cases through the running cluster, checks them, and damages them.
//!
//! A panic here says "the setup fails": the case was not reached, so nothing is known about the recovery.

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{ApiKey, DeleteRecordsRequest, DeleteRecordsResponse};
use milena_protocol::TopicPartition;
use milena_protocol::records::BatchBuilder;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Sweep;
use super::cases::{BEGIN, Case, LAGGARD, MARKER, MISSED, Past, Policy, Shape, TOPICS, plain_record};
use super::producer::{ELSEWHERE, Producer};
use crate::client::Client;
use crate::cluster::LOOK_AGAIN;
use crate::outage_sweep::cases::BROKERS;
use crate::outage_sweep::script::{self, LOG_DIR, Record};
use crate::outage_sweep::{CHECKPOINT_TIME, clients, registration};
use crate::produce::Acks;
use crate::trouble::Trouble;
use crate::{files, process, volume};

/// Twice `segment.ms`. The timestamps of the records roll the segments.
const ROLL_MS: i64 = 600_000;
/// The key of the laggard's record in the later epoch.
pub(super) const UNCOMMITTED: &str = "uncommitted";

impl Sweep {
    /// Brings all cases into their state just before the outage. Returns the transactional producers.
    pub(super) async fn write_history(&mut self) -> Vec<Producer> {
        self.create_topics().await;
        for offset in 0..BEGIN {
            self.append_plain(1, offset).await;
        }
        self.until_copied(&BROKERS, |_| BEGIN).await;

        self.append_plain(1, BEGIN).await;
        let mut beginning = JoinSet::new();
        for case in &self.cases {
            if let Some(transaction) = case.transaction {
                beginning.spawn(Producer::begin(*case, transaction));
            }
        }
        let producers = self.join(beginning).await;
        self.until_copied(&BROKERS, |_| MISSED).await;

        match self.setting.past {
            Past::InSync => self.append_missed().await,
            Past::Lagging => {
                self.kill(LAGGARD);
                self.until_in_sync().await;
                self.append_missed().await;
            }
            Past::LaterEpoch => self.leave_tail_in_later_epoch().await,
        }

        let mut finishing = JoinSet::new();
        for producer in producers {
            finishing.spawn(producer.finish());
        }
        let producers = self.join(finishing).await;

        let in_sync = self.setting.in_sync();
        self.until_copied(&in_sync, |_| MARKER + 1).await;
        self.append_plain(self.setting.leader(), MARKER + 1).await;
        self.until_copied(&in_sync, Case::end).await;
        self.until("all records are committed", |case| self.is_committed(case)).await;

        self.delete_records().await;
        self.until("the closed segments are uploaded", |case| self.is_uploaded(case)).await;
        sleep(CHECKPOINT_TIME * 2).await;
        self.until_in_sync().await;
        producers
    }

    /// Checks the files of all replicas, and gives them their shape. All brokers are down.
    pub(super) fn damage_logs(&self) {
        for case in &self.cases {
            for id in BROKERS {
                self.check_log(case, id);
                if case.is_victim(id) {
                    self.damage_log(case, id);
                }
            }
        }
    }

    async fn create_topics(&self) {
        for id in BROKERS {
            self.cluster.until_whole(id).await;
        }
        Client::new(3, ELSEWHERE).create_topic_on(1, &BROKERS, &[]).await;
        for topic in TOPICS {
            let configs = [
                ("cleanup.policy", if topic.policy == Policy::Compact { "compact" } else { "delete" }),
                ("remote.storage.enable", if topic.policy == Policy::Tiered { "true" } else { "false" }),
                ("flush.messages", if topic.is_synced { "1" } else { "1000000" }),
                ("segment.ms", "300000"),
            ];
            let partitions = self.cases.iter().filter(|case| case.topic == topic).count() as i32;
            if partitions > 0 {
                Client::new(3, topic.name).create_topic_on(partitions, &BROKERS, &configs).await;
            }
        }
        self.until_leading(1).await;
    }

    /// Leader 1 copies records to broker 3 only, and dies. The laggard leads, appends another record, and dies. Broker 3 leads,
    /// and commits the first records when broker 1 has rejoined.
    async fn leave_tail_in_later_epoch(&mut self) {
        let from_first_leader = Trouble::Held(1, LAGGARD).begin();
        self.append_missed().await;
        self.until_copied(&[3], |case| if case.transaction.is_some() { MARKER } else { MARKER + 1 }).await;

        // Broker 3 would truncate its log at the laggard's first response.
        let from_laggard = Trouble::Held(LAGGARD, 3).begin();
        self.kill(1);
        self.until_leading(LAGGARD).await;
        let names = self.cases.iter().map(Case::name).collect();
        self.append(LAGGARD, names, MISSED, &Record::with_key(UNCOMMITTED)).await;

        self.kill(LAGGARD);
        self.until_leading(3).await;
        drop((from_first_leader, from_laggard));
        self.start(&[1]).await;
        self.until_in_sync().await;
    }

    /// Appends the plain records up to the marker's offset on broker 1.
    async fn append_missed(&mut self) {
        for offset in MISSED..=MARKER {
            self.append_plain(1, offset).await;
        }
    }

    /// Appends to the partitions that have a plain record at this offset.
    async fn append_plain(&mut self, leader: i32, offset: i64) {
        let record = plain_record(offset);
        let mut names = Vec::new();
        for case in &self.cases {
            if offset < case.end() && case.record(offset) == record {
                names.push(case.name());
            }
        }
        self.append(leader, names, offset, &record).await;
    }

    /// With `acks=1`, an error means that nothing was appended. So a retry makes no duplicate.
    async fn append(&mut self, leader: i32, mut names: Vec<TopicPartition>, offset: i64, record: &Record) {
        let shift_ms = match offset {
            ..BEGIN => -ROLL_MS,
            BEGIN..=MARKER => 0,
            _ => ROLL_MS,
        };
        let batch = record.build(BatchBuilder::new(), process::wall_clock_ms() + shift_ms);

        let deadline = process::now() + self.cluster.world.patience();
        while !names.is_empty() {
            let offsets = clients::write(&mut self.client, leader, &names, Acks::Leader, &batch).await;
            let mut rejected = Vec::new();
            for (name, written) in names.into_iter().zip(offsets) {
                match written {
                    Some(written) => assert_eq!(written, offset, "the setup fails: {name} has another log end"),
                    None => rejected.push(name),
                }
            }

            names = rejected;
            if !names.is_empty() {
                assert!(process::now() < deadline, "the setup fails: broker {leader} rejects {record:?} in {names:?}");
                sleep(LOOK_AGAIN).await;
            }
        }
    }

    async fn delete_records(&mut self) {
        let leader = self.setting.leader();
        for case in &self.cases {
            if case.shape != Shape::Emptied {
                continue;
            }
            let row = DeleteRecordsPartition::default().with_partition_index(case.index).with_offset(case.end());
            let topic = DeleteRecordsTopic::default().with_name(clients::topic_name(&case.name()));
            let request = DeleteRecordsRequest::default()
                .with_topics(vec![topic.with_partitions(vec![row])])
                .with_timeout_ms(4_000);
            let response = self.client.call::<DeleteRecordsResponse>(leader, ApiKey::DeleteRecords, 2, &request).await;
            let code = response.ok().map(|response| response.topics[0].partitions[0].error_code);
            assert_eq!(code, Some(0), "the setup fails to delete the records of {case}");
        }
        self.until("all records are deleted", |case| case.shape != Shape::Emptied || self.is_emptied(case)).await;
    }

    async fn join(&self, tasks: JoinSet<Producer>) -> Vec<Producer> {
        let joined = timeout(self.cluster.world.patience(), tasks.join_all()).await;
        joined.expect("the setup fails: a transactional producer gets no response")
    }

    async fn until_leading(&self, broker: i32) {
        let leads = |case: &Case| self.replica(broker, case).is_some_and(|it| it.leader_epoch().is_some());
        self.until(&format!("broker {broker} leads"), leads).await;
    }

    /// Waits for the leader and the ISR that the setting names.
    async fn until_in_sync(&self) {
        let is_reached = |case: &Case| {
            let partition = registration(&self.cluster, &case.name());
            partition.leader == self.setting.leader()
                && BROKERS.into_iter().all(|id| partition.isr.contains(&id) == self.setting.was_in_sync(id))
        };
        self.until("the leader and the ISR are those of the setting", is_reached).await;
    }

    /// Waits until the logs on these brokers have reached an offset.
    async fn until_copied(&self, brokers: &[i32], end: fn(&Case) -> i64) {
        let is_copied = |case: &Case| {
            brokers.iter().all(|id| self.replica(*id, case).is_some_and(|it| it.reader().log_end_offset() >= end(case)))
        };
        self.until(&format!("the brokers {brokers:?} have the records"), is_copied).await;
    }

    async fn until(&self, what: &str, holds: impl Fn(&Case) -> bool) {
        let deadline = process::now() + self.cluster.world.patience();
        for case in &self.cases {
            while !holds(case) {
                assert!(process::now() < deadline, "the setup fails: {case} waits in vain until {what}");
                sleep(LOOK_AGAIN).await;
            }
        }
    }

    fn is_committed(&self, case: &Case) -> bool {
        let has_committed = |id| self.replica(id, case).is_some_and(|it| it.last_stable_offset() == case.end());
        self.setting.in_sync().into_iter().all(has_committed)
    }

    fn is_emptied(&self, case: &Case) -> bool {
        let has_deleted = |id| self.replica(id, case).is_some_and(|it| it.log_start_offset() == case.end());
        self.setting.in_sync().into_iter().all(has_deleted)
    }

    fn is_uploaded(&self, case: &Case) -> bool {
        let tier = self.replica(self.setting.leader(), case).and_then(|it| it.tier());
        tier.map_or(0, |tier| tier.end()) >= case.tier_end()
    }

    fn check_log(&self, case: &Case, broker: i32) {
        let is_in_sync = self.setting.was_in_sync(broker);
        if is_in_sync && case.shape == Shape::Emptied {
            return;
        }

        let end = if is_in_sync { case.end() } else { MISSED };
        let mut expected: Vec<_> = (0..end).map(|offset| (offset, case.record(offset))).collect();
        if !is_in_sync && self.setting.past == Past::LaterEpoch {
            expected.push((MISSED, Record::with_key(UNCOMMITTED)));
        }

        let disk = self.cluster.machine(broker).disk();
        let mut found = Vec::new();
        for (_, segment) in files::segments(&disk, case.topic.name, case.index) {
            assert!(segment.starts_with(LOG_DIR), "the setup fails: {case} is in another log dir");
            found.extend(script::parse(&disk.bytes(&segment).expect("it was listed")));
        }
        assert_eq!(found, expected, "the setup fails: broker {broker} has another log of {case}");
    }

    fn damage_log(&self, case: &Case, broker: i32) {
        let disk = self.cluster.machine(broker).disk();
        let segments = files::segments(&disk, case.topic.name, case.index);
        let is_closed = matches!(case.shape, Shape::Corrupt(_));
        let bases = [0, BEGIN].into_iter().chain(is_closed.then_some(MARKER + 1));
        assert!(
            segments.iter().map(|(base, _)| *base).eq(bases),
            "the setup fails: broker {broker} has the segments {segments:?} of {case}"
        );

        let segment = &segments[1].1;
        if is_closed {
            script::corrupt(&disk, segment, MARKER);
            // The startup reads a segment whose index is missing.
            volume::remove(&disk, &segment.with_extension("index"));
        } else {
            script::truncate(&disk, segment, MARKER);
        }
    }
}
