//! AlterReplicaLogDirs (34) on a broker with several log dirs: what is refused, where partitions come to lie, and what clients notice of a move.

use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use serde_json::json;

use super::{Scenario, with};
use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{
        Batch,
        requests::{Topic, alter_replica_log_dirs, fetch, from_offset, produce},
    },
    scenarios::produce::A_TIME,
};

/// The third one takes no partitions.
const LOG_DIRS: Config = &[("log.dirs", "(dir)/data,(dir)/second,(dir)/third"), ("cordoned.log.dirs", "(dir)/third")];

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("log_dirs/refusals", LOG_DIRS, refusals).about_one_node(),
    with("log_dirs/there-and-back", LOG_DIRS, there_and_back).about_one_node(),
    with("log_dirs/before-the-topic-exists", LOG_DIRS, before_the_topic_exists).about_one_node(),
    with("log_dirs/java-clients-during-moves", LOG_DIRS, java_clients).about_one_node(),
];

/// The paths of the log dirs that take partitions.
fn log_dirs(context: &Context<'_>) -> [String; 2] {
    let data = context.cluster.data_dir();
    [data.clone(), data.with_file_name("second")].map(|path| path.display().to_string())
}

/// Path, whether it is a future replica, and offset lag of each replica of partition 0.
fn replicas(context: &Context<'_>, topic: &str) -> Outcome<Vec<(String, bool, i64)>> {
    let response = context.demand(4, &DescribeLogDirsRequest::default().with_topics(None))?;
    let mut found = Vec::new();
    for dir in &response.results {
        for row in dir.topics.iter().filter(|row| row.name.as_str() == topic).flat_map(|row| &row.partitions) {
            if row.partition_index == 0 {
                found.push((dir.log_dir.to_string(), row.is_future_key, row.offset_lag));
            }
        }
    }
    Ok(found)
}

fn is_only_in(context: &Context<'_>, topic: &str, path: &str) -> Outcome<bool> {
    Ok(replicas(context, topic)? == [(path.to_owned(), false, 0)])
}

fn refusals(context: &mut Context<'_>) -> Outcome {
    context.create_topic("moves-refused", 1, &[])?;
    let [first, second] = log_dirs(context);
    let third = context.cluster.data_dir().with_file_name("third").display().to_string();
    let long = "x".repeat(220);
    context.create_topic(&long, 1, &[])?;
    let mut connection = context.connect()?;
    for version in [1, 2] {
        for (step, path, topic, partition) in [
            ("unknown-dir", "/nowhere", "moves-refused", 0),
            ("relative-path", "second", "moves-refused", 0),
            ("no-path", "", "moves-refused", 0),
            ("slash-at-the-end", &*format!("{second}/"), "moves-refused", 0),
            ("dots-in-the-path", &*format!("{second}/../second"), "moves-refused", 0),
            ("unknown-partition", &*second, "moves-refused", 7),
            ("negative-partition", &*second, "moves-refused", -1),
            ("unknown-topic", &*second, "moves-unknown", 0),
            ("invalid-topic", &*second, "moves unknown?", 0),
            ("unknown-dir-and-topic", "/nowhere", "moves-unknown", 0),
            ("long-name", &*second, &*long, 0),
            ("cordoned-dir", &*third, "moves-refused", 0),
            ("cordoned-dir-and-unknown-topic", &*third, "moves-unknown", 0),
        ] {
            let request = alter_replica_log_dirs(path, topic, &[partition]);
            context.ask(format!("v{version}:{step}"), &mut connection, version, &request)?;
        }
        context.ask(format!("v{version}:nothing"), &mut connection, version, &AlterReplicaLogDirsRequest::default())?;
    }
    // A partition stays where it is, and of two wishes in one request the last one counts.
    let current = replicas(context, "moves-refused")?.first().map(|replica| replica.0.clone()).unwrap_or_default();
    let other = if current == first { second } else { first };
    let mut twice = alter_replica_log_dirs(&other, "moves-refused", &[0]);
    twice.dirs.extend(alter_replica_log_dirs(&current, "moves-refused", &[0, 0]).dirs);
    context.ask("where-it-is", &mut connection, 2, &twice)?;
    context.record("stays", json!(is_only_in(context, "moves-refused", &current)?));
    Ok(())
}

fn there_and_back(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("moved", 1, &[("segment.bytes", "1048576")])?;
    let topic = Topic { name: "moved", id };
    let dirs = log_dirs(context);
    let value = "x".repeat(100_000);
    let mut connection = context.connect()?;
    for round in 0..3 {
        for index in 0..25 {
            let batch = Batch::new(A_TIME + index, &[&value]).by_producer(8100, 0, (round * 25 + index) as i32);
            let response = context.demand(9, &produce(9, -1, topic, &[(0, batch.encode())]))?;
            let code = response.responses[0].partition_responses[0].error_code;
            if code != 0 {
                return Err(format!("Produce answered {code}").into());
            }
        }
        let current = replicas(context, "moved")?.first().map(|replica| replica.0.clone()).unwrap_or_default();
        let target = dirs.iter().find(|dir| **dir != current).ok_or("no other log dir")?;
        context.ask(
            format!("round-{round}:move"),
            &mut connection,
            2,
            &alter_replica_log_dirs(target, "moved", &[0]),
        )?;
        context.until("the partition has moved", |context| Ok(is_only_in(context, "moved", target)?.then_some(())))?;
        let request = fetch(12, topic, vec![from_offset(0, 0).with_partition_max_bytes(1)]);
        context.ask(format!("round-{round}:first"), &mut connection, 12, &request)?;
        let request = fetch(12, topic, vec![from_offset(0, round * 25 + 24)]);
        context.ask(format!("round-{round}:last"), &mut connection, 12, &request)?;
        // A batch that came before the move is known after it.
        let again = Batch::new(A_TIME + 24, &[&value]).by_producer(8100, 0, (round * 25 + 24) as i32).encode();
        context.ask(format!("round-{round}:again"), &mut connection, 9, &produce(9, -1, topic, &[(0, again)]))?;
    }
    Ok(())
}

fn before_the_topic_exists(context: &mut Context<'_>) -> Outcome {
    let mut connection = context.connect()?;
    for (index, path) in log_dirs(context).iter().enumerate() {
        // One partition each: without a wish the emptier log dir would be chosen.
        for number in 0..2 {
            let name = format!("wished-{index}-{number}");
            context.ask(format!("wish:{name}"), &mut connection, 2, &alter_replica_log_dirs(path, &name, &[0]))?;
            context.create_topic(&name, 1, &[])?;
            context.record(format!("created:{name}"), json!(is_only_in(context, &name, path)?));
        }
    }
    Ok(())
}

fn java_clients(context: &mut Context<'_>) -> Outcome {
    context.create_topic("moved-under-load", 1, &[("segment.bytes", "1048576")])?;
    let bootstrap = context.cluster.bootstrap();
    let [first, second] = log_dirs(context);
    context.java_client("4.4.0", &["MoveReplica"], &[&bootstrap, "moved-under-load", &first, &second])
}
