//! One connection to a server: it asks first which versions the server speaks, then sends requests.

use std::{collections::BTreeMap, io, ops::RangeInclusive, time::Duration};

use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    messages::{ApiVersionsRequest, ApiVersionsResponse, RequestHeader},
    protocol::{Decodable, Encodable, Request, StrBytes},
};
use milena_net::PeerStream;
use milena_protocol::{api, frame, guard};
use tokio::time::timeout;

use super::{Address, Error, Settings, error::code, security::connection_error};

const ANSWER_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The version of ApiVersions that shows all features.
const API_VERSIONS: i16 = 4;

/// A connection that is ready for requests.
#[derive(Debug)]
pub(super) struct Connection {
    stream: PeerStream,
    client_id: StrBytes,
    correlation_id: i32,
    versions: BTreeMap<i16, RangeInclusive<i16>>,
    /// The highest `milena.version` that the server supports; 0 for a Kafka.
    pub(super) milena_version: i16,
}

impl Connection {
    /// Connects and learns the versions. `Err` if the server cannot be reached or closes the connection.
    pub(super) async fn open(address: &Address, settings: &Settings) -> Result<Self, Error> {
        let stream = settings.connector.open(&address.host, address.port).await;
        let stream = stream
            .map_err(|error| connection_error(&format!("Connection to {address} could not be established"), &error))?;
        let client_id = StrBytes::from_string(settings.client_id.clone());
        let mut connection =
            Self { stream, client_id, correlation_id: 0, versions: BTreeMap::new(), milena_version: 0 };
        let answer = connection.api_versions(settings.request_timeout).await?;
        let versions = answer.api_keys.iter().map(|api| (api.api_key, api.min_version..=api.max_version));
        connection.versions = versions.collect();
        let feature = answer.supported_features.iter().find(|feature| &*feature.name == "milena.version");
        connection.milena_version = feature.map_or(0, |feature| feature.max_version);
        Ok(connection)
    }

    /// Whether the SASL session lasts for another request.
    pub(super) fn is_usable(&self) -> bool {
        !self.stream.is_expiring()
    }

    /// What the server says about itself.
    pub(super) async fn api_versions(&mut self, time: Duration) -> Result<ApiVersionsResponse, Error> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("milena"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let body = self.exchange(&request, API_VERSIONS, time).await?;
        // A server that does not know the version answers in version 0, and says which ones it knows.
        let refused = decode::<ApiVersionsRequest>(body.clone(), 0).ok();
        let Some(refused) = refused.filter(|answer| answer.error_code == code::UNSUPPORTED_VERSION) else {
            return decode::<ApiVersionsRequest>(body, API_VERSIONS);
        };
        let known = refused.api_keys.iter().find(|api| api.api_key == ApiVersionsRequest::KEY);
        let version = known.map_or(0, |api| api.max_version.clamp(0, API_VERSIONS));
        let request = if version < 3 { ApiVersionsRequest::default() } else { request };
        let body = self.exchange(&request, version, time).await?;
        decode::<ApiVersionsRequest>(body, version)
    }

    /// The newest version of a request that both sides speak.
    pub(super) fn version<R: Request>(&self) -> Result<i16, Error> {
        let name = api::find(R::KEY).map_or("this request", |api| api.name);
        let refuse =
            |why: &str| Error::local("UnsupportedVersionException", format!("The node does not support {name}{why}"));
        let served = self.versions.get(&R::KEY).ok_or_else(|| refuse(""))?;
        let version = (*served.end()).min(R::VERSIONS.max);
        if version < R::VERSIONS.min || version < *served.start() {
            return Err(refuse(" in a version that this tool knows"));
        }
        Ok(version)
    }

    /// Sends a request and waits for its answer.
    pub(super) async fn ask<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        time: Duration,
    ) -> Result<R::Response, Error> {
        let body = self.exchange(request, version, time).await?;
        decode::<R>(body, version)
    }

    async fn exchange<R: Request>(&mut self, request: &R, version: i16, time: Duration) -> Result<Bytes, Error> {
        let correlation_id = self.send(request, version, time).await?;
        self.receive_body(correlation_id, api::response_header_version(R::KEY, version), time).await
    }

    /// Sends a request without waiting for its answer, and returns its correlation id.
    pub(super) async fn send<R: Request>(&mut self, request: &R, version: i16, time: Duration) -> Result<i32, Error> {
        let header = self.next_header(R::KEY, version);
        let mut frame = BytesMut::new();
        let encoded =
            header.encode(&mut frame, R::header_version(version)).and_then(|()| request.encode(&mut frame, version));
        encoded.map_err(|error| Error::local("UnsupportedVersionException", error.to_string()))?;
        within(time, self.stream.send(&frame)).await?;
        Ok(self.correlation_id)
    }

    /// Sends version 0 of a request of Milena's own, and returns the body of its answer.
    pub(super) async fn ask_own(&mut self, key: i16, body: &[u8], time: Duration) -> Result<Bytes, Error> {
        let mut frame = BytesMut::new();
        self.next_header(key, 0).encode(&mut frame, 1).map_err(|error| Error::disconnected(error.to_string()))?;
        frame.extend_from_slice(body);
        within(time, self.stream.send(&frame)).await?;
        self.receive_body(self.correlation_id, 0, time).await
    }

    fn next_header(&mut self, key: i16, version: i16) -> RequestHeader {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        RequestHeader::default()
            .with_request_api_key(key)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(self.client_id.clone()))
    }

    /// Reads the next answer, which must have this correlation id.
    pub(super) async fn receive<R: Request>(
        &mut self,
        id: i32,
        version: i16,
        time: Duration,
    ) -> Result<R::Response, Error> {
        decode::<R>(self.receive_body(id, api::response_header_version(R::KEY, version), time).await?, version)
    }

    async fn receive_body(&mut self, id: i32, header_version: i16, time: Duration) -> Result<Bytes, Error> {
        let frame =
            async { self.stream.receive(ANSWER_BYTES_MAX).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into()) };
        let mut answer = within(time, frame).await?;
        let correlation_id =
            frame::parse_response_header(&mut answer, header_version).map_err(|error| unreadable(&error))?;
        if correlation_id != id {
            return Err(Error::disconnected("The node answered another request"));
        }
        Ok(answer)
    }
}

async fn within<T>(time: Duration, transfer: impl Future<Output = io::Result<T>>) -> Result<T, Error> {
    let outcome = timeout(time, transfer).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    outcome.map_err(|error| connection_error("The connection broke", &error))
}

fn decode<R: Request>(mut body: Bytes, version: i16) -> Result<R::Response, Error> {
    // The decoder trusts the counts in a message.
    guard::check_response(R::KEY, version, &body).map_err(|error| unreadable(&error))?;
    R::Response::decode(&mut body, version).map_err(|error| unreadable(&error))
}

fn unreadable(error: &dyn std::fmt::Display) -> Error {
    Error::local("InvalidRequestException", format!("The answer cannot be read: {error}"))
}
