//! Whatever happens to a group, what must hold holds.
//!
//! Clients join, beat, change their minds, leave and fall silent; answers are lost and requests repeated; topics come and go; the
//! coordinator moves. After each step nobody shares a partition, and nothing went back. In the end, whoever keeps beating has what the
//! target assignment gives it, and every partition that somebody wants has a reader.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::TopicIdPartition;
use proptest::prelude::*;

use super::super::member::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use super::super::owners::Owners;
use super::*;

const CLIENTS: usize = 4;
const SUBSCRIPTIONS: [(&[&str], &str); 5] =
    [(&["a"], ""), (&["a", "b"], ""), (&["c"], "a|b"), (&[], "[ab]"), (&[], "")];

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A heartbeat, which joins if the client is not in the group.
    Beat {
        client: usize,
        says: Says,
        delivery: Delivery,
    },
    /// The next heartbeats speak of another subscription.
    Subscribe {
        client: usize,
        subscription: usize,
    },
    Leave {
        client: usize,
    },
    LeaveForAWhile {
        client: usize,
    },
    /// The process dies and starts again: another member id, unless it is the same by chance.
    Restart {
        client: usize,
    },
    Wait {
        time_ms: i64,
    },
    /// Partitions of the topics a, b and c.
    Topics {
        partitions: [i32; 3],
    },
    Reload,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Says {
    /// Only that it is there.
    Nothing,
    /// What it owns.
    Owned,
    Everything,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    Arrives,
    IsLost,
    /// The client asked again, as it does with everything it knows, and only the second answer came.
    IsRepeated,
}

fn event() -> impl Strategy<Value = Event> {
    let client = 0..CLIENTS;
    let says = prop_oneof![1 => Just(Says::Nothing), 4 => Just(Says::Owned), 1 => Just(Says::Everything)];
    let delivery =
        prop_oneof![6 => Just(Delivery::Arrives), 1 => Just(Delivery::IsLost), 1 => Just(Delivery::IsRepeated)];
    prop_oneof![
        20 => (client.clone(), says, delivery).prop_map(|(client, says, delivery)| Event::Beat { client, says, delivery }),
        2 => (client.clone(), 0..SUBSCRIPTIONS.len())
            .prop_map(|(client, subscription)| Event::Subscribe { client, subscription }),
        1 => client.clone().prop_map(|client| Event::Leave { client }),
        1 => client.clone().prop_map(|client| Event::LeaveForAWhile { client }),
        1 => client.prop_map(|client| Event::Restart { client }),
        5 => prop_oneof![0..2_000_i64, Just(5_000), Just(20_000)].prop_map(|time_ms| Event::Wait { time_ms }),
        1 => (0..4_i32, prop_oneof![3 => 0..4_i32, 1 => Just(70_i32)], 0..4_i32)
            .prop_map(|(a, b, c)| Event::Topics { partitions: [a, b, c] }),
        1 => Just(Event::Reload),
    ]
}

struct World {
    groups: Groups,
    clients: Vec<Consumer>,
    /// Whether the coordinator has heard the client's subscription.
    is_subscribed: Vec<bool>,
    restarts: usize,
    epochs: (i32, i32),
    member_epochs: BTreeMap<String, i32>,
}

impl World {
    fn new() -> Self {
        let client = |index: usize| {
            let client = Consumer::new(&format!("client-{index}"), &["a", "b"]);
            // Half of them are static members.
            if index.is_multiple_of(2) { client } else { client.with_instance_id(&format!("instance-{index}")) }
        };
        Self {
            groups: groups(&[("a", 3), ("b", 2)]),
            clients: (0..CLIENTS).map(client).collect(),
            is_subscribed: vec![false; CLIENTS],
            restarts: 0,
            epochs: (0, 0),
            member_epochs: BTreeMap::new(),
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Beat { client, says, delivery } => self.beat(client, says, delivery),
            Event::Subscribe { client, subscription } => {
                let (topics, regex) = SUBSCRIPTIONS[subscription];
                self.clients[client].topics = topics.iter().map(|&topic| topic.into()).collect();
                self.clients[client].regex = Some(regex.into());
                self.is_subscribed[client] = false;
            }
            Event::Leave { client } => {
                self.clients[client].leave(&mut self.groups);
                self.clients[client].epoch = JOIN_EPOCH;
            }
            Event::LeaveForAWhile { client } => {
                if self.clients[client].instance_id.is_some() {
                    self.clients[client].leave_temporarily(&mut self.groups);
                    self.clients[client].epoch = JOIN_EPOCH;
                }
            }
            Event::Restart { client } => {
                self.restarts += 1;
                let id = format!("client-{client}-{}", self.restarts);
                self.clients[client] =
                    Consumer { id, epoch: JOIN_EPOCH, owned: BTreeSet::new(), ..self.clients[client].clone() };
            }
            Event::Wait { time_ms } => self.groups.advance(time_ms),
            Event::Topics { partitions } => {
                let topics: Vec<_> = ["a", "b", "c"].into_iter().zip(partitions).filter(|topic| topic.1 > 0).collect();
                self.groups.set_topics(&topics);
            }
            Event::Reload => {
                let before = self.facts();
                self.groups.reload();
                assert_eq!(self.facts(), before);
            }
        }
        self.check();
    }

