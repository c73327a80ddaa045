//! The RecoverPartitions request: a broker plans and executes the recovery of partitions that need an operator.

use std::time::Duration;

pub use milena_integrity::Difference;
pub use milena_integrity::recovery::api::{KEY, Request, Response};
pub use milena_integrity::recovery::*;

use crate::client::{Client, Error, OwnRequest, To};

/// No broker with a lower `milena.version` has this request. Some brokers with this version lack it too, and close the
/// connection.
const MILENA_VERSION: i16 = 7;
/// A broker responds after ten seconds at the latest.
const RESPONSE_TIME: Duration = Duration::from_secs(30);

impl Client {
    /// Sends RecoverPartitions until the work has ended, so it never returns [`Response::Running`].
    ///
    /// # Errors
    /// The broker rejects the request. The error is retriable if the broker runs Apache Kafka or an older Milena,
    /// because another broker may support the request.
    pub async fn recover(&mut self, broker: i32, request: &Request) -> Result<Response, Error> {
        let invalid =
            |why: String| Error::local("InvalidRequestException", format!("The response cannot be read: {why}"));
        let body = serde_json::to_vec(request).map_err(|error| invalid(error.to_string()))?;
        let request = OwnRequest { key: KEY, body, milena_version: MILENA_VERSION, time: RESPONSE_TIME };
        loop {
            let Some(response) = self.call_own(To::Node(broker), &request).await? else {
                let message = format!("Broker {broker} runs Apache Kafka or an older Milena.");
                return Err(Error { is_retriable: true, ..Error::local("UnsupportedVersionException", message) });
            };

            let (code, rest) = response.split_first_chunk().ok_or_else(|| invalid("it is empty".to_owned()))?;
            let code = i16::from_be_bytes(*code);
            if code != 0 {
                return Err(Error::of_code(code, std::str::from_utf8(rest).ok().filter(|message| !message.is_empty())));
            }
            let response = serde_json::from_slice(rest).map_err(|error| invalid(error.to_string()))?;
            if response != Response::Running {
                return Ok(response);
            }
        }
    }
}
