//! What `milena recover-partitions` asks of the active controller: which brokers are starting, and an unclean election
//! that takes place only as planned.
//!
//! Both travel in tagged fields of ElectLeaders. Kafka has no such fields.

use std::iter::from_fn;

use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::LeaderEpoch;

const PLAN_TAG: i32 = 0x4D45;
/// A request with this tag asks which brokers are starting. The response lists them under the same tag.
const STARTING_TAG: i32 = 0x4D46;
/// The first version of ElectLeaders with tagged fields.
const VERSION: i16 = 2;
const UNCLEAN: i8 = 1;

/// The only election that the operator has agreed to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedElection {
    /// The partition's leader epoch before the election.
    pub leader_epoch: LeaderEpoch,
    /// The broker to elect.
    pub leader: i32,
    /// The brokers that the operator has given up. The election is refused while any other replica's broker starts.
    pub without: Vec<i32>,
}

impl PlannedElection {
    /// The request for this election, with its version.
    pub fn request(&self, topic: &str, partition: i32, timeout_ms: i32) -> (i16, ElectLeadersRequest) {
        let topic = TopicName(StrBytes::from_string(topic.to_owned()));
        let partitions = TopicPartitions::default().with_topic(topic).with_partitions(vec![partition]);
        let plan = encode([self.leader_epoch, self.leader].iter().chain(&self.without).copied());

        let request = ElectLeadersRequest::default().with_election_type(UNCLEAN).with_timeout_ms(timeout_ms);
        (VERSION, request.with_topic_partitions(Some(vec![partitions])).with_unknown_tagged_field(PLAN_TAG, plan))
    }

    /// The plan in a request, if it has one.
    pub(crate) fn of(request: &ElectLeadersRequest) -> Option<Self> {
        let mut numbers = decode(request.unknown_tagged_fields.get(&PLAN_TAG)?.clone());
        Some(Self { leader_epoch: numbers.next()?, leader: numbers.next()?, without: numbers.collect() })
    }
}

/// A request that elects no leader, with its version. [`starting_brokers`] reads its response.
pub fn request_starting_brokers(timeout_ms: i32) -> (i16, ElectLeadersRequest) {
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(Vec::new())).with_timeout_ms(timeout_ms);
    (VERSION, request.with_unknown_tagged_field(STARTING_TAG, Bytes::from_static(&[1])))
}

/// The fenced brokers whose processes run. A controller of the previous release lists none.
pub fn starting_brokers(response: &ElectLeadersResponse) -> Vec<i32> {
    decode(response.unknown_tagged_fields.get(&STARTING_TAG).cloned().unwrap_or_default()).collect()
}

/// Adds the starting brokers to the response, if the request asks for them.
pub(crate) fn add_starting_brokers(
    request: &ElectLeadersRequest,
    response: &mut ElectLeadersResponse,
    starting: impl Iterator<Item = i32>,
) {
    if request.unknown_tagged_fields.contains_key(&STARTING_TAG) {
        response.unknown_tagged_fields.insert(STARTING_TAG, encode(starting));
    }
}

fn encode(numbers: impl Iterator<Item = i32>) -> Bytes {
    numbers.flat_map(i32::to_be_bytes).collect()
}

fn decode(mut bytes: Bytes) -> impl Iterator<Item = i32> {
    from_fn(move || bytes.try_get_i32().ok())
}
