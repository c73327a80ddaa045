//! What a node waits for. Its log, `/readyz` and the doctor all show this text.
//!
//! `/readyz` needs no login, so the text names only node ids: no address, principal or error of another node.
//!
//! A node that is starting serves none of Kafka's requests. The doctor therefore sends [`REQUEST`] to the controller's
//! listener, in place of a node's greeting. It needs the same credentials and the same permission as a greeting.

use std::fmt;

/// The whole request: the key of a node's greeting, and [`GREETING_VERSION`].
pub const REQUEST: [u8; 4] = *b"ML\0\0";
/// The greeting version that requests the status. No node greets with it.
pub const GREETING_VERSION: u16 = 0;
/// The first byte of the response. A rejected greeting begins with 0, and an accepted one with 1.
const RESPONSE_TAG: u8 = 2;

/// What a node waits for. The default is a node that waits for nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// The current step of startup, such as "opening the partitions' logs". `None` once the node has started.
    pub startup_step: Option<String>,
    /// Set while the node finds no leader of the metadata quorum.
    pub no_leader: Option<NoLeader>,
}

/// Why the metadata quorum has no leader. Each text is one line without a final full stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoLeader {
    /// The state of each voter.
    pub cause: String,
    /// What the operator can do, and what that loses.
    pub remedy: String,
}

impl fmt::Display for NoLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.cause, self.remedy)
    }
}

impl NodeStatus {
    /// Encodes the response: the tag, and then one line each for the step, the cause and the remedy.
    pub fn encode(&self) -> Vec<u8> {
        let step = self.startup_step.as_deref().unwrap_or_default();
        let (cause, remedy) = self.no_leader.as_ref().map_or(("", ""), |it| (it.cause.as_str(), it.remedy.as_str()));
        let mut response = vec![RESPONSE_TAG];
        response.extend_from_slice(format!("{step}\n{cause}\n{remedy}").as_bytes());
        response
    }

    /// Decodes a response, and ignores additional lines. `None` if the node has rejected the request.
    pub fn decode(response: &[u8]) -> Option<Self> {
        let mut lines = std::str::from_utf8(response.strip_prefix(&[RESPONSE_TAG])?).ok()?.split('\n');
        let (step, cause, remedy) = (lines.next()?, lines.next()?, lines.next()?);
        Some(Self {
            startup_step: (!step.is_empty()).then(|| step.to_owned()),
            no_leader: (!cause.is_empty()).then(|| NoLeader { cause: cause.to_owned(), remedy: remedy.to_owned() }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_arrives_as_it_was_sent() {
        let no_leader = NoLeader { cause: "cause".to_owned(), remedy: "remedy".to_owned() };
        for startup_step in [None, Some("step".to_owned())] {
            for no_leader in [None, Some(no_leader.clone())] {
                let status = NodeStatus { startup_step: startup_step.clone(), no_leader };
                assert_eq!(NodeStatus::decode(&status.encode()), Some(status));
            }
        }
    }

    #[test]
    fn a_rejection_or_a_cut_response_is_no_status() {
        for response in [&b""[..], b"\0a\nb\nc", b"\x02step\n", b"\x02\xff\n\n"] {
            assert_eq!(NodeStatus::decode(response), None);
        }
    }
}
