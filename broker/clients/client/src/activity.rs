//! Requests the [`Activity`] of a broker.

pub use milena_metrics::activity::*;

use crate::{Client, Error, To, check};

impl Client {
    /// Returns the activity of a broker, or `None` if it is not a Milena broker.
    ///
    /// # Errors
    /// The broker does not respond, or the client lacks DESCRIBE on the cluster.
    pub async fn activity(&mut self, broker: i32) -> Result<Option<Activity>, Error> {
        let features = self.api_versions(To::Node(broker)).await?.supported_features;
        if !features.iter().any(|feature| feature.name.starts_with("milena.")) {
            return Ok(None);
        }

        let response = self.call_without_body(To::Node(broker), KEY).await?;
        let unreadable =
            |why: String| Error::local("InvalidRequestException", format!("The response cannot be read: {why}"));
        let (code, json) = response.split_first_chunk().ok_or_else(|| unreadable("it is empty".to_owned()))?;
        check(i16::from_be_bytes(*code), None)?;
        serde_json::from_slice(json).map(Some).map_err(|error| unreadable(error.to_string()))
    }

    /// If the cluster has Kafka's controllers, turns a version error into one that says that `tool` does not work with them.
    pub async fn explain_if_joined(&mut self, tool: &str, error: Error) -> Error {
        let is_of_version = error.is_unsupported_version() || error.class.ends_with(".InvalidUpdateVersionException");
        if !is_of_version || !Box::pin(self.is_joined()).await {
            return error;
        }
        let message = format!(
            "{tool} does not work while Milena brokers are joined to an Apache Kafka cluster (adoption.join=true). See \
             docs/joining.md."
        );
        Error { message, ..error }
    }

    /// Whether the first Milena broker that responds is joined to a Kafka cluster. `false` if none responds.
    async fn is_joined(&mut self) -> bool {
        let Ok(nodes) = self.cluster().await.map(|cluster| cluster.nodes.clone()) else { return false };
        for id in nodes.into_keys() {
            if let Ok(Some(activity)) = self.activity(id).await {
                return activity.is_joined;
            }
        }
        false
    }
}
