//! Creates a topic, writes to it, deletes it, and begins again. Each life of the topic keeps its own records and has no others.
//! A life may also continue after an [undelete].
//!
//! Requests name the topic by its id, so that a client's late one cannot act on the next life. Only [`by_name`] does not.

mod undelete;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, DeleteTopicsRequest, DeleteTopicsResponse, ProduceRequest, ProduceResponse};
use milena_metadata::image::MetadataImage;
use milena_protocol::record_batch::BatchHeader;
use tokio::time::sleep;
use uuid::Uuid;

use crate::checks::stored;
use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::history::Batch;
use crate::host::CLIENTS;
use crate::{host, plain, process};

const TOPIC: &str = "recreated";
const LIFE_BY_NAME: Duration = Duration::from_secs(3);
const BATCHES_MAX: usize = 12;
const PAUSE_MS_MAX: u64 = 200;

/// One life of the topic.
struct Life {
    id: Uuid,
    /// Checksums of all batches that were sent.
    sent: BTreeSet<u32>,
    acknowledged: Vec<Batch>,
}

/// Creates, fills and deletes the topic.
struct Owner {
    cluster: Arc<Cluster>,
    client: Client,
    /// The newest metadata offset that it has seen.
    seen: i64,
}

/// Goes on until nothing breaks any more.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    // A joined broker keeps no deleted topic, and a mirror's source has other checks.
    let undeletes = !cluster.world.is_joined() && host::site() == CLIENTS;
    let mut owner = Owner { client: Client::new(cluster.world.brokers, TOPIC), cluster, seen: -1 };
    let mut undeleted = None;
    loop {
        let is_last = owner.cluster.history.lock().is_calm;
        let mut life = match undeleted.take() {
            Some(life) => life,
            None => owner.create().await,
        };
        for _ in 0..rand::random_range(1..=BATCHES_MAX) {
            owner.write(&mut life).await;
            sleep(owner.cluster.world.client_pause(PAUSE_MS_MAX)).await;
        }
        life.check(&owner.cluster);

        if undeletes && (is_last || rand::random()) {
            undeleted = Box::pin(owner.delete_and_undelete(life)).await;
        } else if !is_last {
            owner.delete(life.id).await;
        }
        if is_last {
            return;
        }
    }
}

/// Deletes another topic by its name, and creates it again. A late copy of the broker's request must not delete the new topic.
pub(crate) async fn by_name(cluster: Arc<Cluster>) {
    const NAME: &str = "deleted-by-name";
    let mut client = Client::new(cluster.world.brokers, NAME);
    let request = DeleteTopicsRequest::default().with_topic_names(vec![client.topic_name()]).with_timeout_ms(4_000);
    while !cluster.trouble_left().is_zero() {
        client.create_topic(1, &[]).await;
        sleep(LIFE_BY_NAME).await;
        let deadline = process::now() + cluster.trouble_left() + cluster.world.patience() * 2;
        while cluster.image().is_none_or(|image| image.topics.by_name(NAME).is_none()) {
            assert!(process::now() < deadline, "a late request has deleted the topic {NAME}");
            sleep(LOOK_AGAIN).await;
        }

        let answer: io::Result<DeleteTopicsResponse> = client.ask_any(ApiKey::DeleteTopics, 5, &request).await;
        if !answer.is_ok_and(|answer| answer.responses[0].error_code == 0) {
            // This deletion may still take effect.
            return;
        }
    }
}

/// Returns when the client's topic, which has this id, is deleted.
pub(crate) async fn delete(cluster: &Cluster, client: &mut Client, id: Uuid) {
    let topic = DeleteTopicState::default().with_name(None).with_topic_id(id);
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000);
    while cluster.image().is_none_or(|image| image.topics.by_id(id).is_some()) {
        let answer: io::Result<DeleteTopicsResponse> = client.ask_any(ApiKey::DeleteTopics, 6, &request).await;
        tracing::info!("{} is deleted: {}", client.topic_name().0.as_str(), answer.is_ok());
        sleep(LOOK_AGAIN).await;
    }
}

impl Owner {
    /// Waits for metadata that is not older than any earlier result.
    async fn image(&mut self) -> Arc<MetadataImage> {
        loop {
            if let Some(image) = self.cluster.image().filter(|image| image.offset >= self.seen) {
                self.seen = image.offset;
                return image;
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    async fn create(&mut self) -> Life {
        loop {
            self.client.create_topic(1, &[]).await;
            sleep(LOOK_AGAIN).await;
            if let Some(id) = self.image().await.topics.by_name(TOPIC).map(|topic| topic.id) {
                return Life { id, sent: BTreeSet::new(), acknowledged: Vec::new() };
            }
        }
    }

    /// Returns when one more batch is acknowledged.
    async fn write(&mut self, life: &mut Life) {
        while life.write(&self.cluster, &mut self.client).await.is_none() {
            sleep(LOOK_AGAIN).await;
        }
    }

    async fn delete(&mut self, id: Uuid) {
        while self.image().await.topics.by_id(id).is_some() {
            delete(&self.cluster, &mut self.client, id).await;
        }
    }
}

impl Life {
    /// Sends one batch with `acks=all`; `None` unless it is acknowledged.
    async fn write(&mut self, cluster: &Cluster, client: &mut Client) -> Option<()> {
        let leader = cluster.image()?.topics.partition_by_id(self.id, 0).filter(|it| it.has_leader())?.leader;
        let batch = plain::batch();
        let crc = BatchHeader::parse(&batch).expect("it was just built").crc;
        self.sent.insert(crc);

        let data = PartitionProduceData::default().with_records(Some(batch));
        let topic = TopicProduceData::default().with_topic_id(self.id).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(3_000).with_topic_data(vec![topic]);
        let answer: ProduceResponse = client.call(leader, ApiKey::Produce, 13, &request).await.ok()?;
        let row = answer.responses.first()?.partition_responses.first().filter(|row| row.error_code == 0)?;
        self.acknowledged.push(Batch { partition: 0, offset: row.base_offset, crc });
        Some(())
    }

    fn check(&self, cluster: &Cluster) {
        let mut missing = self.acknowledged.clone();
        for machine in &cluster.machines {
            let log = stored::log(&machine.disk(), TOPIC, 0);
            missing.retain(|batch| !log.contains(batch));
            if machine.node().is_some_and(|node| node.replicas.get(self.id, 0).is_ok()) {
                let foreign = log.iter().find(|batch| !self.sent.contains(&batch.crc));
                assert_eq!(foreign, None, "broker {} has a batch of a deleted topic in {TOPIC}", machine.id);
            }
        }
        assert_eq!(missing, [], "acknowledged batches of {TOPIC} are gone");
    }
}
