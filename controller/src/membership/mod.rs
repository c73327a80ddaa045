//! The members of the quorum as the metadata log, its snapshots and the messages between nodes hold them.
//!
//! The encoding is JSON, because memberships are rare and small, and JSON is readable in a hex dump. The format is
//! independent of the Raft library.

pub(crate) mod member_note;
pub(crate) mod quorum;
pub(crate) mod voters;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::node::NodeId;

/// Members of the quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Members {
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) observers: BTreeSet<NodeId>,
}

/// Voters and observers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    /// The voters. During a change there are two sets, the old one first.
    #[serde(rename = "configs")]
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    /// All members.
    pub(crate) nodes: BTreeMap<NodeId, Member>,
}

/// The data that is stored for a member, in addition to its id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// A [`MemberNote`](crate::membership::member_note::MemberNote).
    #[serde(rename = "addr")]
    pub(crate) note: String,
}

impl Membership {
    pub(crate) fn encode(&self) -> io::Result<Bytes> {
        Ok(serde_json::to_vec(self)?.into())
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        Ok(serde_json::from_slice(bytes)?)
    }

    /// During a change, the voters of both sets are voters.
    pub(crate) fn members(&self) -> Members {
        let voters: BTreeSet<NodeId> = self.voters.iter().flatten().copied().collect();
        let observers = self.nodes.keys().filter(|node| !voters.contains(node)).copied().collect();
        Members { voters, observers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_of_format_version_2() {
        let (voter, observer) = ("1:00000000-0000-0000-0000-000000000000", "4:00000000-0000-0000-0000-000000000009");
        let written = format!(
            r#"{{"configs":[["{voter}"]],"nodes":{{"{voter}":{{"addr":"CONTROLLER://a:1"}},"{observer}":{{"addr":""}}}}}}"#
        );
        let membership = Membership::decode(written.as_bytes()).unwrap();
        assert_eq!(membership.encode().unwrap(), written);
        let Members { voters, observers } = membership.members();
        assert_eq!((voters, observers), ([voter.parse().unwrap()].into(), [observer.parse().unwrap()].into()));
    }
}
