//! The requests and responses between nodes on the controller's listener, and their encoding. A connection has one
//! request in flight at a time. The handshake is in `greeting`.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

use super::{
    fields::{
        get_bytes, get_entry, get_flag, get_node, get_text, get_uuid, put_bytes, put_entry, put_flag, put_node,
        put_text, put_uuid,
    },
    operation,
    quorum_fields::{get_quorum, get_refusal, get_voter_request, put_quorum, put_refusal, put_voter_request},
};
use crate::{
    log::frame::{Entry, LogId, Vote, get_id, get_option, get_vec, get_vote, put_id, put_option, put_vec, put_vote},
    membership::{
        quorum::QuorumStatus,
        voters::{VoterRefusal, VoterRequest},
    },
    node::NodeId,
    submit::{SubmitError, Submitted},
};

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Request {
    Vote {
        vote: Vote,
        last: Option<LogId>,
        transfer: bool,
    },
    /// Asks whether the peer would grant this vote.
    PreVote {
        vote: Vote,
        last: Option<LogId>,
    },
    Append {
        vote: Vote,
        previous: Option<LogId>,
        committed: Option<LogId>,
        entries: Vec<Entry>,
    },
    /// A snapshot, in the encoding of its file.
    Snapshot {
        vote: Vote,
        last: LogId,
        file: Bytes,
    },
    /// The leader wants `to` to lead.
    TransferLeader {
        from: Vote,
        to: NodeId,
        last: Option<LogId>,
    },
    /// Requests admission. The quorum does not know this member id, or knows it in another role.
    Join {
        member: NodeId,
        role: Role,
    },
    /// Decide an operation.
    Submit {
        operation: operation::Encoded,
        timeout_ms: u32,
    },
    /// Respond once this node has put the metadata up to `offset` into effect, or after the timeout.
    Reach {
        offset: i64,
        timeout_ms: u32,
    },
    /// Describe the quorum, as its leader or as far as this node knows it.
    DescribeQuorum,
    /// Change a voter, as the leader.
    ChangeVoter(VoterRequest),
    /// Reverses the connection: the caller serves requests on it from now on. There is no response.
    Reverse,
    /// The caller's note in a migration between Apache Kafka and Milena.
    Move(Bytes),
    /// Send the metadata that this node has checked for a migration. A running controller sends its records.
    Choice,
}

/// A node's role in the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It votes, and may lead.
    Voter,
    /// It only receives the metadata log.
    Observer,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Response {
    /// The request failed. The reason is a text for the log.
    Refused(String),
    Vote {
        vote: Vote,
        granted: bool,
        last: Option<LogId>,
    },
    Append(Appended),
    Snapshot {
        vote: Vote,
    },
    TransferLeader {
        accepted: bool,
    },
    /// Another node leads, as far as this one knows.
    NotLeader {
        leader: Option<NodeId>,
    },
    Joined,
    Submitted(Result<Submitted, SubmitError>),
    Reached,
    Quorum(QuorumStatus),
    VoterChanged(Result<(), VoterRefusal>),
    /// A note or a choice of a migration.
    Move(Bytes),
    /// This node is not migrating. It has no founder while its log is empty.
    Running {
        founder: Option<Uuid>,
        is_adopted: bool,
        leads: bool,
    },
}

/// The result of [`Request::Append`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Appended {
    All,
    /// The follower's log does not have the leader's previous entry.
    Conflict,
    HigherVote(Vote),
}

