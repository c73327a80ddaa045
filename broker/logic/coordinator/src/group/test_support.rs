//! Members of groups as tests need them: what a client remembers, and the requests that it sends.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    GroupId, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use milena_metadata::image::{MetadataDelta, MetadataImage};
use milena_metadata::record::{ConfigRecord, PartitionRecord, Record, TopicRecord};
use uuid::Uuid;

use super::readers::{Readers, subscriptions};
use super::request::{GroupReply, GroupRequest};
use super::settings::Timing;
use super::text::to_str_bytes;
use super::{Group, GroupShard};
use crate::record::golden::written;
use crate::shard::{Shard as _, Ticket};
use crate::test_support::{Driver, LogEntry, Recount, client};

/// A shard of groups with its partition and its clock.
pub(crate) type Groups = Driver<GroupShard>;

impl Recount for GroupShard {
    fn recount(&self) -> usize {
        let mut readers = Readers::default();
        for (name, group) in self.groups.iter() {
            readers.update(name, &subscriptions(None), &subscriptions(Some(group)));
        }
        assert_eq!(self.readers, readers, "the readers of topics are not those of the groups");

        self.groups.recount(Group::recount) + self.offsets.recount()
    }
}

/// What a client of the classic protocol knows of itself.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) group: String,
    pub(crate) id: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) generation: i32,
    /// Whether it leads this generation.
    pub(crate) leads: bool,
    /// The protocol that its last JoinGroup response named.
    pub(crate) chosen_protocol: Option<String>,
    pub(crate) protocol_type: String,
    pub(crate) protocols: Vec<(String, Bytes)>,
    pub(crate) session_timeout_ms: i32,
    pub(crate) rebalance_timeout_ms: i32,
    /// Of JoinGroup; the other requests use the newest that such a client knows.
    pub(crate) version: i16,
}

impl Member {
    /// A consumer of `topics` that has not joined yet.
    pub(crate) fn new(group: &str, topics: &[&str]) -> Self {
        Self {
            group: group.into(),
            id: String::new(),
            instance_id: None,
            generation: -1,
            leads: false,
            chosen_protocol: None,
            protocol_type: "consumer".into(),
            protocols: vec![("range".into(), subscription(topics))],
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            version: 9,
        }
    }

    pub(crate) fn with_instance_id(mut self, instance_id: &str) -> Self {
        self.instance_id = Some(instance_id.into());
        self
    }

    pub(crate) fn with_protocols(mut self, names: &[&str]) -> Self {
        let metadata = self.protocols.first().map(|(_, metadata)| metadata.clone()).unwrap_or_default();
        self.protocols = names.iter().map(|name| ((*name).into(), metadata.clone())).collect();
        self
    }

    pub(crate) fn with_version(mut self, version: i16) -> Self {
        self.version = version;
        self
    }

    fn group_id(&self) -> GroupId {
        GroupId(to_str_bytes(&self.group))
    }

    fn wire_instance_id(&self) -> Option<kafka_protocol::protocol::StrBytes> {
        self.instance_id.as_deref().map(to_str_bytes)
    }

    pub(crate) fn join(&self) -> GroupRequest {
        let protocol = |(name, metadata): &(String, Bytes)| {
            JoinGroupRequestProtocol::default().with_name(to_str_bytes(name)).with_metadata(metadata.clone())
        };
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(to_str_bytes(&self.id))
            .with_group_instance_id(self.wire_instance_id())
            .with_session_timeout_ms(self.session_timeout_ms)
            .with_rebalance_timeout_ms(self.rebalance_timeout_ms)
            .with_protocol_type(to_str_bytes(&self.protocol_type))
            .with_protocols(self.protocols.iter().map(protocol).collect());
        GroupRequest::JoinGroup { client: client("client", self.version), request }
    }

