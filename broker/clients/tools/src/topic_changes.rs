//! Creates and deletes topics, with the retries of Kafka's tools.

use milena_client::{
    Client, Error,
    topics::{self, NewTopic},
};

/// How long a broker may take for a change.
pub(crate) const CHANGE_TIMEOUT_MS: i32 = 30_000;

pub(crate) async fn create(client: &mut Client, topic: &NewTopic<'_>) -> Result<(), Error> {
    let attempt =
        async |client: &mut Client| topics::create(client, topic, CHANGE_TIMEOUT_MS).await.map_err(Error::unless_moved);
    client.operation("createTopics", attempt).await
}

/// Deletes as many of the topics as possible, and returns the first error.
pub(crate) async fn delete(client: &mut Client, names: &[impl AsRef<str>]) -> Result<(), Error> {
    let attempt =
        async |client: &mut Client| topics::delete(client, names, CHANGE_TIMEOUT_MS).await.map_err(Error::unless_moved);
    client.operation("deleteTopics", attempt).await
}
