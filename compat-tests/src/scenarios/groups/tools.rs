//! Kafka's command line tools that are about groups, and what `kafka-dump-log` reads in `__consumer_offsets`.

use std::fs;

use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use serde_json::{Value, json};

use super::{classic::Member, consumer::Consumer, offsets::nobody_of, until_coordinated};
use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{
        Batch,
        groups::{commit, committed, consumer_assignment, join_as_consumer, sync},
        requests::{Topic, produce},
    },
    scenarios::{Scenario, alone, cli::run, disk::DUMP, produce::A_TIME},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    alone("cli/consumer-groups", PATIENT, consumer_groups),
    alone("cli/verifiable", &[], verifiable).with_clients(),
    alone("cli/dump-offsets", &[("offsets.topic.num.partitions", "1")], dump_offsets).about_one_node(),
];

/// A consumer that is silent while all tools run is still there at the end.
const PATIENT: Config =
    &[("group.consumer.max.session.timeout.ms", "600000"), ("group.consumer.session.timeout.ms", "600000")];

const CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
const CONSUMER_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
const GROUPS: &str = "org.apache.kafka.tools.GroupsCommand";
const VERIFIABLE_PRODUCER: &str = "org.apache.kafka.tools.VerifiableProducer";
const VERIFIABLE_CONSUMER: &str = "org.apache.kafka.tools.VerifiableConsumer";
const LATENCY: &str = "org.apache.kafka.tools.EndToEndLatency";
const REPLICAS: &str = "org.apache.kafka.tools.ReplicaVerificationTool";

/// A topic with so many records in each partition.
pub(crate) fn filled(context: &Context<'_>, name: &str, partitions: i32, records: i32) -> Outcome {
    let id = context.create_topic(name, partitions, &[])?;
    for partition in 0..partitions {
        for record in 0..records {
            let batch = Batch::new(A_TIME + i64::from(record) * 1000, &[&format!("{partition} {record}")]).encode();
            context.demand(9, &produce(9, 1, Topic { name, id }, &[(partition, batch)]))?;
        }
    }
    Ok(())
}

/// A classic consumer that owns some partitions and is not expected to be heard for long.
pub(crate) fn living_member(
    context: &mut Context<'_>,
    group: &str,
    topic: &str,
    partitions: &[i32],
) -> Outcome<Member> {
    until_coordinated(context, group)?;
    let mut member = Member::new(context, group, "member")?;
    member.ask_for_id(context)?;
    let request = join_as_consumer(9, &member.who, &[topic]).with_session_timeout_ms(600_000);
    let joined = member.connection.call(9, &request)?.response().ok_or("no answer to JoinGroup")?;
    member.who.generation = joined.generation_id;
    let assignment = consumer_assignment(topic, partitions);
    let request: SyncGroupRequest =
        sync(5, &member.who, ("consumer", "range"), &[(&member.who.member_id, &assignment)]);
    let response: SyncGroupResponse =
        member.connection.call(5, &request)?.response().ok_or("no answer to SyncGroup")?;
    if response.error_code == 0 { Ok(member) } else { Err(format!("SyncGroup: {response:?}").into()) }
}

fn consumer_groups(context: &mut Context<'_>) -> Outcome {
    filled(context, "cli-groups", 2, 5)?;
    let consume = "--topic cli-groups --group console --timeout-ms 30000 --consumer-property heartbeat.interval.ms=100";
    run(context, "console-reads-some", CONSUMER, &format!("{consume} --from-beginning --max-messages 4"), "")?;
    run(context, "console-goes-on", CONSUMER, &format!("{consume} --max-messages 6"), "")?;
    let modern =
        "--topic cli-groups --group console-modern --timeout-ms 30000 --consumer-property group.protocol=consumer";
    run(context, "modern-console-reads", CONSUMER, &format!("{modern} --from-beginning --max-messages 10"), "")?;

    let member = living_member(context, "living", "cli-groups", &[0, 1])?;
    let topic = Topic { name: "cli-groups", id: uuid::Uuid::nil() };
    context.demand(8, &commit(8, &member.who, topic, vec![committed(0, 3), committed(1, 5)]))?;
    context.demand(8, &commit(8, &nobody_of("simple"), topic, vec![committed(0, 1)]))?;
    let mut modern = Consumer::new(context, "living-modern", "member-a")?;
    modern.join(context, "modern-joins", &["cli-groups"])?;
    modern.own(context, "modern-owns")?;
    let reset = "--reset-offsets --topic cli-groups";
    let steps = [
        ("list", "--list".to_owned()),
        ("list-states", "--list --state".to_owned()),
        ("list-stable", "--list --state stable".to_owned()),
        ("list-types", "--list --type".to_owned()),
        ("list-consumer", "--list --type consumer".to_owned()),
        ("describe", "--describe --group living".to_owned()),
        ("describe-members", "--describe --group living --members".to_owned()),
        ("describe-members-verbose", "--describe --group living --members --verbose".to_owned()),
        ("describe-state", "--describe --group living --state".to_owned()),
        ("describe-empty", "--describe --group console".to_owned()),
        ("describe-empty-members", "--describe --group console --members".to_owned()),
        ("describe-empty-state", "--describe --group console --state".to_owned()),
        ("describe-simple", "--describe --group simple".to_owned()),
        ("describe-modern", "--describe --group living-modern".to_owned()),
        ("describe-modern-members", "--describe --group living-modern --members --verbose".to_owned()),
        ("describe-modern-state", "--describe --group living-modern --state --verbose".to_owned()),
        ("describe-unknown", "--describe --group unknown".to_owned()),
        ("reset-dry", format!("{reset} --group console --to-earliest --dry-run")),
        ("reset-to-earliest", format!("{reset} --group console --to-earliest --execute")),
        ("reset-shift", format!("{reset}:1 --group console --shift-by 2 --execute")),
        ("reset-to-offset", format!("{reset} --group console --to-offset 99 --execute")),
        ("reset-to-time", format!("{reset} --group console --to-datetime 2023-11-14T22:13:22.000 --execute")),
        ("reset-of-the-living", format!("{reset} --group living --to-latest --execute")),
        ("reset-of-a-new-group", format!("{reset} --group new --to-latest --execute")),
        ("reset-export", format!("{reset} --group console --to-current --export --dry-run")),
        ("describe-reset", "--describe --group console".to_owned()),
        ("delete-offsets", "--delete-offsets --group console --topic cli-groups:1".to_owned()),
        ("delete-offsets-of-the-living", "--delete-offsets --group living --topic cli-groups".to_owned()),
        ("describe-deleted-offsets", "--describe --group console".to_owned()),
        ("delete", "--delete --group console".to_owned()),
        ("delete-the-living", "--delete --group living --group simple".to_owned()),
        ("delete-unknown", "--delete --group unknown".to_owned()),
        ("list-at-last", "--list".to_owned()),
    ];
    for (step, words) in steps {
        run(context, step, CONSUMER_GROUPS, &words, "")?;
    }
    for (step, words) in [
        ("groups", "--list"),
        ("groups-consumer", "--list --consumer"),
        ("groups-classic", "--list --group-type classic"),
        ("groups-protocol", "--list --protocol consumer"),
    ] {
        run(context, step, GROUPS, words, "")?;
    }
    Ok(())
}

