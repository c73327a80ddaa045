//! Three nodes of Milena that form one cluster, each of them broker and controller.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use kafka_protocol::messages::{
    CreateTopicsRequest, MetadataRequest,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
};

use uuid::Uuid;

use super::{CLUSTER_ID, Cluster, Config, Placement, Program, TIER_DIR, Tools, node::Node};
use crate::{
    Outcome,
    context::kafka_text,
    raw::{Connection, requests::assigned_to, roles, text, topic_name},
};

/// Before this, nodes are still getting to know each other.
const PATIENCE: Duration = Duration::from_mins(1);

/// What replication needs, beside the settings that every node has.
const SETTINGS: &str = "default.replication.factor=3\n\
    min.insync.replicas=2\n\
    offsets.topic.replication.factor=3\n\
    transaction.state.log.replication.factor=3\n\
    transaction.state.log.min.isr=2\n\
    share.coordinator.state.topic.replication.factor=3\n\
    share.coordinator.state.topic.min.isr=2\n";

/// With an authorizer, only super users can form a quorum. Anonymous clients must not be among them.
const NODES_AS_SUPER_USERS: &str = "super.users=User:node\n\
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
    sasl.mechanism.controller.protocol=PLAIN\n\
    sasl.enabled.mechanisms=PLAIN\n\
    listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username=\"node\" password=\"secret\" user_node=\"secret\";\n";

const TOPIC_ALREADY_EXISTS: i16 = 36;

fn has(config: Config, key: &str) -> bool {
    config.iter().any(|(name, _)| *name == key)
}

/// Lets a node log in to the controllers, if the scenario has an authorizer and no super users of its own.
pub(super) fn authenticate_nodes(node: &Node, config: Config) -> Outcome {
    let is_needed = has(config, "authorizer.class.name") && !has(config, "super.users");
    if is_needed { node.add_settings(NODES_AS_SUPER_USERS) } else { Ok(()) }
}

/// A cluster of three Milenas.
pub(crate) struct ThreeMilenas {
    nodes: Vec<Node>,
    placement: Placement,
    program: Program,
    /// How many clients were told where to begin.
    clients: AtomicUsize,
}

impl ThreeMilenas {
    pub(crate) fn create(tools: &Tools, config: Config, placement: Placement) -> Outcome<Self> {
        let nodes = (0..3).map(|_| Node::create(config)).collect::<Outcome<Vec<_>>>()?;
        let controllers: Vec<String> = nodes.iter().map(Node::controller).collect();
        for (id, node) in (1..).zip(&nodes) {
            let controllers = controllers.join(",");
            node.add_settings(&format!("{SETTINGS}node.id={id}\ncontroller.quorum.bootstrap.servers={controllers}\n"))?;
            authenticate_nodes(node, config)?;
            if has(config, TIER_DIR) {
                node.add_settings(&format!("{TIER_DIR}={}\n", nodes[0].path().join("tier").display()))?;
            }
        }
        let cluster = Self { nodes, placement, program: Program::milena(tools), clients: AtomicUsize::new(0) };
        cluster.format()?;
        Ok(cluster)
    }

    /// Makes all nodes the first voters of one quorum, as dynamic as that of the Apache Kafka in the recordings.
    fn format(&self) -> Outcome {
        let voter = |(id, node): (i32, &Node)| {
            format!("{id}@{}:{}", node.controller(), kafka_text(Uuid::from_u128(rand::random())))
        };
        let voters: Vec<String> = (1..).zip(&self.nodes).map(voter).collect();
        let voters = voters.join(",");
        self.nodes.iter().try_for_each(|node| self.program.format(node, &["--initial-controllers", &voters]))
    }

    /// Waits until every node knows every other.
    fn until_complete(&self) -> Outcome {
        let give_up = Instant::now() + PATIENCE;
        for address in self.addresses() {
            let request = MetadataRequest::default().with_topics(Some(Vec::new()));
            while Connection::open(&address)?.call(12, &request)?.response().ok_or("no Metadata")?.brokers.len() < 3 {
                if Instant::now() > give_up {
                    return Err(format!("the nodes do not find each other: {}", self.log()).into());
                }
                thread::sleep(Duration::from_millis(10));
            }
        }
        Ok(())
    }

    /// Makes the coordinators' topics, so that one node coordinates all groups, and another one all transactions.
    fn create_coordinators(&self) -> Outcome {
        // As many partitions as one node has: tools show groups and transactions in the order of these.
        let topics = [("__consumer_offsets", roles::GROUPS, 5), ("__transaction_state", roles::TRANSACTIONS, 50)];
        let topics = topics.map(|(name, leader, partitions)| {
            let compacted =
                CreatableTopicConfig::default().with_name(text("cleanup.policy")).with_value(Some(text("compact")));
            let topic = CreatableTopic::default().with_name(topic_name(name)).with_configs(vec![compacted]);
            assigned_to(topic, leader, partitions)
        });
        let request = CreateTopicsRequest::default().with_topics(topics.to_vec()).with_timeout_ms(30_000);
        let answer = Connection::open(&self.bootstrap())?.call(7, &request)?.response().ok_or("no CreateTopics")?;
        // A node that loses the active controller before its answer asks the next one, which finds what the first one made.
        match answer.topics.iter().find(|topic| ![0, TOPIC_ALREADY_EXISTS].contains(&topic.error_code)) {
            Some(refused) => Err(format!("{refused:?}").into()),
            None => Ok(()),
        }
    }
}

impl Cluster for ThreeMilenas {
    fn start(&mut self) -> Outcome {
        // None answers before two of them run.
        for node in &mut self.nodes {
            node.launch(self.program.broker_of(node).env("CLUSTER_ID", CLUSTER_ID))?;
        }
        self.nodes.iter_mut().try_for_each(Node::until_it_answers)?;
        self.until_complete()?;
        if self.placement == Placement::ByRole { self.create_coordinators() } else { Ok(()) }
    }

    fn node(&self) -> &Node {
        &self.nodes[0]
    }

    fn node_mut(&mut self) -> &mut Node {
        &mut self.nodes[0]
    }

    fn program(&self) -> Program {
        self.program.clone()
    }

    fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(Node::bootstrap).collect()
    }

    fn listener(&self, name: &str) -> Vec<String> {
        self.nodes.iter().map(|node| node.listener(name)).collect()
    }

    fn data_dirs(&self) -> Vec<PathBuf> {
        self.nodes.iter().map(Node::data_dir).collect()
    }

    fn placement(&self) -> Placement {
        self.placement
    }

    /// Another node for each client: it has to find the rest.
    fn bootstrap(&self) -> String {
        let client = self.clients.fetch_add(1, Ordering::Relaxed);
        self.nodes[client % self.nodes.len()].bootstrap()
    }

    fn log(&self) -> String {
        (1..).zip(&self.nodes).fold(String::new(), |all, (id, node)| format!("{all}-- node {id}\n{}", node.log()))
    }
}
