//! Adds, updates and removes the members of a classic group, and selects the protocol that all of them support.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupRequest;
use milena_metadata::image::MetadataImage;

use super::super::consumer_protocol::{assignment, find_partitions, is_built_in, subscribed_topics};
use super::member::{ClassicMember, Parked, protocols, rebalance_timeout_ms};
use super::reply::{join_error, sync_error};
use super::{ClassicGroup, State};
use crate::group::GroupShard;
use crate::group::request::GroupReply;
use crate::shard::{Client, Outcome, Ticket};

impl ClassicGroup {
    /// Adds a member. The first member sets the protocol type, and becomes the leader.
    pub(super) fn add(&mut self, member: ClassicMember, protocol_type: &str) {
        let member_id = Arc::clone(&member.member_id);
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.into());
        }
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(Arc::clone(instance_id), Arc::clone(&member_id));
        }
        self.leader.get_or_insert_with(|| Arc::clone(&member_id));
        self.pending_members.remove(&member_id);
        self.awaiting_join += usize::from(member.is_awaiting_join());
        self.count_protocols(&member, Count::In);
        self.wake_at(member.session_ends);
        self.members.insert(member_id, Arc::new(member));
    }

    /// Removes a member or a pending id. The member's parked request fails with `error`.
    pub(super) fn remove(&mut self, member_id: &str, error: ResponseError, outcome: &mut Outcome<GroupShard>) {
        self.pending_members.remove(member_id);
        self.pending_syncs.remove(member_id);
        let Some(mut member) = self.members.remove(member_id) else { return };
        self.refuse_parked(Arc::make_mut(&mut member), "", error, outcome);
        self.count_protocols(&member, Count::Out);
        if let Some(instance_id) = &member.instance_id {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Updates a member that rejoins, and parks its JoinGroup.
    pub(super) fn update(
        &mut self,
        member_id: &str,
        client: &Client,
        ticket: Ticket,
        request: &JoinGroupRequest,
        outcome: &mut Outcome<GroupShard>,
    ) {
        let Some(known) = self.members.get(member_id) else { return };
        let mut member = ClassicMember::clone(known);
        self.refuse_parked(&mut member, member_id, ResponseError::RebalanceInProgress, outcome);
        self.count_protocols(&member, Count::Out);
        member.protocols = protocols(request);
        member.has_all_protocols = true;
        member.rebalance_timeout_ms = rebalance_timeout_ms(client, request);
        member.session_timeout_ms = request.session_timeout_ms;
        member.parked = Parked::Join(ticket, client.version);
        self.awaiting_join += 1;
        self.count_protocols(&member, Count::In);
        self.members.insert(Arc::clone(&member.member_id), Arc::new(member));
    }

    /// Changes the id of a static member. A client that still uses `old_id` is fenced.
    pub(super) fn replace(&mut self, old_id: &str, new_id: &Arc<str>, outcome: &mut Outcome<GroupShard>) {
        let Some(mut replaced) = self.members.remove(old_id) else { return };
        let member = Arc::make_mut(&mut replaced);
        self.refuse_parked(member, old_id, ResponseError::FencedInstanceId, outcome);
        member.member_id = Arc::clone(new_id);
        member.is_new = false;
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(Arc::clone(instance_id), Arc::clone(new_id));
        }
        if self.is_leader(old_id) {
            self.leader = Some(Arc::clone(new_id));
        }
        self.members.insert(Arc::clone(new_id), replaced);
    }

    pub(super) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Whether all members have joined, and no id is pending.
    pub(super) fn have_all_joined(&self) -> bool {
        self.awaiting_join == self.members.len() && self.pending_members.is_empty()
    }

    /// The largest rebalance timeout of all members.
    pub(super) fn rebalance_timeout_ms(&self) -> i32 {
        self.members().map(|member| member.rebalance_timeout_ms).fold(0, i32::max)
    }

    /// Whether the request has the group's protocol type, and a protocol that all members support. `None` if that
    /// depends on loaded members, which have not named all their assignors again yet.
    pub(super) fn supports(&self, request: &JoinGroupRequest) -> Option<bool> {
        let mut names = request.protocols.iter().map(|protocol| protocol.name.as_str());
        if self.state == State::Empty {
            return Some(!request.protocol_type.is_empty() && names.next().is_some());
        }
        if self.protocol_type.as_deref() != Some(request.protocol_type.as_str()) {
            return Some(false);
        }
        let has_common = names.clone().any(|name| self.is_common(name));
        if has_common || !self.protocol_name.as_deref().is_some_and(is_built_in) {
            return Some(has_common);
        }

        let (known, loaded): (Vec<_>, Vec<_>) = self.members().partition(|member| member.has_all_protocols);
        let has = |member: &ClassicMember, name: &str| member.protocols.iter().any(|protocol| *protocol.name == *name);
        if !names.any(|name| known.iter().all(|member| has(member, name))) {
            return Some(false);
        }
        // A static member's former process never rejoins, so the request speaks for it.
        let holder = request.group_instance_id.as_deref().and_then(|instance| self.static_members.get(instance));
        let own_id = holder.map_or(request.member_id.as_str(), |id| id);
        loaded.iter().all(|member| *member.member_id == *own_id).then_some(true)
    }

    /// Of the protocols that all members support, the one that most members prefer.
    pub(in crate::group) fn select_protocol(&self) -> Option<Arc<str>> {
        let mut votes: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        for member in self.members() {
            let vote = member.protocols.iter().find(|protocol| self.is_common(&protocol.name));
            *votes.entry(&vote?.name).or_default() += 1;
        }
        votes.into_iter().rev().max_by_key(|(_, votes)| *votes).map(|(name, _)| Arc::clone(name))
    }

    /// The subscribed topics; `None` if the members are not consumers, or a subscription is unreadable.
    pub(super) fn read_subscriptions(&self) -> Option<Arc<BTreeSet<Arc<str>>>> {
        if !self.is_of_consumers() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for member in self.members() {
            topics.extend(subscribed_topics(&member.metadata(self.protocol_name.as_deref()))?);
        }
        Some(Arc::new(topics))
    }

    /// The topics that a member subscribes to; `None` if it is no consumer, or its subscription is unreadable.
    pub(super) fn topics_of(&self, member_id: &str) -> Option<BTreeSet<Arc<str>>> {
        let member = self.members.get(member_id).filter(|_| self.is_of_consumers())?;
        Some(subscribed_topics(&member.metadata(self.protocol_name.as_deref()))?.into_iter().collect())
    }

    /// Whether the assignments give each partition of the subscribed topics to one of its subscribers, and have no
    /// other partition.
    pub(in crate::group) fn assigns_each_partition_once(&self, image: &MetadataImage) -> bool {
        let mut assigned = BTreeSet::new();
        for member in self.members() {
            let subscribed = self.topics_of(&member.member_id).unwrap_or_default();
            for topic in assignment(&member.assignment).iter().flat_map(|assignment| &assignment.assigned_partitions) {
                let is_subscribed = subscribed.contains(topic.topic.as_str());
                let mut partitions = find_partitions(image, &topic.topic, &topic.partitions);
                if !partitions.all(|partition| is_subscribed && partition.is_some_and(|id| assigned.insert(id))) {
                    return false;
                }
            }
        }
        let Some(names) = self.read_subscriptions() else { return false };
        let topics = names.iter().filter_map(|name| image.topics.by_name(name));
        topics.map(|topic| topic.partitions.len()).sum::<usize>() == assigned.len()
    }

    fn is_common(&self, protocol_name: &str) -> bool {
        self.supported_protocols.get(protocol_name) == Some(&self.members.len()).filter(|count| **count > 0)
    }

    fn count_protocols(&mut self, member: &ClassicMember, count: Count) {
        let names: BTreeSet<&Arc<str>> = member.protocols.iter().map(|protocol| &protocol.name).collect();
        for name in names {
            let members = self.supported_protocols.get(name).copied().unwrap_or(0);
            match count {
                Count::In => self.supported_protocols.insert(Arc::clone(name), members + 1),
                Count::Out if members > 1 => self.supported_protocols.insert(Arc::clone(name), members - 1),
                Count::Out => self.supported_protocols.remove(name),
            };
        }
    }

    /// Responds to one member's parked JoinGroup. The other members are not affected.
    pub(super) fn complete_parked_join(
        &mut self,
        member_id: &str,
        reply: GroupReply,
        outcome: &mut Outcome<GroupShard>,
    ) {
        let Some(member) = self.members.get_mut(member_id).map(Arc::make_mut) else { return };
        if let Parked::Join(ticket, _) = member.parked {
            member.parked = Parked::Nothing;
            self.awaiting_join -= 1;
            outcome.replies.push((ticket, reply));
        }
    }

    /// Fails the member's parked request with `error`.
    pub(super) fn refuse_parked(
        &mut self,
        member: &mut ClassicMember,
        response_member_id: &str,
        error: ResponseError,
        outcome: &mut Outcome<GroupShard>,
    ) {
        match std::mem::replace(&mut member.parked, Parked::Nothing) {
            Parked::Nothing => {}
            Parked::Join(ticket, version) => {
                self.awaiting_join -= 1;
                outcome.replies.push((ticket, join_error(version, response_member_id, error)));
            }
            Parked::Sync(ticket) => outcome.replies.push((ticket, sync_error(error))),
        }
    }
}

#[derive(Clone, Copy)]
enum Count {
    In,
    Out,
}
