//! Options as Kafka's tools read them, which use the Java library joptsimple.
//!
//! `--topic a`, `--topic=a`, `-topic a` and, if no other option has that prefix, `--top a` are the same. An option that
//! needs a value always takes the next word. An option may be repeated where the tool reads all its values. Words that
//! belong to no option are kept, because some tools take a command from them.
//!
//! A few tools use argparse4j. There the last of several values counts, and `-i3` is `-i 3`.

mod usage;

use std::{fmt::Display, str::FromStr};

use crate::end::{End, Unknown};

/// One option of a tool.
#[derive(Debug, Clone, Copy)]
pub struct Opt {
    /// The long name, followed by the aliases.
    pub names: &'static [&'static str],
    value: Value,
    /// The text in `--help`.
    pub description: &'static str,
    may_be_abbreviated: bool,
}

impl Opt {
    /// Requires the whole name, so that the abbreviations of Kafka's options stay unique.
    pub(crate) const fn unabbreviated(self) -> Self {
        Self { may_be_abbreviated: false, ..self }
    }

    /// Whether the option always takes the next word.
    pub fn needs_value(&self) -> bool {
        matches!(self.value, Value::Required(_))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Value {
    None,
    /// Holds the name of the value in the usage text.
    Required(&'static str),
    /// Like `Required`, but the value may be omitted.
    Optional(&'static str),
}

/// An option without a value.
pub(crate) const fn flag(names: &'static [&'static str], description: &'static str) -> Opt {
    Opt { names, value: Value::None, description, may_be_abbreviated: true }
}

/// An option with a value.
pub(crate) const fn value(names: &'static [&'static str], what: &'static str, description: &'static str) -> Opt {
    Opt { names, value: Value::Required(what), description, may_be_abbreviated: true }
}

/// An option whose value may be left out.
pub(crate) const fn optional(names: &'static [&'static str], what: &'static str, description: &'static str) -> Opt {
    Opt { names, value: Value::Optional(what), description, may_be_abbreviated: true }
}

/// `--bootstrap-server`, which nearly every tool has.
pub(crate) const BOOTSTRAP_SERVER: Opt =
    value(&["bootstrap-server", "b"], "host:port,…", "Brokers to connect to; one reachable broker is enough.");
/// `--bootstrap-controller`
pub(crate) const BOOTSTRAP_CONTROLLER: Opt =
    value(&["bootstrap-controller", "C"], "host:port,…", "Controllers to connect to, instead of brokers.");
/// `--command-config`
pub(crate) const COMMAND_CONFIG: Opt =
    value(&["command-config", "c"], "file", "Properties file with client configs, such as request.timeout.ms.");
/// `--command-property`
pub(crate) const COMMAND_PROPERTY: Opt =
    value(&["command-property"], "key=value", "A client config; it overrides --command-config. May be repeated.");
/// `--new-consumer` of Kafka 0.9 to 1.1.
pub(crate) const NEW_CONSUMER: Opt = flag(&["new-consumer"], "Has no effect; accepted for old scripts.");

/// An alternative to `--bootstrap-server`, in every tool that has that option.
const ZOOKEEPER: Opt = value(&["zookeeper"], "host:port,…/chroot", "Find the brokers through this ZooKeeper ensemble.");
const HELP: Opt = flag(&["help", "h"], "Print this text.");
const VERSION: Opt = flag(&["version"], "Print the version of Kafka that this tool is compatible with.");

/// The options of a tool, followed by those that the parser adds.
pub(crate) fn with_common(known: &[Opt]) -> Vec<Opt> {
    let zookeeper = known.iter().any(|option| option.names[0] == "bootstrap-server").then_some(ZOOKEEPER);
    known.iter().copied().chain(zookeeper).chain([HELP, VERSION]).collect()
}

/// Options of tools before Kafka 4, and their replacements.
const OLD_NAMES: [(&str, &str); 2] = [("broker-list", "bootstrap-server"), ("whitelist", "include")];

/// The messages about a deprecated option. `OLD` and `NEW` are placeholders for the names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deprecation {
    /// Printed if the old name is used.
    pub(crate) notice: &'static str,
    /// The error if both names are used.
    pub(crate) conflict: &'static str,
}

impl Deprecation {
    /// The messages of most tools.
    pub(crate) const USUAL: Self = Self {
        notice: "Option --OLD has been deprecated and will be removed in a future version. Use --NEW instead.",
        conflict: "--OLD and --NEW cannot be specified together.",
    };
}

