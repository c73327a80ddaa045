//! Runs `compat-tests/java/OrderTotals.java`: an exactly-once Streams application and its producer, with Avro values.

use std::{collections::BTreeMap, ops::Range, path::PathBuf};

use serde::Deserialize;

use crate::{
    Outcome,
    daemon::Daemon,
    java,
    mirroring::{
        pair::Pair,
        topics::{self, ORDERS},
    },
    moving::site::Site,
    schemas::registry::Registry,
    zookeeper::setup::require,
};

pub(super) const APPLICATION_ID: &str = "order-totals";
const TOTALS: &str = "totals";
const REPARTITION: &str = "order-totals-customers-repartition";
const CHANGELOG: &str = "order-totals-store-changelog";

/// An order, or a customer's total with the id of its last order.
#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    customer: String,
    id: String,
    /// Only a total has it.
    count: Option<u64>,
    /// Only an order of schema version 2 has it.
    pub(super) note: Option<String>,
}

/// The compiled program, and the application's `state.dir`.
pub(super) struct Shop {
    class_path: String,
    pub(super) state_dir: PathBuf,
}

/// The running programs. The producer starts paused.
pub(super) struct Clients {
    application: Daemon,
    producer: Daemon,
}

impl Shop {
    /// Also creates the input and the output at the source.
    pub(super) fn prepare(pair: &Pair) -> Outcome<Self> {
        topics::create(&pair.source, ORDERS, 2, &[])?;
        topics::create(&pair.source, TOTALS, 1, &[])?;
        let tools = &pair.source.tools;
        let jars = format!("{}:{}/schema-clients-java/libs/*", tools.apps_class_path(), tools.dir.display());
        let classes = java::compile("OrderTotals", &jars, &pair.dir().join("classes"))?;
        Ok(Self { class_path: format!("{jars}:{}", classes.display()), state_dir: pair.dir().join("state") })
    }

    pub(super) fn start(&self, site: &Site, registry: &Registry, schema_version: u32) -> Outcome<Clients> {
        let start = |mode: &str, argument: &str| {
            let mut command = java::beside(&self.class_path);
            command.args(["-Dlog4j2.level=OFF", "OrderTotals", &site.bootstrap(), &registry.url(), mode, argument]);
            Daemon::start(&mut command)
        };
        let application = start("count", &self.state_dir.to_string_lossy())?;
        Ok(Clients { application, producer: start("produce", &schema_version.to_string())? })
    }
}

impl Clients {
    pub(super) fn send(&mut self) -> Outcome {
        ask(&mut self.producer, "send").map(drop)
    }

    /// Also waits until all orders are acknowledged.
    pub(super) fn pause(&mut self) -> Outcome {
        ask(&mut self.producer, "pause").map(drop)
    }

    /// Starts the producer, and waits until the application has committed new orders and purged them from its
    /// repartition topic.
    pub(super) fn work(&mut self, site: &Site) -> Outcome {
        let sum = |offset: fn(&Range<i64>) -> i64| -> Option<i64> {
            Some(topics::offsets(site, REPARTITION).ok()?.iter().map(offset).sum())
        };
        let ends = self.application.until("its repartition topic", |_| Ok(sum(|log| log.end)))?;
        self.send()?;
        self.application.until("a purge", |_| Ok(sum(|log| log.start).filter(|starts| *starts > ends))).map(drop)
    }

    /// Pauses the producer, and waits until the application has read all orders. Its counts must then equal them, in its
    /// output and in its changelog. Returns the orders, sorted.
    pub(super) fn settle(&mut self) -> Outcome<Vec<Record>> {
        self.pause()?;
        let mut orders = read(&mut self.producer, ORDERS)?;
        let mut expected = BTreeMap::<String, (String, u64)>::new();
        for order in &orders {
            let (id, count) = expected.entry(order.customer.clone()).or_default();
            id.clone_from(&order.id);
            *count += 1;
        }

        for topic in [TOTALS, CHANGELOG] {
            let found = self.application.until(&format!("each customer's last order in {topic}"), |_| {
                let totals = read(&mut self.producer, topic)?.into_iter();
                let found: BTreeMap<_, _> = totals.map(|it| (it.customer, (it.id, it.count.unwrap_or(0)))).collect();
                let is_done = found.values().map(|(id, _)| id).eq(expected.values().map(|(id, _)| id));
                Ok(is_done.then_some(found))
            })?;
            require(found == expected, &format!("the counts {expected:?} in {topic}, not {found:?}"))?;
        }
        orders.sort();
        Ok(orders)
    }

    /// A clean stop, after which the application trusts its local state.
    pub(super) fn stop(self) -> Outcome {
        self.producer.finish()?;
        self.application.finish()
    }
}

/// The committed records of a topic, each decoded with the schema of its id.
fn read(producer: &mut Daemon, topic: &str) -> Outcome<Vec<Record>> {
    ask(producer, &format!("read {topic}"))?.iter().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// Returns the lines that the producer prints for a command.
fn ask(producer: &mut Daemon, command: &str) -> Outcome<Vec<String>> {
    let first = producer.lines().len();
    producer.say(command)?;
    producer.until(command, |producer| {
        let mut lines = producer.lines_from(first);
        Ok((lines.pop().as_deref() == Some("done")).then_some(lines))
    })
}
