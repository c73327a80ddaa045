//! The context that a handler gets with each request.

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
use milena_protocol::principal::{Groups, Principal};
use uuid::Uuid;

use super::APIS;
use super::connection_state::ConnectionState;
use crate::client_metrics::MetricsClient;
use crate::node::Node;

/// The type of a listener. The numbers are those of DescribeCluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointType {
    /// Clients, and other brokers.
    Broker = 1,
    /// `--bootstrap-controller` of Kafka's tools.
    Controller = 2,
}

/// The properties of a connection that handlers use.
#[derive(Debug)]
pub struct ConnectionInfo {
    /// The name of the listener that accepted the connection.
    pub listener: Arc<str>,
    /// The type of that listener.
    pub endpoint_type: EndpointType,
    /// The peer's address.
    pub peer: SocketAddr,
    /// The local address to which the peer connected.
    pub local: SocketAddr,
    /// The identity of the peer. It does not change after authentication.
    pub principal: Principal,
    /// The groups in the peer's newest OAuth token.
    pub groups: Groups,
    /// Whether the peer has authenticated with a delegation token.
    pub by_token: bool,
    /// The connection's share of the memory budget. A test may have none.
    pub account: Option<Arc<MemoryAccount>>,
    /// The state that the connection keeps between requests.
    pub state: ConnectionState,
}

/// The node, the connection and the header fields of one request.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub node: &'a Arc<Node>,
    /// The connection that received the request.
    pub connection: &'a ConnectionInfo,
    /// The API key.
    pub key: i16,
    /// The API version.
    pub version: i16,
    /// The response repeats this id.
    pub correlation_id: i32,
    /// The client id from the header. Empty if the client sent none.
    pub client_id: &'a str,
}

impl Context<'_> {
    /// The client's identity, for a coordinator.
    pub fn client(&self) -> Client {
        Client {
            id: Arc::from(self.client_id),
            host: Arc::from(format!("/{}", self.connection.peer.ip().to_canonical())),
            version: self.version,
            requester: super::support::permission::requester(self),
        }
    }

    /// The client's identity, for the controller.
    pub(super) fn sender(&self) -> Sender {
        let ConnectionInfo { principal, by_token, peer, .. } = self.connection;
        Sender::Client {
            principal: principal.clone(),
            by_token: *by_token,
            host: peer.ip(),
            client_id: self.client_id.into(),
        }
    }

    /// Submits a request to the controller on behalf of the client, and waits until this broker has applied the result.
    pub(super) async fn submit<R: Clone>(
        &self,
        call: impl Into<Call<R>>,
        timeout: Duration,
    ) -> Result<R, ResponseError> {
        super::support::permission::confirm(self, timeout).await?;
        self.node.submit(call.into().sent_by(self.sender()), timeout).await
    }

    /// The client's attributes, by which client metrics subscriptions select it.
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

    /// The header fields for the response. A handler that responds later keeps them.
    pub fn head(&self) -> Head {
        Head { key: self.key, version: self.version, correlation_id: self.correlation_id }
    }
}

/// The fields of the request header that the response needs.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    /// The API key.
    pub key: i16,
    /// The API version.
    pub version: i16,
    /// The response repeats this id.
    pub correlation_id: i32,
}

impl Head {
    /// The API's name, for log lines.
    pub fn api_name(self) -> &'static str {
        APIS.iter()
            .find(|api| api.key == self.key)
            .map_or_else(|| super::support::own::name(self.key).unwrap_or("unknown"), |api| api.name)
    }

    /// Writes a placeholder for the frame's length, then the response header.
    pub fn put(self, frame: &mut BytesMut) {
        frame.put_u32(0);
        put_response_header(frame, api::response_header_version(self.key, self.version), self.correlation_id);
    }
}
