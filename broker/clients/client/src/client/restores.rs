//! Lists the topics that a restore, a mirror or a schema registry writes.

use std::collections::BTreeSet;

use milena_mirror::restore::{KEY, Request, Response};

use super::{Client, Error, OwnRequest, To};

impl Client {
    /// The topics with an unfinished restore that the client may describe. Apache Kafka has none.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn unfinished_restores(&mut self) -> Result<BTreeSet<String>, Error> {
        self.list_topics(&Request::ListUnfinished).await
    }

    /// The topics that a mirror or a restore writes. A hold does not delay their transaction markers.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn copied_topics(&mut self) -> Result<BTreeSet<String>, Error> {
        self.list_topics(&Request::ListCopied).await
    }

    /// The topics of the cluster's schema registries that the client may describe. Apache Kafka has none.
    ///
    /// # Errors
    /// No broker responds, or it runs a release of Milena without this list.
    pub async fn schema_topics(&mut self) -> Result<BTreeSet<String>, Error> {
        self.list_topics(&Request::ListSchemaTopics).await
    }

    async fn list_topics(&mut self, request: &Request<'_>) -> Result<BTreeSet<String>, Error> {
        let time = self.settings.request_timeout;
        let request = OwnRequest { key: KEY, body: request.encode(), time };
        let Some(body) = self.call_own(To::Any, &request).await? else { return Ok(BTreeSet::new()) };
        let response = body.strip_prefix(&[0, 0]).and_then(Response::decode);
        let response =
            response.ok_or_else(|| Error::local("InvalidRequestException", "The response cannot be read."))?;
        Ok(response.topics.into_iter().collect())
    }
}
