//! The handshake of two nodes on the controller's listener, and its encoding.
//!
//! A [`Hello`] has a key that no Kafka API uses, which distinguishes it from a client's request. It names the version
//! of all following messages. New fields are added at the end of both greetings: a reader ignores unknown fields, and
//! uses defaults for missing ones.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

use super::fields::{
    get_flag, get_node, get_start, get_text, get_uuid, put_flag, put_node, put_start, put_text, put_uuid, rest,
};
use super::profile::Profile;
use crate::{
    log::frame::{LogId, get_id, get_option, put_id, put_option},
    node::NodeId,
    past::{history::LogEnd, older_copy::Start},
};

/// Sent where a Kafka request has its API key.
pub(crate) const KEY: i16 = 0x4D4C;
/// Version of the greeting. New messages do not raise it: they wait for a level of `milena.version` ([`Profile`]).
pub(crate) const VERSION: u16 = 1;

/// Sent instead of a `node.id` if the caller does not know which node is at the address.
pub(crate) const ANY_NODE: i32 = -1;

/// The caller's greeting, which identifies both nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) version: u16,
    /// The caller's cluster; a new node knows none.
    pub(crate) cluster_id: Option<String>,
    /// `directory.id` of the controller that founded the cluster, if the caller knows.
    pub(crate) founder: Option<Uuid>,
    /// The caller, with the id of its disk.
    pub(crate) from: NodeId,
    /// The `node.id` that the caller expects at this address, or [`ANY_NODE`].
    pub(crate) to: i32,
    /// The start of a controller.
    pub(crate) start: Option<Start>,
    /// The incarnation id of the caller's broker; `None` without a broker.
    pub(crate) incarnation_id: Option<Uuid>,
    /// The caller's member id in the quorum; `None` while it starts.
    pub(crate) member: Option<NodeId>,
    pub(crate) profile: Profile,
    /// The metadata log of a caller that is only a broker; `None` while it starts.
    pub(crate) log_end: Option<LogEnd>,
}

/// Whether a node belongs to a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Unknown, because its log is not open yet.
    Starting,
    /// Its log is empty.
    New,
    /// It belongs to a quorum that has had a leader.
    Formed,
}

/// The response to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Welcome {
    pub(crate) cluster_id: Option<String>,
    /// The responding node, with the id of its disk.
    pub(crate) node: NodeId,
    /// The node's member id in the quorum; `None` while it starts. A node with a replaced disk is a different member.
    pub(crate) member: Option<NodeId>,
    /// `directory.id` of the controller that founded its cluster, if it knows.
    pub(crate) founder: Option<Uuid>,
    pub(crate) standing: Standing,
    /// The start of a controller.
    pub(crate) start: Option<Start>,
    pub(crate) profile: Profile,
    /// The last entry of its metadata log; `None` if the log is empty or not open, and from an older release.
    pub(crate) last_entry: Option<LogId>,
}

/// Why a node rejects a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HandshakeRejection {
    pub(crate) reason: String,
    /// Set if the caller's disk is an older copy: the newest known start of that disk.
    pub(crate) newest: Option<Start>,
    /// The active controller says that the caller's metadata log contradicts its own.
    pub(crate) is_contradicted: bool,
}

impl HandshakeRejection {
    /// A rejection that requires no action of the caller.
    pub(crate) fn new(reason: String) -> Self {
        Self { reason, newest: None, is_contradicted: false }
    }
}

impl Hello {
    /// A greeting without any optional field.
    pub(crate) fn new(from: NodeId, to: i32) -> Self {
        let (cluster_id, founder, start, incarnation_id, member) = (None, None, None, None, None);
        Self {
            version: VERSION,
            cluster_id,
            founder,
            from,
            to,
            start,
            incarnation_id,
            member,
            profile: Profile::default(),
            log_end: None,
        }
    }

