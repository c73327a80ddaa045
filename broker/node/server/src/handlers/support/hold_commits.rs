//! HoldCommits, a request of our own (`milena_coordinator::transaction::hold`): delays commits for a backup.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use milena_coordinator::transaction::hold::{DURATION_MAX, Report, Request, Response, TRANSACTIONAL_ID};
use milena_metadata::acl::AclOperation::{Describe, Write};
use milena_protocol::{LeaderEpoch, TopicIdPartition};
use tokio::time::timeout;

use super::permission::{OnGroup, OnTransactionalId};
use crate::coordinators::{Acquired, TRANSACTIONS_TOPIC};
use crate::handlers::context::Context;
use crate::node::Node;

pub(super) async fn handle(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, ResponseError> {
    OnTransactionalId::listed(Write).check(context, TRANSACTIONAL_ID)?;
    let node = context.node;
    if node.image().is_joined() {
        return Err(ResponseError::UnsupportedVersion);
    }

    let (hold, transactions) = (&node.coordinators.hold, &node.coordinators.transactions);
    let response = match Request::decode(body).ok_or(ResponseError::InvalidRequest)? {
        Request::Probe { metadata_offset } => match timeout(DURATION_MAX, node.replicas.applied(metadata_offset)).await
        {
            Ok(()) => Response::Done(Report { wait: hold.wait(), ..report(node, transactions.epochs()) }),
            Err(_) => Response::Expired,
        },
        Request::Acquire => match hold.acquire(holder(context)).await {
            Acquired::Granted { token, epochs } => Response::Done(Report { token, ..report(node, epochs) }),
            Acquired::TooSoon(wait) => Response::TooSoon(wait),
            Acquired::Expired => Response::Expired,
        },
        Request::Release { token } => {
            if hold.release(token) {
                Response::Done(report(node, confirmed_epochs(node).await))
            } else {
                Response::Expired
            }
        }
        Request::Watch => match node.coordinators.watches.begin() {
            Some(token) => Response::Done(Report { token, ..Report::default() }),
            None => Response::Expired,
        },
        Request::Changes { token } => match timeout(DURATION_MAX, node.coordinators.watches.changes(token)).await {
            Ok(Some(mut changes)) => {
                changes.groups.retain(|group| OnGroup::listed(Describe).allows(context, group));
                Response::Changes(changes)
            }
            Ok(None) | Err(_) => Response::Expired,
        },
    };
    Ok(response.encode())
}

fn holder(context: &Context<'_>) -> String {
    format!("{} at {}", context.connection.principal.as_str().escape_debug(), context.connection.peer.ip())
}

/// The epochs of the coordinators that have no successor. A lease does not prove that, because an election does not
/// wait for it. So the broker always asks the in-sync replicas.
async fn confirmed_epochs(node: &Node) -> BTreeMap<i32, LeaderEpoch> {
    let transactions = &node.coordinators.transactions;
    let Report { topic_id, mut epochs, .. } = report(node, transactions.epochs());
    let id = |partition: &i32| TopicIdPartition::new(topic_id, *partition);
    let doubtful = node.successors.query_replicas(epochs.keys().map(id).collect()).await;

    // The query skips a partition that this broker has just lost.
    let current = transactions.epochs();
    epochs.retain(|partition, epoch| current.get(partition) == Some(epoch) && !doubtful.contains(&id(partition)));
    epochs
}

fn report(node: &Node, epochs: BTreeMap<i32, LeaderEpoch>) -> Report {
    let image = node.replicas.image();
    let topic = image.topics.by_name(TRANSACTIONS_TOPIC);
    let (topic_id, partition_count) = topic.map(|topic| (topic.id, topic.partition_count())).unwrap_or_default();
    Report { metadata_offset: image.offset, topic_id, partition_count, epochs, ..Report::default() }
}
