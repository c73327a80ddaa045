//! A group of the classic protocol: its members hear of a rebalance by their heartbeats, join, and sync.

use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};

use super::rebalances::{Group, answer_of, ask_all};
use crate::{
    Outcome,
    raw::{
        Connection,
        groups::{self, Identity, consumer_assignment, heartbeat, join_as_consumer},
    },
};

/// The versions of Apache Kafka's newest consumer.
const JOIN: i16 = 9;
const SYNC: i16 = 5;
const HEARTBEAT: i16 = 4;
const LEAVE: i16 = 5;

const REBALANCE_IN_PROGRESS: i16 = 27;

/// The group. Its members come first, then the clients that have not joined yet.
pub(crate) struct Classic<'a> {
    topic: &'a str,
    partitions: usize,
    clients: Vec<(Connection, Identity)>,
    members: usize,
}

impl<'a> Classic<'a> {
    pub(crate) fn new(group: &str, topic: &'a str, partitions: usize, connections: Vec<Connection>) -> Self {
        let nobody = Identity { group: group.to_owned(), generation: -1, ..Identity::default() };
        let clients = connections.into_iter().map(|connection| (connection, nobody.clone())).collect();
        Self { topic, partitions, clients, members: 0 }
    }

    /// The first `old` members join again, those after them have just asked to. Then the leader assigns.
    fn rebalance(&mut self, old: usize) -> Outcome {
        let (old, new) = self.clients[..self.members].split_at_mut(old);
        loop {
            let beats = ask_all(HEARTBEAT, old, |who| heartbeat(HEARTBEAT, who))?;
            if beats.iter().all(|beat| beat.error_code == REBALANCE_IN_PROGRESS) {
                break;
            }
            if let Some(beat) = beats.iter().find(|beat| ![0, REBALANCE_IN_PROGRESS].contains(&beat.error_code)) {
                return Err(format!("a heartbeat was answered {beat:?}").into());
            }
        }
        let mut joined = ask_all(JOIN, old, |who| join_as_consumer(JOIN, who, &[self.topic]))?;
        for (connection, _) in new {
            joined.push(answer_of::<JoinGroupRequest>(JOIN, connection)?);
        }
        self.sync(&joined)
    }

    fn sync(&mut self, joined: &[JoinGroupResponse]) -> Outcome {
        let members = &mut self.clients[..self.members];
        for ((_, who), joined) in members.iter_mut().zip(joined) {
            who.generation = joined.generation_id;
        }
        let Some(leader) = joined.iter().find(|joined| joined.leader == joined.member_id) else {
            return if joined.is_empty() { Ok(()) } else { Err(format!("nobody leads: {joined:?}").into()) };
        };
        let start_of = |member: usize| (member * self.partitions / leader.members.len()) as i32;
        let assignments = leader.members.iter().enumerate().map(|(index, member)| {
            let partitions: Vec<i32> = (start_of(index)..start_of(index + 1)).collect();
            (member.member_id.as_str(), consumer_assignment(self.topic, &partitions))
        });
        let assignments: Vec<_> = assignments.collect();
        let assignments: Vec<(&str, &[u8])> = assignments.iter().map(|(member, bytes)| (*member, &bytes[..])).collect();
        let synced = ask_all(SYNC, members, |who| {
            let brought = if leader.member_id.as_str() == who.member_id { &assignments[..] } else { &[] };
            groups::sync(SYNC, who, ("consumer", "range"), brought)
        })?;
        match synced.iter().find(|synced| synced.error_code != 0 || synced.assignment.is_empty()) {
            Some(synced) => Err(format!("a member was told {synced:?}").into()),
            None => Ok(()),
        }
    }
}

impl Group for Classic<'_> {
    fn join(&mut self) -> Outcome {
        let old = self.members;
        let (connection, who) = &mut self.clients[old];
        // The first answer is an error that brings the member's id.
        connection.send(JOIN, &join_as_consumer(JOIN, who, &[self.topic]))?;
        *who = who.called(&answer_of::<JoinGroupRequest>(JOIN, connection)?.member_id);
        connection.send(JOIN, &join_as_consumer(JOIN, who, &[self.topic]))?;
        self.members += 1;
        self.rebalance(old)
    }

    fn leave(&mut self) -> Outcome {
        self.members -= 1;
        let (connection, who) = &mut self.clients[self.members];
        connection.call(LEAVE, &groups::leave(LEAVE, &[who]))?;
        *who = who.called("").in_generation(-1);
        self.rebalance(self.members)
    }
}
