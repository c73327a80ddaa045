//! Kafka's tools that produce, consume, read log files, move replicas, and manage share and streams groups.

pub(super) mod console;
pub(super) mod dump_log;
pub(super) mod replicas;
pub(super) mod share_groups;
pub(super) mod streams_groups;

use serde_json::json;

use super::{
    produce::A_TIME,
    transactions::{begin, finish},
};
use crate::{
    Outcome,
    context::Context,
    raw::{
        requests::Topic,
        transactions::{add_partitions, batch, produce_in},
    },
};

const GROUPS_TOOL: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
const TOPICS_TOOL: &str = "org.apache.kafka.tools.TopicCommand";

/// Runs a tool that fails. Records only the first lines: a stack trace or the list of options follows them.
fn run_to_fail(context: &mut Context<'_>, step: &str, class: &str, words: &str, input: &str) -> Outcome {
    let words = format!("--bootstrap-server {} {words}", context.cluster.bootstrap());
    let printed = context.run_tool(class, &words.split(' ').collect::<Vec<_>>(), input)?;
    let (stdout, stderr) = (printed.stdout.lines().next(), printed.stderr.lines().next());
    context.record(step, json!({"exit": printed.exit_code, "stdout": stdout, "stderr": stderr}));
    Ok(())
}

/// A new topic with one record each of an aborted, a committed and an open transaction.
fn three_transactions(context: &mut Context<'_>, name: &str) -> Outcome {
    // The records are of long ago and the markers of now; they are to share a segment.
    let topic = Topic { name, id: context.create_topic(name, 1, &[("segment.ms", "9000000000000")])? };
    let mut connection = context.connect()?;
    for (value, commits) in [("aborted", Some(false)), ("committed", Some(true)), ("open", None)] {
        let mut producer = begin(context, value, value)?;
        context.demand(3, &add_partitions(3, &producer, &[(name, &[0])]))?;
        context.demand(9, &produce_in(9, &producer, topic, &[(0, batch(&producer, 0, value, A_TIME))]))?;
        if let Some(commits) = commits {
            finish(context, value, &mut connection, 3, &mut producer, commits)?;
        }
    }
    Ok(())
}
