//! One connection to a server, with the errors of Kafka's clients.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use kafka_protocol::{messages::ApiVersionsResponse, protocol::Request};
use milena_net::kafka::{self, RequestError};

use super::{Address, Error, Settings, security::connection_error};

/// A connection that is ready for requests.
#[derive(Debug)]
pub(super) struct Connection(kafka::Connection);

impl Connection {
    /// Connects and requests the API versions. `Err` if the server cannot be reached or closes the connection.
    pub(super) async fn open(address: &Address, settings: &Settings) -> Result<Self, Error> {
        let stream = settings.connector.open(&address.host, address.port).await;
        let stream = stream
            .map_err(|error| connection_error(&format!("Connection to {address} could not be established"), &error))?;
        kafka::Connection::start(stream, &settings.client_id, settings.request_timeout).await.map(Self).map_err(failed)
    }

    /// Whether the SASL session lasts for another request.
    pub(super) fn is_usable(&self) -> bool {
        self.0.is_usable()
    }

    /// Whether the server has this request of Milena's own. Apache Kafka supports no `milena.version`. Earlier releases
    /// close the connection instead of responding, and a backup must still read them before their upgrade.
    pub(super) fn has_own_request(&self, key: i16) -> bool {
        let level = if key == milena_mirror::undelete::api::KEY { 10 } else { 8 };
        self.0.milena_version() >= level
    }

    /// Requests the server's API versions and features.
    pub(super) async fn api_versions(&mut self, time: Duration) -> Result<ApiVersionsResponse, Error> {
        self.0.api_versions(time).await.map_err(failed)
    }

    /// The newest version of a request that both sides support.
    pub(super) fn version<R: Request>(&self) -> Result<i16, Error> {
        self.0.version::<R>(i16::MAX).map_err(failed)
    }

    /// Sends a request and waits for its response.
    pub(super) async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        time: Duration,
    ) -> Result<R::Response, Error> {
        self.0.call(request, version, time).await.map_err(failed)
    }

    /// The newest of the `known` versions of an API that the server supports.
    pub(super) fn version_of(&self, key: i16, known: RangeInclusive<i16>) -> Result<i16, Error> {
        self.0.version_of(key, known).map_err(failed)
    }

    /// Sends a request that is already encoded, and returns the body of its response.
    pub(super) async fn call_encoded(
        &mut self,
        key: i16,
        version: i16,
        body: &[u8],
        time: Duration,
    ) -> Result<Bytes, Error> {
        self.0.call_encoded(key, version, body, time).await.map_err(failed)
    }

    /// Sends version 0 of a request that only Milena has, and returns the body of its response.
    pub(super) async fn call_own(&mut self, key: i16, body: &[u8], time: Duration) -> Result<Bytes, Error> {
        self.call_encoded(key, 0, body, time).await
    }

    /// Sends a request without waiting for its response, and returns its correlation id.
    pub(super) async fn send<R: Request>(&mut self, request: &R, version: i16, time: Duration) -> Result<i32, Error> {
        self.0.send(request, version, time).await.map_err(failed)
    }

    /// Reads the next response, which must have this correlation id.
    pub(super) async fn receive<R: Request>(
        &mut self,
        id: i32,
        version: i16,
        time: Duration,
    ) -> Result<R::Response, Error> {
        self.0.receive::<R>(id, version, time).await.map_err(failed)
    }
}

pub(super) fn failed(error: RequestError) -> Error {
    match &error {
        RequestError::Broken(cause) => connection_error("The connection was lost", cause),
        RequestError::UnexpectedResponse => Error::disconnected(error.to_string()),
        RequestError::Unreadable(_) => Error::local("InvalidRequestException", error.to_string()),
        RequestError::Unsupported(_) => Error::local("UnsupportedVersionException", error.to_string()),
    }
}
