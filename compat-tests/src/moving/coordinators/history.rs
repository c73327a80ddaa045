//! The random requests for one group name and its transactional id. They follow the protocols closely enough to get records written.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    iter::Sum,
};

use kafka_protocol::{
    messages::{
        DeleteGroupsRequest, JoinGroupRequest, JoinGroupResponse, OffsetDeleteRequest,
        offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    },
    protocol::Request,
};
use milena_protocol::wire::STRING_BYTES_MAX;
use rand::{Rng, SeedableRng, rngs::StdRng};
use uuid::Uuid;

use super::{
    PARTITIONS, Topics,
    members::{Member, Protocol},
    strings::{LONGEST, int32, lengthened, offset, one_of, string},
};
use crate::{
    Outcome,
    raw::{
        Answer, Connection,
        groups::{Identity, commit, committed},
        requests::Topic,
        text, topic_name,
        transactions::Producer,
    },
    zookeeper::setup::require,
};

/// A run proves little unless each of these requests has succeeded.
const EXPECTED: [&str; 14] = [
    "JoinGroup",
    "SyncGroup",
    "ConsumerGroupHeartbeat",
    "ShareGroupHeartbeat",
    "StreamsGroupHeartbeat",
    "OffsetCommit",
    "OffsetDelete",
    "DeleteGroups",
    "AlterShareGroupOffsets",
    "WriteShareGroupState",
    "InitProducerId",
    "AddPartitionsToTxn",
    "TxnOffsetCommit",
    "EndTxn",
];

/// What the requests have come to.
#[derive(Default)]
pub(super) struct Tally {
    successes: BTreeMap<&'static str, usize>,
    /// The API keys of requests that got no readable response.
    unanswered: BTreeSet<i16>,
}

impl Tally {
    /// Returns whether the request has succeeded.
    pub(super) fn add(&mut self, request: &'static str, error_code: i16) -> bool {
        *self.successes.entry(request).or_default() += usize::from(error_code == 0);
        error_code == 0
    }

    /// Returns whether a client can read the response, and send its member ids back.
    pub(super) fn is_readable(&mut self, response: &JoinGroupResponse) -> bool {
        let mut ids = response.members.iter().map(|member| &member.member_id).chain([&response.member_id]);
        let is_readable = ids.all(|id| id.len() <= STRING_BYTES_MAX);
        self.unanswered.extend((!is_readable).then_some(JoinGroupRequest::KEY));
        is_readable
    }

    pub(super) fn check(&self) -> Outcome {
        require(self.unanswered.is_empty(), &format!("responses to the API keys {:?}", self.unanswered))?;
        let is_covered = EXPECTED.iter().all(|request| self.successes.get(request).is_some_and(|count| *count > 0));
        require(is_covered, &format!("each of {EXPECTED:?} succeeds: {:?}", self.successes))
    }
}

impl Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        let mut sum = Self::default();
        for tally in tallies {
            sum.unanswered.extend(tally.unanswered);
            for (request, count) in tally.successes {
                *sum.successes.entry(request).or_default() += count;
            }
        }
        sum
    }
}