impl Request {
    pub(crate) fn encode(&self) -> BytesMut {
        let mut buffer = BytesMut::new();
        let out = &mut buffer;
        match self {
            Self::Vote { vote, last, transfer } => {
                out.put_u8(1);
                put_vote(out, vote);
                put_option(out, last.as_ref(), put_id);
                put_flag(out, *transfer);
            }
            Self::PreVote { vote, last } => {
                out.put_u8(2);
                put_vote(out, vote);
                put_option(out, last.as_ref(), put_id);
            }
            Self::Append { vote, previous, committed, entries } => {
                out.put_u8(3);
                put_vote(out, vote);
                put_option(out, previous.as_ref(), put_id);
                put_option(out, committed.as_ref(), put_id);
                put_vec(out, entries, put_entry);
            }
            Self::Snapshot { vote, last, file } => {
                out.put_u8(4);
                put_vote(out, vote);
                put_id(out, last);
                put_bytes(out, file);
            }
            Self::TransferLeader { from, to, last } => {
                out.put_u8(5);
                put_vote(out, from);
                put_node(out, *to);
                put_option(out, last.as_ref(), put_id);
            }
            Self::Join { member, role } => {
                out.put_u8(match role {
                    Role::Voter => 6,
                    Role::Observer => 9,
                });
                put_node(out, *member);
            }
            Self::Submit { operation, timeout_ms } => {
                out.put_u8(7);
                out.put_u32(*timeout_ms);
                put_bytes(out, &operation.0);
            }
            Self::Reach { offset, timeout_ms } => {
                out.put_u8(8);
                out.put_i64(*offset);
                out.put_u32(*timeout_ms);
            }
            Self::Reverse => out.put_u8(10),
            Self::DescribeQuorum => out.put_u8(11),
            Self::ChangeVoter(request) => {
                out.put_u8(12);
                put_voter_request(out, request);
            }
            Self::Move(note) => {
                out.put_u8(13);
                put_bytes(out, note);
            }
            Self::Choice => out.put_u8(14),
        }
        buffer
    }

    pub(crate) fn decode(mut body: Bytes) -> Option<Self> {
        let body = &mut body;
        let request = match body.try_get_u8().ok()? {
            1 => Self::Vote { vote: get_vote(body)?, last: get_option(body, get_id)?, transfer: get_flag(body)? },
            2 => Self::PreVote { vote: get_vote(body)?, last: get_option(body, get_id)? },
            3 => Self::Append {
                vote: get_vote(body)?,
                previous: get_option(body, get_id)?,
                committed: get_option(body, get_id)?,
                entries: get_vec(body, get_entry)?,
            },
            4 => Self::Snapshot { vote: get_vote(body)?, last: get_id(body)?, file: get_bytes(body)? },
            5 => Self::TransferLeader { from: get_vote(body)?, to: get_node(body)?, last: get_option(body, get_id)? },
            6 => Self::Join { member: get_node(body)?, role: Role::Voter },
            7 => {
                let timeout_ms = body.try_get_u32().ok()?;
                Self::Submit { operation: operation::Encoded(get_bytes(body)?), timeout_ms }
            }
            8 => Self::Reach { offset: body.try_get_i64().ok()?, timeout_ms: body.try_get_u32().ok()? },
            9 => Self::Join { member: get_node(body)?, role: Role::Observer },
            10 => Self::Reverse,
            11 => Self::DescribeQuorum,
            12 => Self::ChangeVoter(get_voter_request(body)?),
            13 => Self::Move(get_bytes(body)?),
            14 => Self::Choice,
            _ => return None,
        };
        body.is_empty().then_some(request)
    }
}

impl Response {
    pub(crate) fn encode(&self) -> BytesMut {
        let mut buffer = BytesMut::new();
        let out = &mut buffer;
        match self {
            Self::Refused(reason) => {
                out.put_u8(0);
                put_text(out, reason);
            }
            Self::Vote { vote, granted, last } => {
                out.put_u8(1);
                put_vote(out, vote);
                put_flag(out, *granted);
                put_option(out, last.as_ref(), put_id);
            }
            Self::Append(appended) => {
                out.put_u8(2);
                match appended {
                    Appended::All => out.put_u8(0),
                    Appended::Conflict => out.put_u8(2),
                    Appended::HigherVote(vote) => {
                        out.put_u8(3);
                        put_vote(out, vote);
                    }
                }
            }
            Self::Snapshot { vote } => {
                out.put_u8(3);
                put_vote(out, vote);
            }
            Self::TransferLeader { accepted } => {
                out.put_u8(4);
                put_flag(out, *accepted);
            }
            Self::NotLeader { leader } => {
                out.put_u8(5);
                put_option(out, leader.as_ref(), |out, node| put_node(out, *node));
            }
            Self::Joined => out.put_u8(6),
            Self::Submitted(outcome) => {
                out.put_u8(7);
                put_outcome(out, outcome);
            }
            Self::Reached => out.put_u8(8),
            Self::Quorum(quorum) => {
                out.put_u8(9);
                put_quorum(out, quorum);
            }
            Self::VoterChanged(Ok(())) => out.put_u8(10),
            Self::VoterChanged(Err(refusal)) => {
                out.put_u8(11);
                put_refusal(out, refusal);
            }
            Self::Move(bytes) => {
                out.put_u8(12);
                put_bytes(out, bytes);
            }
            Self::Running { founder, is_adopted, leads } => {
                out.put_u8(13);
                put_option(out, founder.as_ref(), |out, id| put_uuid(out, *id));
                put_flag(out, *is_adopted);
                put_flag(out, *leads);
            }
        }
        buffer
    }

