//! Changes of the voters that an administrator asks for: AddRaftVoter, RemoveRaftVoter, UpdateRaftVoter (keys 80-82, KIP-853).
//!
//! This module decides from the current voters whether the leader may begin a change. The order of the checks and the
//! messages are those of `KafkaRaftClient`, `AddVoterHandler`, `RemoveVoterHandler` and `UpdateVoterHandler`.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::{BrokenInvariant, invariant, kafka_uuid};

use crate::{endpoints::Endpoints, membership::member_note::MemberNote, node::NodeId};

/// `kraft.version` of a quorum whose voters only the configuration names.
pub(crate) const STATIC: i16 = 0;
/// `kraft.version` of a quorum with its voters in the metadata log.
pub(crate) const DYNAMIC: i16 = 1;

/// A request to change one voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterRequest {
    /// The cluster id in the request, if any.
    pub cluster_id: Option<String>,
    /// The voter with the id of its disk.
    pub voter: NodeId,
    pub change: VoterChange,
}

/// What to do with a voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterChange {
    /// Let an observer vote. Others reach it at these endpoints.
    Add(Endpoints),
    /// Let a voter only observe.
    Remove,
    /// Update a voter's endpoints.
    Update {
        endpoints: Endpoints,
        /// The lowest and the highest `kraft.version` that it supports.
        kraft_versions: (i16, i16),
    },
}

/// Why a change is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct VoterRefusal {
    /// Corresponds to one of Kafka's error codes.
    pub kind: VoterRefusalKind,
    pub message: String,
}

/// The kind of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterRefusalKind {
    /// The request has the id of another cluster.
    InconsistentClusterId,
    /// The request names no voter or no usable endpoint.
    InvalidRequest,
    /// `controller.quorum.voters` names the voters.
    UnsupportedVersion,
    /// A voter has this `node.id`.
    DuplicateVoter,
    /// There is no such voter, or it is the last one.
    VoterNotFound,
    /// A later attempt may succeed.
    TimedOut,
}

impl VoterRefusal {
    pub(crate) fn new(kind: VoterRefusalKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Another change is not committed yet.
    pub(crate) fn busy() -> Self {
        Self::new(
            VoterRefusalKind::TimedOut,
            "Request timed out waiting for leader to handle previous voter change request",
        )
    }

    pub(crate) fn not_ready(voter: NodeId) -> Self {
        let voter = replica_key(voter);
        Self::new(VoterRefusalKind::TimedOut, format!("New voter {voter} is not ready to receive requests"))
    }

    pub(crate) fn lagging(voter: NodeId) -> Self {
        let voter = replica_key(voter);
        Self::new(
            VoterRefusalKind::TimedOut,
            format!("Aborted add voter operation for {voter} since it is lagging behind"),
        )
    }
}

/// The quorum as its leader knows it.
pub(crate) struct Quorum<'a> {
    pub(crate) cluster_id: &'a str,
    /// Whether `controller.quorum.voters` names the voters.
    pub(crate) is_static: bool,
    /// The listener on which controllers talk; None on a node that has no such listener.
    pub(crate) listener: Option<&'a str>,
    pub(crate) voters: &'a BTreeSet<NodeId>,
}

