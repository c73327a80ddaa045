//! A node with an empty metadata log either forms the quorum with the other new nodes, or joins an existing quorum.
//!
//! Every new voter writes the same first entry, so any of them may begin, and a majority is enough. A node that has
//! lost its disk must not do that: it would vote with an empty log, without the entries that it once acknowledged. It
//! finds that the others have had a leader, and requests admission.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    node::NodeId,
    peers::{
        Peers,
        greeting::{Standing, Welcome},
        link::{Link, LinkError, check_disk},
    },
};

/// How long startup waits for the others to report that this disk is an older copy. A later report stops the node.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a majority of new nodes waits for the rest.
const GRACE: Duration = Duration::from_secs(3);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The reason why a node that has lost its metadata log does not form a new cluster.
const METADATA_LOG_LOST: &str = "the log dirs contain partitions, but the metadata log that describes them is missing, and no other \
    controller has it. Restore the log dir with the metadata log on one of the controllers, or start without the old \
    data: set log.dirs to new directories, and do not delete the current ones";

/// How a new node enters the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Beginning {
    /// Write the first entry.
    Form,
    /// Request admission from the leader.
    Join,
}

/// Decides from the states of the other voters. `None` if too few have responded, or if one of them is still starting.
///
/// A missing voter may have metadata, so a majority waits some time for it.
fn decide(voters: usize, others: &BTreeMap<i32, Standing>, waited: Duration) -> Option<Beginning> {
    if others.values().any(|standing| *standing == Standing::Formed) {
        return Some(Beginning::Join);
    }
    let heard = 1 + others.len();
    let is_enough = heard == voters || (heard > voters / 2 && waited >= GRACE);
    (is_enough && others.values().all(|standing| *standing == Standing::New)).then_some(Beginning::Form)
}

