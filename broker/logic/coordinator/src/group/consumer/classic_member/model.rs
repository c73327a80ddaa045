//! Whatever happens while the consumers of a group are restarted with one protocol or the other, what must hold holds.
//!
//! Clients of both protocols do what such clients do, crash, come back with the same protocol or the other one, and the coordinator moves.
//! At no time do two whom the coordinator knows read the same partition. In the end everybody reads its share, everything is read,
//! and the group speaks the classic protocol if and only if all of its members do.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::TopicIdPartition;
use proptest::prelude::*;

use super::super::member::JOIN_EPOCH;
use super::super::test_client::{Consumer, Groups};
use super::test_client::{Classic, Phase};
use crate::group::Group;
use crate::group::settings::GroupSettings;

const CLIENTS: usize = 4;
const TOPICS: [(&str, i32); 2] = [("a", 3), ("b", 4)];

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A client does its next thing.
    Poll {
        client: usize,
    },
    /// A client ends and starts again.
    Restart {
        client: usize,
        end: End,
        protocol: Protocol,
    },
    Wait {
        time_ms: i64,
    },
    Reload,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Leaves,
    Crashes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Classic,
    Consumer,
}

#[derive(Debug)]
enum Client {
    Classic(Box<Classic>),
    Consumer(Box<Consumer>),
}

fn event() -> impl Strategy<Value = Event> {
    let client = 0..CLIENTS;
    let end = prop_oneof![Just(End::Leaves), Just(End::Crashes)];
    let protocol = prop_oneof![Just(Protocol::Classic), Just(Protocol::Consumer)];
    prop_oneof![
        20 => client.clone().prop_map(|client| Event::Poll { client }),
        2 => (client, end, protocol).prop_map(|(client, end, protocol)| Event::Restart { client, end, protocol }),
        5 => prop_oneof![0..2_000_i64, Just(3_000), Just(20_000)].prop_map(|time_ms| Event::Wait { time_ms }),
        1 => Just(Event::Reload),
    ]
}

struct World {
    groups: Groups,
    clients: Vec<Client>,
    starts: usize,
}

impl World {
    fn new() -> Self {
        let mut groups = Groups::new(GroupSettings::default());
        groups.set_topics(&TOPICS);
        let mut world = Self { groups, clients: Vec::new(), starts: 0 };
        world.clients = (0..CLIENTS).map(|index| world.start(index, Protocol::Classic)).collect();
        world
    }

    /// Half of the clients are static members; some read one topic only.
    fn start(&mut self, index: usize, protocol: Protocol) -> Client {
        self.starts += 1;
        let topics = if index == 3 { &["a"][..] } else { &["a", "b"] };
        let instance_id = (index % 2 == 1).then(|| format!("instance-{index}"));
        match protocol {
            Protocol::Classic => {
                let mut client = Classic::new(topics);
                client.member.instance_id = instance_id;
                Client::Classic(Box::new(client))
            }
            Protocol::Consumer => {
                let client = Consumer::new(&format!("client-{}", self.starts), topics);
                Client::Consumer(Box::new(Consumer { instance_id, ..client }))
            }
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Poll { client } => self.poll(client),
            Event::Restart { client, end, protocol } => {
                if end == End::Leaves {
                    self.leave(client);
                }
                self.clients[client] = self.start(client, protocol);
            }
            Event::Wait { time_ms } => self.groups.advance(time_ms),
            Event::Reload => {
                self.groups.reload();
                for client in &mut self.clients {
                    // The connection broke with the question on it.
                    if let Client::Classic(client) = client
                        && client.phase != Phase::In
                    {
                        client.phase = Phase::Out;
                    }
                }
            }
        }
        self.check();
    }

