//! `milena completions`: TAB completes commands and options in bash, zsh and fish.
//!
//! The scripts contain no names. They run `milena complete -- WORDS`, and complete a file name if it prints nothing.
//! An installed script therefore stays correct after an upgrade.

use std::{ffi::OsString, process::ExitCode};

use clap::{Arg, ValueEnum, builder::StyledStr};

use super::{
    normalized, say,
    syntax::{self, Next, Position},
};

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Shell {
    Bash,
    Zsh,
    Fish,
}

pub(super) fn print_script(shell: Shell) -> ExitCode {
    let script = match shell {
        Shell::Bash => include_str!("completions/bash.sh"),
        Shell::Zsh => include_str!("completions/milena.zsh"),
        Shell::Fish => include_str!("completions/milena.fish"),
    };
    say(script.trim_end());
    ExitCode::SUCCESS
}

/// Prints a line for each completion of the last word: the whole word, a tab, and a description.
pub(super) fn print_candidates(words: &[OsString]) -> ExitCode {
    if let Some((begun, before)) = words.split_last() {
        let before = normalized(["milena".into()].into_iter().chain(before.iter().cloned()));
        let before: Vec<&str> = before[1..].iter().map(|word| word.to_str().unwrap_or_default()).collect();
        for (word, description) in candidates(&before, &begun.to_string_lossy()) {
            say(&format!("{word}\t{description}"));
        }
    }
    ExitCode::SUCCESS
}

/// The words that begin with `begun` and may follow `before`, each with its description.
fn candidates(before: &[&str], begun: &str) -> Vec<(String, String)> {
    let root = syntax::with_tools();
    let position = Position::after(&root, before);
    let text = |help: Option<&StyledStr>| help.map(ToString::to_string).unwrap_or_default();
    let values = |argument: &Arg| {
        argument.get_possible_values().into_iter().map(|value| (value.get_name().to_owned(), text(value.get_help())))
    };
    let options = position.options().map(|(name, option)| (format!("--{name}"), text(option.get_help())));
    let commands = position.commands().map(|command| (command.get_name().to_owned(), text(command.get_about())));
    let argument = position.command.get_positionals().find(|argument| !argument.is_last_set());

    let mut all: Vec<_> = match (position.next, argument) {
        (Next::Foreign, _) => Vec::new(),
        (Next::Value(option), _) => values(option).collect(),
        _ if begun.starts_with('-') => options.collect(),
        (Next::Any, _) if position.command.has_subcommands() => commands.collect(),
        (_, Some(argument)) => values(argument).collect(),
        (_, None) => options.collect(),
    };
    all.retain(|(word, _)| word.starts_with(begun));
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_is_completed_by_its_position() {
        for (line, expected) in [
            ("doct", "doctor"),
            ("help top", "topics"),
            ("topics --del", "--delete --delete-config"),
            ("kafka-topics.sh --list --js", "--json"),
            ("broker-api-versions ", "--bootstrap-server --command-config --help --version --zookeeper"),
            ("backup --store list l", "list"),
            ("backup list --", "--help --json --store --topics"),
            ("features -b describe d", "describe disable downgrade"),
            ("cluster --po", "--port"),
            ("cluster cluster-id --boot", "--bootstrap-controller --bootstrap-server"),
            ("completions ", "bash fish zsh"),
            ("a.properties --over", "--override"),
            // The shell completes a file name in these places.
            ("serv", ""),
            ("a.properties ", ""),
            ("check ", ""),
            ("storage format -c ", ""),
            ("topics --command-c ", ""),
            ("topics --command-config=", ""),
            ("dev -- pytest --", ""),
            // Hidden commands and options.
            ("zoo", ""),
            ("--launch", ""),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let (begun, before) = words.split_last().unwrap();
            let found: Vec<String> = candidates(before, begun).into_iter().map(|(word, _)| word).collect();
            assert_eq!(found.join(" "), expected, "{line}");
        }
    }
}