pub(super) struct History {
    pub(super) random: StdRng,
    pub(super) group: String,
    pub(super) topics: Vec<(&'static str, Uuid)>,
    pub(super) tally: Tally,
    /// The protocol of most new members.
    protocol: Protocol,
    pub(super) members: Vec<Member>,
    pub(super) producer: Producer,
    /// Whether the group may be a streams group.
    pub(super) may_be_streams: bool,
    /// The version of JoinGroup, unless a static member needs a later one.
    pub(super) join_version: i16,
    address: String,
    client_id: &'static str,
    connection: Option<Connection>,
}

impl History {
    pub(super) fn new(seed: u64, index: usize, address: &str, topics: &Topics) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ ((index as u64) << 48));
        let name = format!("group-{index}");
        let group = if random.random_ratio(1, 40) { lengthened(&name) } else { name };
        Self {
            client_id: one_of(&mut random, &[LONGEST.as_str(), "", "client", "client", "client", "client"]),
            protocol: one_of(&mut random, &Protocol::ALL),
            join_version: one_of(&mut random, &[1, 2, 3, 3, 4, 5, 6, 9]),
            producer: Producer::new(&group),
            address: address.to_owned(),
            topics: topics.to_vec(),
            tally: Tally::default(),
            members: Vec::new(),
            may_be_streams: false,
            connection: None,
            random,
            group,
        }
    }

    pub(super) fn run(&mut self, steps: usize) -> Outcome {
        for _ in 0..steps {
            match self.random.random_range(0..100) {
                0..16 => self.change_protocol(),
                16..56 => self.step_of_a_member(self.protocol),
                56..66 => {
                    let protocol = one_of(&mut self.random, &Protocol::ALL);
                    self.step_of_a_member(protocol)
                }
                66..71 => self.leave_one(),
                71..76 => self.leave_all(|member| member.protocol != Protocol::Classic),
                76..84 => self.commit(),
                84..93 => self.step_of_a_transaction(),
                93..97 => self.change_share_state(),
                97..99 => self.delete_offset(),
                _ => self.delete_group(),
            }?;
        }
        self.connection = None;
        Ok(())
    }

    /// Only a classic group can become a group of another protocol. A share group must be deleted.
    fn change_protocol(&mut self) -> Outcome {
        use Protocol::{Classic, Consumer, Share, Streams};
        let before = self.protocol;
        let next =
            if before == Classic { &[Consumer, Consumer, Consumer, Streams, Streams, Share][..] } else { &[Classic] };
        self.protocol = one_of(&mut self.random, next);

        let is_online = [before, self.protocol].iter().all(|protocol| [Classic, Consumer].contains(protocol));
        if !is_online || self.once_in(2) {
            self.leave_all(|_| true)?;
        }
        if before == Share {
            self.reset_share_offsets()?;
        }
        if before == Share || self.protocol == Share {
            self.delete_group()?;
        }
        self.step_of_a_member(self.protocol)
    }

    fn commit(&mut self) -> Outcome {
        let (who, version) = (self.committer(), self.random.random_range(2..=9));
        let (name, id) = one_of(&mut self.random, &self.topics);
        let rows = (0..self.random.random_range(1..=3)).map(|_| {
            committed(self.partition(), offset(&mut self.random))
                .with_committed_leader_epoch(if version >= 6 { int32(&mut self.random, 0) } else { -1 })
                .with_committed_metadata((!self.once_in(4)).then(|| text(&string(&mut self.random, &["note"]))))
        });
        let mut request = commit(version, &who, Topic { name, id }, rows.collect());
        if version <= 4 {
            request.retention_time_ms = one_of(&mut self.random, &[-1, 86_400_000]);
        }
        if let Some(response) = self.ask(version, &request)? {
            self.tally.add("OffsetCommit", response.topics[0].partitions[0].error_code);
        }
        Ok(())
    }

    fn delete_offset(&mut self) -> Outcome {
        let row = OffsetDeleteRequestPartition::default().with_partition_index(self.partition());
        let name = topic_name(one_of(&mut self.random, &self.topics).0);
        let topic = OffsetDeleteRequestTopic::default().with_name(name).with_partitions(vec![row; 2]);
        let request = OffsetDeleteRequest::default().with_group_id(text(&self.group).into()).with_topics(vec![topic]);
        if let Some(response) = self.ask(0, &request)? {
            self.tally.add("OffsetDelete", response.error_code);
        }
        Ok(())
    }

    fn delete_group(&mut self) -> Outcome {
        let names = vec![text(&self.group).into(); self.random.random_range(1..=2)];
        if let Some(response) = self.ask(2, &DeleteGroupsRequest::default().with_groups_names(names))? {
            self.tally.add("DeleteGroups", response.results[0].error_code);
        }
        Ok(())
    }

    /// A member, or a client that names none.
    pub(super) fn committer(&mut self) -> Identity {
        if self.members.is_empty() || self.once_in(5) {
            return Identity { group: self.group.clone(), generation: -1, ..Identity::default() };
        }
        one_of(&mut self.random, &self.members).identity
    }

    pub(super) fn partition(&mut self) -> i32 {
        let usual = self.random.random_range(0..PARTITIONS);
        int32(&mut self.random, usual)
    }

    pub(super) fn once_in(&mut self, times: u32) -> bool {
        self.random.random_ratio(1, times)
    }

    pub(super) fn connect(&self) -> Outcome<Connection> {
        Ok(Connection::open_as(&self.address, self.client_id)?)
    }

    pub(super) fn ask<R: Request<Response: Debug>>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Outcome<Option<R::Response>> {
        let mut connection = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        let answer = connection.call(version, request)?;
        let response = self.response::<R>(answer);
        self.connection = response.is_some().then_some(connection);
        Ok(response)
    }

    /// A missing response fails the run only at its end, after Kafka has seen the records.
    pub(super) fn response<R: Request<Response: Debug>>(&mut self, answer: Answer<R::Response>) -> Option<R::Response> {
        if matches!(answer, Answer::Closed | Answer::Undecodable(_)) {
            self.tally.unanswered.insert(R::KEY);
        }
        answer.response()
    }
}
