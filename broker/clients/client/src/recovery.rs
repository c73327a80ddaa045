//! The RecoverPartitions request: a broker plans and executes the recovery of partitions that need an operator.

use std::time::Duration;

pub use milena_integrity::Difference;
pub use milena_integrity::recovery::api::{KEY, Request, Response};
pub use milena_integrity::recovery::*;

use crate::client::{Client, Error, OwnRequest, To, decode_json};

/// A broker responds after ten seconds at the latest.
const RESPONSE_TIME: Duration = Duration::from_secs(30);

impl Client {
    /// Sends RecoverPartitions until the work has ended, so it never returns [`Response::Running`].
    ///
    /// # Errors
    /// The broker rejects the request. The error is retriable if the broker runs Apache Kafka,
    /// because another broker may support the request.
    pub async fn recover(&mut self, broker: i32, request: &Request) -> Result<Response, Error> {
        let request = OwnRequest::json(KEY, request, RESPONSE_TIME)?;
        loop {
            let Some(response) = self.call_own(To::Node(broker), &request).await? else {
                let message = format!("Broker {broker} runs Apache Kafka or an older Milena.");
                return Err(Error { is_retriable: true, ..Error::local("UnsupportedVersionException", message) });
            };

            let response = decode_json(&response)?;
            if response != Response::Running {
                return Ok(response);
            }
        }
    }
}
