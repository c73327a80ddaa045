//! Members of all four protocols join, rebalance and leave.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest,
    consumer_group_heartbeat_request::TopicPartitions,
};
use milena_protocol::messages::streams_group::{Endpoint, StreamsGroupHeartbeatRequest, TaskIds};
use rand::Rng;

use super::{
    PARTITIONS, TOPICS,
    history::History,
    strings::{int32, one_of, string, strings},
};
use crate::{
    Outcome,
    raw::{
        Connection,
        groups::{Identity, consumer_assignment, join_as_consumer, leave, sync},
        share::share_heartbeat,
        streams::{internal_topic, key_values, stateful, streams_heartbeat, streams_join, subtopology},
        text, topic_name,
    },
};

const MEMBER_ID_REQUIRED: i16 = 79;
/// A rebalance may wait for a member that never comes. The history then goes on without the response.
const JOIN_PATIENCE: Duration = Duration::from_millis(400);

/// Few names, so that members collide.
const MEMBER_IDS: [&str; 6] = ["m1", "m2", "m3", "m4", "m5", "m6"];
const INSTANCE_IDS: [&str; 3] = ["i1", "i2", "i3"];
const REGEXES: [&str; 6] = ["", ".*", "a|b", "d.*", "none", "("];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Classic,
    Consumer,
    Share,
    Streams,
}

impl Protocol {
    pub(super) const ALL: [Self; 4] = [Self::Classic, Self::Consumer, Self::Share, Self::Streams];
}

/// What a client knows of itself. The broker may have forgotten it.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) protocol: Protocol,
    pub(super) identity: Identity,
    partitions: Vec<TopicPartitions>,
    tasks: Vec<TaskIds>,
}

impl History {
    /// Sends a join request for a new group member, or the next request of an existing member.
    pub(super) fn step_of_a_member(&mut self, protocol: Protocol) -> Outcome {
        let known: Vec<_> = (0..self.members.len()).filter(|index| self.members[*index].protocol == protocol).collect();
        let mut member = if known.is_empty() || (known.len() < 4 && self.once_in(2)) {
            self.new_member(protocol)
        } else {
            self.members.remove(one_of(&mut self.random, &known))
        };
        if protocol == Protocol::Classic {
            self.rebalance(member)?;
            return if self.once_in(6) { self.visit_as_consumer() } else { Ok(()) };
        }

        // A static member that has left for a while comes back under any id.
        if member.identity.generation == -2 {
            member.identity = member.identity.in_generation(0).called(&string(&mut self.random, &MEMBER_IDS));
        } else if member.identity.instance.is_some() && self.once_in(4) {
            member.identity.generation = -2;
        }
        let epoch = int32(&mut self.random, member.identity.generation);
        let is_accepted = self.heartbeat(&mut member, epoch)?;
        if is_accepted || epoch != 0 {
            self.members.push(member);
        }
        Ok(())
    }

    pub(super) fn leave_one(&mut self) -> Outcome {
        if self.members.is_empty() {
            return Ok(());
        }
        let member = self.members.remove(self.random.random_range(0..self.members.len()));
        self.leave(member)
    }

    pub(super) fn leave_all(&mut self, leaves: impl Fn(&Member) -> bool) -> Outcome {
        let leaving: Vec<_> = self.members.extract_if(.., |member| leaves(member)).collect();
        leaving.into_iter().try_for_each(|member| self.leave(member))
    }

    fn leave(&mut self, mut member: Member) -> Outcome {
        if member.protocol != Protocol::Classic {
            return self.heartbeat(&mut member, -1).map(drop);
        }
        let version = self.random.random_range(0..=5);
        let rows = vec![&member.identity; self.random.random_range(1..=2)];
        self.ask(version, &leave(version, &rows)).map(drop)
    }

    /// Upgrades a classic group, and downgrades it again.
    fn visit_as_consumer(&mut self) -> Outcome {
        let mut visitor = self.new_member(Protocol::Consumer);
        self.heartbeat(&mut visitor, 0)?;
        self.leave(visitor)
    }

    fn new_member(&mut self, protocol: Protocol) -> Member {
        let member_id =
            if protocol == Protocol::Classic { String::new() } else { string(&mut self.random, &MEMBER_IDS) };
        let is_static = protocol != Protocol::Share && self.once_in(4);
        let instance = is_static.then(|| string(&mut self.random, &INSTANCE_IDS));
        let identity = Identity { group: self.group.clone(), member_id, instance, generation: 0 };
        Member { protocol, identity, partitions: Vec::new(), tasks: Vec::new() }
    }

