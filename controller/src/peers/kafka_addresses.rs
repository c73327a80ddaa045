//! Controller addresses at which an Apache Kafka listens, for example because this broker lacks `adoption.join`.
//!
//! Kafka logs an error with a stack trace for each of Milena's greetings. So after a controller has closed the connection at a
//! greeting, this node asks in Kafka's protocol which program it is. It greets again only when that is not Kafka.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::BytesMut;
use kafka_protocol::{
    messages::{ApiVersionsRequest, RequestHeader},
    protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes},
};
use milena_metadata::image::MILENA_VERSION;
use milena_net::{Connector, PeerStream};
use milena_protocol::{frame::parse_response_header, guard};
use tokio::{sync::Mutex, time::Instant};

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// How long an address counts as Kafka's without another request.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// When Kafka last responded at an address. It is locked while a request is in flight.
type LastResponse = Arc<Mutex<Option<Instant>>>;

/// The addresses that have closed a connection at a greeting.
#[derive(Debug, Default)]
pub(super) struct KafkaAddresses(parking_lot::Mutex<BTreeMap<(String, u16), LastResponse>>);

impl KafkaAddresses {
    pub(super) fn suspect(&self, host: &str, port: u16) {
        self.0.lock().entry((host.to_owned(), port)).or_default();
    }

    /// Whether the address is suspected, and Kafka responds there. Cancel-safe.
    pub(super) async fn is_kafka(&self, connector: &Connector, host: &str, port: u16) -> bool {
        let address = (host.to_owned(), port);
        let Some(last_response) = self.0.lock().get(&address).cloned() else { return false };
        let mut responded_at = last_response.lock().await;
        if responded_at.is_some_and(|at| at.elapsed() < RECHECK_INTERVAL) {
            return true;
        }

        *responded_at = connect(connector, host, port).await.map(|_| Instant::now());
        if responded_at.is_none() {
            self.0.lock().remove(&address);
        }
        responded_at.is_some()
    }
}

/// Returns a connection if Apache Kafka responds at the address.
pub(crate) async fn connect(connector: &Connector, host: &str, port: u16) -> Option<PeerStream> {
    let mut stream = connector.open(host, port).await.ok()?;
    let versions = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("milena"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    // Only version 4 lists features whose lowest level is 0, as Milena's own. Kafka before 3.9 refuses that version.
    let features = match call(&mut stream, &versions, 4).await.filter(|response| response.error_code == 0) {
        Some(response) => response.supported_features,
        None => call(&mut stream, &versions, 3).await?.supported_features,
    };
    features.iter().all(|feature| &*feature.name != MILENA_VERSION).then_some(stream)
}

/// `None` if the request fails.
pub(crate) async fn call<R: Request>(stream: &mut PeerStream, request: &R, version: i16) -> Option<R::Response> {
    let mut frame = BytesMut::new();
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
    header.encode(&mut frame, R::header_version(version)).ok()?;
    request.encode(&mut frame, version).ok()?;

    let mut response = stream.call(&frame, RESPONSE_BYTES_MAX, TIMEOUT).await.ok()?;
    parse_response_header(&mut response, R::Response::header_version(version)).ok()?;
    guard::check_response(R::KEY, version, &response).ok()?;
    R::Response::decode(&mut response, version).ok()
}
