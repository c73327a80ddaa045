//! Requests that only Milena has. A server closes the connection on a key that it does not know, so its features are checked first.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::{Address, Client, Error, Node, Settings, To, connection::Connection};

/// Version 0 of such a request. The body may hold passwords, so there is no `Debug`.
pub(crate) struct OwnRequest {
    pub(crate) key: i16,
    pub(crate) body: Vec<u8>,
    /// The request's timeout.
    pub(crate) time: Duration,
}

/// The body of a response; `None` if the server runs Apache Kafka or an older Milena.
type Reply = Result<Option<Bytes>, Error>;

impl Client {
    /// Sends a request without a body to a server that is known to have it.
    pub(crate) async fn call_without_body(&mut self, to: To, key: i16) -> Result<Bytes, Error> {
        let (address, mut connection) = self.connection(to).await?;
        let response = connection.call_own(key, &[], self.settings.request_timeout).await?;
        self.connections.insert(address, connection);
        Ok(response)
    }

    /// Sends the request to one broker.
    pub(crate) async fn call_own(&mut self, to: To, request: &OwnRequest) -> Reply {
        let (address, mut connection) = self.connection(to).await?;
        let response = request.send(&mut connection).await?;
        self.connections.insert(address, connection);
        Ok(response)
    }

    /// Sends the request to all running brokers concurrently.
    pub(crate) async fn call_own_on_all(&mut self, request: &OwnRequest) -> Result<BTreeMap<i32, Reply>, Error> {
        let nodes = self.running_nodes().await?;
        let requests: Vec<_> = nodes.values().map(|node| (node, request)).collect();
        Ok(self.call_own_on_each(&requests).await)
    }

    /// Requests the current list of brokers.
    pub(crate) async fn running_nodes(&mut self) -> Result<BTreeMap<i32, Node>, Error> {
        self.topics(Some(&[]), false).await?;
        Ok(self.cluster().await?.nodes.clone())
    }

    /// Closes the connections to all other addresses, so that [`To::Any`] selects one of these.
    pub(crate) fn disconnect_except(&mut self, addresses: &[&Address]) {
        self.connections.retain(|address, _| addresses.contains(&address));
    }

    /// Sends each node its request, all concurrently.
    pub(crate) async fn call_own_on_each(&mut self, requests: &[(&Node, &OwnRequest)]) -> BTreeMap<i32, Reply> {
        let mut calls = Vec::new();
        for (node, request) in requests {
            let open = self.connections.remove(&node.address).filter(Connection::is_usable);
            calls.push(timeout(request.time, Box::pin(request.send_to(&node.address, open, &self.settings))));
        }
        let outcomes = join_all(calls).await;

        let mut replies = BTreeMap::new();
        for ((node, _), outcome) in requests.iter().zip(outcomes) {
            let outcome = outcome.unwrap_or_else(|_| Err(Error::disconnected("The request has timed out")));
            let reply = outcome.map(|(connection, response)| {
                self.connections.insert(node.address.clone(), connection);
                response
            });
            replies.insert(node.id, reply);
        }
        replies
    }
}

impl OwnRequest {
    pub(crate) fn json(key: i16, body: &impl Serialize, time: Duration) -> Result<Self, Error> {
        let body =
            serde_json::to_vec(body).map_err(|error| Error::local("InvalidRequestException", error.to_string()))?;
        Ok(Self { key, body, time })
    }

    async fn send(&self, connection: &mut Connection) -> Reply {
        if !connection.has_own_request(self.key) {
            return Ok(None);
        }
        connection.call_own(self.key, &self.body, self.time).await.map(Some)
    }

    async fn send_to(
        &self,
        address: &Address,
        open: Option<Connection>,
        settings: &Settings,
    ) -> Result<(Connection, Option<Bytes>), Error> {
        let mut connection = match open {
            Some(connection) => connection,
            None => Connection::open(address, settings).await?,
        };
        let response = self.send(&mut connection).await?;
        Ok((connection, response))
    }
}

/// Reads a response that has an error code, and then JSON or the error's message.
pub(crate) fn decode_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    let unreadable = |why: &str| Error::local("InvalidRequestException", format!("The response cannot be read: {why}"));
    let (code, rest) = body.split_first_chunk().ok_or_else(|| unreadable("it is empty"))?;
    match i16::from_be_bytes(*code) {
        0 => serde_json::from_slice(rest).map_err(|error| unreadable(&error.to_string())),
        code => Err(Error::of_code(code, std::str::from_utf8(rest).ok().filter(|message| !message.is_empty()))),
    }
}
