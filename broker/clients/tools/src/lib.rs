//! Kafka's command line tools: the options, the output and the exit codes of Apache Kafka's scripts, without a JVM.
//!
//! `milena-client` sends the requests to brokers and controllers, and `options` reads the command line. A file in
//! `tools` for each tool chooses the requests, and prints what Kafka prints; functions without IO build the text. The
//! table in `tools/mod.rs` names all tools.
//!
//! Output differs from Kafka's in two things: there are no stack traces, and `--help` has descriptions of its own. Where
//! Kafka prints in the order of a hash map, lines are sorted.

#[cfg(test)]
mod accepted;
mod csv;
mod end;
mod export;
pub mod feature_versions;
mod group_tools;
mod internal_records;
mod java;
mod json_file;
mod offsets_file;
mod options;
mod progress;
mod segment;
mod shell;
mod signals;
mod table;
mod tools;
mod topic_changes;
mod topic_filter;

use std::process::ExitCode;

pub use end::Unknown;
pub use export::{Destination, Export};
pub use options::Opt;
pub use shell::PropertyRules;
pub use signals::unless_ignored;
pub use tools::{TOOLS, commands_of, options_of};

use shell::{End, Shell};

/// The release of Kafka whose tools these are.
const KAFKA_VERSION: &str = "4.4.0";

/// The name of the tool for a script or command. `kafka-topics.sh`, `kafka-topics` and `topics` are the same tool.
pub fn tool_named(name: &str) -> Option<&'static str> {
    let name = name.strip_suffix(".sh").unwrap_or(name);
    let name = name.strip_prefix("kafka-").unwrap_or(name);
    TOOLS.iter().map(|(tool, _)| *tool).find(|tool| *tool == name)
}

/// The name of the tool that stands for one of Kafka's Java classes. Their packages have changed between releases.
pub fn tool_of_class(class: &str) -> Option<&'static str> {
    let (_, name) = class
        .strip_prefix("org.apache.")
        .unwrap_or(class)
        .strip_prefix("kafka")?
        .strip_prefix('.')?
        .rsplit_once('.')?;
    tools::CLASSES.iter().find(|(known, _)| *known == name).map(|(_, tool)| *tool)
}

/// Runs a tool of [`TOOLS`]. Returns the exit code of the process, and the unknown name if one made the tool fail.
pub fn run(tool: &str, arguments: &[String], rules: PropertyRules) -> (ExitCode, Option<Unknown>) {
    let ended = in_shell(rules, async |shell| tools::start(tool, arguments, shell).await);
    ended.map_or_else(|end| (end.print(), end.unknown), |()| (ExitCode::SUCCESS, None))
}

/// Exports quarantined records, and returns the exit code of the process.
pub fn export(export: &Export, rules: PropertyRules) -> ExitCode {
    let ended = in_shell(rules, async |shell| Box::pin(export.run(shell)).await);
    ended.map_or_else(|end| end.print(), |()| ExitCode::SUCCESS)
}

fn in_shell(rules: PropertyRules, work: impl AsyncFnOnce(&mut Shell) -> Result<(), End>) -> Result<(), End> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| End::failed(error.to_string()))?;
    let mut shell = Shell::new(rules);
    let ended = runtime.block_on(work(&mut shell));
    shell.flush();
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_the_tool_of_its_name() {
        for name in ["topics", "kafka-topics", "kafka-topics.sh"] {
            assert_eq!(tool_named(name), Some("topics"));
        }
        assert_eq!(tool_named("server.properties"), None);
    }

    #[test]
    fn a_class_is_found_in_every_package_of_kafka() {
        for class in ["kafka.admin.TopicCommand", "org.apache.kafka.tools.TopicCommand"] {
            assert_eq!(tool_of_class(class), Some("topics"));
        }
        for class in ["kafka.admin.ConfigCommand", "org.apache.kafka.tools.ConfigCommand"] {
            assert_eq!(tool_of_class(class), Some("configs"));
        }
        assert_eq!(["com.example.TopicCommand", "kafka.tools.JmxTool", "kafka"].map(tool_of_class), [None; 3]);
    }
}