    pub(crate) fn decode(mut body: Bytes) -> Option<Self> {
        let body = &mut body;
        let response = match body.try_get_u8().ok()? {
            0 => Self::Refused(get_text(body)?),
            1 => Self::Vote { vote: get_vote(body)?, granted: get_flag(body)?, last: get_option(body, get_id)? },
            2 => Self::Append(match body.try_get_u8().ok()? {
                0 => Appended::All,
                2 => Appended::Conflict,
                3 => Appended::HigherVote(get_vote(body)?),
                _ => return None,
            }),
            3 => Self::Snapshot { vote: get_vote(body)? },
            4 => Self::TransferLeader { accepted: get_flag(body)? },
            5 => Self::NotLeader { leader: get_option(body, get_node)? },
            6 => Self::Joined,
            7 => Self::Submitted(get_outcome(body)?),
            8 => Self::Reached,
            9 => Self::Quorum(get_quorum(body)?),
            10 => Self::VoterChanged(Ok(())),
            11 => Self::VoterChanged(Err(get_refusal(body)?)),
            12 => Self::Move(get_bytes(body)?),
            13 => Self::Running {
                founder: get_option(body, get_uuid)?,
                is_adopted: get_flag(body)?,
                leads: get_flag(body)?,
            },
            _ => return None,
        };
        body.is_empty().then_some(response)
    }
}

fn put_outcome(out: &mut BytesMut, outcome: &Result<Submitted, SubmitError>) {
    match outcome {
        Ok(Submitted { response, offset }) => {
            let mut encoded = BytesMut::new();
            match operation::encode_response(response, &mut encoded) {
                Ok(()) => {
                    out.put_u8(0);
                    out.put_i64(*offset);
                    put_bytes(out, &encoded);
                }
                Err(error) => {
                    tracing::error!(
                        "The active controller cannot send a response to another node's metadata request: {error}. \
                         Check whether the requested change was applied"
                    );
                    out.put_u8(3);
                }
            }
        }
        Err(SubmitError::NotController { leader }) => {
            out.put_u8(1);
            put_option(out, leader.as_ref(), |out, node| put_node(out, *node));
        }
        Err(SubmitError::TimedOut) => out.put_u8(2),
        // The caller must not conclude that its own controller has stopped. For the caller, the outcome is unknown.
        Err(
            SubmitError::OutcomeUnknown | SubmitError::Stopped | SubmitError::WrongReply | SubmitError::Unsupported(_),
        ) => out.put_u8(3),
        Err(SubmitError::TooLarge { bytes, max }) => {
            out.put_u8(4);
            out.put_u64(*bytes as u64);
            out.put_u64(*max as u64);
        }
        Err(SubmitError::DiskFull) => out.put_u8(5),
    }
}