/// What the tools of Kafka's system tests say of themselves, line by line in JSON. The producer's acknowledgements come after
/// its end: what the consumer reads shows that they came.
fn verifiable(context: &mut Context<'_>) -> Outcome {
    context.create_topic("verifiable", 1, &[])?;
    let bootstrap = context.cluster.bootstrap();
    let mut tell = |step: &str, class: &str, words: &str| -> Outcome {
        let arguments: Vec<&str> = ["--bootstrap-server", &*bootstrap].into_iter().chain(words.split(' ')).collect();
        let printed = context.run_tool(class, &arguments, "")?;
        let lines: Vec<Value> = printed.stdout.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let of = |name: &str| lines.iter().filter(|line| line["name"] == name).cloned().collect::<Vec<_>>();
        let read: i64 = of("records_consumed").iter().filter_map(|line| line["count"].as_i64()).sum();
        let committed = of("offsets_committed").last().map(|line| line["offsets"].clone());
        // The coordinator may hear of the topic only after the group.
        let assigned = of("partitions_assigned").into_iter().map(|line| line["partitions"].clone());
        let assigned: Value = assigned.filter(|partitions| *partitions != json!([])).collect();
        context.record(
            step,
            json!({"exit": printed.exit_code, "read": read, "committed": committed, "assigned": assigned}),
        );
        Ok(())
    };
    tell("produce", VERIFIABLE_PRODUCER, "--topic verifiable --max-messages 50 --throughput -1")?;
    let consume = "--topic verifiable --max-messages 50 --reset-policy earliest --group-id";
    tell("consume", VERIFIABLE_CONSUMER, &format!("{consume} verifiable"))?;
    tell("consume-by-the-new-protocol", VERIFIABLE_CONSUMER, &format!("{consume} modern --group-protocol consumer"))?;
    let latency = "--topic latency --num-records 20 --producer-acks all --record-size 100";
    run(context, "latency", LATENCY, latency, "")?;
    context.tool("latency-by-position", LATENCY, &[&bootstrap, "verifiable", "3", "1", "0"], "")?;
    context.tool(
        "replicas-of-no-topic",
        REPLICAS,
        &["--broker-list", &bootstrap, "--topics-include", "unknown"],
        "",
    )?;
    Ok(())
}

/// The records of the offsets topic after the life of some groups, without what is the clock's.
fn dump_offsets(context: &mut Context<'_>) -> Outcome {
    filled(context, "dump-offsets", 2, 1)?;
    let topic = Topic { name: "dump-offsets", id: uuid::Uuid::nil() };
    let mut member = living_member(context, "dump-classic", topic.name, &[0, 1])?;
    context.demand(8, &commit(8, &member.who, topic, vec![committed(0, 1), committed(1, 1)]))?;
    context.demand(
        2,
        &commit(2, &nobody_of("dump-simple"), topic, vec![committed(0, 1)]).with_retention_time_ms(9_000_000),
    )?;
    member.leave(context, "leave")?;
    let mut modern = Consumer::new(context, "dump-modern", "member-a")?;
    modern.join(context, "modern-joins", &[topic.name])?;
    modern.own(context, "modern-owns")?;
    modern.leave(context, "modern-leaves")?;
    run(context, "delete", CONSUMER_GROUPS, "--delete --group dump-simple", "")?;
    context.cluster.stop()?;
    records_in(context, "__consumer_offsets-0", "--offsets-decoder")
}

/// Records what a decoder of `kafka-dump-log` prints of every record in a partition.
pub(crate) fn records_in(context: &mut Context<'_>, partition: &str, decoder: &str) -> Outcome {
    let dir = context.cluster.data_dir().join(partition);
    let log = dir.join("00000000000000000000.log");
    fs::metadata(&log)?;
    let printed = context.run_tool(DUMP, &["--files", &*log.to_string_lossy(), decoder], "")?;
    let payloads = printed.stdout.lines().filter_map(|line| line.find(" key: ").map(|at| line[at + 1..].to_owned()));
    context.record("records", payloads.collect());
    Ok(())
}
