//! `compat streams-failover`: two instances of `compat-tests/java/PaidOrders.java` form a streams group on three nodes. First
//! the group's coordinator is killed, then an instance, both while records flow.
//!
//! A payment follows its order much later, so the join needs state from before each kill. Every order must be joined once, and
//! each customer's totals must be 1, 2, 3 …

use std::{collections::BTreeMap, process::Command, time::Duration};

use milena_protocol::messages::streams_group::DescribedGroup;
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    producer::{BaseProducer, BaseRecord},
};

use crate::{
    Outcome,
    cluster::{Config, Program, Tools},
    daemon::Daemon,
    java::{SHORT_LIVED_JVM, compile},
    logged_errors::LoggedErrors,
    raw::{groups::coordinator_of, streams::streams_describe},
    side_by_side,
    testbed::{
        keep_if_failed,
        network::{Network, NodeId},
        nodes::{NODES, Nodes, ids, until},
    },
};

const GROUP: &str = "paid-orders";
const PARTITIONS: i32 = 2;
const CUSTOMERS: usize = 7;
/// An order is paid when this many further ones have been sent.
const UNPAID: usize = 50;

/// A killed instance is missed soon, and its transaction is aborted soon after its timeout.
const SETTINGS: Config = &[
    ("group.streams.num.standby.replicas", "1"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.min.heartbeat.interval.ms", "500"),
    ("group.streams.heartbeat.interval.ms", "500"),
    ("group.streams.min.session.timeout.ms", "6000"),
    ("group.streams.session.timeout.ms", "6000"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
];

/// True if all results are exact.
pub(crate) fn run(tools: &Tools) -> bool {
    side_by_side::run("streams-failover", &[("kill of the coordinator and of an instance", ())], None, |_, ()| {
        let network = Network::loopback(NODES)?;
        let mut nodes = Nodes::start(&network, Program::milena(tools), SETTINGS)?;
        let outcome = live(&mut nodes, tools);
        keep_if_failed(outcome, &mut nodes, "streams-failover")
    })
}

fn live(nodes: &mut Nodes<'_>, tools: &Tools) -> Outcome {
    ["orders", "payments", "paid", "totals"].iter().try_for_each(|topic| nodes.create_topic(topic, PARTITIONS))?;
    let (dir, jars) = (tempfile::tempdir()?, tools.apps_class_path());
    let class_path = format!("{}:{jars}", compile("PaidOrders", &jars, dir.path())?.display());
    let start = |state: &str| {
        let mut java = Command::new("java");
        java.args(SHORT_LIVED_JVM).args(["-Dlog4j2.level=ERROR", "-cp", &class_path, "PaidOrders"]);
        Daemon::start(java.arg(nodes.bootstrap()).arg(dir.path().join(state)))
    };
    let (mut survivor, victim) = (start("survivor")?, start("victim")?);
    let mut shop = Shop::open(&nodes.bootstrap())?;
    until_both_have_standbys(nodes, &mut survivor)?;
    shop.until_new_results(&mut survivor)?;

    let killed = until("a coordinator", || coordinator(nodes))?;
    nodes.kill(killed)?;
    shop.until_new_results(&mut survivor)?;
    nodes.start_together(&[killed])?;
    until_both_have_standbys(nodes, &mut survivor)?;
    shop.until_new_results(&mut survivor)?;

    victim.kill()?;
    shop.until_new_results(&mut survivor)?;
    survivor.until("all results", |_| Ok((shop.read_results() >= 2 * shop.payments()).then_some(())))?;
    survivor.finish()?;
    shop.check()?;
    ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
}

fn coordinator(nodes: &Nodes<'_>) -> Outcome<NodeId> {
    let found = nodes.ask(1, 3, &coordinator_of(3, GROUP, 0))?;
    if found.error_code == 0 { Ok(usize::try_from(found.node_id.0)?) } else { Err(format!("{found:?}").into()) }
}

fn until_both_have_standbys(nodes: &Nodes<'_>, instance: &mut Daemon) -> Outcome {
    let is_ready = |group: &DescribedGroup| {
        let tasks = group.members.iter().map(|member| &member.assignment);
        let ready = tasks.filter(|tasks| !tasks.active_tasks.is_empty() && !tasks.standby_tasks.is_empty());
        &*group.group_state == "Stable" && ready.count() == 2
    };
    instance.until("both instances have active and standby tasks", |_| {
        let described = coordinator(nodes).and_then(|id| nodes.ask(id, 0, &streams_describe(&[GROUP])));
        Ok(described.is_ok_and(|response| response.groups.iter().any(is_ready)).then_some(()))
    })
}

/// Writes the input of the application, and reads its committed results.
struct Shop {
    producer: BaseProducer,
    consumer: BaseConsumer,
    orders: usize,
    /// The values of each topic and key, in their order.
    results: BTreeMap<(String, String), Vec<String>>,
}

impl Shop {
    fn open(bootstrap: &str) -> Outcome<Self> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap);
        let producer = config.clone().set("enable.idempotence", "true").create()?;

        config.set("group.id", "never-joined").set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.set("isolation.level", "read_committed").create()?;
        let mut partitions = TopicPartitionList::new();
        for topic in ["paid", "totals"] {
            partitions.add_partition_range(topic, 0, PARTITIONS - 1);
        }
        partitions.set_all_offsets(Offset::Beginning)?;
        consumer.assign(&partitions)?;
        Ok(Self { producer, consumer, orders: 0, results: BTreeMap::new() })
    }

    fn payments(&self) -> usize {
        self.orders.saturating_sub(UNPAID)
    }

    /// Sends orders and payments until some that it has sent in this call are joined, and all earlier ones.
    fn until_new_results(&mut self, instance: &mut Daemon) -> Outcome {
        let wanted = self.payments() + 2 * CUSTOMERS;
        instance.until(&format!("the results of {wanted} payments"), |_| {
            self.send("orders", self.orders)?;
            if let Some(order) = self.orders.checked_sub(UNPAID) {
                self.send("payments", order)?;
            }
            self.orders += 1;

            self.read_results();
            let is_paid = |order: usize| self.results.contains_key(&("paid".to_owned(), order.to_string()));
            Ok((0..wanted).all(is_paid).then_some(()))
        })
    }

    fn send(&self, topic: &str, order: usize) -> Outcome {
        let (key, customer) = (order.to_string(), customer_of(order));
        let record = BaseRecord::to(topic).key(&key).payload(&customer);
        self.producer.send(record).map_err(|(error, _)| error)?;
        self.producer.poll(Duration::ZERO);
        Ok(())
    }

    /// Takes the results that have arrived. Returns the number of all results so far.
    fn read_results(&mut self) -> usize {
        self.read_results_within(Duration::ZERO);
        self.results.values().map(Vec::len).sum()
    }

    fn read_results_within(&mut self, silence: Duration) {
        while let Some(message) = self.consumer.poll(silence) {
            // The killed broker causes errors, from which the consumer recovers.
            let Ok(message) = message else { continue };
            let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
            let key = (message.topic().to_owned(), text(message.key()));
            self.results.entry(key).or_default().push(text(message.payload()));
        }
    }

    fn check(&mut self) -> Outcome {
        self.read_results_within(Duration::from_secs(1));

        let mut expected = BTreeMap::<_, Vec<String>>::new();
        for order in 0..self.payments() {
            expected.insert(("paid".to_owned(), order.to_string()), vec![customer_of(order)]);
            let totals = expected.entry(("totals".to_owned(), customer_of(order))).or_default();
            totals.push((totals.len() + 1).to_string());
        }
        match expected.keys().chain(self.results.keys()).find(|key| expected.get(key) != self.results.get(key)) {
            Some(key) => Err(format!("{key:?} has {:?}, not {:?}", self.results.get(key), expected.get(key)).into()),
            None => Ok(()),
        }
    }
}

fn customer_of(order: usize) -> String {
    format!("customer-{}", order % CUSTOMERS)
}
