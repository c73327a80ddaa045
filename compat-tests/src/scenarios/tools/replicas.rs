//! Three brokers and replication factor 3: what the tools for topics, reassignments, elections and log dirs print.
//!
//! Milena's own console producer and consumers run beside all this, also when Apache Kafka is recorded, and must follow
//! every change of the leader.

use std::{collections::BTreeSet, fs, process::Command};

use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use serde_json::json;

use super::{GROUPS_TOOL, TOPICS_TOOL, run_to_fail};
use crate::{
    Outcome,
    cluster::{Config, Node, Release},
    context::Context,
    daemon::Daemon,
    java::SHORT_LIVED_JVM,
    raw::{
        Batch, Connection,
        requests::{Topic, metadata, produce},
    },
    scenarios::{Scenario, alone, cli::run, groups::until_coordinated, produce::A_TIME},
};

pub(crate) const SCENARIOS: &[Scenario] = &[alone("cli/replicas", SETTINGS, three_brokers).about_one_node()];

/// A follower gets one batch with each fetch, so a throttle holds it back. Leaders change only when a tool asks.
const SETTINGS: Config = &[
    ("replica.fetch.max.bytes", "1000"),
    ("replica.fetch.backoff.ms", "50"),
    ("replica.fetch.wait.max.ms", "50"),
    ("auto.leader.rebalance.enable", "false"),
];

const REASSIGN: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const ELECTION: &str = "org.apache.kafka.tools.LeaderElectionCommand";
const LOG_DIRS: &str = "org.apache.kafka.tools.LogDirsCommand";
const VERIFICATION: &str = "org.apache.kafka.tools.ReplicaVerificationTool";

fn three_brokers(context: &mut Context<'_>) -> Outcome {
    // The coordinators are on the first node, which stays.
    until_coordinated(context, "classic")?;
    let (second, mut third) = (add_broker(context, 2)?, add_broker(context, 3)?);
    let brokers = [context.cluster.bootstrap(), second.bootstrap(), third.bootstrap()];
    for (topic, replicas) in [("copied", "1:2:3"), ("live", "1:2:3"), ("grown", "1:2")] {
        run(
            context,
            &format!("create-{topic}"),
            TOPICS_TOOL,
            &format!("--create --topic {topic} --replica-assignment {replicas}"),
            "",
        )?;
        until_leader(context, &brokers, topic, 1, replicas.split(':').count())?;
        context.until_ready(topic, 1)?;
        context.name_id(context.demand(12, &metadata(&[topic]))?.topics[0].topic_id, topic);
    }
    for name in ["copied", "grown"].repeat(30) {
        let batch = Batch::new(A_TIME, &[&"x".repeat(2000)]).encode();
        context.demand(9, &produce(9, -1, Topic { name, id: uuid::Uuid::nil() }, &[(0, batch)]))?;
    }
    run(context, "describe", TOPICS_TOOL, "--describe --topic copied", "")?;
    verify_replicas(context)?;
    run(context, "log-dirs", LOG_DIRS, "--describe --topic-list copied", "")?;
    wrong_plans(context)?;
    add_a_replica(context, &brokers)?;

    let mut clients = ConsoleClients::start(context)?;
    clients.pass("from the first leader")?;
    elect_the_third(context, &brokers)?;
    clients.pass("from the elected leader")?;
    third.stop()?;
    clients.pass("from its successor")?;
    until_leader(context, &brokers[..2], "live", 2, 2)?;
    run(context, "under-replicated", TOPICS_TOOL, "--describe --topic live --under-replicated-partitions", "")?;
    run_to_fail(context, "elect-the-stopped", ELECTION, "--election-type preferred --topic live --partition 0", "")?;
    clients.end(context)
}

fn add_broker(context: &Context<'_>, id: usize) -> Outcome<Node> {
    let (mut node, program) = (Node::create(SETTINGS)?, context.cluster.program());
    let (quorum, listener) = (context.cluster.controller(), format!("PLAINTEXT://{}", node.bootstrap()));
    node.add_settings(&format!(
        "node.id={id}\nprocess.roles=broker\ncontroller.quorum.bootstrap.servers={quorum}\n\
         listeners={listener}\nadvertised.listeners={listener}\n"
    ))?;
    program.format(&node, &[])?;
    node.start(&mut program.broker_of(&node))?;
    context.name_text(&node.data_dir().to_string_lossy(), &format!("data {id}"));
    context.until("the broker is known", |context| {
        Ok((context.demand(9, &metadata(&[]))?.brokers.len() == id).then_some(()))
    })?;
    Ok(node)
}

