//! Which members of the quorum count as Kafka's registered controllers.
//!
//! UnregisterController only marks an observer. It stays a member, because a node that still runs must go on getting the log.

use std::collections::BTreeMap;

use openraft::{BasicNode, ChangeMembers, async_runtime::watch::WatchReceiver};

use crate::{
    membership::member_note::MemberNote,
    node::NodeId,
    raft::{RaftNode, quorum::notes},
};

impl RaftNode {
    /// The ids of the voters, and of the observers that are controllers and not unregistered. An id may occur twice.
    pub(crate) fn registered_controllers(&self) -> Vec<i32> {
        let peers = &self.peers;
        let is_controller = |id: &i32| match peers.profiles.of(*id) {
            Some(profile) => profile.is_controller,
            None => peers.address(*id).is_some(),
        };
        let observers = self.observer_notes().into_iter().filter(|(_, note)| !note.is_unregistered);
        let observers = observers.map(|(observer, _)| observer.id).filter(is_controller);
        self.voter_ids().into_iter().chain(observers).collect()
    }

    /// The ids of the voters as the leader sees them, with those of a static quorum that have not joined yet. An id may
    /// occur twice.
    pub(crate) fn voter_ids(&self) -> Vec<i32> {
        let configured = self.peers.others().filter(|_| self.peers.is_static());
        let voters = self.members().0.voters.into_iter().map(|voter| voter.id);
        voters.chain(configured).chain([self.member.id]).collect()
    }

    /// Marks the observer with this id, if there is one. Fails while the members change for another reason.
    pub(crate) async fn unregister(&self, node_id: i32) -> Result<(), String> {
        let guard = self.membership_lock.try_lock().ok().filter(|_| !self.members().1);
        let _guard = guard.ok_or("another change of the quorum members is in progress")?;
        self.note_unregistered(node_id, true).await
    }

    /// Sets or removes the mark of an observer, and waits until that is committed. The caller holds `membership_lock`.
    pub(super) async fn note_unregistered(&self, node_id: i32, is_unregistered: bool) -> Result<(), String> {
        let mut changed = BTreeMap::new();
        for (observer, note) in self.observer_notes() {
            if observer.id == node_id && note.is_unregistered != is_unregistered {
                changed.insert(observer, BasicNode::new(MemberNote { is_unregistered, ..note }));
            }
        }
        if changed.is_empty() {
            return Ok(());
        }
        let noted = self.raft.change_membership(ChangeMembers::SetNodes(changed), true).await;
        noted.map(drop).map_err(|error| error.to_string())
    }

    fn observer_notes(&self) -> BTreeMap<NodeId, MemberNote> {
        let observers = self.members().0.observers;
        let mut all = notes(self.raft.server_metrics().borrow_watched().membership_config.membership());
        all.retain(|member, _| observers.contains(member));
        all
    }
}