impl VoterRequest {
    /// Checks the request, and returns the voter to add, remove or update.
    pub(crate) fn check(&self, quorum: &Quorum<'_>) -> Result<NodeId, VoterRefusal> {
        use VoterRefusalKind::{
            DuplicateVoter, InconsistentClusterId, InvalidRequest, UnsupportedVersion, VoterNotFound,
        };
        let refuse = |kind, message: String| Err(VoterRefusal { kind, message });
        if let Some(given) = self.cluster_id.as_deref().filter(|given| *given != quorum.cluster_id) {
            let ours = quorum.cluster_id;
            return refuse(
                InconsistentClusterId,
                format!("The given id \"{given}\" doesn't match the cluster id \"{ours}\""),
            );
        }

        let (name, doing) = match &self.change {
            VoterChange::Add(_) => ("Add", Some("adding")),
            VoterChange::Remove => ("Remove", Some("removing")),
            // A static quorum accepts updates, too: it needs them to become dynamic.
            VoterChange::Update { .. } => ("Update", None),
        };
        if self.voter.id < 0 || self.voter.directory_id.is_nil() {
            return refuse(InvalidRequest, format!("{name} voter request didn't include a valid voter"));
        }
        if let VoterChange::Add(endpoints) | VoterChange::Update { endpoints, .. } = &self.change
            && !endpoints.0.iter().any(|endpoint| quorum.listener == Some(&endpoint.name))
        {
            let listener = quorum.listener.unwrap_or("<none>");
            return refuse(
                InvalidRequest,
                format!(
                    "{name} voter request didn't include the endpoint ({endpoints}) for the default listener {listener}"
                ),
            );
        }
        if let Some(doing) = doing.filter(|_| quorum.is_static) {
            return refuse(
                UnsupportedVersion,
                format!("Cluster doesn't support {doing} voter because the kraft.version feature is 0"),
            );
        }

        let voter = replica_key(self.voter);
        let voters: Vec<String> = quorum.voters.iter().copied().map(replica_key).collect();
        let voters = voters.join(", ");
        // Founders named by `controller.quorum.voters` have no directory in their ids.
        let is_meant = |known: &&NodeId| {
            let is_any_disk = quorum.is_static || known.directory_id.is_nil();
            known.id == self.voter.id && (is_any_disk || known.directory_id == self.voter.directory_id)
        };
        let kraft_version = if quorum.is_static { STATIC } else { DYNAMIC };
        let known = quorum.voters.iter().find(is_meant).copied();

        match &self.change {
            VoterChange::Add(_) if quorum.voters.iter().any(|known| known.id == self.voter.id) => refuse(
                DuplicateVoter,
                format!("The voter id for {voter} is already part of the set of voters [{voters}]."),
            ),
            VoterChange::Add(_) => Ok(self.voter),
            VoterChange::Remove => match known.filter(|_| quorum.voters.len() > 1) {
                Some(known) => Ok(known),
                None => refuse(VoterNotFound, format!("Cannot remove voter {voter} from the set of voters [{voters}]")),
            },
            VoterChange::Update { kraft_versions: (min, max), .. }
                if *min < 0 || !(*min..=*max).contains(&kraft_version) =>
            {
                refuse(InvalidRequest, format!("kraft.version {kraft_version} is not in the range {min}-{max}"))
            }
            VoterChange::Update { .. } => match known {
                Some(known) => Ok(known),
                None => refuse(VoterNotFound, format!("Cannot update voter {voter} in the set of voters [{voters}]")),
            },
        }
    }
}

/// The endpoints and directory ids that the voters of a static quorum have sent to its leader. The log must have them before the quorum can be dynamic.
#[derive(Debug, Default)]
pub(crate) struct Introductions {
    term: u64,
    by_id: BTreeMap<i32, MemberNote>,
}

impl Introductions {
    /// Records the endpoints that a voter has sent to the leader of `term`.
    pub(crate) fn hear(&mut self, term: u64, voter: NodeId, endpoints: &Endpoints, kraft_versions: (i16, i16)) {
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        if (kraft_versions.0..=kraft_versions.1).contains(&DYNAMIC) {
            let directory_id = Some(voter.directory_id);
            let note = MemberNote { endpoints: endpoints.clone(), directory_id, is_unregistered: false };
            self.by_id.insert(voter.id, note);
        } else {
            self.by_id.remove(&voter.id);
        }
    }

    /// Returns the notes to write for these voters, or `None` unless all have told the leader of `term` that they support a dynamic quorum.
    pub(crate) fn of_all(&self, term: u64, voters: &BTreeSet<NodeId>) -> Option<BTreeMap<NodeId, MemberNote>> {
        let note = |voter: &NodeId| {
            // The note of a replacement disk counts only after the quorum has admitted that disk.
            let is_same = |note: &&MemberNote| Some(note.key(*voter).directory_id) == note.directory_id;
            Some((*voter, self.by_id.get(&voter.id).filter(is_same)?.clone()))
        };
        if self.term == term { voters.iter().map(note).collect() } else { None }
    }
}

/// Checks every change of the voters before `leader` proposes it.
///
/// `before` comes from the metadata log, so nothing is assumed about it.
pub(crate) fn check_next_voters(
    leader: NodeId,
    before: &BTreeSet<NodeId>,
    after: &BTreeSet<NodeId>,
) -> Result<(), BrokenInvariant> {
    invariant!(!after.is_empty(), "no voter of {before:?} would remain");
    invariant!(after.contains(&leader) || !before.contains(&leader), "the leader {leader} removes itself");
    for added in after.difference(before) {
        let votes = after.iter().filter(|voter| voter.id == added.id).count();
        invariant!(votes == 1, "node {} would have {votes} votes in the voter set {after:?}", added.id);
    }
    Ok(())
}

