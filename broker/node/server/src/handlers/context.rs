//! What a handler knows of the request it serves.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use kafka_protocol::ResponseError;
use milena_coordinator::Client;
use milena_metadata::{Call, Sender};
use milena_net::MemoryAccount;
use milena_protocol::api;
use milena_protocol::frame::put_response_header;
use milena_protocol::principal::Principal;
use uuid::Uuid;

use super::APIS;
use super::connection_state::ConnectionState;
use crate::client_metrics::MetricsClient;
use crate::node::Node;

/// Whom a listener serves; the numbers are DescribeCluster's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointType {
    /// Clients, and other brokers.
    Broker = 1,
    /// `--bootstrap-controller` of Kafka's tools.
    Controller = 2,
}

/// What a connection is to its requests.
#[derive(Debug)]
pub struct ConnectionInfo {
    /// The listener it came in on.
    pub listener: Arc<str>,
    /// Whom that serves.
    pub endpoint_type: EndpointType,
    /// The peer's address.
    pub peer: SocketAddr,
    /// The address of ours that the peer reached.
    pub local: SocketAddr,
    /// The identity of the peer. It does not change after authentication.
    pub principal: Principal,
    /// Whether the peer has authenticated with a delegation token.
    pub by_token: bool,
    /// Its part of the memory that all connections share; a test may have none.
    pub account: Option<Arc<MemoryAccount>>,
    /// The state that its requests have left.
    pub state: ConnectionState,
}

/// One request's surroundings.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The broker's parts.
    pub node: &'a Arc<Node>,
    /// Where the request came in.
    pub connection: &'a ConnectionInfo,
    /// The API key.
    pub key: i16,
    /// The API version.
    pub version: i16,
    /// Goes back with the answer.
    pub correlation_id: i32,
    /// The client's name for itself, empty if it gave none.
    pub client_id: &'a str,
}

impl Context<'_> {
    /// Who asks, as coordinators know it.
    pub fn client(&self) -> Client {
        Client {
            id: Arc::from(self.client_id),
            host: Arc::from(format!("/{}", self.connection.peer.ip().to_canonical())),
            version: self.version,
            requester: super::support::permission::requester(self),
        }
    }

    /// Who asks, as a controller knows it.
    pub(super) fn sender(&self) -> Sender {
        let ConnectionInfo { principal, by_token, peer, .. } = self.connection;
        Sender::Client {
            principal: principal.clone(),
            by_token: *by_token,
            host: peer.ip(),
            client_id: self.client_id.into(),
        }
    }

    /// Has the controller decide in the client's name, and waits until this broker acts on the outcome.
    pub(super) async fn submit<R: Clone>(
        &self,
        call: impl Into<Call<R>>,
        timeout: Duration,
    ) -> Result<R, ResponseError> {
        self.node.submit(call.into().sent_by(self.sender()), timeout).await
    }

    /// The client as subscriptions to client metrics select it.
    pub(super) fn metrics_client(&self, instance_id: Uuid) -> MetricsClient<'_> {
        let [software_name, software_version] = self.connection.state.software();
        MetricsClient {
            instance_id,
            client_id: self.client_id,
            software_name,
            software_version,
            peer: self.connection.peer,
        }
    }

    /// Whether the listener has SASL, and the peer has not authenticated yet.
    pub(super) fn is_before_login(&self) -> bool {
        self.node.sasl.server(&self.connection.listener).is_some()
            && self.connection.principal == Principal::anonymous()
    }

    /// The API's name, for log lines.
    pub fn api_name(&self) -> &'static str {
        self.head().api_name()
    }

    /// What an answer must carry, kept by those that answer later.
    pub fn head(&self) -> Head {
        Head { key: self.key, version: self.version, correlation_id: self.correlation_id }
    }
}

/// What an answer needs to know of its request.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    /// The API key.
    pub key: i16,
    /// The API version.
    pub version: i16,
    /// Goes back with the answer.
    pub correlation_id: i32,
}

impl Head {
    /// The API's name, for log lines.
    pub fn api_name(self) -> &'static str {
        APIS.iter()
            .find(|api| api.key == self.key)
            .map_or_else(|| super::support::own::name(self.key).unwrap_or("unknown"), |api| api.name)
    }

    /// Room for the frame's length, then the response header.
    pub fn put(self, frame: &mut BytesMut) {
        frame.put_u32(0);
        put_response_header(frame, api::response_header_version(self.key, self.version), self.correlation_id);
    }
}