/// Polls the other voters until it is clear whether to form or to join the quorum.
pub(crate) async fn beginning(peers: &Arc<Peers>, others: &[NodeId]) -> Beginning {
    let begun = Instant::now();
    let mut logged_at = None::<Instant>;
    loop {
        let mut heard = BTreeMap::new();
        let mut silent = BTreeMap::new();
        let mut requests: FuturesUnordered<_> = others.iter().map(|node| greet_voter(peers, *node)).collect();
        // A slow node may be the only one with metadata, so wait for all, unless one reports an existing quorum.
        while !heard.values().any(|standing| *standing == Standing::Formed)
            && let Some((id, response)) = requests.next().await
        {
            match response {
                Ok(welcome) => {
                    // A starting node may have lost its metadata. A new cluster must not take the id of its old one.
                    if let Some(cluster_id) =
                        welcome.cluster_id.as_ref().filter(|_| welcome.standing != Standing::Starting)
                    {
                        peers.learn_cluster_id(cluster_id);
                    }
                    heard.insert(id, welcome.standing);
                }
                Err(error) => {
                    silent.insert(id, error);
                }
            }
        }

        match decide(1 + others.len(), &heard, begun.elapsed()) {
            Some(Beginning::Form) if peers.has_lost_log => peers.refusals.note_own(METADATA_LOG_LOST),
            Some(beginning) => {
                peers.refusals.withdraw_own();
                return beginning;
            }
            // The others may have lost it, too, and wait like this node.
            None if peers.has_lost_log && heard.len() == others.len() => peers.refusals.note_own(METADATA_LOG_LOST),
            None => {}
        }

        // The status is public, so only the log gets the errors.
        let ids: Vec<String> = silent.keys().map(ToString::to_string).collect();
        peers.status.begin(&format!("waiting for the other voters of the metadata quorum; {}", awaited(&ids, &heard)));
        if logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL) {
            let errors: Vec<String> = silent.iter().map(|(id, error)| format!("{id} ({error})")).collect();
            tracing::info!("Waiting for the other voters of the metadata quorum; {}", awaited(&errors, &heard));
            logged_at = Some(Instant::now());
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Why the quorum is not formed yet.
fn awaited(silent: &[String], heard: &BTreeMap<i32, Standing>) -> String {
    let starting = heard.iter().filter(|(_, standing)| **standing == Standing::Starting);
    let starting: Vec<String> = starting.map(|(id, _)| id.to_string()).collect();
    let lists = [("unreachable", silent), ("still starting", &starting)];
    let named = lists.iter().filter(|(_, nodes)| !nodes.is_empty());
    let reasons: Vec<String> = named.map(|(state, nodes)| format!("{state}: {}", nodes.join(", "))).collect();
    if reasons.is_empty() { "none of them has the metadata log".to_owned() } else { reasons.join("; ") }
}

/// Reports this start to the other controllers, which check whether this disk is an older copy. A node that does not
/// respond learns of the start when it starts itself.
pub(crate) async fn introduce(peers: &Arc<Peers>) {
    // Their directory ids are not known yet.
    let requests = join_all(peers.others().map(|id| greet(peers, NodeId { id, directory_id: Uuid::nil() })));
    let _ = tokio::time::timeout(INTRODUCTION_TIMEOUT, requests).await;
}

/// Finds another controller that belongs to a cluster in which this sole voter has never been.
pub(crate) async fn find_foreign_node(peers: &Arc<Peers>) -> Option<i32> {
    let probe = async |id| Some((id, Link::probe(peers, &peers.address(id)?).await?.ok()?));
    let probes = peers.others().map(&probe);
    let ours = peers.founder().unwrap_or(peers.me.directory_id);
    let is_foreign = |founder: Option<Uuid>| founder.is_some_and(|founder| founder != ours);
    let mut seen = join_all(probes).await.into_iter().flatten();
    seen.find(|(_, welcome)| is_foreign(welcome.founder)).map(|(id, _)| id)
}

/// A new quorum needs the disks that the format has named. A quorum that exists may have replaced them since.
async fn greet_voter(peers: &Arc<Peers>, voter: NodeId) -> (i32, Result<Welcome, LinkError>) {
    let (id, response) = greet(peers, NodeId { directory_id: Uuid::nil(), ..voter }).await;
    let checked = response.and_then(|welcome| {
        if welcome.standing != Standing::Formed {
            check_disk(voter, &welcome)?;
        }
        Ok(welcome)
    });
    (id, checked)
}

async fn greet(peers: &Arc<Peers>, node: NodeId) -> (i32, Result<Welcome, LinkError>) {
    (node.id, Link::open(peers, node).await.map(|link| link.welcome))
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_ONCE: Duration = Duration::ZERO;

    #[test]
    fn all_new_nodes_form_a_quorum_at_once_and_a_majority_after_a_while() {
        let one = BTreeMap::from([(2, Standing::New)]);
        let both = BTreeMap::from([(2, Standing::New), (3, Standing::New)]);
        assert_eq!(decide(3, &both, AT_ONCE), Some(Beginning::Form));
        assert_eq!(decide(3, &one, AT_ONCE), None);
        assert_eq!(decide(3, &one, GRACE), Some(Beginning::Form));
        assert_eq!(decide(3, &BTreeMap::new(), GRACE), None);
        assert_eq!(decide(4, &one, GRACE), None);
    }

    #[test]
    fn the_log_names_the_awaited_nodes_and_has_no_empty_list() {
        let heard = BTreeMap::from([(2, Standing::New), (3, Standing::Starting)]);
        assert_eq!(awaited(&[], &heard), "still starting: 3");
        assert_eq!(awaited(&["4 (refused)".to_owned()], &heard), "unreachable: 4 (refused); still starting: 3");
        assert_eq!(awaited(&[], &BTreeMap::from([(2, Standing::New)])), "none of them has the metadata log");
    }

    #[test]
    fn a_new_node_joins_a_quorum_that_exists() {
        assert_eq!(decide(3, &BTreeMap::from([(2, Standing::Formed)]), AT_ONCE), Some(Beginning::Join));
        let mixed = BTreeMap::from([(2, Standing::New), (3, Standing::Formed)]);
        assert_eq!(decide(3, &mixed, AT_ONCE), Some(Beginning::Join));
    }

    #[test]
    fn nobody_forms_a_quorum_beside_a_node_that_still_opens_its_log() {
        let others = BTreeMap::from([(2, Standing::New), (3, Standing::Starting)]);
        assert_eq!(decide(3, &others, GRACE), None);
    }
}
