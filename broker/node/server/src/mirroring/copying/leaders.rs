//! Asks the source who leads its partitions, and whether it mirrors ours.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_mirror::copy::{Listings, Need};
use milena_mirror::way_back::copies;
use tokio::time::timeout;

use super::led::Led;
use super::now;
use crate::mirroring::Link;

/// Time limit for each broker when all brokers are asked.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum brokers that are asked at once.
const BROKERS_AT_ONCE: usize = 16;

/// Asks any broker about these partitions.
pub(super) async fn ask_any(link: Arc<Link>, partitions: Vec<Arc<Led>>) {
    let Some(answer) = first_answer(&link, &partitions, &topics(&partitions)).await else { return };
    tell(&link, &partitions, &[answer], None);
}

/// Asks every broker.
pub(super) async fn call_all(link: Arc<Link>, partitions: Vec<Arc<Led>>) {
    let topics = topics(&partitions);
    let Some(first) = first_answer(&link, &partitions, &topics).await else { return };
    let brokers: Vec<i32> = first.brokers.iter().map(|broker| broker.node_id.0).collect();
    let named = topics.iter().map(|name| {
        MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string((*name).to_owned()))))
    });
    let request = MetadataRequest::default().with_topics(Some(named.collect())).with_allow_auto_topic_creation(false);

    let mut answers = vec![first];
    for some in brokers.chunks(BROKERS_AT_ONCE) {
        let asking: Vec<_> = some.iter().map(|broker| Box::pin(ask_one(&link, *broker, &request))).collect();
        answers.extend(join_all(asking).await.into_iter().flatten());
    }
    // The first broker may not know all others.
    let knows_no_other = |answer: &MetadataResponse| answer.brokers.iter().all(|it| brokers.contains(&it.node_id.0));
    let are_all = !brokers.is_empty() && answers.len() > brokers.len() && answers.iter().all(knows_no_other);
    tell(&link, &partitions, &answers, Some(are_all));
}

/// Finds out whether the source's records after the stop offsets are a copy of ours. Without an answer, they count as its own.
pub(super) async fn ask_who_wrote(link: Arc<Link>) {
    let (all, at) = (link.copying.all(), now(&link.node));
    let asking: Vec<_> = all.values().filter(|led| led.copy.lock().needs_writer_check(at)).collect();
    let mirrors = Box::pin(link.source.mirrors()).await.unwrap_or_default();
    let copies: BTreeMap<_, _> = copies(&mirrors).collect();
    for led in asking {
        let (copy, index) = (copies.get(&led.partition.topic_id).copied(), led.partition.topic_partition.partition);
        led.copy.lock().on_copy_at_source(copy, index, now(&link.node));
    }
}

fn topics(partitions: &[Arc<Led>]) -> Vec<&str> {
    let mut topics: Vec<&str> = partitions.iter().map(|led| &*led.partition.topic_partition.topic).collect();
    topics.dedup();
    topics
}

async fn first_answer(link: &Link, partitions: &[Arc<Led>], topics: &[&str]) -> Option<MetadataResponse> {
    let answer = Box::pin(link.source.metadata(Some(topics))).await;
    if let Err(error) = &answer {
        let at = now(&link.node);
        for led in partitions {
            led.copy.lock().on_no_listing(error.to_string(), at);
        }
    }
    answer.ok()
}

async fn ask_one(link: &Link, broker: i32, request: &MetadataRequest) -> Option<MetadataResponse> {
    let asking = Box::pin(link.source.call::<MetadataRequest>(Some(broker), |_| request.clone()));
    timeout(BROKER_TIMEOUT, asking).await.ok()?.ok()
}

/// `are_all` is `None` if only one broker was asked.
fn tell(link: &Link, partitions: &[Arc<Led>], answers: &[MetadataResponse], are_all: Option<bool>) {
    let (answers, at): (Vec<_>, _) = (answers.iter().map(Listings::new).collect(), now(&link.node));
    for led in partitions {
        let name = &led.partition.topic_partition;
        let listings: Vec<_> = answers.iter().map(|answer| answer.of(&name.topic, name.partition)).collect();
        let mut copy = led.copy.lock();
        // The copy may have come to need all brokers' Metadata while the request was under way.
        if are_all.is_some() || copy.need(at).is_some_and(|need| need != Need::AllBrokers) {
            copy.on_listings(&listings, are_all == Some(true), at);
        }
    }
    link.copying.look.notify_one();
}