    /// The caller's description of itself, in the form of a [`Welcome`].
    pub(crate) fn as_welcome(&self) -> Welcome {
        Welcome {
            cluster_id: self.cluster_id.clone(),
            node: self.from,
            member: self.member.or(Some(self.from)),
            founder: self.founder,
            standing: Standing::New,
            start: self.start,
            profile: self.profile.clone(),
            last_entry: None,
        }
    }

    pub(crate) fn encode(&self) -> BytesMut {
        let mut buffer = BytesMut::new();
        buffer.put_i16(KEY);
        buffer.put_u16(self.version);
        put_text(&mut buffer, self.cluster_id.as_deref().unwrap_or_default());
        put_uuid(&mut buffer, self.founder.unwrap_or_default());
        put_node(&mut buffer, self.from);
        buffer.put_i32(self.to);
        put_option(&mut buffer, self.start.as_ref(), put_start);
        put_option(&mut buffer, self.incarnation_id.as_ref(), |out, id| put_uuid(out, *id));
        put_option(&mut buffer, self.member.as_ref(), |out, member| put_node(out, *member));
        self.profile.put(&mut buffer);
        put_option(&mut buffer, self.log_end.as_ref(), LogEnd::put);
        self.profile.put_flags(&mut buffer);
        buffer
    }

    /// For a greeting of another version, decodes only the version.
    pub(crate) fn decode(mut body: Bytes) -> Option<Self> {
        let body = &mut body;
        (body.try_get_i16().ok()? == KEY).then_some(())?;
        let version = body.try_get_u16().ok()?;
        if version != VERSION {
            return Some(Self { version, ..Self::new(NodeId::default(), 0) });
        }
        let cluster_id = Some(get_text(body)?).filter(|id| !id.is_empty());
        let founder = Some(get_uuid(body)?).filter(|id| !id.is_nil());
        let (from, to) = (get_node(body)?, body.try_get_i32().ok()?);
        let start = get_option(rest(body), get_start)?;
        let incarnation_id = get_option(rest(body), get_uuid)?;
        let (member, profile) = (get_option(rest(body), get_node)?, Profile::get(rest(body))?);
        let log_end = get_option(rest(body), LogEnd::get)?;
        let profile = profile.with_flags(body)?;
        Some(Self { version, cluster_id, founder, from, to, start, incarnation_id, member, profile, log_end })
    }
}

impl Welcome {
    /// Encodes a welcome or a rejection.
    pub(crate) fn encode(response: &Result<Self, HandshakeRejection>) -> BytesMut {
        let mut buffer = BytesMut::new();
        match response {
            Ok(welcome) => {
                put_flag(&mut buffer, true);
                put_text(&mut buffer, welcome.cluster_id.as_deref().unwrap_or_default());
                put_node(&mut buffer, welcome.node);
                put_option(&mut buffer, welcome.member.as_ref(), |out, member| put_node(out, *member));
                put_uuid(&mut buffer, welcome.founder.unwrap_or_default());
                buffer.put_u8(welcome.standing as u8);
                put_option(&mut buffer, welcome.start.as_ref(), put_start);
                welcome.profile.put(&mut buffer);
                welcome.profile.put_flags(&mut buffer);
                put_option(&mut buffer, welcome.last_entry.as_ref(), put_id);
            }
            Err(refusal) => {
                put_flag(&mut buffer, false);
                put_text(&mut buffer, &refusal.reason);
                put_option(&mut buffer, refusal.newest.as_ref(), put_start);
                put_flag(&mut buffer, refusal.is_contradicted);
            }
        }
        buffer
    }

