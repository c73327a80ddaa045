//! A group of the consumer protocol (KIP-848): the broker assigns, and heartbeats carry everything.

use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, consumer_group_heartbeat_request::TopicPartitions,
};

use super::rebalances::{Group, answer_of, ask_all};
use crate::{
    Outcome,
    raw::{Connection, text, topic_name},
};

const VERSION: i16 = 1;
const LEAVING: i32 = -1;

/// The group. Its members come first, then the clients that have not joined yet.
pub(crate) struct Consumer<'a> {
    topic: &'a str,
    partitions: usize,
    clients: Vec<(Connection, Member)>,
    members: usize,
}

/// A member as it sees itself.
pub(crate) struct Member {
    group: String,
    id: String,
    epoch: i32,
    owned: Vec<TopicPartitions>,
    /// What it owns has changed since its last heartbeat.
    has_news: bool,
}

impl Member {
    pub(crate) fn new(group: &str, index: usize) -> Self {
        Self { group: group.to_owned(), id: format!("member-{index:04}"), epoch: 0, owned: Vec::new(), has_news: true }
    }

    /// The first heartbeat.
    pub(crate) fn join(&mut self, topic: &str) -> ConsumerGroupHeartbeatRequest {
        self.beat().with_rebalance_timeout_ms(30_000).with_subscribed_topic_names(Some(vec![topic_name(topic)]))
    }

    /// The last heartbeat. The member can then join again.
    pub(crate) fn leave(&mut self) -> ConsumerGroupHeartbeatRequest {
        let request = self.beat().with_member_epoch(LEAVING);
        (self.epoch, self.owned, self.has_news) = (0, Vec::new(), true);
        request
    }

    pub(crate) fn beat(&mut self) -> ConsumerGroupHeartbeatRequest {
        let news = std::mem::take(&mut self.has_news).then(|| self.owned.clone());
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&self.group).into())
            .with_member_id(text(&self.id))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(-1)
            .with_topic_partitions(news)
    }

    pub(crate) fn follow(&mut self, answer: &ConsumerGroupHeartbeatResponse) -> Outcome {
        if answer.error_code != 0 {
            return Err(format!("a heartbeat was answered {answer:?}").into());
        }
        self.epoch = answer.member_epoch;
        if let Some(assignment) = &answer.assignment {
            let rows = assignment.topic_partitions.iter();
            let own = rows.map(|row| {
                TopicPartitions::default().with_topic_id(row.topic_id).with_partitions(row.partitions.clone())
            });
            self.owned = own.collect();
            self.has_news = true;
        }
        Ok(())
    }

    fn owns(&self) -> usize {
        self.owned.iter().map(|row| row.partitions.len()).sum()
    }
}

impl<'a> Consumer<'a> {
    pub(crate) fn new(group: &str, topic: &'a str, partitions: usize, connections: Vec<Connection>) -> Self {
        let clients = connections.into_iter().zip((0..).map(|index| Member::new(group, index)));
        Self { topic, partitions, clients: clients.collect(), members: 0 }
    }

    /// Heartbeats of all until each has its share, and all are in the same epoch.
    fn settle(&mut self) -> Outcome {
        while !self.is_stable() {
            let members = &mut self.clients[..self.members];
            let answers = ask_all(VERSION, members, Member::beat)?;
            members.iter_mut().zip(&answers).try_for_each(|((_, member), answer)| member.follow(answer))?;
        }
        Ok(())
    }

    fn is_stable(&self) -> bool {
        let members = || self.clients[..self.members].iter().map(|(_, member)| member);
        let share = self.partitions / self.members.max(1);
        let epoch = members().map(|member| member.epoch).max();
        members().all(|member| Some(member.epoch) == epoch && member.owns() >= share)
            && (self.members == 0 || members().map(Member::owns).sum::<usize>() == self.partitions)
    }
}

impl Group for Consumer<'_> {
    fn join(&mut self) -> Outcome {
        let (connection, member) = &mut self.clients[self.members];
        connection.send(VERSION, &member.join(self.topic))?;
        member.follow(&answer_of::<ConsumerGroupHeartbeatRequest>(VERSION, connection)?)?;
        self.members += 1;
        self.settle()
    }

    fn leave(&mut self) -> Outcome {
        self.members -= 1;
        let (connection, member) = &mut self.clients[self.members];
        connection.call(VERSION, &member.leave())?;
        self.settle()
    }
}
