//! The share consumers of Java and librdkafka.

use std::process::Command;

use super::{FROM_THE_START, ShareQueue};
use crate::{
    Outcome,
    context::Context,
    scenarios::{Scenario, groups::settings::PROMPT_GROUPS, produce::run_time, with},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("share_clients/java-4.4.0", PROMPT_GROUPS, |context| java(context, "4.4.0")).with_clients(),
    with("share_clients/librdkafka", PROMPT_GROUPS, librdkafka).with_clients(),
];

fn java(context: &mut Context<'_>, version: &str) -> Outcome {
    let name = format!("share-java-{}", version.replace('.', "-"));
    ShareQueue::new(context, &name, 3, FROM_THE_START)?;
    context.java_client(version, &["ShareClient"], &[&context.cluster.bootstrap(), &name])
}

fn librdkafka(context: &mut Context<'_>) -> Outcome {
    let name = "share-librdkafka";
    let queue = ShareQueue::new(context, name, 3, FROM_THE_START)?;
    (0..3).try_for_each(|partition| queue.append_to(context, partition, run_time(), 4))?;

    let mut python = Command::new(context.tools.dir.join("confluent-kafka-2.16.2/bin/python"));
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/python/share_librdkafka.py"));
    context.program("printed", python.args([&context.cluster.bootstrap(), name]), "").map(drop)
}
