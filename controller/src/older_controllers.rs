//! Keeps a starting node from writing to its disk while its cluster still runs an older release.
//!
//! The node greets the configured controllers without an identity, so that they store nothing about it. It cannot find
//! older brokers, which have no listener for controllers: the active controller waits for those (`active::upgrade`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use milena_metadata::{MetadataImage, upgrade};
use milena_storage::{disk::Disk, env::Env};
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use crate::{
    changes::Published,
    config::{ControllerConfig, VoterAddress},
    past::starts::Starts,
    peers::{
        Peers,
        greeting::{ANY_NODE, Standing},
        link::Link,
        older_nodes,
    },
    recovery::Recovery,
};

/// How long an unreachable controller delays a startup.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Once an older controller is known to run, a slow response must not count as its end.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Controllers of an older release are still running after [`ControllerConfig::registration_timeout`].
#[derive(Debug, thiserror::Error)]
#[error("{}", older_nodes::explain(.0))]
pub struct OlderControllers(BTreeSet<i32>);

/// Waits until the older controllers have stopped. Changes no file, and needs no `directory_id` in `config`.
pub fn wait_for_older_controllers(
    config: ControllerConfig,
    disk: Arc<dyn Disk>,
    env: &Env,
) -> BoxFuture<'static, Result<(), OlderControllers>> {
    let mut anonymous = ControllerConfig::new(ANY_NODE, Uuid::nil(), None, &config.dir);
    anonymous.is_controller = false;
    anonymous.incarnation_id = None;
    anonymous.connector = config.connector.clone();
    let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
    let peers = Peers::new(&anonymous, published, Starts::silent(&anonymous, env));

    let voters = config.voters.iter().filter(|voter| voter.node_id != config.node_id);
    let hosts = voters.map(|voter| (voter.host.clone(), voter.port)).chain(config.bootstrap_servers.iter().cloned());
    let addresses: Vec<_> = hosts.map(|(host, port)| VoterAddress { node_id: ANY_NODE, host, port }).collect();

    Box::pin(async move {
        let deadline = Instant::now() + config.registration_timeout;
        let mut older = find(&peers, &addresses, FIRST_PROBE_TIMEOUT).await;
        // An older controller that returns after the upgrade must not keep the others from restarting.
        if older.is_empty() || Recovery::open(config, disk).is_ok_and(|log| !upgrade::is_pending(log.image())) {
            return Ok(());
        }

        tracing::warn!("Startup waits, because {}", older_nodes::explain(&older));
        while !older.is_empty() {
            if Instant::now() >= deadline {
                return Err(OlderControllers(older));
            }
            sleep(RETRY_DELAY).await;
            older = find(&peers, &addresses, PROBE_TIMEOUT).await;
        }
        Ok(())
    })
}

/// The older controllers at these addresses. Empty if a newer controller belongs to a quorum, which may have upgraded
/// the cluster.
async fn find(peers: &Peers, addresses: &[VoterAddress], timeout: Duration) -> BTreeSet<i32> {
    let deadline = Instant::now() + timeout;
    let mut probes: FuturesUnordered<_> = addresses.iter().map(|address| Link::probe(peers, address)).collect();
    let mut older = BTreeSet::new();
    while let Ok(Some(response)) = timeout_at(deadline, probes.next()).await {
        let Some(Ok(welcome)) = response else { continue };
        if welcome.profile.is_too_old() {
            older.insert(welcome.node.id);
        } else if welcome.standing == Standing::Formed {
            return BTreeSet::new();
        }
    }
    older
}