/// A member as Kafka's messages show it.
fn replica_key(node: NodeId) -> String {
    let directory_id =
        if node.directory_id.is_nil() { "<undefined>".to_owned() } else { kafka_uuid::encode(node.directory_id) };
    format!("ReplicaKey(id={}, directoryId={directory_id})", node.id)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::endpoints::Endpoint;

    fn node(id: i32, directory_id: u128) -> NodeId {
        NodeId { id, directory_id: Uuid::from_u128(directory_id) }
    }

    fn endpoints(text: &str) -> Endpoints {
        text.parse().unwrap()
    }

    /// The outcome with the voters 1 and 2.
    fn check(voter: NodeId, change: VoterChange) -> Result<NodeId, VoterRefusalKind> {
        let voters = BTreeSet::from([node(1, 101), node(2, 102)]);
        let quorum = Quorum { cluster_id: "here", is_static: false, listener: Some("CONTROLLER"), voters: &voters };
        VoterRequest { cluster_id: None, voter, change }.check(&quorum).map_err(|refusal| refusal.kind)
    }

    #[test]
    fn a_voter_needs_an_id_a_disk_and_an_endpoint_of_its_own() {
        use VoterRefusalKind::{DuplicateVoter, InvalidRequest};
        let add = || VoterChange::Add(endpoints("CONTROLLER://c:9093"));
        assert_eq!(check(node(3, 103), add()), Ok(node(3, 103)));
        assert_eq!(check(node(3, 0), add()), Err(InvalidRequest));
        assert_eq!(check(node(-1, 103), add()), Err(InvalidRequest));
        assert_eq!(check(node(3, 103), VoterChange::Add(endpoints("OTHER://c:9093"))), Err(InvalidRequest));
        assert_eq!(check(node(2, 103), add()), Err(DuplicateVoter), "a replaced disk needs the old one removed first");
    }

    #[test]
    fn a_leader_keeps_its_vote_and_gives_no_node_a_second_one() {
        invariant::return_errors_on_this_thread();
        let before = BTreeSet::from([node(1, 101), node(2, 102)]);
        let holds =
            |after: &[NodeId]| check_next_voters(node(1, 101), &before, &after.iter().copied().collect()).is_ok();
        assert!(holds(&[node(1, 101), node(2, 103)]));
        assert!(!holds(&[]));
        assert!(!holds(&[node(2, 102)]));
        assert!(!holds(&[node(1, 101), node(2, 102), node(2, 103)]));
    }

    #[test]
    fn a_node_without_a_controller_listener_takes_no_voter() {
        let voters = BTreeSet::from([node(1, 101)]);
        let quorum = Quorum { cluster_id: "here", is_static: false, listener: None, voters: &voters };
        for name in ["", "CONTROLLER"] {
            let (name, host) = (name.to_owned(), "c".to_owned());
            let change = VoterChange::Add(Endpoints(vec![Endpoint { name, host, port: 1 }]));
            let refused = VoterRequest { cluster_id: None, voter: node(2, 102), change }.check(&quorum);
            assert_eq!(refused.unwrap_err().kind, VoterRefusalKind::InvalidRequest);
        }
    }

    #[test]
    fn only_a_voter_with_this_disk_is_removed_and_never_the_last() {
        use VoterRefusalKind::VoterNotFound;
        assert_eq!(check(node(2, 102), VoterChange::Remove), Ok(node(2, 102)));
        assert_eq!(check(node(2, 103), VoterChange::Remove), Err(VoterNotFound));
        assert_eq!(check(node(3, 103), VoterChange::Remove), Err(VoterNotFound));
        let voters = BTreeSet::from([node(1, 101)]);
        let quorum = Quorum { cluster_id: "here", is_static: false, listener: Some("CONTROLLER"), voters: &voters };
        let last = VoterRequest { cluster_id: None, voter: node(1, 101), change: VoterChange::Remove };
        assert_eq!(last.check(&quorum).unwrap_err().kind, VoterNotFound);
    }

    #[test]
    fn a_founder_without_a_directory_in_its_id_is_known_by_its_node_id() {
        let voters = BTreeSet::from([node(1, 0), node(2, 0)]);
        let quorum = Quorum { cluster_id: "here", is_static: false, listener: Some("CONTROLLER"), voters: &voters };
        let remove = VoterRequest { cluster_id: None, voter: node(2, 102), change: VoterChange::Remove };
        assert_eq!(remove.check(&quorum), Ok(node(2, 0)));
    }

    #[test]
    fn an_update_must_support_the_quorums_protocol() {
        let update = |kraft_versions| VoterChange::Update { endpoints: endpoints("CONTROLLER://b:1"), kraft_versions };
        assert_eq!(check(node(2, 102), update((0, 1))), Ok(node(2, 102)));
        assert_eq!(check(node(2, 102), update((0, 0))), Err(VoterRefusalKind::InvalidRequest));
        assert_eq!(check(node(2, 102), update((-1, 1))), Err(VoterRefusalKind::InvalidRequest));
        assert_eq!(check(node(3, 103), update((0, 1))), Err(VoterRefusalKind::VoterNotFound));
        assert_eq!(check(node(2, 103), update((0, 1))), Err(VoterRefusalKind::VoterNotFound));
    }

    #[test]
    fn a_static_quorum_hears_what_its_voters_tell() {
        let voters = BTreeSet::from([node(1, 0), node(2, 102)]);
        let quorum = Quorum { cluster_id: "here", is_static: true, listener: Some("CONTROLLER"), voters: &voters };
        let tell = |voter, kraft_versions| {
            let change = VoterChange::Update { endpoints: endpoints("CONTROLLER://b:1"), kraft_versions };
            VoterRequest { cluster_id: None, voter, change }.check(&quorum).map_err(|refusal| refusal.kind)
        };
        assert_eq!(tell(node(1, 101), (0, 0)), Ok(node(1, 0)));
        assert_eq!(tell(node(2, 103), (0, 1)), Ok(node(2, 102)), "its disk was replaced");
        assert_eq!(tell(node(2, 102), (1, 1)), Err(VoterRefusalKind::InvalidRequest));
        assert_eq!(tell(node(3, 103), (0, 1)), Err(VoterRefusalKind::VoterNotFound));
    }

    #[test]
    fn a_static_quorum_can_be_dynamic_once_all_voters_have_told_the_leader_that_they_can() {
        let (founder, joined) = (node(1, 0), node(2, 102));
        let (voters, here) = (BTreeSet::from([founder, joined]), endpoints("CONTROLLER://b:1"));
        let mut introductions = Introductions::default();
        introductions.hear(7, node(1, 101), &here, (0, 1));
        assert_eq!(introductions.of_all(7, &voters), None);
        introductions.hear(7, node(2, 103), &here, (0, 1));
        assert_eq!(introductions.of_all(7, &voters), None, "its new disk is no voter yet");
        introductions.hear(7, joined, &here, (0, 1));
        let notes = introductions.of_all(7, &voters).unwrap();
        let directory_id = Some(Uuid::from_u128(101));
        assert_eq!(notes[&founder], MemberNote { endpoints: here.clone(), directory_id, is_unregistered: false });
        assert_eq!(introductions.of_all(8, &voters), None, "another term");
        introductions.hear(7, joined, &here, (0, 0));
        assert_eq!(introductions.of_all(7, &voters), None, "it runs an earlier release now");
        introductions.hear(8, joined, &here, (0, 1));
        assert_eq!(introductions.of_all(8, &voters), None, "1 has to tell the new leader, too");
    }

    #[test]
    fn refusals_say_what_kafka_says() {
        let voters = BTreeSet::from([node(1, 101)]);
        let quorum =
            |is_static| Quorum { cluster_id: "here", is_static, listener: Some("CONTROLLER"), voters: &voters };
        let request = |cluster_id: Option<&str>, voter, change| VoterRequest {
            cluster_id: cluster_id.map(str::to_owned),
            voter,
            change,
        };
        let add = || VoterChange::Add(endpoints("CONTROLLER://c:9093"));
        for (is_static, request, message) in [
            (
                false,
                request(Some("there"), node(3, 103), add()),
                "The given id \"there\" doesn't match the cluster id \"here\"",
            ),
            (
                true,
                request(Some("here"), node(3, 103), add()),
                "Cluster doesn't support adding voter because the kraft.version feature is 0",
            ),
            (
                false,
                request(None, node(1, 103), add()),
                "The voter id for ReplicaKey(id=1, directoryId=AAAAAAAAAAAAAAAAAAAAZw) is already part of the set of voters \
                 [ReplicaKey(id=1, directoryId=AAAAAAAAAAAAAAAAAAAAZQ)].",
            ),
        ] {
            assert_eq!(request.check(&quorum(is_static)).unwrap_err().message, message);
        }
    }
}
