//! The back end of a broker that has joined a cluster of Apache Kafka: it observes Kafka's quorum, and never votes.
//!
//! ```text
//!  follow ── Fetch, FetchSnapshot ──> Kafka's active controller <── the broker's requests, Envelopes ── requests
//!     └─> committed (pure) ─> Published
//! ```
//!
//! The metadata is kept in memory only, so a start needs an active controller.

mod committed;
mod envelope;
mod error;
mod follow;
mod heartbeats;
mod link;
mod quorum;
mod requests;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use milena_metadata::{Operation, Sender};
use tokio::{runtime::Handle, sync::watch, task::AbortHandle, time::Instant};
use uuid::Uuid;

use crate::{
    changes::Published,
    config::ControllerConfig,
    membership::{
        quorum::QuorumStatus,
        voters::{VoterRefusal, VoterRequest},
    },
    statistics::Statistics,
    submit::{SubmitError, Submitted},
};
use error::FatalError;
use follow::Follower;
use link::Link;
use milena_metadata::kraft::Purpose;

/// Dropping it ends the fetches of the metadata.
pub(crate) struct Observer {
    pub(crate) runtime: Handle,
    pub(crate) statistics: Arc<Statistics>,
    link: Arc<Link>,
    /// Set when the metadata cannot be followed any more.
    failure: watch::Receiver<Option<Arc<FatalError>>>,
    following: AbortHandle,
}

impl Observer {
    /// Returns once the image is current.
    pub(crate) async fn start(
        config: ControllerConfig,
        purpose: Purpose,
        published: Arc<Published>,
    ) -> Result<Self, FatalError> {
        let link = Arc::new(Link::new(config, published));
        let mut follower = Follower::new(Arc::clone(&link), purpose);
        follower.catch_up().await?;

        let (fail, failure) = watch::channel(None);
        let following =
            tokio::spawn(async move { fail.send_replace(Some(Arc::new(follower.run().await))) }).abort_handle();
        Ok(Self { runtime: Handle::current(), statistics: Arc::clone(&link.statistics), link, failure, following })
    }

    pub(crate) fn cluster_id(&self) -> String {
        self.link.cluster_id.get().cloned().unwrap_or_default()
    }

    pub(crate) fn incarnation_id(&self) -> Option<Uuid> {
        self.link.config.incarnation_id
    }

    /// Waits while no controller is active. The box keeps these requests out of every caller's future.
    pub(crate) fn call(
        &self,
        operation: Operation,
        sender: Option<Sender>,
    ) -> BoxFuture<'_, Result<Submitted, SubmitError>> {
        Box::pin(requests::submit(&self.link, operation, sender))
    }

    pub(crate) fn highest_version(&self, key: i16) -> i16 {
        if !envelope::FORWARDED.contains(&key) {
            return i16::MAX;
        }
        self.link.versions.lock().get(&key).map_or(-1, |served| *served.end())
    }

    pub(crate) fn describe_quorum(&self) -> BoxFuture<'_, Option<QuorumStatus>> {
        Box::pin(quorum::describe(&self.link))
    }

    pub(crate) fn change_voter(
        &self,
        request: VoterRequest,
        sender: Sender,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Result<(), VoterRefusal>, SubmitError>> {
        Box::pin(quorum::change_voter(&self.link, request, sender, deadline))
    }

    pub(crate) fn quorum(&self) -> QuorumStatus {
        quorum::known(&self.link)
    }

    pub(crate) fn kraft_version(&self) -> i16 {
        self.link.voters.lock().is_some().into()
    }

    pub(crate) fn failure(&self) -> Option<Arc<FatalError>> {
        self.failure.borrow().clone()
    }

    /// Waits for a fatal error. Never returns after a shutdown. Cancel-safe.
    pub(crate) async fn failed(&self) -> Arc<FatalError> {
        let error = self.failure.clone().wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        match error {
            Some(error) => error,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn shutdown(&self) {
        self.following.abort();
        self.link.published.close();
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.shutdown();
    }
}
