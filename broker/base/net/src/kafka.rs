//! The client side of Kafka's protocol: request framing and version negotiation.
//!
//! Tools and mirrors use a [`Connection`]. Brokers have their own handshake and timeouts for each other, so they use [`exchange`]
//! and [`request_frame`] on a plain stream.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use milena_protocol::kafka_protocol::ResponseError;
use milena_protocol::kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader};
use milena_protocol::kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion as _, Request, StrBytes};
use milena_protocol::{api, frame, guard};
use tokio::time::timeout;

use crate::PeerStream;

const RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The version of ApiVersions that shows all features.
pub const FEATURES_VERSION: i16 = 4;
/// The client software name in our ApiVersions requests.
pub const SOFTWARE_NAME: &str = "milena";

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The connection has ended, or was silent for too long.
    #[error(transparent)]
    Broken(#[from] io::Error),
    /// The response has a different correlation id.
    #[error("The node responded to a different request than the one that was sent")]
    UnexpectedResponse,
    /// The response is malformed, or would take too much memory.
    #[error("The response cannot be read: {0}")]
    Unreadable(String),
    /// The two sides have no version in common that can express the request. Nothing was sent.
    #[error("{0}")]
    Unsupported(String),
}

/// The versions that a server reports in its ApiVersions response.
#[derive(Debug, Default)]
pub struct ServerVersions {
    /// The supported versions, by API key.
    pub apis: BTreeMap<i16, RangeInclusive<i16>>,
    /// The highest supported `milena.version`; `None` for Kafka.
    pub milena_version: Option<i16>,
}

impl From<&ApiVersionsResponse> for ServerVersions {
    fn from(response: &ApiVersionsResponse) -> Self {
        let apis = response.api_keys.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect();
        let feature = response.supported_features.iter().find(|feature| &*feature.name == "milena.version");
        Self { apis, milena_version: feature.map(|feature| feature.max_version) }
    }
}

/// A connection that is ready for requests. It is unusable after a cancelled call.
///
/// The strings and records of a response point into the received frame. A response may take any time while its bytes keep
/// arriving.
#[derive(Debug)]
pub struct Connection {
    stream: PeerStream,
    client_id: StrBytes,
    correlation_id: i32,
    versions: ServerVersions,
}

impl Connection {
    /// Learns the versions on a stream that a [`Connector`](crate::Connector) has opened.
    pub async fn start(stream: PeerStream, client_id: &str, silence: Duration) -> Result<Self, RequestError> {
        let client_id = StrBytes::from_string(client_id.to_owned());
        let mut connection = Self { stream, client_id, correlation_id: 0, versions: ServerVersions::default() };
        let response = connection.api_versions(silence).await?;
        connection.versions = ServerVersions::from(&response);
        Ok(connection)
    }

    /// Whether the SASL session lasts for another request.
    pub fn is_usable(&self) -> bool {
        !self.stream.is_expiring()
    }

    /// Whether the connection is usable, and the server has neither closed it nor sent anything since the last
    /// response.
    pub fn is_ready(&mut self) -> bool {
        self.is_usable() && self.stream.is_idle()
    }

    /// The highest `milena.version` that the server supports; 0 for Kafka.
    pub fn milena_version(&self) -> i16 {
        self.versions.milena_version.unwrap_or(0)
    }

    /// Whether the server speaks this version of an API.
    pub fn serves(&self, key: i16, version: i16) -> bool {
        self.versions.apis.get(&key).is_some_and(|served| served.contains(&version))
    }

    /// The versions that the server speaks, by API key.
    pub fn versions(&self) -> &BTreeMap<i16, RangeInclusive<i16>> {
        &self.versions.apis
    }

    /// Requests the server's API versions and features.
    pub async fn api_versions(&mut self, silence: Duration) -> Result<ApiVersionsResponse, RequestError> {
        let request = api_versions_request();
        let id = self.send(&request, FEATURES_VERSION, silence).await?;
        let body = self.receive_body(id, 0, silence).await?;

        // A server that does not support the version responds in version 0, and lists the versions that it supports.
        let refused = decode::<ApiVersionsRequest>(body.clone(), 0).ok();
        let Some(refused) = refused.filter(|it| it.error_code == ResponseError::UnsupportedVersion.code()) else {
            return decode::<ApiVersionsRequest>(body, FEATURES_VERSION);
        };
        let known = refused.api_keys.iter().find(|api| api.api_key == ApiVersionsRequest::KEY);
        let version = known.map_or(0, |api| api.max_version.clamp(0, FEATURES_VERSION));
        let request = if version < 3 { ApiVersionsRequest::default() } else { request };
        self.call(&request, version, silence).await
    }

    /// The newest version of a request that both sides speak, up to `highest`.
    pub fn version<R: Request>(&self, highest: i16) -> Result<i16, RequestError> {
        self.version_of(R::KEY, R::VERSIONS.min..=highest_version::<R>().min(highest))
    }

    /// The newest of the `known` versions of an API that the server speaks.
    pub fn version_of(&self, key: i16, known: RangeInclusive<i16>) -> Result<i16, RequestError> {
        let name = api::find(key).map_or("this request", |api| api.name);
        let refuse = |why: &str| RequestError::Unsupported(format!("The node does not support {name}{why}"));
        let served = self.versions.apis.get(&key).ok_or_else(|| refuse(""))?;
        let version = *served.end().min(known.end());
        if version < *known.start() || version < *served.start() {
            return Err(refuse(" in a version that this program knows"));
        }
        Ok(version)
    }

