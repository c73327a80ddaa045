//! Requests the user's authorized operations from a broker.
//!
//! The `check` functions authorize requests to servers that have no ACLs. The other functions only adapt pages to the user: a page
//! offers no action that a broker would deny, and its refresh repeats no request that a broker has denied and logged.

use std::time::{Duration, Instant};

use kafka_protocol::messages::list_groups_response::ListedGroup;
use milena_client::{Error, access};
use tokio::time::timeout;

use super::groups;
pub(crate) use crate::rights::{Operation, denial};
use crate::{
    pool::Pool,
    rights::{Allowed, Known, Rights},
};

/// How long automatic page refreshes use the cached rights of the user.
const KNOWN_FOR: Duration = Duration::from_mins(5);
/// How long a page waits for the user's rights.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Fetches the user's rights on the cluster. A page refresh uses the cached rights until they expire.
pub(crate) async fn renew(pool: &Pool, is_refresh: bool) {
    if is_refresh && pool.known.get().since.is_some_and(|since| since.elapsed() < KNOWN_FOR) {
        return;
    }
    pool.forget_denials();
    // If no broker responds in time, the cached rights stay.
    let cluster = Some(briefly(on_cluster(pool)).await).filter(|it| it.0 >= 0).unwrap_or(pool.known.get().cluster);
    pool.known.set(Known { since: Some(Instant::now()), cluster, any_topic: None });
}

/// Fails without a request if the user is known to lack Describe on the cluster.
pub(crate) fn may_describe_cluster(pool: &Pool) -> Result<(), Error> {
    let may = pool.known.get().cluster.may(Operation::Describe);
    if may { Ok(()) } else { Err(denial(Operation::Describe, "the cluster")) }
}

impl Rights {
    pub(crate) async fn learn_topic(&self, pool: &Pool, name: &str) {
        self.resource.set(briefly(on_topics(pool, Some(name))).await);
    }

    pub(crate) async fn learn_any_topic(&self, pool: &Pool) {
        // A user who may change ACLs is rarely restricted, and the metadata of all topics may be large.
        let known = pool.known.get();
        let allowed = match known.any_topic {
            Some(allowed) => allowed,
            None if known.cluster.has(Operation::Alter) => Allowed::default(),
            None => briefly(on_topics(pool, None)).await,
        };
        pool.known.set(Known { any_topic: Some(allowed), ..pool.known.get() });
        self.any_topic.set(allowed);
    }

    pub(crate) async fn learn_group(&self, pool: &Pool, group: &ListedGroup) {
        let allowed = async { Ok(Allowed(groups::describe_classic(pool, group).await?.authorized_operations)) };
        self.resource.set(briefly(allowed).await);
    }
}

async fn briefly(request: impl Future<Output = Result<Allowed, Error>>) -> Allowed {
    timeout(REQUEST_TIMEOUT, Box::pin(request)).await.ok().and_then(Result::ok).unwrap_or_default()
}

/// Fails unless the user may perform this operation on the cluster. A broker reports that only to a user with Describe.
pub(crate) async fn check_cluster(pool: &Pool, operation: Operation) -> Result<(), Error> {
    on_cluster(pool).await?.require(operation, "the cluster")
}

/// Fails unless the user may do this on a topic. The topic need not exist.
pub(crate) async fn check_topic(pool: &Pool, name: &str, operation: Operation) -> Result<(), Error> {
    on_topics(pool, Some(name)).await?.require(operation, &format!("the topic {name}"))
}

async fn on_cluster(pool: &Pool) -> Result<Allowed, Error> {
    pool.read(access::cluster_operations).await.map(Allowed)
}

/// Returns the operations that the user may perform on the given topic, or else on at least one topic.
async fn on_topics(pool: &Pool, name: Option<&str>) -> Result<Allowed, Error> {
    let topics = pool.read(async |client| access::topic_operations(client, name).await).await?;
    // If the response has no topic, the user's rights are unknown.
    let operations = topics.iter().map(|entry| entry.topic_authorized_operations).reduce(|all, it| all | it);
    Ok(operations.map(Allowed).unwrap_or_default())
}
