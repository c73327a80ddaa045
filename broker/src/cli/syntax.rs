//! The commands and options of the whole binary as one tree, for completions and suggestions.
//!
//! The tree comes from the tables that the parsers use. It parses nothing itself.

use clap::{Arg, ArgAction, Command, CommandFactory as _};
use milena_tools::{Opt, TOOLS, commands_of, options_of, tool_named};

use super::{Cli, run_class};

/// Milena's commands, and Kafka's tools as further subcommands.
pub(super) fn with_tools() -> Command {
    let run_class = Command::new(run_class::NAME).about(run_class::PURPOSE).arg(Arg::new("class"));
    let mut root = with_help(Cli::command()).subcommand(run_class);
    for (name, purpose) in TOOLS {
        let options: Vec<Arg> = options_of(name).iter().map(argument).collect();
        let commands = commands_of(name).iter().map(|command| Command::new(command).args(&options));
        root = if root.find_subcommand(name).is_some() {
            // `milena cluster` is Kafka's tool only with one of its commands.
            root.mut_subcommand(name, |own| own.subcommands(commands))
        } else {
            root.subcommand(Command::new(name).about(purpose).args(&options).subcommands(commands))
        };
    }
    root
}

/// Adds the options that clap adds only when it parses.
fn with_help(command: Command) -> Command {
    let flag = |name, help| Arg::new(name).long(name).help(help).action(ArgAction::SetTrue);
    let version = command.get_version().map(|_| flag("version", "Print version"));
    command.arg(flag("help", "Print help")).args(version).mut_subcommands(with_help)
}

fn argument(option: &Opt) -> Arg {
    let (letters, names): (Vec<&str>, Vec<&str>) = option.names.iter().partition(|name| name.len() == 1);
    let action = if option.needs_value() { ArgAction::Set } else { ArgAction::SetTrue };
    let argument = Arg::new(names[0]).long(names[0]).visible_aliases(&names[1..]).help(option.description);
    argument.short(letters.first().and_then(|letter| letter.chars().next())).action(action)
}

/// The place in the tree that the beginning of a command line leads to.
pub(super) struct Position<'a> {
    pub(super) command: &'a Command,
    /// The command's own options, and the global options of the commands above it.
    options: Vec<&'a Arg>,
    pub(super) next: Next<'a>,
}

/// What the next word can be.
#[derive(Clone, Copy)]
pub(super) enum Next<'a> {
    /// A subcommand, an option or an argument.
    Any,
    /// An option or an argument.
    NoCommand,
    /// The value of this option.
    Value(&'a Arg),
    /// A word after `--`.
    Foreign,
}

impl<'a> Position<'a> {
    /// Follows the words after the program's name, and skips those that it does not know.
    pub(super) fn after(root: &'a Command, words: &[&str]) -> Self {
        let mut position = Self { command: root, options: root.get_arguments().collect(), next: Next::Any };
        for word in words {
            position.advance(word);
        }
        position
    }

    fn advance(&mut self, word: &str) {
        let after_argument =
            if self.command.is_args_conflicts_with_subcommands_set() { Next::NoCommand } else { Next::Any };
        self.next = match (self.next, self.command.find_subcommand(tool_named(word).unwrap_or(word))) {
            (Next::Foreign, _) => Next::Foreign,
            (Next::Value(_), _) => after_argument,
            _ if word == "--" => Next::Foreign,
            (Next::Any, _) if word == "help" => Next::Any,
            (Next::Any, Some(command)) => {
                self.command = command;
                self.options.retain(|option| option.is_global_set());
                self.options.extend(command.get_arguments());
                Next::Any
            }
            _ => self
                .option(word)
                .filter(|option| option.get_action().takes_values())
                .map_or(after_argument, Next::Value),
        };
    }

    /// Finds an option by its letter, its name or an abbreviation.
    fn option(&self, word: &str) -> Option<&'a Arg> {
        let name = word.strip_prefix('-')?.trim_start_matches('-');
        let by_letter =
            self.options.iter().copied().find(|it| it.get_short().is_some_and(|it| word == format!("-{it}")));
        let by_name = self.options().filter(|(long, _)| long.starts_with(name)).min_by_key(|(long, _)| long.len());
        by_letter.or(by_name.map(|(_, option)| option))
    }

    /// The long names of the options that the help shows.
    pub(super) fn options(&self) -> impl Iterator<Item = (&'a str, &'a Arg)> {
        self.options
            .iter()
            .filter(|option| !option.is_hide_set())
            .flat_map(|option| option.get_long_and_visible_aliases().into_iter().flatten().map(|name| (name, *option)))
    }

    /// The subcommands that the help shows.
    pub(super) fn commands(&self) -> impl Iterator<Item = &'a Command> + use<'a> {
        self.command.get_subcommands().filter(|command| !command.is_hide_set())
    }
}