fn get_outcome(body: &mut Bytes) -> Option<Result<Submitted, SubmitError>> {
    Some(match body.try_get_u8().ok()? {
        0 => {
            let offset = body.try_get_i64().ok()?;
            let response = operation::decode_response(get_bytes(body)?).ok()?;
            Ok(Submitted { response, offset })
        }
        1 => Err(SubmitError::NotController { leader: get_option(body, get_node)? }),
        2 => Err(SubmitError::TimedOut),
        3 => Err(SubmitError::OutcomeUnknown),
        4 => Err(SubmitError::TooLarge {
            bytes: body.try_get_u64().ok()? as usize,
            max: body.try_get_u64().ok()? as usize,
        }),
        5 => Err(SubmitError::DiskFull),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use milena_metadata::decide::{self, Operation};
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;
    use crate::{
        endpoints::Endpoints,
        log::frame::Payload,
        membership::{quorum::QuorumReplica, voters::VoterChange},
    };

    const NODE: NodeId = NodeId { id: 2, directory_id: Uuid::from_u128(9) };
    const VOTE: Vote = Vote { term: 3, node: NODE, committed: true };
    const LAST: LogId = LogId { term: 2, index: 17 };

    fn requests() -> Vec<Request> {
        let entries = vec![
            Entry { id: LAST, payload: Payload::Blank },
            Entry { id: LAST, payload: Payload::Records(Bytes::from_static(b"records")) },
            Entry { id: LAST, payload: Payload::Membership(Bytes::from_static(b"{}")) },
        ];
        let fence = Operation::FenceBroker { broker_id: 1, broker_epoch: 2 };
        vec![
            Request::Vote { vote: VOTE, last: Some(LAST), transfer: true },
            Request::PreVote { vote: VOTE, last: None },
            Request::Append { vote: VOTE, previous: Some(LAST), committed: None, entries },
            Request::Snapshot { vote: VOTE, last: LAST, file: Bytes::from_static(b"file") },
            Request::TransferLeader { from: VOTE, to: NODE, last: Some(LAST) },
            Request::Join { member: NODE, role: Role::Voter },
            Request::Join { member: NODE, role: Role::Observer },
            Request::Submit { operation: operation::Encoded::new(&fence).unwrap(), timeout_ms: 9 },
            Request::Reach { offset: 7, timeout_ms: 100 },
            Request::Reverse,
            Request::DescribeQuorum,
            Request::ChangeVoter(VoterRequest {
                cluster_id: Some("cluster".to_owned()),
                voter: NODE,
                change: VoterChange::Add(endpoints()),
            }),
            Request::ChangeVoter(VoterRequest { cluster_id: None, voter: NODE, change: VoterChange::Remove }),
            Request::ChangeVoter(VoterRequest {
                cluster_id: None,
                voter: NODE,
                change: VoterChange::Update { endpoints: endpoints(), kraft_versions: (0, 1) },
            }),
        ]
    }

    fn endpoints() -> Endpoints {
        "CONTROLLER://a:1,OTHER://b:2".parse().unwrap()
    }

    fn responses() -> Vec<Response> {
        let replica = QuorumReplica {
            node: NODE,
            endpoints: endpoints(),
            log_end_offset: 5,
            last_fetch_timestamp: 6,
            last_caught_up_timestamp: -1,
        };
        let quorum = QuorumStatus {
            leader: Some(NODE),
            leader_epoch: 3,
            high_watermark: 4,
            voters: vec![replica],
            observers: Vec::new(),
        };
        let appended = [Appended::All, Appended::Conflict, Appended::HigherVote(VOTE)];
        let outcomes = [
            Ok(Submitted { response: decide::Response::FenceBroker, offset: 5 }),
            Err(SubmitError::NotController { leader: Some(NODE) }),
            Err(SubmitError::TimedOut),
            Err(SubmitError::OutcomeUnknown),
            Err(SubmitError::TooLarge { bytes: 9, max: 8 }),
            Err(SubmitError::DiskFull),
        ];
        [
            Response::Refused("no".to_owned()),
            Response::Vote { vote: VOTE, granted: true, last: None },
            Response::Snapshot { vote: VOTE },
            Response::TransferLeader { accepted: false },
            Response::NotLeader { leader: Some(NODE) },
            Response::Joined,
            Response::Reached,
            Response::Quorum(quorum),
            Response::VoterChanged(Ok(())),
            Response::VoterChanged(Err(VoterRefusal::busy())),
        ]
        .into_iter()
        .chain(appended.map(Response::Append))
        .chain(outcomes.map(Response::Submitted))
        .collect()
    }

    #[test]
    fn messages_arrive_as_they_were_sent() {
        for request in requests() {
            assert_eq!(Request::decode(request.encode().freeze()), Some(request));
        }
        for response in responses() {
            assert_eq!(Response::decode(response.encode().freeze()), Some(response));
        }
    }

    #[test]
    fn a_cut_message_is_none() {
        for bytes in requests().iter().map(Request::encode) {
            let bytes = bytes.freeze();
            (0..bytes.len()).for_each(|end| assert_eq!(Request::decode(bytes.slice(..end)), None));
        }
        for bytes in responses().iter().map(Response::encode) {
            let bytes = bytes.freeze();
            (0..bytes.len()).for_each(|end| assert_eq!(Response::decode(bytes.slice(..end)), None));
        }
    }

    proptest! {
        #[test]
        fn bytes_of_a_stranger_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let bytes = Bytes::from(bytes);
            let _ = (Request::decode(bytes.clone()), Response::decode(bytes));
        }
    }
}
