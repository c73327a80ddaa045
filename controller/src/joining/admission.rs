//! A node that the quorum does not know, or knows in another role, asks its leader to be taken in, until it is.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::time::{Instant, interval_at, sleep};
use uuid::Uuid;

use crate::{
    node::NodeId,
    peers::{
        self, Found, Peers,
        message::{Answer, Request, Role},
        pool::Pool,
    },
};

/// The leader answers once this node has the whole log. It is asked again before that: it may have lost its power.
const TIMEOUT: Duration = Duration::from_secs(20);
const AT_ONCE: Duration = Duration::from_secs(5);
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// A node that waits longer says so.
const SAY_FIRST: Duration = Duration::from_secs(1);
const SAY_AGAIN: Duration = Duration::from_secs(10);

/// As Kafka's, such a node waits: the disk of the only controller may have been replaced, and a new cluster must not take the place of the old one.
const ONLY_MYSELF: &str = "controller.quorum.bootstrap.servers lists only this node, which was formatted with \
    --no-initial-controllers. Add the controllers of its cluster to that setting. To create a new cluster instead, \
    choose new log dirs and run \"milena storage format\" with --standalone";

/// Returns when the quorum has `member` in this role. All controllers are asked side by side: some may be silent.
pub(crate) async fn join(peers: &Arc<Peers>, pool: &Pool, member: NodeId, role: Role) {
    // The last answer of each controller.
    let answers = Mutex::new(BTreeMap::new());
    let ask_until_joined = async |id: i32| {
        while let Err(answer) = ask(peers, pool, id, member, role).await {
            answers.lock().insert(id, answer);
            sleep(ASK_AGAIN).await;
        }
    };
    let mut finding = Box::pin(find_controllers(peers));
    let mut asking = FuturesUnordered::new();
    let mut complaints = interval_at(Instant::now() + SAY_FIRST, SAY_AGAIN);
    loop {
        // Before the look, so that none is missed.
        let changed = peers.addresses_changed();
        for id in peers.others() {
            answers.lock().entry(id).or_insert_with(|| {
                asking.push(ask_until_joined(id));
                "no response yet".to_owned()
            });
        }
        tokio::select! {
            biased;
            Some(()) = asking.next() => break,
            () = &mut finding => {}
            () = changed => {}
            _ = complaints.tick() => {
                let mut said: Vec<String> =
                    answers.lock().iter().map(|(id, answer)| format!("{} ({answer})", peers.name(*id))).collect();
                said.extend(peers.refusals.oldest().filter(|reason| reason == ONLY_MYSELF));
                tracing::info!("Waiting for the leader of the metadata quorum to add this node: {}", said.join(", "));
            }
        }
    }

    tracing::info!("Node {} has joined the metadata quorum", member.id);
    peers.refusals.withdraw_own();
    answers.lock().keys().for_each(|id| peers.refusals.withdraw(&peers.name(*id)));
}

/// Asks the nodes at `controller.quorum.bootstrap.servers`, again and again.
async fn find_controllers(peers: &Arc<Peers>) {
    loop {
        match peers::find(peers).await {
            Found::OnlyMyself => peers.refusals.note_own(ONLY_MYSELF),
            Found::Others => peers.refusals.withdraw_own(),
        }
        sleep(ASK_AGAIN).await;
    }
}

/// Asks one controller. The error is its answer, for the log.
async fn ask(peers: &Peers, pool: &Pool, id: i32, member: NodeId, role: Role) -> Result<(), String> {
    // By its id alone: which disk it has is not known yet.
    let node = NodeId { id, directory_id: Uuid::nil() };
    let asked = Instant::now();
    let reason = match pool.call(node, &Request::Join { member, role }, TIMEOUT).await {
        Ok(Answer::Joined) => return Ok(()),
        Ok(Answer::Refused(reason)) if asked.elapsed() < AT_ONCE => reason,
        // A late answer is no refusal: the leader had begun to send the log.
        Ok(Answer::Refused(reason)) => return Err(reason),
        Ok(Answer::NotLeader { leader: Some(leader) }) if leader.id == member.id && leader != member => {
            format!("another node with node.id {} is the leader", member.id)
        }
        Ok(_) => return Err("it is not the leader".to_owned()),
        Err(error) => return Err(error.to_string()),
    };
    peers.refusals.note(&peers.name(id), &reason);
    Err(reason)
}