    /// SyncGroup, with the assignment if this member leads.
    pub(crate) fn sync(&self, assignment: &[(&str, &[u8])]) -> GroupRequest {
        let part = |(member_id, part): &(&str, &[u8])| {
            SyncGroupRequestAssignment::default()
                .with_member_id(to_str_bytes(member_id))
                .with_assignment(Bytes::copy_from_slice(part))
        };
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(to_str_bytes(&self.id))
            .with_group_instance_id(self.wire_instance_id())
            .with_generation_id(self.generation)
            .with_protocol_name(self.chosen_protocol.as_deref().map(to_str_bytes))
            .with_assignments(assignment.iter().map(part).collect());
        GroupRequest::SyncGroup { client: client("client", 4), request }
    }

    pub(crate) fn heartbeat(&self) -> GroupRequest {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(to_str_bytes(&self.id))
            .with_group_instance_id(self.wire_instance_id())
            .with_generation_id(self.generation);
        GroupRequest::Heartbeat { client: client("client", 4), request }
    }

    pub(crate) fn leave(&self) -> GroupRequest {
        let member = MemberIdentity::default()
            .with_member_id(to_str_bytes(&self.id))
            .with_group_instance_id(self.wire_instance_id());
        let request = LeaveGroupRequest::default().with_group_id(self.group_id()).with_members(vec![member]);
        GroupRequest::LeaveGroup { client: client("client", 5), request }
    }

    /// Remembers what a successful answer to JoinGroup says.
    pub(crate) fn joined(&mut self, response: &JoinGroupResponse) {
        assert_eq!(response.error_code, 0, "{response:?}");
        self.id = response.member_id.to_string();
        self.generation = response.generation_id;
        self.leads = response.leader == response.member_id;
        self.chosen_protocol = response.protocol_name.as_deref().map(str::to_owned);
    }
}

/// `ConsumerProtocolSubscription` version 0.
pub(crate) fn subscription(topics: &[&str]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(topics.len() as i32);
    for topic in topics {
        bytes.put_i16(topic.len() as i16);
        bytes.put_slice(topic.as_bytes());
    }
    bytes.put_i32(-1);
    bytes.freeze()
}

/// The answers as what they are.
impl Groups {
    pub(crate) fn take_join(&mut self, ticket: Ticket) -> Option<JoinGroupResponse> {
        self.take(ticket).map(|reply| match reply {
            GroupReply::JoinGroup(response) => response,
            other => panic!("{other:?}"),
        })
    }

    pub(crate) fn take_sync(&mut self, ticket: Ticket) -> Option<SyncGroupResponse> {
        self.take(ticket).map(|reply| match reply {
            GroupReply::SyncGroup(response) => response,
            other => panic!("{other:?}"),
        })
    }

