//! The clients of whichever cluster is the primary, and what they were promised. They run at the site of that cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    ApiKey, EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, ProducerId, TransactionalId,
};
use milena_protocol::records::BatchBuilder;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::LOOK_AGAIN;
use crate::consume::{Found, Isolation, Source, read};
use crate::host::{self, at};
use crate::mirror::observer::bounds;
use crate::mirror::pair::{Pair, other};
use crate::mirror::source::{delete_below, shorten_tombstones};
use crate::produce::{self, Acks};
use crate::transactions::{self, Version};
use crate::{offsets, process};

const ORDERS: &str = "orders";
pub(super) const PAYMENTS: &str = "payments";
/// It is compacted. Each key is written once, and may be deleted.
pub(super) const TABLE: &str = "table";
/// The group reads it, and deletes what it has read.
pub(super) const QUEUE: &str = "queue";
/// Each topic with its partitions.
pub(super) const TOPICS: [(&str, i32); 4] = [(ORDERS, 3), (PAYMENTS, 2), (TABLE, 2), (QUEUE, 1)];
const PAYER: &str = "payer";
const PAUSE_MS_MAX: u64 = 200;

/// An open transaction.
pub(super) struct Payment {
    producer: (i64, i16),
    keys: Vec<String>,
}

pub(super) struct Application {
    pair: Arc<Pair>,
    /// The number of the last key. Every record has a key of its own.
    count: u32,
    /// The keys of the acknowledged records that nobody has deleted, except those of the queue.
    promised: BTreeSet<String>,
    /// The keys of the table that it has not deleted, each with its partition.
    rows: Vec<(i32, String)>,
    /// The group has read the queue up to here.
    position: i64,
}

impl Application {
    /// Creates the topics.
    pub(super) async fn install(pair: &Arc<Pair>) -> Self {
        let mut new =
            Self { pair: Arc::clone(pair), count: 0, promised: BTreeSet::new(), rows: Vec::new(), position: 0 };
        for (topic, partitions) in TOPICS {
            new.client(topic).create_topic(partitions, if topic == TABLE { &transactions::CONFIGS } else { &[] }).await;
        }
        shorten_tombstones(pair, &mut new.client(TABLE)).await;
        new.consume().await;
        new.add_row().await;
        new
    }

    /// A client has the leader epochs of one topic in one cluster, so none is kept.
    fn client(&self, topic: &'static str) -> Client {
        Client::new(self.pair.cluster(host::site()).world.brokers, topic)
    }

    fn next_key(&mut self, topic: &str, partition: i32) -> String {
        self.count += 1;
        format!("{topic}-{partition} {}", self.count)
    }

    /// Returns the offset after the record.
    async fn send(&self, topic: &'static str, partition: i32, key: &str, value: Option<&[u8]>) -> i64 {
        let mut batch = BatchBuilder::new();
        batch.append(process::wall_clock_ms(), Some(key.as_bytes()), value, []);
        let batch = batch.build().expect("nothing is compressed").freeze();
        let offset = produce::append(&mut self.client(topic), partition, Acks::All, None, batch).await;
        offset.expect("the primary takes writes").expect("a batch without a producer is no duplicate") + 1
    }

    async fn promise(&mut self, topic: &'static str, partition: i32) -> String {
        let key = self.next_key(topic, partition);
        self.send(topic, partition, &key, Some(b"value")).await;
        self.promised.insert(key.clone());
        key
    }

    pub(super) async fn work(&mut self, steps: usize) {
        for _ in 0..steps {
            match rand::random_range(0..6) {
                0 => self.order_everywhere().await,
                1 => self.consume().await,
                2 => self.delete_oldest_key().await,
                3 | 4 => self.add_row().await,
                _ => {
                    let payment = self.begin_payment().await;
                    self.end_payment(payment, rand::random_ratio(3, 4)).await;
                }
            }
            sleep(self.pair.source.world.client_pause(PAUSE_MS_MAX)).await;
        }
    }

    pub(super) async fn order_everywhere(&mut self) {
        for (topic, partitions) in &TOPICS[..2] {
            for partition in 0..*partitions {
                self.promise(topic, partition).await;
            }
        }
    }

    /// Writes to both partitions, so that their segments roll.
    pub(super) async fn touch(&mut self, topic: &'static str) {
        for partition in 0..2 {
            self.promise(topic, partition).await;
        }
    }

    async fn add_row(&mut self) {
        let partition = rand::random_range(0..2);
        let key = self.promise(TABLE, partition).await;
        self.rows.push((partition, key));
    }

    /// The newest row stays.
    pub(super) async fn delete_oldest_key(&mut self) {
        if self.rows.len() > 1 {
            let (partition, key) = self.rows.remove(0);
            self.promised.remove(&key);
            self.send(TABLE, partition, &key, None).await;
        }
    }