    fn facts(&self) -> Option<String> {
        self.groups.shard.groups.contains_key("group").then(|| self.groups.group().facts())
    }

    fn beat(&mut self, index: usize, says: Says, delivery: Delivery) {
        let client = &mut self.clients[index];
        let is_full_request = client.epoch == JOIN_EPOCH
            || says == Says::Everything
            || delivery == Delivery::IsRepeated
            || !self.is_subscribed[index];
        let request = if is_full_request {
            client.full_request()
        } else if says == Says::Owned {
            client.request().with_topic_partitions(client.full_request().topic_partitions)
        } else {
            client.request()
        };
        if delivery == Delivery::IsRepeated {
            self.groups.beat(request.clone());
        }
        let response = self.groups.beat(request);
        if delivery == Delivery::IsLost {
            // A client that does not know says everything again.
            self.is_subscribed[index] = false;
            return;
        }
        match response.error_code {
            0 => {
                client.obey(&response);
                self.is_subscribed[index] |= is_full_request;
            }
            // Unknown, fenced, or replaced: it abandons its partitions and joins again.
            25 | 69 | 82 | 110 | 111 => {
                client.epoch = JOIN_EPOCH;
                client.owned.clear();
            }
            code => panic!("{code}: {:?}", response.error_message),
        }
    }

    /// What holds at any time.
    fn check(&mut self) {
        if !self.groups.shard.groups.contains_key("group") {
            return;
        }
        let group = self.groups.group();
        let mut owners = BTreeMap::new();
        let mut from_scratch = Owners::default();
        for (id, member) in group.members().iter() {
            from_scratch.update(id, std::iter::empty(), member.partitions());
            for partition in member.partitions() {
                assert_eq!(owners.insert(*partition, id), None, "two members own {partition:?}");
                assert_eq!(group.owner(partition.topic_id, partition.partition), Some(id));
            }
            let is_back =
                self.member_epochs.insert(id.to_string(), member.epoch).is_some_and(|before| before > member.epoch);
            assert!(!is_back || member.epoch == STATIC_LEAVE_EPOCH, "the epoch of {id} went back");
        }
        assert_eq!(*group.owners(), from_scratch);
        self.member_epochs.retain(|id, _| group.member(id).is_some());
        let epochs = (group.epoch, group.assignment_epoch);
        assert!(
            epochs.0 >= self.epochs.0 && epochs.1 >= self.epochs.1 && epochs.1 <= epochs.0,
            "{epochs:?} {:?}",
            self.epochs
        );
        self.epochs = epochs;
        for client in &self.clients {
            // A client that was fenced without hearing of it is beyond the coordinator's reach.
            if group.member(&client.id).is_some_and(|member| client.epoch > 0 && member.epoch >= client.epoch) {
                let is_known = |partition| owners.get(partition).is_some_and(|owner| ***owner == client.id);
                assert!(client.owned.iter().all(is_known), "{client:?} reads what is not its own: {group:#?}");
            }
        }
    }

    /// Everybody beats for some minutes: sessions of those who died end, and two searches for topics fit in.
    fn converge(&mut self) {
        for _ in 0..40 {
            self.groups.advance(5_000);
            for client in 0..CLIENTS {
                self.beat(client, Says::Owned, Delivery::Arrives);
                self.check();
            }
        }
        let group = self.groups.group();
        assert_eq!(group.state_name(), "Stable", "{group:#?}");
        assert_eq!(group.members().len(), CLIENTS);
        let mut read = BTreeSet::new();
        for client in &self.clients {
            // Who subscribes to nothing may have no part at all.
            let target = group.target_assignment(&client.id).into_iter().flat_map(|target| target.iter());
            let target = target
                .flat_map(|(topic, partitions)| partitions.iter().map(|index| TopicIdPartition::new(*topic, *index)));
            assert_eq!(client.owned, target.collect());
            read.extend(client.owned.iter().copied());
        }
        for topic in self.groups.image.topics.iter().filter(|topic| group.subscribes_to(&topic.name)) {
            assert!(
                topic.partitions.keys().all(|partition| read.contains(&TopicIdPartition::new(topic.id, *partition))),
                "{}",
                topic.name
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn nobody_shares_a_partition_and_who_keeps_beating_converges(events in proptest::collection::vec(event(), 1..80)) {
        let mut world = World::new();
        for event in events {
            world.happen(event);
        }
        world.converge();
        world.happen(Event::Reload);
    }
}
