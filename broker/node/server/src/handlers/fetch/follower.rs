//! Fetch as followers send it: checks the sender, finds its session, and encodes the response.
//!
//! [`milena_replica::replication::leader::fetch`] accepts the follower's positions, waits for records and reads them.

use std::sync::Arc;
use std::time::Duration;

use milena_protocol::fetch_request::FetchRequest;
use milena_protocol::fetch_response::FetchResponse;
use milena_replica::fetch::session::INITIAL_EPOCH;
use milena_replica::replication::leader::fetch::{Deadlines, PendingFetch};
use subtle::ConstantTimeEq;
use tokio::time::Instant;

use super::super::context::Context;
use super::super::support::errors::code_of;
use super::super::support::outcome::{HasOutcome as _, Outcome};
use super::{Reply, respond};
use crate::node::Node;

/// First version with a follower's broker epoch (KIP-903).
const REPLICA_STATE: i16 = 15;

/// Whether the request comes from a registered broker. A client that posed as a follower could make the leader acknowledge
/// records that are not replicated (CVE-2018-1288). Only a Kafka broker of a joined cluster need not prove its identity.
pub(super) fn is_follower(context: &Context<'_>, request: &FetchRequest) -> bool {
    let (replica, image) = (&request.replica, context.node.image());
    let Some(broker) = image.brokers.get(replica.id) else { return false };
    let proof = replica.incarnation_id;
    let is_proven = proof.is_some_and(|proof| proof.as_bytes().ct_eq(broker.incarnation_id.as_bytes()).into());
    context.version >= REPLICA_STATE
        && broker.id != context.node.id
        && broker.epoch <= replica.epoch
        && (is_proven || image.runs_kafka(broker.id))
}

pub(super) async fn handle(context: &Context<'_>, request: FetchRequest) -> Reply {
    let node = context.node;
    let is_kafka = request.replica.incarnation_id.is_none();
    let session = match node.followers.begin((&request.replica, is_kafka), request.session_id, request.session_epoch) {
        Ok(session) => session,
        Err(error) => return respond(context, FetchResponse { error_code: error.code(), ..FetchResponse::default() }),
    };
    // The first request of a Milena follower only opens the session.
    if session.positions.is_none() && request.session_epoch == INITIAL_EPOCH {
        return respond(context, FetchResponse { session_id: session.id, ..FetchResponse::default() });
    }

    let pending = PendingFetch::accept(node, session, &request, code_of).await;
    let deadlines = deadlines_of(node, &request);

    let node = Arc::clone(node);
    let version = context.version;
    let correlation_id = context.correlation_id;
    // The connection reads the next request while this one waits.
    Reply::Later(Box::pin(async move {
        let response = pending.complete(&node, deadlines).await;
        let outcome = Outcome { is_replication: true, ..response.outcome() };
        Reply::Chunks(response.encode_frame(version, correlation_id), outcome)
    }))
}

fn deadlines_of(node: &Node, request: &FetchRequest) -> Deadlines {
    let now = Instant::now();
    let wait_ms = i64::from(request.max_wait_ms.max(0));

    // A connection whose request waits too long counts as idle, and is closed.
    let max_idle_ms = node.config.settings.connections_max_idle_ms;
    let limit_ms = if max_idle_ms < 0 { i64::MAX } else { max_idle_ms / 2 };
    let idle_ms = i64::from(request.replica.idle_wait_ms).min(limit_ms);

    let after = |ms: i64| now + Duration::from_millis(ms as u64);
    Deadlines { usual: after(wait_ms), idle: (idle_ms > wait_ms).then(|| after(idle_ms)) }
}