    fn poll(&mut self, index: usize) {
        match &mut self.clients[index] {
            Client::Classic(client) => client.poll(&mut self.groups),
            Client::Consumer(client) => {
                let is_joining = client.epoch == JOIN_EPOCH;
                let everything = client.full_request();
                let owned = client.request().with_topic_partitions(everything.topic_partitions.clone());
                let response = self.groups.beat(if is_joining { everything } else { owned });
                match response.error_code {
                    0 => client.obey(&response),
                    // Unknown, not a consumer group any more, or fenced.
                    25 | 69 | 82 | 110 | 111 => {
                        client.epoch = JOIN_EPOCH;
                        client.owned.clear();
                    }
                    code => panic!("{code}: {:?}", response.error_message),
                }
            }
        }
    }

    /// As clients do: a static member of the classic protocol says nothing, one of the other says that it will be back.
    fn leave(&mut self, index: usize) {
        match &mut self.clients[index] {
            Client::Classic(client) if client.member.instance_id.is_none() && !client.member.id.is_empty() => {
                self.groups.leave(&client.member);
            }
            Client::Classic(_) => {}
            Client::Consumer(client) if client.instance_id.is_some() => _ = client.leave_temporarily(&mut self.groups),
            Client::Consumer(client) => _ = client.leave(&mut self.groups),
        }
    }

    /// Nobody reads what somebody else reads, of those whom the coordinator knows at their present generation.
    fn check(&self) {
        let mut readers = BTreeMap::new();
        for (index, client) in self.clients.iter().enumerate() {
            let known_generation = |id: &str| match self.groups.shard.groups.get("group") {
                Some(Group::Classic(group)) => {
                    group.members().any(|member| &*member.member_id == id).then_some(group.generation)
                }
                Some(Group::Consumer(group)) => group.member(id).map(|member| member.epoch),
                Some(other) => panic!("{other:?}"),
                None => None,
            };
            let (id, generation) = match client {
                Client::Classic(client) => (&client.member.id, client.member.generation),
                Client::Consumer(client) => (&client.id, client.epoch),
            };
            if known_generation(id) == Some(generation) {
                for partition in self.reads(client) {
                    let other = readers.insert(partition.clone(), index);
                    assert_eq!(other, None, "{partition:?} is read by {index}, too: {:#?}", self.clients);
                }
            }
        }
    }

    fn reads(&self, client: &Client) -> BTreeSet<(String, i32)> {
        match client {
            Client::Classic(client) => client.owned.clone(),
            Client::Consumer(client) => {
                let name = |topic_id| self.groups.image.topics.by_id(topic_id).expect("a topic").name.to_string();
                client
                    .owned
                    .iter()
                    .map(|TopicIdPartition { topic_id, partition }| (name(*topic_id), *partition))
                    .collect()
            }
        }
    }

    /// Everybody goes on, for some minutes at most: sessions of those who died end.
    fn converge(&mut self) {
        let mut seconds = 0..300;
        while !self.is_settled() {
            assert!(seconds.next().is_some(), "{:#?} {:#?}", self.groups.shard.groups["group"], self.clients);
            self.happen(Event::Wait { time_ms: 1_000 });
            for client in 0..CLIENTS {
                self.happen(Event::Poll { client });
            }
        }
    }

    /// Whether everything is read, in a group of the right protocol that has nothing left to do.
    fn is_settled(&self) -> bool {
        let Some(group) = self.groups.shard.groups.get("group") else { return false };
        let is_all_classic = self.clients.iter().all(|client| matches!(client, Client::Classic(_)));
        let partitions = TOPICS.iter().map(|(_, partitions)| *partitions).sum::<i32>();
        group.state_name() == "Stable"
            && matches!(group, Group::Classic(_)) == is_all_classic
            && self.clients.iter().map(|client| self.reads(client).len()).sum::<usize>() == partitions as usize
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn consumers_can_be_restarted_with_either_protocol_at_any_time(events in proptest::collection::vec(event(), 1..80)) {
        let mut world = World::new();
        for event in events {
            world.happen(event);
        }
        world.converge();
    }
}