/// The Java library that reads the options of Kafka's tool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Library {
    Joptsimple,
    Argparse4j,
}

/// A parsed command line.
#[derive(Debug)]
pub(crate) struct Options {
    library: Library,
    known: Vec<Opt>,
    /// Options in their order: the index in `known`, and the value.
    found: Vec<(usize, Option<String>)>,
    /// The arguments that belong to no option.
    words: Vec<String>,
    /// Whether the value of `--bootstrap-server` came from `--zookeeper`.
    pub(crate) names_ensemble: bool,
}

impl Options {
    /// Parses the arguments of a tool. Without arguments, or with `--help`, the tool exits and prints `purpose` and all
    /// options.
    pub(crate) fn parse(purpose: &str, known: &[Opt], arguments: &[String]) -> Result<Self, End> {
        Self::parse_as(Library::Joptsimple, purpose, known, arguments)
    }

    /// As [`parse`](Self::parse), with the rules of either library.
    pub(crate) fn parse_as(library: Library, purpose: &str, known: &[Opt], arguments: &[String]) -> Result<Self, End> {
        let bootstrap_server = known.iter().position(|option| option.names[0] == "bootstrap-server");
        let known = with_common(known);
        let mut options = Self { library, known, found: Vec::new(), words: Vec::new(), names_ensemble: false };
        options.read(arguments)?;
        if arguments.is_empty() || options.has("help") {
            return Err(options.usage(purpose));
        }
        if options.has("version") {
            return Err(End::said(crate::KAFKA_VERSION));
        }
        if let Some(index) = bootstrap_server.filter(|_| !options.has("bootstrap-server"))
            && let Some(ensemble) = options.value("zookeeper")?.map(str::to_owned)
        {
            options.found.push((index, Some(ensemble)));
            options.names_ensemble = true;
        }
        Ok(options)
    }

    /// As [`parse`](Self::parse), for the tools that Kafka builds on argparse4j: their `--help` succeeds.
    pub(crate) fn parse_with_commands(purpose: &str, known: &[Opt], arguments: &[String]) -> Result<Self, End> {
        let is_help = arguments.iter().any(|word| word == "--help" || word == "-h");
        Self::parse_as(Library::Argparse4j, purpose, known, arguments)
            .map_err(|end| if is_help { End::said(end.stderr) } else { end })
    }