/// Waits until all these brokers name this leader and so many in-sync replicas.
fn until_leader(context: &Context<'_>, brokers: &[String], topic: &str, leader: i32, in_sync: usize) -> Outcome {
    until_shown(context, brokers, topic, |partition| {
        partition.leader_id.0 == leader && partition.isr_nodes.len() == in_sync
    })
}

fn until_replicas(context: &Context<'_>, brokers: &[String], topic: &str, replicas: &[i32]) -> Outcome {
    until_shown(context, brokers, topic, |partition| partition.replica_nodes == replicas)
}

fn until_shown(
    context: &Context<'_>,
    brokers: &[String],
    topic: &str,
    fits: impl Fn(&MetadataResponsePartition) -> bool,
) -> Outcome {
    brokers.chunks(1).try_for_each(|broker| {
        context.until(&format!("{broker:?} shows the change of {topic}"), |_| {
            let answer = Connection::open_all(broker)?.call(9, &metadata(&[topic]))?.response().ok_or("no Metadata")?;
            Ok(answer.topics[0].partitions.iter().any(&fits).then_some(()))
        })
    })
}

/// Writes a plan for partition 0 of a topic, and returns the option that names the file.
fn plan_option(context: &Context<'_>, topic: &str, fields: &str) -> Outcome<String> {
    let file = context.cluster.scratch_dir().join("plan.json");
    fs::write(&file, format!(r#"{{"version":1,"partitions":[{{"topic":"{topic}","partition":0,{fields}}}]}}"#))?;
    Ok(format!("--reassignment-json-file {}", file.display()))
}

/// Kafka's tool compares the checksums of all replicas and never ends. Records all but its reports of the way there.
fn verify_replicas(context: &mut Context<'_>) -> Outcome {
    let mut java = Command::new("java");
    java.args(SHORT_LIVED_JVM).args(["-Dlog4j2.level=OFF", "-cp", &context.tools.kafka_class_path(Release::V4_4_0)]);
    java.args([VERIFICATION, "--broker-list", &context.cluster.bootstrap()]);
    let mut tool = Daemon::start(java.args("--topics-include copied --time -2 --report-interval-ms 1".split(' ')))?;
    let is_at_the_end = |line: &str| line.contains("at offset 30 ");
    tool.until("all is verified", |tool| {
        let lines = tool.lines();
        Ok((lines.iter().any(|it| is_at_the_end(it)) && lines.iter().any(|it| it.contains("started"))).then_some(()))
    })?;
    let lines = tool.kill()?;
    let texts = lines.iter().filter_map(|line| Some(line.split_once(": ")?.1));
    let texts: BTreeSet<&str> = texts.filter(|text| is_at_the_end(text) || !text.starts_with("max lag")).collect();
    context.record("verification", json!(texts));
    Ok(())
}

fn wrong_plans(context: &mut Context<'_>) -> Outcome {
    for (step, topic, fields) in [
        ("unknown-broker", "grown", r#""replicas":[1,7]"#),
        ("unknown-topic", "unknown", r#""replicas":[1]"#),
        ("broker-twice", "grown", r#""replicas":[1,1]"#),
        ("no-replicas", "grown", r#""replicas":[]"#),
        ("too-few-dirs", "grown", r#""replicas":[1,2],"log_dirs":["any"]"#),
    ] {
        run_to_fail(context, step, REASSIGN, &format!("--execute {}", plan_option(context, topic, fields)?), "")?;
    }
    run_to_fail(context, "two-actions", REASSIGN, "--list --verify", "")?;
    run_to_fail(context, "foreign-option", REASSIGN, "--list --throttle 1", "")
}

fn add_a_replica(context: &mut Context<'_>, brokers: &[String]) -> Outcome {
    let file = context.cluster.scratch_dir().join("topics.json");
    fs::write(&file, r#"{"topics":[{"topic":"grown"}]}"#)?;
    let generate = format!("--generate --topics-to-move-json-file {} --broker-list", file.display());
    run(context, "generate", REASSIGN, &format!("{generate} 2,3"), "")?;
    run_to_fail(context, "generate-for-too-few", REASSIGN, &format!("{generate} 3"), "")?;
    let plan = plan_option(context, "grown", r#""replicas":[1,2,3]"#)?;
    run(context, "same-factor-only", REASSIGN, &format!("--execute {plan} --disallow-replication-factor-change"), "")?;
    run(context, "execute-throttled", REASSIGN, &format!("--execute {plan} --throttle 1"), "")?;
    until_replicas(context, brokers, "grown", &[1, 2, 3])?;
    run(context, "list", REASSIGN, "--list", "")?;
    run(context, "describe-growing", TOPICS_TOOL, "--describe --topic grown", "")?;
    for action in ["verify", "execute", "cancel"] {
        run(context, &format!("{action}-meanwhile"), REASSIGN, &format!("--{action} {plan}"), "")?;
    }
    until_replicas(context, brokers, "grown", &[1, 2])?;
    run(context, "verify-cancelled", REASSIGN, &format!("--verify {plan} --preserve-throttles"), "")?;
    let dirs = json!([context.cluster.data_dir(), "any", "any"]);
    let plan = plan_option(context, "grown", &format!(r#""replicas":[1,2,3],"log_dirs":{dirs}"#))?;
    run(context, "execute", REASSIGN, &format!("--execute {plan} --replica-alter-log-dirs-throttle 9000"), "")?;
    until_leader(context, brokers, "grown", 1, 3)?;
    run(context, "verify", REASSIGN, &format!("--verify {plan}"), "")?;
    run(context, "list-nothing", REASSIGN, "--list", "")?;
    run(context, "describe-grown", TOPICS_TOOL, "--describe --topic grown", "").map(drop)
}

fn elect_the_third(context: &mut Context<'_>, brokers: &[String]) -> Outcome {
    let plan = plan_option(context, "live", r#""replicas":[3,2,1]"#)?;
    run(context, "reorder", REASSIGN, &format!("--execute {plan}"), "")?;
    let file = context.cluster.scratch_dir().join("admin.properties");
    fs::write(&file, "client.id=elector")?;
    let elect = "--election-type preferred --topic live --partition 0";
    run(context, "elect", ELECTION, &format!("{elect} --admin.config {}", file.display()), "")?;
    run(context, "elect-again", ELECTION, elect, "")?;
    until_leader(context, brokers, "live", 3, 3)?;
    run(context, "describe-elected", TOPICS_TOOL, "--describe --topic live", "").map(drop)
}

/// Milena's console producer, and a console consumer for each group protocol.
struct ConsoleClients {
    producer: Daemon,
    consumers: Vec<(&'static str, Daemon)>,
}

impl ConsoleClients {
    fn start(context: &Context<'_>) -> Outcome<Self> {
        let start = |words: &str| {
            let mut command = Command::new(&context.tools.milena);
            Daemon::start(command.args(words.split(' ')).args(["--broker-list", &context.cluster.bootstrap()]))
        };
        let consumers = ["classic", "consumer"].into_iter().map(|protocol| {
            let group = format!("--group {protocol} --command-property group.protocol={protocol}");
            Ok((
                protocol,
                start(&format!("console-consumer --new-consumer --whitelist li.e --from-beginning {group}"))?,
            ))
        });
        let producer = start("console-producer --topic live --timeout 0 --request-timeout-ms 30000")?;
        Ok(Self { producer, consumers: consumers.collect::<Outcome<_>>()? })
    }

    /// Sends a line and waits until both consumers print it.
    fn pass(&mut self, line: &str) -> Outcome {
        self.producer.say(line)?;
        let has_it = |consumer: &Daemon| Ok(consumer.lines().iter().any(|it| it == line).then_some(()));
        self.consumers.iter_mut().try_for_each(|(_, consumer)| consumer.until(line, has_it))
    }

    /// A signal makes a consumer commit and leave its group.
    fn end(self, context: &mut Context<'_>) -> Outcome {
        for (group, consumer) in self.consumers {
            context.record(format!("{group}:read"), json!(consumer.lines()));
            consumer.stop()?;
            run(context, &format!("{group}:committed"), GROUPS_TOOL, &format!("--describe --group {group}"), "")?;
        }
        self.producer.finish()
    }
}
