//! The RecoverPartitions request: a broker plans and executes the recovery of partitions that need an operator.

use std::collections::BTreeMap;
use std::time::Duration;

pub use milena_integrity::Difference;
pub use milena_integrity::recovery::api::{KEY, Request, Response};
pub use milena_integrity::recovery::*;

use crate::client::{Client, Error, OwnRequest, To, decode_json};

/// A broker responds after ten seconds at the latest.
const RESPONSE_TIME: Duration = Duration::from_secs(30);

impl Client {
    /// Asks all running brokers for the waiting partitions. Omits the brokers that run Apache Kafka.
    ///
    /// # Errors
    /// No server names the brokers.
    pub async fn list_waiting(&mut self) -> Result<BTreeMap<i32, Result<Response, Error>>, Error> {
        let mut responses = BTreeMap::new();
        for (broker, reply) in self.call_own_on_all(&OwnRequest::json(KEY, &Request::List, RESPONSE_TIME)?).await? {
            if let Some(body) = reply.transpose() {
                responses.insert(broker, body.and_then(|body| decode_json::<Response>(&body)));
            }
        }
        Ok(responses)
    }

    /// Sends RecoverPartitions until the work has ended, so it never returns [`Response::Running`].
    ///
    /// # Errors
    /// The broker rejects the request, or does not support it.
    pub async fn recover(&mut self, broker: i32, request: &Request) -> Result<Response, Error> {
        let request = OwnRequest::json(KEY, request, RESPONSE_TIME)?;
        loop {
            let Some(response) = self.call_own(To::Node(broker), &request).await? else {
                let message = format!("Broker {broker} runs Apache Kafka or an older Milena.");
                return Err(Error::local("UnsupportedVersionException", message));
            };

            let response = decode_json(&response)?;
            if response != Response::Running {
                return Ok(response);
            }
        }
    }
}