    /// Sends a request and waits for its response.
    pub async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        silence: Duration,
    ) -> Result<R::Response, RequestError> {
        let id = self.send(request, version, silence).await?;
        self.receive::<R>(id, version, silence).await
    }

    /// Sends a request with an encoded body, and returns the unchecked body of its response.
    pub async fn call_encoded(
        &mut self,
        key: i16,
        version: i16,
        body: &[u8],
        silence: Duration,
    ) -> Result<Bytes, RequestError> {
        let mut frame = self.next_header(key, version, api::request_header_version(key, version))?;
        frame.extend_from_slice(body);
        let id = self.send_frame(&frame, silence).await?;
        self.receive_body(id, api::response_header_version(key, version), silence).await
    }

    /// As [`Connection::call_encoded`], for a flexible version of any API, including those that only controllers serve.
    pub async fn call_flexible(
        &mut self,
        key: i16,
        version: i16,
        body: &[u8],
        silence: Duration,
    ) -> Result<Bytes, RequestError> {
        let mut frame = self.next_header(key, version, 2)?;
        frame.extend_from_slice(body);
        let id = self.send_frame(&frame, silence).await?;
        self.receive_body(id, 1, silence).await
    }

    /// Sends a request without waiting for its response, and returns its correlation id.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16, time: Duration) -> Result<i32, RequestError> {
        let mut frame = self.next_header(R::KEY, version, R::header_version(version))?;
        request.encode(&mut frame, version).map_err(|error| RequestError::Unsupported(error.to_string()))?;
        self.send_frame(&frame, time).await
    }

    /// Reads the next response, which must have the correlation id `id`.
    pub async fn receive<R: Request>(
        &mut self,
        id: i32,
        version: i16,
        silence: Duration,
    ) -> Result<R::Response, RequestError> {
        decode::<R>(self.receive_body(id, R::Response::header_version(version), silence).await?, version)
    }

    fn next_header(&mut self, key: i16, version: i16, header_version: i16) -> Result<BytesMut, RequestError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        encode_header(self.client_id.clone(), self.correlation_id, key, version, header_version)
            .map_err(|error| RequestError::Unsupported(error.to_string()))
    }

    async fn send_frame(&mut self, frame: &[u8], time: Duration) -> Result<i32, RequestError> {
        timeout(time, self.stream.send(frame)).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        Ok(self.correlation_id)
    }

    async fn receive_body(&mut self, id: i32, header_version: i16, silence: Duration) -> Result<Bytes, RequestError> {
        let response = self.stream.receive_unless_silent(RESPONSE_BYTES_MAX, silence).await?;
        let mut response = response.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        if frame::parse_response_header(&mut response, header_version).map_err(unreadable)? != id {
            return Err(RequestError::UnexpectedResponse);
        }
        Ok(response)
    }
}

/// An ApiVersions request with the name and version of this software.
pub fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str(SOFTWARE_NAME))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}

/// Sends a request and returns the unchecked body of its response, which may have up to `max_bytes`.
///
/// No other request may be in flight, because correlation ids are not compared. The caller applies the timeout.
pub async fn exchange(
    stream: &mut PeerStream,
    client_id: impl ToString,
    key: i16,
    version: i16,
    body: &[u8],
    max_bytes: usize,
) -> io::Result<Bytes> {
    stream.send(&request_frame(client_id, key, version, body)?).await?;

    let mut response = stream.receive(max_bytes).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    frame::parse_response_header(&mut response, api::response_header_version(key, version))
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(response)
}

/// Encodes a request header with correlation id 0, followed by `body`.
pub fn request_frame(client_id: impl ToString, key: i16, version: i16, body: &[u8]) -> io::Result<BytesMut> {
    let client_id = StrBytes::from_string(client_id.to_string());
    let mut frame = encode_header(client_id, 0, key, version, api::request_header_version(key, version))?;
    frame.extend_from_slice(body);
    Ok(frame)
}

fn encode_header(
    client_id: StrBytes,
    correlation_id: i32,
    key: i16,
    version: i16,
    header_version: i16,
) -> io::Result<BytesMut> {
    let header = RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(client_id));
    let mut frame = BytesMut::new();
    header.encode(&mut frame, header_version).map_err(io::Error::other)?;
    Ok(frame)
}

/// Checks and decodes the body of a response.
pub fn decode<R: Request>(mut body: Bytes, version: i16) -> Result<R::Response, RequestError> {
    // The decoder trusts the counts in a message.
    guard::check_response(R::KEY, version, &body).map_err(unreadable)?;
    R::Response::decode(&mut body, version).map_err(unreadable)
}

fn unreadable(error: impl ToString) -> RequestError {
    RequestError::Unreadable(error.to_string())
}

/// The highest version in which our clients send a request. They name the topics of offsets, so they cannot use version 10 of
/// these APIs, which has only topic ids.
pub fn highest_version<R: Request>() -> i16 {
    let is_about_offsets = matches!(ApiKey::try_from(R::KEY), Ok(ApiKey::OffsetCommit | ApiKey::OffsetFetch));
    if is_about_offsets { 9 } else { R::VERSIONS.max }
}
