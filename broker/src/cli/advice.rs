//! Answers to command lines that miss what a broker takes, as people type them at first.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::config::of_option;

use super::property;

/// Words that are a command and no file.
const COMMANDS: [&str; 7] = ["storage", "check", "health", "docker", "stop", "version", "help"];

/// One line for an argument that a start does not take; `None` where clap's own answer is as good.
pub(super) fn on(error: &clap::Error, arguments: &[OsString]) -> Option<String> {
    // A second file is for clap a command that stands in the wrong place.
    let unexpected = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        ErrorKind::ArgumentConflict => error.get(ContextKind::InvalidSubcommand),
        _ => None,
    };
    let Some(ContextValue::String(unexpected)) = unexpected else { return None };
    let arguments: Vec<&str> = arguments.iter().skip(1).filter_map(|argument| argument.to_str()).collect();
    if COMMANDS.contains(arguments.first()?) || COMMANDS.contains(&unexpected.as_str()) {
        return None;
    }
    unexpected_argument(unexpected, &arguments)
}

/// One line for a file that does not exist and has no name of a file.
pub(super) fn on_missing_file(name: &str) -> Option<String> {
    if property(name).is_ok() {
        Some(format!("{name} is no file: write --override {name}"))
    } else if !name.contains(['.', '/']) {
        Some(format!(
            "{name} is neither a command nor a file: milena with or without a file starts a broker, and milena help lists \
             the commands"
        ))
    } else {
        None
    }
}

fn unexpected_argument(unexpected: &str, arguments: &[&str]) -> Option<String> {
    if !unexpected.starts_with('-') {
        return Some(if property(unexpected).is_ok() {
            format!("{unexpected} is no file: write --override {unexpected}")
        } else {
            format!(
                "a broker reads one file, and {unexpected} is the second one: start one broker for each file, or add \
                 single values with --override key=value"
            )
        });
    }
    let option = unexpected.split('=').next().unwrap_or(unexpected);
    let written = arguments.iter().position(|argument| argument.split('=').next() == Some(option))?;
    let value = match arguments[written].split_once('=') {
        Some((_, value)) => value,
        None => arguments.get(written + 1).filter(|next| !next.starts_with('-')).copied().unwrap_or("<value>"),
    };
    let file = arguments.iter().find(|argument| argument.ends_with(".properties"));
    match (option.trim_start_matches('-'), file) {
        // An override would have to repeat the file's other listeners.
        ("port" | "host", Some(file)) => Some(format!("{option} is no option: change listeners in {file}")),
        ("port", None) => {
            Some(format!("{option} is no option: write --override listeners=PLAINTEXT://localhost:{value}"))
        }
        ("host", None) => Some(format!("{option} is no option: write --override listeners=PLAINTEXT://{value}:9092")),
        ("config" | "config-file" | "properties" | "file" | "c" | "f", _) => {
            Some(format!("{option} is no option: name the file alone, as in milena {value}"))
        }
        _ => of_option(option).map(|key| format!("{option} is no option: write --override {key}={value}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(unexpected: &str, line: &str, expected: Option<&str>) {
        let arguments: Vec<&str> = line.split(' ').collect();
        assert_eq!(unexpected_argument(unexpected, &arguments).as_deref(), expected, "{line}");
    }

    #[test]
    fn a_key_as_an_option_becomes_an_override() {
        let port = Some("--port is no option: write --override listeners=PLAINTEXT://localhost:9092");
        check("--port", "--port 9092", port);
        check("--port", "--port=9092", port);
        check("--port", "a.properties --port 9092", Some("--port is no option: change listeners in a.properties"));
        let dirs = Some("--log-dirs is no option: write --override log.dirs=/data");
        check("--log-dirs", "--log-dirs /data", dirs);
        check("--log-dirs", "--log-dirs=/data", dirs);
        check(
            "--num.partition",
            "--num.partition",
            Some("--num.partition is no option: write --override num.partitions=<value>"),
        );
        check("--config", "--config a", Some("--config is no option: name the file alone, as in milena a"));
        check("--nonsense", "--nonsense", None);
    }

    #[test]
    fn a_missing_file_may_be_something_else() {
        for (name, expected) in [
            ("node.id=2", Some("node.id=2 is no file: ")),
            ("start", Some("start is neither a command nor a file: ")),
            ("server.properties", None),
            ("config/server", None),
        ] {
            let answer = on_missing_file(name);
            assert_eq!(answer.is_some(), expected.is_some(), "{name}");
            assert!(answer.unwrap_or_default().starts_with(expected.unwrap_or_default()), "{name}");
        }
    }

    #[test]
    fn a_second_file_and_a_bare_property_are_told_apart() {
        check("node.id=2", "a node.id=2", Some("node.id=2 is no file: write --override node.id=2"));
        let answer = unexpected_argument("b", &["a", "b"]).unwrap();
        assert!(answer.starts_with("a broker reads one file, and b is the second one: "), "{answer}");
    }
}