    fn read(&mut self, arguments: &[String]) -> Result<(), End> {
        let mut arguments = arguments.iter().peekable();
        while let Some(argument) = arguments.next() {
            if argument == "--" {
                self.words.extend(arguments.cloned());
                return Ok(());
            }
            let Some(option) = argument.strip_prefix('-').filter(|rest| !rest.is_empty()) else {
                self.words.push(argument.clone());
                continue;
            };
            let (name, given) = match option.trim_start_matches('-').split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (option.trim_start_matches('-'), None),
            };
            let found = self.find(name).map(|index| (index, given)).or_else(|| self.short_with_value(option));
            let (index, given) = found.ok_or_else(|| {
                End::failed(format!("{name} is not a recognized option")).about(Unknown::Option(name.to_owned()))
            })?;
            let value = match self.known[index].value {
                Value::None => None,
                Value::Optional(_) if given.is_some() => given.filter(|value| !value.is_empty()),
                _ if given.is_some() => given,
                Value::Required(_) => Some(arguments.next().cloned().ok_or_else(|| {
                    End::failed(format!("Option {} requires an argument", self.known[index].names[0]))
                })?),
                Value::Optional(_) => arguments.next_if(|next| !next.starts_with('-')).cloned(),
            };
            self.found.push((index, value));
        }
        Ok(())
    }

    /// Finds an option by its name, its old name, or a unique prefix.
    fn find(&self, name: &str) -> Option<usize> {
        let exactly = |name: &str| self.known.iter().position(|option| option.names.contains(&name));
        let old = || OLD_NAMES.iter().find(|(old, _)| *old == name).and_then(|(_, new)| exactly(new));
        exactly(name).or_else(old).or_else(|| {
            let begins = |option: &Opt| option.may_be_abbreviated && option.names[0].starts_with(name);
            let mut candidates = (0..self.known.len()).filter(|index| !name.is_empty() && begins(&self.known[*index]));
            candidates.next().filter(|_| candidates.next().is_none())
        })
    }

    /// The option of one letter that `word` begins with, and the rest of the word as its value.
    fn short_with_value(&self, word: &str) -> Option<(usize, Option<String>)> {
        let (letter, value) = word.split_at_checked(1).filter(|_| self.library == Library::Argparse4j)?;
        let index = self.known.iter().position(|it| it.value != Value::None && it.names.contains(&letter))?;
        Some((index, Some(value.to_owned())))
    }

    fn values_of(&self, name: &str) -> impl Iterator<Item = Option<&str>> {
        let index = self.known.iter().position(|option| option.names[0] == name);
        debug_assert!(index.is_some(), "the tool has no option {name}");
        self.found.iter().filter(move |(found, _)| Some(*found) == index).map(|(_, value)| value.as_deref())
    }

    /// Treats the option `old` as `new` from now on. Returns the notice to print if `old` was given.
    pub(crate) fn rename(&mut self, old: &str, new: &str, words: Deprecation) -> Result<Option<String>, End> {
        let fill = |text: &str| text.replace("OLD", old).replace("NEW", new);
        if self.has(old) && self.has(new) {
            return Err(self.usage(fill(words.conflict)));
        }
        let notice = self.has(old).then(|| fill(words.notice));
        let (old, new) = self.find(old).zip(self.find(new)).expect("the tool has both options");
        self.found.iter_mut().filter(|(index, _)| *index == old).for_each(|(index, _)| *index = new);
        Ok(notice)
    }

    /// Requires exactly one of two options.
    pub(crate) fn requires_either(&self, one: &str, other: &str) -> Result<(), End> {
        let message = format!("Exactly one of the following arguments is required: [{one}], [{other}]");
        if self.has(one) == self.has(other) { Err(self.usage(message)) } else { Ok(()) }
    }

    /// Whether the option was given.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.values_of(name).next().is_some()
    }

    /// All values of an option.
    pub(crate) fn values(&self, name: &str) -> Vec<&str> {
        self.values_of(name).flatten().collect()
    }

    /// The values of several options, in the order of the command line.
    pub(crate) fn in_order(&self, names: &[&str]) -> Vec<Option<&str>> {
        let found = self.found.iter().filter(|(index, _)| names.contains(&self.known[*index].names[0]));
        found.map(|(_, value)| value.as_deref()).collect()
    }

    /// The value of an option that may be given only once.
    pub(crate) fn value(&self, name: &str) -> Result<Option<&str>, End> {
        match self.values(name)[..] {
            [] => Ok(None),
            [value] => Ok(Some(value)),
            [.., last] if self.library == Library::Argparse4j => Ok(Some(last)),
            _ => Err(End::failed(format!("Found multiple arguments for option {name}, but you asked for only one"))),
        }
    }

    /// Parses the value of an option, for example as a number.
    pub(crate) fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>, End> {
        let wrong = |text| End::failed(format!("Cannot parse argument '{text}' of option {name}"));
        self.value(name)?.map(|text| text.parse().map_err(|_| wrong(text))).transpose()
    }

    /// The value of an option that must be given.
    pub(crate) fn required(&self, name: &str) -> Result<&str, End> {
        self.value(name)?.ok_or_else(|| self.usage(format!("Missing required argument \"[{name}]\"")))
    }

    /// Refuses `used` together with one of `others`.
    pub(crate) fn excludes(&self, used: &str, others: &[&str]) -> Result<(), End> {
        match others.iter().find(|other| self.has(used) && self.has(other)) {
            Some(other) => Err(self.usage(format!("Option \"[{used}]\" can't be used with option \"[{other}]\""))),
            None => Ok(()),
        }
    }

    /// Returns which of these options was given; `None` unless exactly one was.
    pub(crate) fn only_one_of<'a>(&self, names: &[&'a str]) -> Option<&'a str> {
        let mut given = names.iter().filter(|name| self.has(name));
        given.next().filter(|_| given.next().is_none()).copied()
    }

    /// The arguments that belong to no option.
    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        self.words.iter().map(String::as_str)
    }

    /// Refuses an argument that belongs to no option. Kafka's tools ignore it, so only Milena's own tools call this.
    pub(crate) fn refuse_words(&self) -> Result<(), End> {
        match self.words.first() {
            Some(word) => Err(self.usage(format!("'{word}' does not belong to any option."))),
            None => Ok(()),
        }
    }

    /// The command of a tool that has several.
    pub(crate) fn command(&self, commands: &[&str]) -> Result<&str, End> {
        let list = commands.join(", ");
        match &self.words[..] {
            [] => Err(self.usage(format!("One of these commands is required: {list}"))),
            [word] if commands.contains(&&**word) => Ok(word),
            [word] => Err(self.usage(format!("{word} is not a command: choose from {list}"))),
            [_, word, ..] => Err(self.usage(format!("unrecognized arguments: '{word}'"))),
        }
    }

    /// Ends the tool with a message and the list of its options.
    pub(crate) fn usage(&self, message: impl Display) -> End {
        End::failed(format!("{message}\n{}", usage::table(&self.known)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [Opt; 6] = [
        BOOTSTRAP_SERVER,
        flag(&["list"], "List."),
        value(&["topic"], "topic", "A topic."),
        value(&["topic-id"], "id", "An id."),
        value(&["partitions"], "number", "How many."),
        optional(&["state"], "state", "States."),
    ];

    fn parse(line: &str) -> Result<Options, End> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        Options::parse("This tool is a test.", &KNOWN, &words)
    }

    #[track_caller]
    fn refuses(line: &str, message: &str) {
        assert_eq!(parse(line).unwrap_err().stderr.lines().next(), Some(message), "{line}");
    }

    #[test]
    fn an_option_can_be_written_in_four_ways() {
        for line in ["--topic a", "--topic=a", "-topic a", "-topic=a", "--partitions 3 --topic a"] {
            assert_eq!(parse(line).unwrap().value("topic").unwrap(), Some("a"), "{line}");
        }
        assert_eq!(parse("--part 3").unwrap().parsed::<i32>("partitions").unwrap(), Some(3));
        assert_eq!(parse("--broker-list a:1").unwrap().value("bootstrap-server").unwrap(), Some("a:1"));
    }

    #[test]
    fn an_ensemble_stands_in_for_brokers_that_are_not_named() {
        for (line, expected) in
            [("--zookeeper z/k", ("z/k", true)), ("--zookeeper z --bootstrap-server a:1", ("a:1", false))]
        {
            let options = parse(line).unwrap();
            assert_eq!((options.required("bootstrap-server").unwrap(), options.names_ensemble), expected);
        }
    }

    #[test]
    fn a_value_may_look_like_an_option() {
        assert_eq!(parse("--topic --list").unwrap().value("topic").unwrap(), Some("--list"));
        let options = parse("--state --list").unwrap();
        assert!(options.has("state") && options.has("list"));
        assert_eq!(parse("--state stable").unwrap().values("state"), ["stable"]);
    }

    /// `--topic=$UNSET` must not take the next option as its value.
    #[test]
    fn nothing_after_an_equal_sign_is_an_empty_value() {
        let options = parse("--topic= --list --state= a").unwrap();
        assert_eq!((options.values("topic"), options.has("list"), options.values("state")), (vec![""], true, vec![]));
    }

    #[test]
    fn errors_are_those_of_kafka() {
        refuses("--foo", "foo is not a recognized option");
        refuses("--t a", "t is not a recognized option");
        refuses("--topic", "Option topic requires an argument");
        let message = |options: Result<Options, End>, read: fn(&Options) -> Option<End>| {
            read(&options.unwrap()).unwrap().stderr.lines().next().unwrap().to_owned()
        };
        assert_eq!(
            message(parse("--topic a --topic b"), |options| options.value("topic").err()),
            "Found multiple arguments for option topic, but you asked for only one"
        );
        assert_eq!(
            message(parse("--partitions x"), |options| options.parsed::<i32>("partitions").err()),
            "Cannot parse argument 'x' of option partitions"
        );
        assert_eq!(
            message(parse("--list"), |options| options.required("topic").err()),
            "Missing required argument \"[topic]\""
        );
        assert_eq!(
            message(parse("--list --topic a"), |options| options.excludes("list", &["topic"]).err()),
            "Option \"[list]\" can't be used with option \"[topic]\""
        );
    }

    #[test]
    fn help_and_version_end_the_tool() {
        refuses("--help --foo", "foo is not a recognized option");
        refuses("--list --help", "This tool is a test.");
        assert_eq!(parse("--version").unwrap_err().exit_code, 0);
    }

    #[test]
    fn argparse4j_takes_the_last_value_and_one_that_touches_its_letter() {
        let words = ["-b", "a:1", "-bb:2"].map(str::to_owned);
        let options = Options::parse_with_commands("", &KNOWN, &words).unwrap();
        assert_eq!(options.value("bootstrap-server"), Ok(Some("b:2")));
        refuses("-bb:2", "bb:2 is not a recognized option");
    }
}
