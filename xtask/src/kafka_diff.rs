//! `cargo xtask kafka-diff`: compares two releases of Apache Kafka with each other, and the second one with Milena.
//!
//! The facts of a release come from `compat-tests/kafka-diff/KafkaFacts.java` and from the message JSON in its jars. Milena's come
//! from `broker/node/server/examples/milena-facts.rs` and from the table of messages that a node is built with.
//! Absent: behaviour. The scenarios compare that.

mod compare;
mod facts;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::{
    built::{Built, PROGRAMS},
    definitions,
    shell::{Outcome, print_line, say, workspace},
    tools::{KAFKA_VERSION, Tools},
};
use compare::{Difference, Verdict};
use facts::Facts;

/// The folder of the Java program and of the reasons.
pub(crate) const SOURCES: &str = "compat-tests/kafka-diff";
/// The program that prints Milena's facts.
pub(crate) const MILENA_FACTS: &str = "milena-facts";

/// What to compare.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The earlier release, 4.3.1 or later.
    #[arg(long, value_name = "VERSION", default_value = KAFKA_VERSION)]
    from: String,
    /// The release that is compared with the earlier one, and with Milena.
    #[arg(long, value_name = "VERSION", default_value = KAFKA_VERSION)]
    to: String,
    /// Also prints the differences that have a reason.
    #[arg(long)]
    explained: bool,
    /// Takes this build of `milena-facts` instead of building one.
    #[arg(long, hide = true)]
    milena_facts: Option<PathBuf>,
}

/// Says whether every difference from Milena has a reason, and every reason a difference.
pub(crate) fn run(options: &Options) -> Outcome<bool> {
    let (from, to) = (options.from.as_str(), options.to.as_str());
    let kafka = facts_of_kafka(to)?;
    if from != to {
        let changes = compare::differences((from, &facts_of_kafka(from)?), (to, &kafka));
        say(&format!("{} differences between Kafka {from} and {to}", changes.len()));
        print_differences(&changes);
    }

    let program = match &options.milena_facts {
        Some(path) => path.clone(),
        None => Built::build(&PROGRAMS)?.program(MILENA_FACTS)?,
    };
    let reasons = fs::read_to_string(workspace().join(SOURCES).join("reasons"))?;
    let verdict = Verdict::of(&kafka, &facts_of_milena(&program)?, &reasons)?;

    let explained: usize = verdict.explained.values().map(Vec::len).sum();
    say(&format!("{explained} differences between Kafka {to} and Milena have a reason"));
    if options.explained {
        for (reason, lines) in &verdict.explained {
            print_line(&format!("{reason}\n  {}", lines.join("\n  ")));
        }
    }
    say(&format!("{} have no reason in {SOURCES}/reasons", verdict.unexplained.len()));
    print_differences(&verdict.unexplained);
    if !verdict.unused.is_empty() {
        say(&format!("these lines of {SOURCES}/reasons match no difference"));
        print_line(&format!("  {}", verdict.unused.join("\n  ")));
    }
    Ok(verdict.passes())
}

fn facts_of_kafka(version: &str) -> Outcome<Facts> {
    let tools = Tools::at_default();
    let jars = tools.install_kafka(version)?;
    tools.install_kafka_before_4(definitions::LAST_WITH_OLD_VERSIONS)?;

    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dlog4j2.level=OFF", "-cp"]).arg(jars.join("*"));
    java.arg(workspace().join(SOURCES).join("KafkaFacts.java"));
    Ok(facts::parse(&printed_by(&mut java)?, &definitions::table(tools.dir(), version)?)?)
}

fn facts_of_milena(program: &Path) -> Outcome<Facts> {
    let table = fs::read_to_string(workspace().join(definitions::TABLE))?;
    Ok(facts::parse(&printed_by(&mut Command::new(program))?, &table)?)
}

/// The standard output of a program. Its errors are shown, such as a class that a release has moved.
fn printed_by(command: &mut Command) -> Outcome<String> {
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("failed: {command:?}").into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

fn print_differences(differences: &[Difference]) {
    for difference in differences {
        print_line(&format!("  {}", difference.line));
        for detail in &difference.details {
            print_line(&format!("      {detail}"));
        }
    }
}
