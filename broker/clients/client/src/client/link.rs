//! A dedicated connection to one node, for requests that wait or run concurrently with others: Produce, Fetch,
//! JoinGroup.

use std::time::Duration;

use kafka_protocol::{
    messages::{ProduceRequest, ProduceResponse},
    protocol::Request,
};

use super::{Address, Client, Error, Settings, connection::Connection};

/// Connects on first use, and again after an error or a cancelled call.
#[derive(Debug)]
pub(crate) struct Link {
    address: Address,
    settings: Settings,
    connection: Option<Connection>,
    /// How long the broker ignores the connection after its last Produce response, because of a quota (KIP-219).
    throttle: Duration,
}

impl Client {
    /// Creates a link to a node that is in the current metadata.
    pub(crate) async fn link(&mut self, node: i32) -> Result<Link, Error> {
        Ok(Link {
            address: self.address_of(node).await?,
            settings: self.settings.clone(),
            connection: None,
            throttle: Duration::ZERO,
        })
    }
}

impl Link {
    /// Sends a request in the newest common version up to `version_max`. The node may delay the response for `wait`.
    pub(crate) async fn call<R: Request>(
        &mut self,
        version_max: i16,
        wait: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, Error> {
        let mut connection = self.take().await?;
        let version = connection.version::<R>()?.min(version_max);
        let response = connection.call(&request(version), version, self.settings.request_timeout + wait).await?;
        self.connection = Some(connection);
        Ok(response)
    }

    /// Makes sure that there is a connection.
    pub(crate) async fn connect(&mut self) -> Result<(), Error> {
        self.connection = Some(self.take().await?);
        Ok(())
    }

    /// Sends all requests before it reads a response. `responses` gets the responses that arrived before an error; it
    /// is `None` with `acks=0`.
    pub(crate) async fn produce(
        &mut self,
        version_max: i16,
        requests: &[ProduceRequest],
        responses: Option<&mut Vec<ProduceResponse>>,
    ) -> Result<(), Error> {
        let mut connection = self.take().await?;
        let (version, time) = (connection.version::<ProduceRequest>()?.min(version_max), self.settings.request_timeout);
        let mut correlation_ids = Vec::new();
        for request in requests {
            correlation_ids.push(connection.send(request, version, time + self.throttle).await?);
        }
        if let Some(responses) = responses {
            for id in correlation_ids {
                let response = connection.receive::<ProduceRequest>(id, version, time + self.throttle).await?;
                self.throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
                responses.push(response);
            }
        }
        self.connection = Some(connection);
        Ok(())
    }

    async fn take(&mut self) -> Result<Connection, Error> {
        match self.connection.take().filter(Connection::is_usable) {
            Some(connection) => Ok(connection),
            None => Box::pin(Connection::open(&self.address, &self.settings)).await,
        }
    }
}
