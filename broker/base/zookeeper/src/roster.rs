//! The roster of a cluster, and the rules by which a node changes it. No IO.
//!
//! The roster lists every disk that may hold the cluster's metadata: a node is added before it starts its controller.
//! An entry is removed only when its node comes back with another disk. A cluster is founded only if no entry is left,
//! never because a founder is unreachable.

use serde::{Deserialize, Serialize};

use crate::{ensemble::Address, error::Error};

/// The nodes of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// `cluster.id`
    pub cluster_id: String,
    /// `directory.id` of the node that writes the first entry of the metadata log. It distinguishes clusters with the
    /// same id.
    pub founder: String,
    /// The ids of the nodes that want to be voters of the metadata quorum.
    pub voters: Vec<i32>,
    /// One for each node id.
    pub members: Vec<Member>,
}

/// A node in the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `broker.id`
    pub node_id: i32,
    /// `directory.id` of its metadata log dir.
    pub directory_id: String,
    /// The absolute path of that log dir. With it, a local roster tells a deleted cluster from a stopped one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_dir: Option<String>,
    /// Where the other controllers reach it.
    pub controller: Address,
    /// Where clients reach it, plaintext listeners first.
    pub listeners: Vec<Address>,
}

/// A node without metadata.
#[derive(Debug, Clone)]
pub struct Newcomer {
    /// Its entry.
    pub member: Member,
    /// The cluster id that its environment or its log dirs prescribe.
    pub cluster_id: Option<String>,
    /// The id for a cluster that this node founds, if no id is prescribed.
    pub random_cluster_id: String,
}

/// Whether the controller of another member accepts connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Others {
    Reached,
    Silent,
}

impl Newcomer {
    /// Returns the roster that should replace `found`. If the result does not list this node, the node has to wait.
    ///
    /// The node is not added while the others are unreachable. They may have lost their disks too, and its entry would
    /// keep the last of them from founding a new cluster.
    pub(crate) fn decide(&self, found: Option<&Roster>, others: Others, voters_max: usize) -> Result<Roster, Error> {
        let me = &self.member;
        let Some(found) = found.filter(|roster| roster.lists(me) || roster.others(me.node_id).next().is_some()) else {
            return Ok(Roster {
                cluster_id: self.cluster_id.as_ref().unwrap_or(&self.random_cluster_id).clone(),
                founder: me.directory_id.clone(),
                voters: vec![me.node_id],
                members: vec![me.clone()],
            });
        };
        if others == Others::Silent && !found.lists(me) {
            return Ok(Roster { members: found.others(me.node_id).cloned().collect(), ..found.clone() });
        }
        if let Some(ours) = self.cluster_id.clone().filter(|ours| *ours != found.cluster_id) {
            return Err(Error::OtherClusterId { ours, theirs: found.cluster_id.clone() });
        }
        let mut roster = found.with(me);
        if roster.voters.len() < voters_max && !roster.voters.contains(&me.node_id) {
            roster.voters.push(me.node_id);
        }
        Ok(roster)
    }
}

impl Roster {
    /// The members other than this node.
    pub fn others(&self, node_id: i32) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| member.node_id != node_id)
    }

    /// Whether the roster lists the node with this disk.
    pub(crate) fn lists(&self, node: &Member) -> bool {
        self.members.iter().any(|member| member.directory_id == node.directory_id)
    }

    /// Returns the roster that should replace `found`, for a member whose copy is `self`. It restores a roster that
    /// ZooKeeper has lost. Returns `None` if `found` is the roster of another cluster.
    pub(crate) fn refreshed(&self, found: Option<&Self>, me: &Member) -> Option<Self> {
        let found = found.unwrap_or(self);
        (found.founder == self.founder).then(|| found.with(me))
    }

    pub(crate) fn with(&self, me: &Member) -> Self {
        let mut members: Vec<Member> = self.others(me.node_id).chain([me]).cloned().collect();
        members.sort_by_key(|member| member.node_id);
        Self { members, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::{Others::*, *};

    fn node(node_id: i32, disk: &str) -> Newcomer {
        let controller = Address { host: disk.to_owned(), port: 1 };
        let member =
            Member { node_id, directory_id: disk.to_owned(), log_dir: None, controller, listeners: Vec::new() };
        Newcomer { member, cluster_id: None, random_cluster_id: format!("of {disk}") }
    }

    /// The roster after these nodes have come, one after the other.
    fn after(arrivals: &[(i32, &str, Others)]) -> Roster {
        let mut roster = None;
        for (id, disk, others) in arrivals {
            roster = Some(node(*id, disk).decide(roster.as_ref(), *others, 3).unwrap());
        }
        roster.unwrap()
    }

    #[track_caller]
    fn check(arrivals: &[(i32, &str, Others)], founder: &str, disks: &str, voters: &[i32]) {
        let roster = after(arrivals);
        let listed: String = roster.members.iter().map(|member| &*member.directory_id).collect();
        assert_eq!((&*roster.founder, &*listed, &*roster.voters), (founder, disks, voters));
        assert_eq!(roster.cluster_id, format!("of {founder}"));
    }

    #[test]
    fn the_first_node_founds_and_the_first_three_vote() {
        check(&[(4, "d", Silent), (2, "b", Reached), (3, "c", Reached), (1, "a", Reached)], "d", "abcd", &[4, 2, 3]);
    }

    #[test]
    fn a_silent_founder_is_awaited_and_goes_on_when_it_is_back() {
        check(&[(1, "a", Silent), (2, "b", Silent), (3, "c", Silent)], "a", "a", &[1]);
        check(&[(1, "a", Silent), (2, "b", Reached), (1, "a", Silent)], "a", "ab", &[1, 2]);
    }

    #[test]
    fn a_founder_with_a_new_disk_joins_the_others() {
        check(&[(1, "a", Silent), (2, "b", Reached), (1, "A", Silent)], "a", "b", &[1, 2]);
        check(&[(1, "a", Silent), (2, "b", Reached), (1, "A", Reached)], "a", "Ab", &[1, 2]);
    }

    #[test]
    fn a_new_cluster_begins_when_the_last_disk_of_the_old_one_is_gone() {
        check(&[(1, "a", Silent), (1, "A", Silent)], "A", "A", &[1]);
        check(&[(1, "a", Silent), (2, "b", Reached), (1, "A", Silent), (2, "B", Silent)], "B", "B", &[2]);
    }

    #[test]
    fn a_prescribed_cluster_id_is_kept() {
        let prescribed = Newcomer { cluster_id: Some("given".to_owned()), ..node(2, "b") };
        assert_eq!(prescribed.decide(None, Silent, 3).unwrap().cluster_id, "given");
        let refused = prescribed.decide(Some(&after(&[(1, "a", Silent)])), Reached, 3);
        assert!(matches!(refused, Err(Error::OtherClusterId { .. })));
    }

    #[test]
    fn a_member_restores_its_roster_and_leaves_that_of_another_cluster_alone() {
        let (copy, newer) = (after(&[(1, "a", Silent)]), after(&[(1, "a", Silent), (2, "b", Reached)]));
        let mut me = node(1, "a").member;
        assert_eq!(newer.refreshed(None, &me).unwrap(), newer);
        me.controller.port = 2;
        assert_eq!(copy.refreshed(Some(&newer), &me).unwrap().members, [me.clone(), node(2, "b").member]);
        let same_id = Roster { founder: "z".to_owned(), ..newer };
        assert!(copy.refreshed(Some(&same_id), &me).is_none());
    }
}
