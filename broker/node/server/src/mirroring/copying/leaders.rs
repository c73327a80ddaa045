//! Requests the leaders of the source's partitions, and checks whether the source mirrors this cluster's partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_mirror::copy::{Listings, MetadataNeed};
use milena_mirror::failback::copies;
use tokio::time::timeout;

use super::led::LedPartition;
use super::now;
use crate::mirroring::Link;

/// Time limit for each broker when all brokers are asked.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum brokers that are asked at once.
const BROKERS_AT_ONCE: usize = 16;

/// Requests the Metadata of these partitions from any broker.
pub(super) async fn query_any_broker(link: Arc<Link>, partitions: Vec<Arc<LedPartition>>) {
    let Some(response) = first_response(&link, &partitions, &topics(&partitions)).await else { return };
    apply_metadata(&link, &partitions, &[response], None);
}

/// Requests the Metadata of these partitions from every broker.
pub(super) async fn query_all_brokers(link: Arc<Link>, partitions: Vec<Arc<LedPartition>>) {
    let topics = topics(&partitions);
    let Some(first) = first_response(&link, &partitions, &topics).await else { return };
    let brokers: Vec<i32> = first.brokers.iter().map(|broker| broker.node_id.0).collect();
    let named = topics.iter().map(|name| {
        MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string((*name).to_owned()))))
    });
    let request = MetadataRequest::default().with_topics(Some(named.collect())).with_allow_auto_topic_creation(false);

    let mut responses = vec![first];
    for some in brokers.chunks(BROKERS_AT_ONCE) {
        let queries: Vec<_> = some.iter().map(|broker| Box::pin(query_broker(&link, *broker, &request))).collect();
        responses.extend(join_all(queries).await.into_iter().flatten());
    }
    // The first broker may not know all others.
    let knows_no_other =
        |response: &MetadataResponse| response.brokers.iter().all(|it| brokers.contains(&it.node_id.0));
    let are_all = !brokers.is_empty() && responses.len() > brokers.len() && responses.iter().all(knows_no_other);
    apply_metadata(&link, &partitions, &responses, Some(are_all));
}

/// Checks whether the source's records after the stop offsets were mirrored from this cluster. If the request fails,
/// they count as written at the source.
pub(super) async fn check_writers(link: Arc<Link>) {
    let (all, at) = (link.copying.all(), now(&link.node));
    let unchecked: Vec<_> = all.values().filter(|led| led.copy.lock().needs_writer_check(at)).collect();
    let mirrors = Box::pin(link.source.mirrors()).await.unwrap_or_default();
    let copies: BTreeMap<_, _> = copies(&mirrors).collect();
    for led in unchecked {
        let (copy, index) = (copies.get(&led.partition.topic_id).copied(), led.partition.topic_partition.partition);
        led.copy.lock().on_copy_at_source(copy, index, now(&link.node));
    }
}

fn topics(partitions: &[Arc<LedPartition>]) -> Vec<&str> {
    let mut topics: Vec<&str> = partitions.iter().map(|led| &*led.partition.topic_partition.topic).collect();
    topics.dedup();
    topics
}

async fn first_response(link: &Link, partitions: &[Arc<LedPartition>], topics: &[&str]) -> Option<MetadataResponse> {
    let response = Box::pin(link.source.metadata(Some(topics))).await;
    if let Err(error) = &response {
        let at = now(&link.node);
        for led in partitions {
            led.copy.lock().on_no_listing(error.to_string(), at);
        }
    }
    response.ok()
}

async fn query_broker(link: &Link, broker: i32, request: &MetadataRequest) -> Option<MetadataResponse> {
    let query = Box::pin(link.source.call::<MetadataRequest>(Some(broker), |_| request.clone()));
    timeout(BROKER_TIMEOUT, query).await.ok()?.ok()
}

/// `are_all` is `None` if only one broker was asked.
fn apply_metadata(
    link: &Link,
    partitions: &[Arc<LedPartition>],
    responses: &[MetadataResponse],
    are_all: Option<bool>,
) {
    let (responses, at): (Vec<_>, _) = (responses.iter().map(Listings::new).collect(), now(&link.node));
    for led in partitions {
        let name = &led.partition.topic_partition;
        let listings: Vec<_> = responses.iter().map(|response| response.of(&name.topic, name.partition)).collect();
        let mut copy = led.copy.lock();
        // The copy may have begun to need the Metadata of all brokers while the request was in flight.
        if are_all.is_some() || copy.metadata_need(at).is_some_and(|need| need != MetadataNeed::AllBrokers) {
            copy.on_listings(&listings, are_all == Some(true), at);
        }
    }
    link.copying.scan_needed.notify_one();
}
