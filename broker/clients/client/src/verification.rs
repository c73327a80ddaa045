//! The request that makes the leader of a partition compare its replicas.

use std::time::Duration;

pub use milena_metrics::verification::*;

use crate::client::{Client, Error, OwnRequest, To};

/// The first `milena.version` with this request.
const MILENA_VERSION: i16 = 5;
/// A broker responds after ten seconds at the latest.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Starts the comparison, or waits for it. Returns `None` while it is running. The comparison stops unless the
    /// caller calls again.
    ///
    /// # Errors
    /// The broker rejects the request, or does not lead the partition. `UnsupportedVersionException` if it runs Apache
    /// Kafka or an older Milena.
    pub async fn verify(&mut self, leader: i32, request: &Request) -> Result<Option<Verification>, Error> {
        let invalid =
            |why: String| Error::local("InvalidRequestException", format!("The response cannot be read: {why}"));
        let body = serde_json::to_vec(request).map_err(|error| invalid(error.to_string()))?;
        let request = OwnRequest { key: KEY, body, milena_version: MILENA_VERSION, time: RESPONSE_TIMEOUT };
        let Some(response) = self.call_own(To::Node(leader), &request).await? else {
            let message = format!("Broker {leader} cannot compare replicas: it runs Apache Kafka or an older Milena.");
            return Err(Error::local("UnsupportedVersionException", message));
        };

        let (code, rest) = response.split_first_chunk().ok_or_else(|| invalid("it is empty".to_owned()))?;
        match i16::from_be_bytes(*code) {
            0 => serde_json::from_slice(rest).map_err(|error| invalid(error.to_string())),
            code => Err(Error::of_code(code, std::str::from_utf8(rest).ok().filter(|message| !message.is_empty()))),
        }
    }
}