    pub(crate) fn heartbeat(&mut self, member: &Member) -> HeartbeatResponse {
        match self.call(member.heartbeat()) {
            GroupReply::Heartbeat(response) => response,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn leave(&mut self, member: &Member) -> LeaveGroupResponse {
        match self.call(member.leave()) {
            GroupReply::LeaveGroup(response) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Asks to join, with the detour over MEMBER_ID_REQUIRED that newer clients make.
    pub(crate) fn begin_join(&mut self, member: &mut Member) -> Ticket {
        let ticket = self.submit(member.join());
        match self.take_join(ticket) {
            Some(response) if response.error_code == 79 => {
                member.id = response.member_id.to_string();
                self.submit(member.join())
            }
            Some(response) => panic!("{response:?}"),
            None => ticket,
        }
    }

    /// All join, the leader gives everybody its own id as assignment, all sync; then the group is stable.
    pub(crate) fn settle(&mut self, members: &mut [Member]) {
        let tickets: Vec<_> = members.iter_mut().map(|member| self.begin_join(member)).collect();
        self.advance(self.settings.group_initial_rebalance_delay_ms.into());
        while self.parked.contains_key(&tickets[0].id) {
            self.advance(1_000);
        }
        for (member, ticket) in members.iter_mut().zip(tickets) {
            member.joined(&self.take_join(ticket).expect("joined"));
        }
        let parts: Vec<_> = members.iter().map(|member| (member.id.as_str(), member.id.as_bytes())).collect();
        let assignment = |member: &Member| if member.leads { &parts[..] } else { &[] };
        let tickets: Vec<_> = members.iter().map(|member| self.submit(member.sync(assignment(member)))).collect();
        for (member, ticket) in members.iter().zip(tickets) {
            let response = self.take_sync(ticket).expect("synced");
            assert_eq!((response.error_code, &response.assignment[..]), (0, member.id.as_bytes()));
        }
    }
}

impl Groups {
    /// Sets a key of the group "group", until the next [`Groups::set_topics`].
    pub(crate) fn set_config(&mut self, name: &str, value: &str) {
        let (resource_name, name, value) = ("group".into(), name.into(), Some(value.into()));
        let config = Record::Config(ConfigRecord { resource_type: 32, resource_name, name, value });
        let (image, _) = self.image.apply(&[config], self.image.offset + 1, 0);
        let delta = MetadataDelta::between(&self.image, &image);
        self.publish(image, &delta);
    }

    /// Compacts the log: only the last record of each key stays.
    pub(crate) fn compact(&mut self) {
        let mut seen = BTreeSet::new();
        self.log.reverse();
        self.log.retain(|entry| match entry {
            LogEntry::Record(_, record) => seen.insert(written(record).0),
            LogEntry::Marker(..) => true,
        });
        self.log.reverse();
    }

    /// The topics that there are, with their partitions.
    pub(crate) fn set_topics(&mut self, topics: &[(&str, i32)]) {
        self.set_topics_with_ids(topics, topic_id);
    }

    /// The same with other ids, as if topics had been created again.
    pub(crate) fn set_topics_with_ids(&mut self, topics: &[(&str, i32)], topic_id: impl Fn(&str) -> Uuid) {
        let mut records = Vec::new();
        for (name, partitions) in topics {
            let topic_id = topic_id(name);
            records.push(Record::Topic(TopicRecord { name: Arc::from(*name), topic_id }));
            for partition_id in 0..*partitions {
                records.push(Record::Partition(partition(topic_id, partition_id, vec![1])));
            }
        }
        let image = MetadataImage::from_records(&records, self.image.offset + 1, 0);
        let delta = MetadataDelta::between(&self.image, &image);
        self.publish(image, &delta);
    }
}

/// The id of a topic in tests follows from its name.
pub(crate) fn topic_id(name: &str) -> Uuid {
    Uuid::from_u128(name.bytes().fold(1, |id, byte| id << 8 | u128::from(byte)))
}

/// A partition on these brokers.
pub(crate) fn partition(topic_id: Uuid, partition_id: i32, replicas: Vec<i32>) -> PartitionRecord {
    PartitionRecord {
        partition_id,
        topic_id,
        directories: vec![Uuid::from_u128(1 << 64); replicas.len()],
        isr: replicas.clone(),
        replicas,
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: 1,
        leader_recovery_state: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        eligible_leader_replicas: None,
        last_known_elr: None,
        partial_election_epoch: -1,
        integrity: milena_metadata::integrity::PartitionIntegrity::default(),
    }
}

/// Kafka's defaults, without an interval between two assignments.
pub(crate) fn at_once() -> Timing {
    let mut timing = Timing::default();
    timing.assignment_interval_ms.value = 0;
    timing
}

/// One member more than a decision fences.
pub(crate) const LATE_MEMBERS: usize = 101;

/// Lets the sessions of a share or streams group with [`LATE_MEMBERS`] end together. Each member takes four records.
pub(crate) fn check_fencing_of_many(joined: impl Fn() -> Groups) {
    let (mut together, mut singly) = (joined(), joined());
    together.now = together.shard.deadline().unwrap();
    assert_eq!(together.shard.expire(together.at()).records.len(), 4 * 100);

    singly.batch_bytes_max = 150;
    for groups in [&mut together, &mut singly] {
        groups.advance(60_000);
        assert!(groups.shard.groups["group"].is_empty());
    }
    assert_eq!(together.records(), singly.records());
}