    /// Adds two records to the queue, commits the offset between them, and deletes what lies below it.
    pub(super) async fn consume(&mut self) {
        self.position = self.send(QUEUE, 0, "read", Some(b"value")).await;
        self.send(QUEUE, 0, "unread", Some(b"value")).await;
        let mut client = self.client(QUEUE);
        offsets::commit(&mut client, self.position).await;
        client.find_leaders(0).await;
        delete_below(&mut client, self.position).await;
    }

    /// `None` if a fault has ended the transaction.
    pub(super) async fn begin_payment(&mut self) -> Option<Payment> {
        let mut client = self.client(PAYMENTS);
        let id = Some(TransactionalId(PAYER.into()));
        let request = InitProducerIdRequest::default().with_transactional_id(id).with_transaction_timeout_ms(30_000);
        let code = |answer: &InitProducerIdResponse| answer.error_code;
        let answer = transactions::ask(&mut client, PAYER, (ApiKey::InitProducerId, 4), &request, code).await.ok()?;

        let mut payment = Payment { producer: (answer.producer_id.0, answer.producer_epoch), keys: Vec::new() };
        for partition in 0..2 {
            let key = self.next_key(PAYMENTS, partition);
            let mut batch = BatchBuilder::new().producer(payment.producer.0, payment.producer.1, 0).transactional(true);
            batch.append(process::wall_clock_ms(), Some(key.as_bytes()), Some(b"value"), []);
            let batch = batch.build().expect("nothing is compressed").freeze();
            produce::append(&mut client, partition, Acks::All, Some((PAYER, Version::BumpsEpoch)), batch).await.ok()?;
            payment.keys.push(key);
        }
        Some(payment)
    }

    pub(super) async fn end_payment(&mut self, payment: Option<Payment>, commits: bool) {
        let Some(Payment { producer: (id, epoch), keys }) = payment else { return };
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(PAYER.into()))
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(epoch)
            .with_committed(commits);
        let code = |answer: &EndTxnResponse| answer.error_code;
        if transactions::ask(&mut self.client(PAYMENTS), PAYER, (ApiKey::EndTxn, 5), &request, code).await.is_ok()
            && commits
        {
            self.promised.extend(keys);
        }
    }

    /// The group continues in the new primary. Outside of the log, its consumer would jump to the end.
    pub(super) async fn move_to(&mut self, site: i32) {
        self.pair.begin("the group moves");
        let offset = at(site, async { offsets::fetch(&mut self.client(QUEUE)).await }).await;
        let (start, end) = self.bounds(site, QUEUE, 0).await;
        assert!(
            start == end || (start..=self.position).contains(&offset),
            "the group skips records: it has read up to {}, and continues at {offset} in a log from {start} to {end}",
            self.position
        );
    }

    /// Every promised record is in the primary, or among the `exported` keys.
    pub(super) async fn check_records(&self, primary: i32, exported: &BTreeSet<String>) {
        let mut missing: BTreeSet<&String> = self.promised.difference(exported).collect();
        self.pair.cluster(primary).history.lock().other_writes = missing.len();
        for topic in TOPICS {
            for found in self.read(primary, topic).await {
                missing.remove(&found.key);
            }
        }
        assert!(missing.is_empty(), "acknowledged records are lost: {missing:?}");
    }

    /// The standby has the keys of the primary.
    pub(super) async fn check_keys(&self, primary: i32) {
        let mut tables = [BTreeSet::new(), BTreeSet::new()];
        for (site, table) in [primary, other(primary)].into_iter().zip(&mut tables) {
            for Found { key, value, .. } in self.read(site, TOPICS[2]).await {
                _ = if value.is_some() { table.insert(key) } else { table.remove(&key) };
            }
        }
        let returned: Vec<_> = tables[1].difference(&tables[0]).collect();
        assert!(returned.is_empty(), "deleted keys live on in the standby: {returned:?}");
        assert_eq!(tables[0], tables[1], "the standby lacks keys");
    }

    async fn bounds(&self, site: i32, topic: &str, partition: i32) -> (i64, i64) {
        loop {
            match bounds(self.pair.cluster(site), topic, partition) {
                Some(bounds) => return bounds,
                None => sleep(LOOK_AGAIN).await,
            }
        }
    }

    /// The committed records of a topic, as soon as no transaction is open.
    async fn read(&self, site: i32, (topic, partitions): (&'static str, i32)) -> Vec<Found> {
        let mut found = Vec::new();
        for partition in 0..partitions {
            let (start, end) = self.bounds(site, topic, partition).await;
            let source = Source { partition, replica: None, isolation: Isolation::ReadCommitted };
            let is_whole = |offset, _: &PartitionData| offset >= end;
            found.extend(at(site, async { read(&mut self.client(topic), source, start, is_whole).await }).await);
        }
        found
    }
}