    pub(crate) fn decode(mut body: Bytes) -> Option<Result<Self, HandshakeRejection>> {
        let body = &mut body;
        if !get_flag(body)? {
            let (reason, newest) = (get_text(body)?, get_option(rest(body), get_start)?);
            return Some(Err(HandshakeRejection { reason, newest, is_contradicted: get_flag(rest(body))? }));
        }
        let cluster_id = Some(get_text(body)?).filter(|id| !id.is_empty());
        let (node, member) = (get_node(body)?, get_option(body, get_node)?);
        let founder = Some(get_uuid(body)?).filter(|id| !id.is_nil());
        let standing = match body.try_get_u8().ok()? {
            0 => Standing::Starting,
            1 => Standing::New,
            2 => Standing::Formed,
            _ => return None,
        };
        let (start, profile) = (get_option(rest(body), get_start)?, Profile::get(rest(body))?);
        let profile = profile.with_flags(body)?;
        let last_entry = get_option(rest(body), get_id)?;
        Some(Ok(Self { cluster_id, node, member, founder, standing, start, profile, last_entry }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_metadata::authorizer::Authorizer;
    use milena_protocol::principal::Principal;
    use proptest::prelude::*;

    use super::*;

    const NODE: NodeId = NodeId { id: 2, directory_id: Uuid::from_u128(9) };
    const START: Start = Start { life: 1, number: 5, id: Uuid::from_u128(7) };

    fn authorizer(users: impl IntoIterator<Item = String>) -> Authorizer {
        let super_users = users.into_iter().map(|name| Principal::user(&name)).collect();
        Authorizer { super_users, allow_everyone_if_no_acl_found: true }
    }

    #[test]
    fn a_greeting_stays_within_its_limit_with_any_number_of_super_users() {
        let mut hello = Hello::new(NODE, 4);
        hello.profile.authorizer = Some(Arc::new(authorizer((0..20_000).map(|number| number.to_string()))));
        assert!(hello.encode().len() < crate::peers::access::HANDSHAKE_BYTES_MAX);
        assert!(Hello::decode(hello.encode().freeze()).unwrap().profile.authorizer.is_some());
    }

    #[test]
    fn greetings_arrive_as_they_were_sent_also_with_fields_of_a_later_release() {
        let endpoints = "CONTROLLER://kafka1:9093".parse().unwrap();
        let profile = Profile {
            levels: (0, 3),
            is_controller: true,
            voters: [1, 2].into(),
            endpoints,
            authorizer: Some(Arc::new(authorizer(["CN=a,O=b".to_owned()]))),
            sent_at: Some(1_800_000_000_000),
        };
        let full = Hello {
            cluster_id: Some("cluster".to_owned()),
            founder: Some(Uuid::from_u128(3)),
            start: Some(START),
            incarnation_id: Some(START.id),
            member: Some(NODE),
            profile,
            log_end: Some(LogEnd::default()),
            ..Hello::new(NODE, 4)
        };
        for (hello, later) in [(Hello::new(NODE, 4), &[][..]), (full, &[1, 2, 3])] {
            let longer = |bytes: BytesMut| Bytes::from([&bytes[..], later].concat());
            let refusal =
                HandshakeRejection { reason: "another cluster".to_owned(), newest: hello.start, is_contradicted: true };
            let with_log = Welcome { last_entry: Some(LogId { term: 2, index: 17 }), ..hello.as_welcome() };
            for response in [Ok(hello.as_welcome()), Ok(with_log), Err(refusal)] {
                assert_eq!(Welcome::decode(longer(Welcome::encode(&response))), Some(response));
            }
            assert_eq!(Hello::decode(longer(hello.encode())), Some(hello));
        }
    }

    #[test]
    fn the_request_for_the_status_is_a_greeting_of_its_own_version() {
        use milena_protocol::node_status::{GREETING_VERSION, REQUEST};
        assert_eq!(Hello::decode(Bytes::from_static(&REQUEST)).unwrap().version, GREETING_VERSION);
    }

    proptest! {
        #[test]
        fn bytes_of_a_stranger_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let bytes = Bytes::from(bytes);
            let _ = (Hello::decode(bytes.clone()), Welcome::decode(bytes));
        }
    }
}
