//! Client metrics (KIP-714): which metrics a client should push, and whether it keeps to its interval.
//!
//! Source: `ClientMetricsManager`. A client instance costs a fixed number of bytes, and their number is bounded. The pushed
//! metrics are not kept. `now` is the steady clock.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::PushTelemetryRequest;
use milena_metadata::client_metrics_config::{DEFAULT_INTERVAL_MS, Subscription};
use milena_metadata::image::{ConfigResourceType, ConfigsImage};
use milena_metadata::recently_used::RecentlyUsed;
use milena_protocol::compression::Codec;
use milena_protocol::kafka_uuid;
use parking_lot::Mutex;
use uuid::Uuid;

/// Number of client instances that are kept.
const INSTANCES: usize = 16_384;
const ALL_METRICS: &str = "*";
/// Kafka reserves the ids 0 and 1.
const FIRST_INSTANCE_ID: u128 = 2;

/// The subscriptions, and the clients that have requested them. A change of the subscriptions replaces the whole value,
/// so every client may request them again at once.
#[derive(Debug)]
pub(crate) struct ClientMetrics {
    subscriptions: Vec<Subscription>,
    /// As in Kafka, a new connection resets the state of an instance.
    instances: Mutex<RecentlyUsed<(Uuid, SocketAddr), Instance>>,
}

/// The attributes by which subscriptions match a client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MetricsClient<'a> {
    pub(crate) instance_id: Uuid,
    pub(crate) client_id: &'a str,
    pub(crate) software_name: &'a str,
    pub(crate) software_version: &'a str,
    pub(crate) peer: SocketAddr,
}

/// The union of all subscriptions that match one client.
#[derive(Debug)]
pub(crate) struct Requested<'a> {
    /// The same on every broker, so a client may push to any of them.
    pub(crate) subscription_id: i32,
    pub(crate) metrics: Vec<&'a str>,
    pub(crate) interval: Duration,
}

#[derive(Debug, Default)]
struct Instance {
    /// The earliest times for the instance's next GetTelemetrySubscriptions and PushTelemetry requests.
    next_get: Duration,
    next_push: Duration,
    is_terminating: bool,
    /// Whether the last push failed with an error after which clients request their subscription again.
    may_get_early: bool,
}

impl ClientMetrics {
    pub(crate) fn new(configs: &ConfigsImage) -> Self {
        let all = configs.iter().filter(|(resource, _)| resource.resource_type == ConfigResourceType::ClientMetrics);
        // The controller has validated the subscriptions.
        let subscriptions = all.filter_map(|(_, configs)| Subscription::parse(configs).ok()).collect();
        Self { subscriptions, instances: Mutex::new(RecentlyUsed::new(INSTANCES)) }
    }

    pub(crate) fn has_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Returns the metrics that a client should push. A client may request them once in each interval.
    pub(crate) fn get(&self, client: MetricsClient<'_>, now: Duration) -> Result<Requested<'_>, ResponseError> {
        let requested = self.requested_of(client)?;
        let mut instances = self.instances.lock();
        let instance = instances.entry((client.instance_id, client.peer), Instance::default);
        let may_get_early = std::mem::take(&mut instance.may_get_early);
        if now >= instance.next_get {
            // Clients send their first push at a random time.
            (instance.next_get, instance.next_push) = (now + requested.interval, now);
        } else if !may_get_early {
            return Err(ResponseError::ThrottlingQuotaExceeded);
        }
        Ok(requested)
    }

    /// Checks a push, and returns the compression of its metrics.
    pub(crate) fn push(
        &self,
        client: MetricsClient<'_>,
        request: &PushTelemetryRequest,
        bytes_max: usize,
        now: Duration,
    ) -> Result<Codec, ResponseError> {
        let requested = self.requested_of(client)?;
        let mut instances = self.instances.lock();
        let instance = instances.entry((client.instance_id, client.peer), Instance::default);
        if instance.is_terminating {
            return Err(ResponseError::InvalidRequest);
        }
        if now < instance.next_push && !request.terminating {
            return Err(ResponseError::ThrottlingQuotaExceeded);
        }
        let codec = if request.subscription_id == requested.subscription_id {
            Codec::from_id(request.compression_type as u8).ok_or(ResponseError::UnsupportedCompressionType)
        } else {
            Err(ResponseError::UnknownSubscriptionId)
        };
        instance.next_push = now + requested.interval;
        instance.next_get = instance.next_push;
        instance.may_get_early = codec.is_err();
        let codec = codec?;
        if request.metrics.len() > bytes_max {
            return Err(ResponseError::TelemetryTooLarge);
        }

        // A client may repeat a last push that was rejected.
        instance.is_terminating = request.terminating;
        Ok(codec)
    }

    fn requested_of(&self, client: MetricsClient<'_>) -> Result<Requested<'_>, ResponseError> {
        if client.instance_id.as_u128() < FIRST_INSTANCE_ID {
            return Err(ResponseError::InvalidRequest);
        }
        let values = [
            &kafka_uuid::encode(client.instance_id),
            client.client_id,
            client.software_name,
            client.software_version,
            &client.peer.ip().to_canonical().to_string(),
            &client.peer.port().to_string(),
        ];
        let (mut metrics, mut interval_ms) = (BTreeSet::new(), DEFAULT_INTERVAL_MS);
        for subscription in self.subscriptions.iter().filter(|subscription| subscription.matches(&values)) {
            metrics.extend(subscription.metrics.iter().map(String::as_str));
            interval_ms = interval_ms.min(subscription.interval_ms);
        }
        let metrics = if metrics.contains(ALL_METRICS) { vec![ALL_METRICS] } else { metrics.into_iter().collect() };
        let checksum = crc32c::crc32c(format!("[{}]{interval_ms}", metrics.join(", ")).as_bytes());
        let words = client.instance_id.as_bytes().as_chunks().0;
        let subscription_id = words.iter().fold(checksum as i32, |id, word| id ^ i32::from_be_bytes(*word));
        Ok(Requested { subscription_id, metrics, interval: Duration::from_millis(interval_ms as u64) })
    }
}
