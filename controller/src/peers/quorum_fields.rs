//! The quorum and changes of its voters inside a message between nodes.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::fields::{get_node, get_text, put_node, put_text};
use crate::{
    endpoints::Endpoints,
    log::frame::{get_option, get_vec, put_option, put_vec},
    membership::{
        quorum::{QuorumReplica, QuorumStatus},
        voters::{VoterChange, VoterRefusal, VoterRefusalKind, VoterRequest},
    },
};

pub(super) fn put_endpoints(out: &mut BytesMut, endpoints: &Endpoints) {
    put_text(out, &endpoints.to_string());
}

pub(super) fn get_endpoints(body: &mut Bytes) -> Option<Endpoints> {
    get_text(body)?.parse().ok()
}

pub(super) fn put_quorum(out: &mut BytesMut, quorum: &QuorumStatus) {
    put_option(out, quorum.leader.as_ref(), |out, node| put_node(out, *node));
    out.put_i32(quorum.leader_epoch);
    out.put_i64(quorum.high_watermark);
    put_vec(out, &quorum.voters, put_replica);
    put_vec(out, &quorum.observers, put_replica);
}

pub(super) fn get_quorum(body: &mut Bytes) -> Option<QuorumStatus> {
    Some(QuorumStatus {
        leader: get_option(body, get_node)?,
        leader_epoch: body.try_get_i32().ok()?,
        high_watermark: body.try_get_i64().ok()?,
        voters: get_vec(body, get_replica)?,
        observers: get_vec(body, get_replica)?,
    })
}

fn put_replica(out: &mut BytesMut, replica: &QuorumReplica) {
    put_node(out, replica.node);
    put_endpoints(out, &replica.endpoints);
    out.put_i64(replica.log_end_offset);
    out.put_i64(replica.last_fetch_timestamp);
    out.put_i64(replica.last_caught_up_timestamp);
}

fn get_replica(body: &mut Bytes) -> Option<QuorumReplica> {
    Some(QuorumReplica {
        node: get_node(body)?,
        endpoints: get_endpoints(body)?,
        log_end_offset: body.try_get_i64().ok()?,
        last_fetch_timestamp: body.try_get_i64().ok()?,
        last_caught_up_timestamp: body.try_get_i64().ok()?,
    })
}

pub(super) fn put_voter_request(out: &mut BytesMut, request: &VoterRequest) {
    put_option(out, request.cluster_id.as_ref(), |out, id| put_text(out, id));
    put_node(out, request.voter);
    match &request.change {
        VoterChange::Add(endpoints) => {
            out.put_u8(0);
            put_endpoints(out, endpoints);
        }
        VoterChange::Remove => out.put_u8(1),
        VoterChange::Update { endpoints, kraft_versions: (min, max) } => {
            out.put_u8(2);
            put_endpoints(out, endpoints);
            out.put_i16(*min);
            out.put_i16(*max);
        }
    }
}

pub(super) fn get_voter_request(body: &mut Bytes) -> Option<VoterRequest> {
    let (cluster_id, voter) = (get_option(body, get_text)?, get_node(body)?);
    let change = match body.try_get_u8().ok()? {
        0 => VoterChange::Add(get_endpoints(body)?),
        1 => VoterChange::Remove,
        2 => {
            let endpoints = get_endpoints(body)?;
            VoterChange::Update { endpoints, kraft_versions: (body.try_get_i16().ok()?, body.try_get_i16().ok()?) }
        }
        _ => return None,
    };
    Some(VoterRequest { cluster_id, voter, change })
}

pub(super) fn put_refusal(out: &mut BytesMut, refusal: &VoterRefusal) {
    out.put_u8(refusal.kind as u8);
    put_text(out, &refusal.message);
}

pub(super) fn get_refusal(body: &mut Bytes) -> Option<VoterRefusal> {
    use VoterRefusalKind::{
        DuplicateVoter, InconsistentClusterId, InvalidRequest, TimedOut, UnsupportedVersion, VoterNotFound,
    };
    let kinds = [InconsistentClusterId, InvalidRequest, UnsupportedVersion, DuplicateVoter, VoterNotFound, TimedOut];
    let kind = body.try_get_u8().ok()?;
    Some(VoterRefusal { kind: *kinds.get(usize::from(kind))?, message: get_text(body)? })
}
