//! `kafka-run-class.sh CLASS …`: this process becomes the script that stands for one of Kafka's classes.

use std::{
    ffi::OsString,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use milena_tools::tool_of_class;

use super::fail;

/// The name of the tool.
pub(super) const NAME: &str = "run-class";
/// Its line in the help.
pub(super) const PURPOSE: &str = "Run one of Kafka's tools by the name of its Java class";

const USAGE: &str = "USAGE: kafka-run-class.sh [-daemon] [-name servicename] [-loggc] classname [opts]";

/// Classes that are not tools of `milena-tools`, with their scripts.
const OTHER_CLASSES: [(&str, &str); 3] = [
    ("kafka.Kafka", "kafka-server-start"),
    ("kafka.tools.StorageTool", "kafka-storage"),
    ("org.apache.zookeeper.server.quorum.QuorumPeerMain", "zookeeper-server-start"),
];

/// The arguments of this tool, if the command line is for it.
pub(super) fn meant(line: &[OsString]) -> Option<&[OsString]> {
    let is_this = |word: &OsString| {
        let name = word.to_str().and_then(|word| word.rsplit('/').next()).unwrap_or_default();
        name.trim_start_matches("kafka-").trim_end_matches(".sh") == NAME
    };
    match line {
        [program, arguments @ ..] if is_this(program) => Some(arguments),
        [_, command, arguments @ ..] if is_this(command) => Some(arguments),
        [_, help, command] if help == "help" && is_this(command) => Some(&[]),
        _ => None,
    }
}

/// Returns only if the class cannot be run.
pub(super) fn run(arguments: &[OsString]) -> ExitCode {
    let call = match Call::read(arguments) {
        Ok(call) => call,
        Err(message) => return fail(&message),
    };

    let error = std::env::current_exe().map_or_else(
        |error| error,
        |program| {
            let mut command = Command::new(program);
            if !call.jvm_options.is_empty() {
                let earlier = std::env::var("KAFKA_OPTS").unwrap_or_default();
                command.env("KAFKA_OPTS", format!("{earlier} {}", call.jvm_options.join(" ")));
            }
            command.arg0(&call.script).args(&call.arguments).exec()
        },
    );
    fail(&format!("cannot run {}: {error}", call.script))
}

#[derive(Debug)]
struct Call {
    script: String,
    arguments: Vec<OsString>,
    /// Such as `-Dkey=value` before the class.
    jvm_options: Vec<String>,
}

impl Call {
    fn read(arguments: &[OsString]) -> Result<Self, String> {
        let (mut words, mut jvm_options, mut is_daemon) = (arguments.iter(), Vec::new(), false);
        let class = loop {
            match &*words.next().ok_or(USAGE)?.to_string_lossy() {
                "-daemon" => is_daemon = true,
                "-name" => _ = words.next(),
                "-loggc" => {}
                "--help" | "-h" => return Err(USAGE.to_owned()),
                option if option.starts_with('-') => jvm_options.push(option.to_owned()),
                class => break class.to_owned(),
            }
        };

        let other = OTHER_CLASSES.iter().find(|(known, _)| *known == class).map(|(_, script)| (*script).to_owned());
        let script = other.or_else(|| tool_of_class(&class).map(|tool| format!("kafka-{tool}"))).ok_or_else(|| {
            format!(
                "Error: Could not find or load main class {class}: Milena has no JVM, and runs only the classes of the tools \
                 that milena help lists. Run other classes from a Kafka distribution."
            )
        })?;
        if is_daemon && !script.ends_with("server-start") {
            return Err(format!(
                "-daemon is only for servers. To run {class} in the background, omit -daemon and use nohup"
            ));
        }

        let arguments = is_daemon.then(|| "-daemon".into()).into_iter().chain(words.cloned()).collect();
        Ok(Self { script, arguments, jvm_options })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<String, String> {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let call = Call::read(meant(&words).ok_or("another command")?)?;
        Ok(format!("{:?} {} {:?}", call.jvm_options, call.script, call.arguments))
    }

    #[test]
    fn a_class_becomes_its_script() {
        let topics = r#"["-Da=b"] kafka-topics ["-list"]"#;
        assert_eq!(read("bin/kafka-run-class.sh -Da=b kafka.admin.TopicCommand -list").unwrap(), topics);
        let server = r#"[] kafka-server-start ["-daemon", "a.properties"]"#;
        assert_eq!(read("milena run-class -daemon -name kafkaServer -loggc kafka.Kafka a.properties").unwrap(), server);
    }

    #[test]
    fn what_cannot_be_run_is_refused() {
        for (line, message) in [
            ("kafka-run-class kafka.tools.JmxTool", "Error: Could not find or load main class kafka.tools.JmxTool: "),
            ("kafka-run-class -daemon kafka.tools.ConsoleConsumer", "-daemon is only for servers"),
            ("milena help run-class", "USAGE: "),
            ("milena topics --topic run-class", "another command"),
        ] {
            assert!(read(line).unwrap_err().starts_with(message), "{line}");
        }
    }
}
