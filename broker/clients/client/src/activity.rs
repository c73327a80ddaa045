//! Asks a broker for its [`Activity`].

pub use milena_metrics::activity::*;

use crate::{Client, Error, To, check};

impl Client {
    /// What a broker does; `None` if it is no Milena.
    ///
    /// # Errors
    /// The broker does not answer, or the client lacks DESCRIBE on the cluster.
    pub async fn activity(&mut self, broker: i32) -> Result<Option<Activity>, Error> {
        let features = self.api_versions(To::Node(broker)).await?.supported_features;
        if !features.iter().any(|feature| feature.name.starts_with("milena.")) {
            return Ok(None);
        }

        let answer = self.ask_without_body(To::Node(broker), KEY).await?;
        let unreadable =
            |why: String| Error::local("InvalidRequestException", format!("The response cannot be read: {why}"));
        let (code, json) = answer.split_first_chunk().ok_or_else(|| unreadable("it is empty".to_owned()))?;
        check(i16::from_be_bytes(*code), None)?;
        serde_json::from_slice(json).map(Some).map_err(|error| unreadable(error.to_string()))
    }
}
