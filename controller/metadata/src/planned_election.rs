//! An unclean election that takes place only as `milena recover-partitions` has planned it.
//!
//! The plan travels in a tagged field of ElectLeaders.

use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{ElectLeadersRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::LeaderEpoch;

/// The tag of the plan. Kafka has no such field.
const TAG: i32 = 0x4D45;
/// The first version of ElectLeaders with tagged fields.
const VERSION: i16 = 2;
const UNCLEAN: i8 = 1;

/// The only election that the operator has agreed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlannedElection {
    /// The partition's leader epoch before the election.
    pub leader_epoch: LeaderEpoch,
    /// The broker to elect.
    pub leader: i32,
}

impl PlannedElection {
    /// The request for this election, with its version.
    pub fn request(self, topic: &str, partition: i32, timeout_ms: i32) -> (i16, ElectLeadersRequest) {
        let topic = TopicName(StrBytes::from_string(topic.to_owned()));
        let partitions = TopicPartitions::default().with_topic(topic).with_partitions(vec![partition]);
        let plan = Bytes::from([self.leader_epoch.to_be_bytes(), self.leader.to_be_bytes()].concat());

        let request = ElectLeadersRequest::default().with_election_type(UNCLEAN).with_timeout_ms(timeout_ms);
        (VERSION, request.with_topic_partitions(Some(vec![partitions])).with_unknown_tagged_field(TAG, plan))
    }

    /// The plan in a request, if it has one.
    pub(crate) fn of(request: &ElectLeadersRequest) -> Option<Self> {
        let mut bytes = request.unknown_tagged_fields.get(&TAG)?.clone();
        Some(Self { leader_epoch: bytes.try_get_i32().ok()?, leader: bytes.try_get_i32().ok()? })
    }
}
