//! Advice for common mistakes in the command line.

use std::{ffi::OsString, path::Path};

use clap::{
    CommandFactory as _,
    error::{ContextKind, ContextValue, ErrorKind},
};
use milena_config::of_option;

use super::{Cli, property, spelling, syntax};

/// Words that users try as commands, and the commands that they mean.
const SYNONYMS: [(&str, &str); 5] = [
    ("consume", "console-consumer"),
    ("consumer", "console-consumer"),
    ("produce", "console-producer"),
    ("producer", "console-producer"),
    ("status", "doctor"),
];

/// Returns one line of advice for an invalid argument, or `None` if clap's own message is as good.
pub(super) fn on(error: &clap::Error, arguments: &[OsString]) -> Option<String> {
    let cli = Cli::command();
    let is_command = |word: &str| word == "help" || cli.find_subcommand(word).is_some();
    let arguments: Vec<&str> = arguments.iter().skip(1).filter_map(|argument| argument.to_str()).collect();
    let first = *arguments.first()?;
    if let (Some(ContextValue::String(word)), "dev") = (error.get(ContextKind::InvalidArg), first)
        && error.kind() == ErrorKind::UnknownArgument
        && !word.starts_with('-')
    {
        return Some(format!("{word} is not an option: to run it as a command, write milena dev -- {word}"));
    }
    if is_command(first) {
        return None;
    }
    if !first.starts_with('-') && !Path::new(first).exists() && !similar(first).is_empty() {
        return on_missing_file(first);
    }

    // Clap reports a second file as a misplaced subcommand.
    let unexpected = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        ErrorKind::ArgumentConflict => error.get(ContextKind::InvalidSubcommand),
        _ => None,
    };
    let Some(ContextValue::String(unexpected)) = unexpected else { return None };
    if is_command(unexpected) {
        return None;
    }
    unexpected_argument(unexpected, &arguments)
}

/// Returns a line to print after clap's message, if an unknown option or subcommand resembles a known one.
pub(super) fn on_misspelling(error: &clap::Error, arguments: &[OsString]) -> Option<String> {
    let unknown = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        _ => None,
    };
    let Some(ContextValue::String(unknown)) = unknown else { return None };

    let words: Vec<&str> = arguments.iter().skip(1).filter_map(|argument| argument.to_str()).collect();
    let root = syntax::with_tools();
    let position = syntax::Position::after(&root, &words);
    match unknown.strip_prefix("--") {
        Some(option) => spelling::question("--", option, position.options().map(|(name, _)| name)),
        None => spelling::question("", unknown, position.commands().map(clap::Command::get_name)),
    }
}

/// Returns one line of advice for a missing file whose name does not look like a file name.
pub(super) fn on_missing_file(name: &str) -> Option<String> {
    let similar = similar(name);
    if property(name).is_ok() {
        Some(format!("{name} is not a file: use --override {name}"))
    } else if !similar.is_empty() {
        Some(format!("{name} is neither a command nor a file: did you mean milena {}?", similar.join(" or milena ")))
    } else if !name.contains(['.', '/']) {
        Some(format!(
            "{name} is neither a command nor a file: run milena with or without a file to start a broker, or milena \
             help to list the commands"
        ))
    } else {
        None
    }
}

/// The commands and tools that `word` may mean.
fn similar(word: &str) -> Vec<String> {
    let word = word.trim_start_matches("kafka-").trim_end_matches(".sh").to_ascii_lowercase();
    if let Some((_, command)) = SYNONYMS.iter().find(|(synonym, _)| *synonym == word) {
        return vec![(*command).to_owned()];
    }
    let root = syntax::with_tools();
    let names = syntax::Position::after(&root, &[]).commands().map(clap::Command::get_name);
    spelling::similar(&word, names).into_iter().map(str::to_owned).collect()
}

fn unexpected_argument(unexpected: &str, arguments: &[&str]) -> Option<String> {
    if !unexpected.starts_with('-') {
        return Some(if property(unexpected).is_ok() {
            format!("{unexpected} is not a file: use --override {unexpected}")
        } else {
            format!(
                "a broker reads only one file, and {unexpected} is a second file: start one broker for each file, or \
                 set single values with --override key=value"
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
        ("port" | "host", Some(file)) => Some(format!("{option} is not an option: change listeners in {file}")),
        ("port", None) => {
            Some(format!("{option} is not an option: use --override listeners=PLAINTEXT://localhost:{value}"))
        }
        ("host", None) => Some(format!("{option} is not an option: use --override listeners=PLAINTEXT://{value}:9092")),
        ("config" | "config-file" | "properties" | "file" | "c" | "f", _) => {
            Some(format!("{option} is not an option: pass the file as an argument, as in milena {value}"))
        }
        _ => of_option(option).map(|key| format!("{option} is not an option: use --override {key}={value}")),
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
        let port = Some("--port is not an option: use --override listeners=PLAINTEXT://localhost:9092");
        check("--port", "--port 9092", port);
        check("--port", "--port=9092", port);
        check("--port", "a.properties --port 9092", Some("--port is not an option: change listeners in a.properties"));
        let dirs = Some("--log-dirs is not an option: use --override log.dirs=/data");
        check("--log-dirs", "--log-dirs /data", dirs);
        check("--log-dirs", "--log-dirs=/data", dirs);
        check(
            "--num.partition",
            "--num.partition",
            Some("--num.partition is not an option: use --override num.partitions=<value>"),
        );
        check(
            "--config",
            "--config a",
            Some("--config is not an option: pass the file as an argument, as in milena a"),
        );
        check("--nonsense", "--nonsense", None);
    }

    #[test]
    fn a_missing_file_may_be_something_else() {
        for (name, expected) in [
            ("node.id=2", Some("node.id=2 is not a file: ")),
            ("start", Some("start is neither a command nor a file: ")),
            ("topic", Some("topic is neither a command nor a file: did you mean milena topics?")),
            ("kafka-topic.sh", Some("kafka-topic.sh is neither a command nor a file: did you mean milena topics?")),
            ("stroage", Some("stroage is neither a command nor a file: did you mean milena storage?")),
            ("perf", Some("perf is neither a command nor a file: did you mean milena consumer-perf-test or ")),
            ("server.properties", None),
            ("config/server", None),
        ] {
            let advice = on_missing_file(name);
            assert_eq!(advice.is_some(), expected.is_some(), "{name}");
            assert!(advice.unwrap_or_default().starts_with(expected.unwrap_or_default()), "{name}");
        }
    }

    #[test]
    fn a_second_file_and_a_bare_property_are_told_apart() {
        check("node.id=2", "a node.id=2", Some("node.id=2 is not a file: use --override node.id=2"));
        let advice = unexpected_argument("b", &["a", "b"]).unwrap();
        assert!(advice.starts_with("a broker reads only one file, and b is a second file: "), "{advice}");
    }
}
