//! `cargo xtask definitions`: writes `protocol/src/definitions/table.txt` from the message JSON inside Kafka's jars.
//!
//! The table holds every request, response, header, record and coordinator message of Apache Kafka 4.4.0, and for the
//! clients' messages also the versions that 4.0 removed (KIP-896), taken from the JSON of 3.9.1. It is committed, so a
//! build needs neither jars nor Java. The grammar is documented where it is parsed, in `protocol/src/definitions.rs`.
//!
//! Before writing, every version of every source message is projected out of the merged one and compared: a merge
//! that would change one byte on the wire is an error, not a table.

mod jars;
mod json;
mod merge;
mod message;
mod render;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;

use crate::tools::{KAFKA_VERSION, Tools};
use message::Message;

/// The last release that still had the versions removed by KIP-896.
pub(crate) const LAST_WITH_OLD_VERSIONS: &str = "3.9.1";

/// The jars of the current release that carry message JSON, besides the clients' own.
const OTHER_JARS: [&str; 6] = [
    "kafka-group-coordinator",
    "kafka-transaction-coordinator",
    "kafka-share-coordinator",
    "kafka-metadata",
    "kafka-raft",
    "kafka-storage",
];

/// Where the table lives, seen from the workspace's root.
pub(crate) const TABLE: &str = "protocol/src/definitions/table.txt";

/// Makes the table anew, from the jars among the `tools`, and writes it below `workspace`.
pub(crate) fn run(workspace: &Path, tools: &Tools) -> Result<(), Box<dyn Error>> {
    fs::write(workspace.join(TABLE), table(tools.dir(), KAFKA_VERSION)?)?;
    Ok(())
}

/// The table's text for a release.
pub(crate) fn table(tools: &Path, version: &str) -> Result<String, Box<dyn Error>> {
    let current = messages_of(tools, "kafka-clients", version)?;
    let mut old = messages_of(tools, "kafka-clients", LAST_WITH_OLD_VERSIONS)?;

    let mut messages = Vec::new();
    for (name, message) in current {
        // A message that 4.4.0 keeps without any valid version was spoken between brokers and ZooKeeper's controller.
        let Some(versions) = message.versions else { continue };
        let merged = match old.remove(&name) {
            Some(old) => merge::merge(&old, &message)?,
            None => message,
        };
        messages.push((merged, versions));
    }
    for artifact in OTHER_JARS {
        for message in messages_of(tools, artifact, version)?.into_values() {
            let Some(versions) = message.versions else { continue };
            messages.push((message, versions));
        }
    }
    messages.sort_by_key(|(message, _)| message.sort_key());
    Ok(render::table(&messages, version, LAST_WITH_OLD_VERSIONS))
}

fn messages_of(tools: &Path, artifact: &str, version: &str) -> Result<BTreeMap<String, Message>, Box<dyn Error>> {
    let jar = tools.join(format!("kafka-{version}/libs/{artifact}-{version}.jar"));
    let mut messages = BTreeMap::new();
    for (file, text) in jars::message_files(&jar)? {
        let parsed = json::message(&text).map_err(|error| format!("{artifact} {version}, {file}: {error}"))?;
        if let Some(message) = parsed {
            messages.insert(message.name.clone(), message);
        }
    }
    Ok(messages)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::workspace;

    #[test]
    #[ignore = "needs kafka and kafka3"]
    fn the_committed_table_is_what_the_jars_say() {
        let committed = fs::read_to_string(workspace().join(TABLE)).unwrap();
        let made = table(Tools::at_default().dir(), KAFKA_VERSION).unwrap();
        assert!(made == committed, "run `cargo xtask definitions` and look at the difference");
    }
}
