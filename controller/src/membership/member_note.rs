//! The text that the metadata log stores for a member of the quorum, in addition to its id.
//!
//! In a dynamic quorum, the note has the member's endpoints. A quorum that was static once (`controller.quorum.voters`)
//! also stores the directory ids of its voters, because the ids of its founders have none. Such a note tells a node
//! that the log names the voters, whatever its configuration says.

use std::fmt;

use uuid::Uuid;

use crate::{
    endpoints::{Endpoint, Endpoints},
    node::NodeId,
};

/// A pseudo listener name; real ones are in upper case. Releases that do not know it treat it as one more listener.
const DIRECTORY: &str = "directory";
/// As [`DIRECTORY`]. It is written only from `metadata.version` 33 on.
const UNREGISTERED: &str = "unregistered";

/// The stored properties of a member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MemberNote {
    /// The member's endpoints; empty if only the configuration has them.
    pub(crate) endpoints: Endpoints,
    /// `directory.id` of a voter in a quorum that was static once.
    pub(crate) directory_id: Option<Uuid>,
    /// Whether an observer was unregistered, and has not started since. It still gets the log, but is not listed as a controller.
    pub(crate) is_unregistered: bool,
}

impl MemberNote {
    /// Parses a note that a leader has written. An invalid text gives an empty note.
    pub(crate) fn parse(text: &str) -> Self {
        let Endpoints(mut entries) = text.parse().unwrap_or_default();
        let is_unregistered = entries.pop_if(|last| last.name == UNREGISTERED).is_some();
        let directory_id = entries.pop_if(|last| last.name == DIRECTORY).and_then(|entry| entry.host.parse().ok());
        Self { endpoints: Endpoints(entries), directory_id, is_unregistered }
    }

    /// The member's id as administrators see it, with its directory id.
    pub(crate) fn key(&self, member: NodeId) -> NodeId {
        let directory_id = self.directory_id.filter(|_| member.directory_id.is_nil());
        NodeId { directory_id: directory_id.unwrap_or(member.directory_id), ..member }
    }
}

impl fmt::Display for MemberNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut entries = self.endpoints.clone();
        if let Some(id) = self.directory_id {
            entries.0.push(Endpoint { name: DIRECTORY.to_owned(), host: id.to_string(), port: 0 });
        }
        if self.is_unregistered {
            entries.0.push(Endpoint { name: UNREGISTERED.to_owned(), host: "true".to_owned(), port: 0 });
        }
        entries.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_reads_back_as_it_is_written() {
        let endpoints: Endpoints = "CONTROLLER://[::1]:9093,B://b:2".parse().unwrap();
        for endpoints in [Endpoints::default(), endpoints] {
            for directory_id in [None, Some(Uuid::from_u128(9))] {
                for is_unregistered in [false, true] {
                    let note = MemberNote { endpoints: endpoints.clone(), directory_id, is_unregistered };
                    assert_eq!(MemberNote::parse(&note.to_string()), note);
                }
            }
        }
        assert_eq!(MemberNote::parse("nonsense"), MemberNote::default());
    }

    #[test]
    fn only_a_founder_takes_its_directory_from_the_note() {
        let note = MemberNote { directory_id: Some(Uuid::from_u128(9)), ..MemberNote::default() };
        let founder = NodeId { id: 1, directory_id: Uuid::nil() };
        let joined = NodeId { id: 1, directory_id: Uuid::from_u128(8) };
        assert_eq!(note.key(founder).directory_id, Uuid::from_u128(9));
        assert_eq!(note.key(joined), joined);
        assert_eq!(MemberNote::default().key(founder), founder);
    }
}