    /// Returns whether the heartbeat was accepted.
    fn heartbeat(&mut self, member: &mut Member, epoch: i32) -> Outcome<bool> {
        let next_epoch = match member.protocol {
            Protocol::Classic | Protocol::Consumer => self.consumer_heartbeat(member, epoch),
            Protocol::Share => self.share_heartbeat(member, epoch),
            Protocol::Streams => self.streams_heartbeat(member, epoch),
        }?;
        member.identity.generation = next_epoch.unwrap_or(0);
        Ok(next_epoch.is_some())
    }

    fn consumer_heartbeat(&mut self, member: &mut Member, epoch: i32) -> Outcome<Option<i32>> {
        let mut request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&self.group).into())
            .with_member_id(text(&member.identity.member_id))
            .with_member_epoch(epoch)
            .with_instance_id(member.identity.instance.as_deref().map(text))
            .with_topic_partitions(Some(if epoch == 0 { Vec::new() } else { member.partitions.clone() }));
        if epoch == 0 || self.once_in(3) {
            request.rebalance_timeout_ms = int32(&mut self.random, 300_000);
            request.subscribed_topic_names =
                Some(strings(&mut self.random, &TOPICS).iter().map(|it| topic_name(it)).collect());
            request.subscribed_topic_regex = self.once_in(3).then(|| text(&string(&mut self.random, &REGEXES)));
            request.server_assignor = self.once_in(4).then(|| text(&string(&mut self.random, &["range", "uniform"])));
            request.rack_id = self.once_in(3).then(|| text(&string(&mut self.random, &["rack"])));
        }

        let Some(response) = self.ask(1, &request)? else { return Ok(None) };
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let owned =
                topics.map(|it| TopicPartitions::default().with_topic_id(it.topic_id).with_partitions(it.partitions));
            member.partitions = owned.collect();
        }
        Ok(self.tally.add("ConsumerGroupHeartbeat", response.error_code).then_some(response.member_epoch))
    }

    fn share_heartbeat(&mut self, member: &Member, epoch: i32) -> Outcome<Option<i32>> {
        let mut request = share_heartbeat(&self.group, &member.identity.member_id, epoch);
        if epoch == 0 || self.once_in(3) {
            request.subscribed_topic_names =
                Some(strings(&mut self.random, &TOPICS).iter().map(|it| topic_name(it)).collect());
            request.rack_id = self.once_in(3).then(|| text(&string(&mut self.random, &["rack"])));
        }
        let Some(response) = self.ask(1, &request)? else { return Ok(None) };
        Ok(self.tally.add("ShareGroupHeartbeat", response.error_code).then_some(response.member_epoch))
    }

    fn streams_heartbeat(&mut self, member: &mut Member, epoch: i32) -> Outcome<Option<i32>> {
        let id = &member.identity.member_id;
        let mut request = if epoch == 0 { self.streams_join(id) } else { streams_heartbeat(&self.group, id, epoch) };
        request.instance_id = member.identity.instance.as_deref().map(Into::into);
        if epoch > 0 {
            (request.active_tasks, request.standby_tasks) = (Some(member.tasks.clone()), Some(Vec::new()));
            request.warmup_tasks = Some(Vec::new());
        }

        self.may_be_streams = true;
        let Some(response) = self.ask(0, &request)? else { return Ok(None) };
        if let Some(tasks) = response.active_tasks {
            member.tasks = tasks;
        }
        Ok(self.tally.add("StreamsGroupHeartbeat", response.error_code).then_some(response.member_epoch))
    }

    fn streams_join(&mut self, member_id: &str) -> StreamsGroupHeartbeatRequest {
        let random = &mut self.random;
        // The coordinator refuses a repeated key.
        let configs = vec![("retention.ms", "-1"); if random.random_ratio(1, 20) { 2 } else { 1 }];
        let first = stateful(&string(random, &["0"]), &["a"], internal_topic("changelog", &configs));
        let second = subtopology(&string(random, &["1"]), &[&string(random, &["b"])]);
        let parts = if random.random_ratio(1, 20) { [first.clone(), first] } else { [first, second] };
        let tags = strings(random, &["t1", "t2", "t3", "t4", "t5", "t6", "t7", "t8"]);

        let mut request = streams_join(&self.group, member_id, &parts);
        request.topology.iter_mut().for_each(|topology| topology.epoch = int32(random, 0));
        request.rebalance_timeout_ms = int32(random, 300_000);
        request.process_id = Some(string(random, &["p1", "p2"]).into());
        request.client_tags = Some(key_values(&tags.iter().map(|tag| (&**tag, &**tag)).collect::<Vec<_>>()));
        request.user_endpoint =
            random.random_ratio(1, 3).then(|| Endpoint { host: string(random, &["host"]).into(), port: u16::MAX });
        request
    }

    /// All classic members join, beginning with this one, and then sync. Sometimes several new ones start together.
    fn rebalance(&mut self, first: Member) -> Outcome {
        // Kafka's coordinator can write a log that it cannot load after a compaction, if a transaction stays open while a
        // streams group ends. So can Milena's (`Offsets::rewrite`).
        if self.may_be_streams {
            self.restart_producer()?;
        }

        let mut others: Vec<_> = self.members.extract_if(.., |member| member.protocol == Protocol::Classic).collect();
        if others.is_empty() && self.once_in(3) {
            others.extend([self.new_member(Protocol::Classic), self.new_member(Protocol::Classic)]);
        }
        let mut waiting = Vec::new();
        for mut member in [first].into_iter().chain(others) {
            let join = self.begin_join(&mut member.identity)?;
            waiting.push((member, join));
        }

        let mut joined = Vec::new();
        for (mut member, (mut connection, version)) in waiting {
            let answer = connection.receive::<JoinGroupRequest>(version)?;
            match self.response::<JoinGroupRequest>(answer).filter(|it| self.tally.is_readable(it)) {
                Some(response) if self.tally.add("JoinGroup", response.error_code) => {
                    member.identity = member.identity.called(&response.member_id).in_generation(response.generation_id);
                    self.may_be_streams = false;
                    joined.push((member.identity.clone(), response, connection));
                }
                _ if member.identity.member_id.is_empty() => continue,
                _ => {}
            }
            self.members.push(member);
        }

        // The leader comes first, so that the others need not wait.
        joined.sort_by_key(|(_, response, _)| response.members.is_empty());
        for (who, response, mut connection) in joined {
            let parts = self.assign(&response);
            let parts: Vec<_> = parts.iter().map(|(member_id, part)| (&**member_id, &part[..])).collect();
            let answer = connection.call(3, &sync(3, &who, ("", ""), &parts))?;
            if let Some(response) = self.response::<SyncGroupRequest>(answer) {
                self.tally.add("SyncGroup", response.error_code);
            }
        }
        Ok(())
    }

    /// Sends JoinGroup on a new connection. Returns the connection and the version.
    fn begin_join(&mut self, who: &mut Identity) -> Outcome<(Connection, i16)> {
        let version = if who.instance.is_some() { self.join_version.max(5) } else { self.join_version };
        if who.instance.is_some() && self.once_in(4) {
            who.member_id.clear();
        }
        let topics = strings(&mut self.random, &TOPICS);
        let mut request = join_as_consumer(version, who, &topics.iter().map(|it| &**it).collect::<Vec<_>>());
        request.rebalance_timeout_ms = int32(&mut self.random, 300);
        request.session_timeout_ms = int32(&mut self.random, 300_000);
        request.protocol_type = text(&string(&mut self.random, &["consumer"]));
        for name in strings(&mut self.random, &["range", "sticky"]) {
            let index = self.random.random_range(0..=1);
            request.protocols.insert(index, request.protocols[0].clone().with_name(text(&name)));
        }
        if self.once_in(60) {
            request.protocols[0].metadata = self.garbage();
        }

        let needs_id = who.member_id.is_empty() && who.instance.is_none() && version >= 4;
        if needs_id
            && let Some(response) = self.ask(version, &request)?.filter(|it| it.error_code == MEMBER_ID_REQUIRED)
            && self.tally.is_readable(&response)
        {
            who.member_id = response.member_id.to_string();
            request.member_id = response.member_id;
        }
        let mut connection = self.connect()?;
        connection.set_answer_timeout(JOIN_PATIENCE)?;
        connection.send(version, &request)?;
        Ok((connection, version))
    }

    /// Gives each partition to one member, or gives each member any partitions.
    fn assign(&mut self, response: &JoinGroupResponse) -> Vec<(String, Bytes)> {
        let (is_fair, count) = (!self.once_in(6), response.members.len());
        let parts = response.members.iter().enumerate().map(|(index, member)| {
            let partitions: Vec<_> = if is_fair {
                (0..PARTITIONS).skip(index).step_by(count).collect()
            } else {
                (0..3).map(|_| self.partition()).collect()
            };
            let part = consumer_assignment(&string(&mut self.random, &["a"]), &partitions);
            (member.member_id.to_string(), if self.once_in(60) { self.garbage() } else { part })
        });
        parts.collect()
    }

    fn garbage(&mut self) -> Bytes {
        Bytes::from_static(one_of(&mut self.random, &[&b""[..], b"\0", b"\xff\xff", b"\0\0\x7f\xff\xff\xff"]))
    }
}
