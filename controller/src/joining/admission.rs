//! A node that the quorum does not know, or knows in another role, sends Join requests until the leader admits it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::time::{Instant, interval_at, sleep};
use uuid::Uuid;

use crate::{
    node::NodeId,
    peers::{
        self, Found, Peers,
        message::{Request, Response, Role},
        pool::Pool,
    },
};

/// Timeout of a Join request. The leader responds only when this node has the whole log, which may take longer. The
/// node retries anyway, because the leader's machine may have failed.
const TIMEOUT: Duration = Duration::from_secs(20);
const PROMPT_REFUSAL_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Delay before the first log line about the wait.
const FIRST_LOG_DELAY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// As in Kafka, such a node waits: the disk of the only controller may have been replaced, and a new cluster must not
/// replace the old one.
const ONLY_MYSELF: &str = "controller.quorum.bootstrap.servers lists only this node, which was formatted with \
    --no-initial-controllers. Add the controllers of its cluster to that setting. To create a new cluster instead, \
    choose new log dirs and run \"milena storage format\" with --standalone";

/// Returns when `member` is in the quorum in this role. Requests go to all controllers concurrently, because some may
/// not respond.
pub(crate) async fn join(peers: &Arc<Peers>, pool: &Pool, member: NodeId, role: Role) {
    // The last response of each controller.
    let responses = Mutex::new(BTreeMap::new());
    let retry_until_joined = async |id: i32| {
        while let Err(response) = request_join(peers, pool, id, member, role).await {
            responses.lock().insert(id, response);
            sleep(RETRY_DELAY).await;
        }
    };
    let mut finding = Box::pin(find_controllers(peers));
    let mut requests = FuturesUnordered::new();
    let mut log_ticks = interval_at(Instant::now() + FIRST_LOG_DELAY, LOG_INTERVAL);
    loop {
        // Subscribe before the check, so that no change is missed.
        let changed = peers.addresses_changed();
        for id in peers.others() {
            responses.lock().entry(id).or_insert_with(|| {
                requests.push(retry_until_joined(id));
                "no response yet".to_owned()
            });
        }
        tokio::select! {
            biased;
            Some(()) = requests.next() => break,
            () = &mut finding => {}
            () = changed => {}
            _ = log_ticks.tick() => {
                let mut states: Vec<String> =
                    responses.lock().iter().map(|(id, response)| format!("{} ({response})", peers.name(*id))).collect();
                states.extend(peers.refusals.oldest().filter(|reason| reason == ONLY_MYSELF));
                tracing::info!("Waiting for the leader of the metadata quorum to add this node: {}", states.join(", "));
            }
        }
    }

    tracing::info!("Node {} has joined the metadata quorum", member.id);
    peers.refusals.withdraw_own();
    responses.lock().keys().for_each(|id| peers.refusals.withdraw(&peers.name(*id)));
}

/// Queries the nodes at `controller.quorum.bootstrap.servers` repeatedly.
async fn find_controllers(peers: &Arc<Peers>) {
    loop {
        match peers::find(peers).await {
            Found::OnlyMyself => peers.refusals.note_own(ONLY_MYSELF),
            Found::Others => peers.refusals.withdraw_own(),
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Sends a Join request to one controller. The error is a text for the log.
async fn request_join(peers: &Peers, pool: &Pool, id: i32, member: NodeId, role: Role) -> Result<(), String> {
    // The controller's directory id is not known yet.
    let node = NodeId { id, directory_id: Uuid::nil() };
    let sent_at = Instant::now();
    let reason = match pool.call(node, &Request::Join { member, role }, TIMEOUT).await {
        Ok(Response::Joined) => return Ok(()),
        Ok(Response::Refused(reason)) if sent_at.elapsed() < PROMPT_REFUSAL_MAX => reason,
        // A late error is not a refusal: the leader had begun to send the log.
        Ok(Response::Refused(reason)) => return Err(reason),
        Ok(Response::NotLeader { leader: Some(leader) }) if leader.id == member.id && leader != member => {
            format!("another node with node.id {} is the leader", member.id)
        }
        Ok(_) => {
            peers.refusals.withdraw(&peers.name(id));
            return Err("it is not the leader".to_owned());
        }
        Err(error) => return Err(error.to_string()),
    };
    peers.refusals.note(&peers.name(id), &reason);
    Err(reason)
}
