//! The options that several commands share, and their values.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jiff::{civil::DateTime, tz::TimeZone};
use milena_client::{Client, Servers, Settings, addresses, pattern::Pattern};
use milena_mirror::patterns::check_meant_for_topics;
use milena_protocol::Timestamp;

use crate::error::Error;
use crate::output::warn;

const UNITS_MS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("w", 604_800_000)];

/// Parses a properties file.
pub type ReadProperties = fn(&[u8]) -> Result<BTreeMap<String, String>, String>;

#[derive(Debug, Clone, Args)]
pub(crate) struct Cluster {
    /// Brokers of the cluster
    #[arg(long, value_name = "host:port,…")]
    bootstrap_server: String,
    /// A client's properties file with security.protocol, ssl.* and sasl.*
    #[arg(long, value_name = "file")]
    command_config: Option<PathBuf>,
}

impl Cluster {
    pub(crate) fn client(&self, read: ReadProperties) -> Result<Client, Error> {
        let file = self.command_config.as_deref();
        let mut keys = file.map(|file| properties(file, read)).transpose()?.unwrap_or_default();
        keys.entry("client.id".to_owned()).or_insert_with(|| "milena-backup".to_owned());
        let retries = |cause: &str| warn(format_args!("{}. Trying again.", cause.trim_end_matches('.')));
        Ok(Client::new(Settings::read(&keys)?, addresses(&self.bootstrap_server)?, Servers::Brokers, retries))
    }
}

/// A command that the user is advised to run. It is printed alone on a line, and can be pasted into a shell.
#[derive(Debug, Clone)]
#[must_use]
pub(crate) struct CommandLine(String);

impl CommandLine {
    /// A command of `milena backup`, such as `list`.
    pub(crate) fn backup(store: &Path, command: &str) -> Self {
        Self("milena backup".to_owned()).option("--store", store.display()).flag(command)
    }

    /// Another tool, such as `topics`.
    pub(crate) fn tool(tool: &str, cluster: &Cluster) -> Self {
        Self(format!("milena {tool}")).cluster(cluster)
    }

    pub(crate) fn cluster(self, cluster: &Cluster) -> Self {
        self.option("--bootstrap-server", &cluster.bootstrap_server)
            .optional("--command-config", cluster.command_config.as_deref().map(Path::display))
    }

    pub(crate) fn flag(self, name: &str) -> Self {
        Self(format!("{} {name}", self.0))
    }

    pub(crate) fn option(self, name: &str, value: impl Display) -> Self {
        let value = value.to_string();
        // A separate word with a dash would be read as an option.
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        Self(format!("{} {name}{separator}{}", self.0, quoted(&value)))
    }

    pub(crate) fn optional(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.option(name, value),
            None => self,
        }
    }

    /// An option with commas between its values. It is left out if there are none.
    pub(crate) fn list(self, name: &str, values: &[String]) -> Self {
        if values.is_empty() { self } else { self.option(name, values.join(",")) }
    }
}

impl Display for CommandLine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "  {}", self.0)
    }
}

/// A word for a shell.
fn quoted(word: &str) -> String {
    let is_plain = word.starts_with(|it| it != '=')
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:,=".contains(&byte));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// A regular expression that matches only this topic name.
pub(crate) fn exactly(topic: &str) -> String {
    topic.replace('.', r"\.")
}

pub(crate) fn properties(file: &Path, read: ReadProperties) -> Result<BTreeMap<String, String>, Error> {
    let keys = fs::read(file).map_err(|error| error.to_string()).and_then(|bytes| read(&bytes));
    keys.map_err(|error| Error::refused(format_args!("{}: {error}", file.display())))
}

/// Compiles Java's regular expressions.
pub(crate) fn patterns(texts: &[String]) -> Result<Vec<Pattern>, Error> {
    texts.iter().try_for_each(|text| check_meant_for_topics(text)).map_err(Error::refused)?;
    let patterns = texts.iter().map(|text| Pattern::new(text.trim())).collect::<Result<_, _>>();
    patterns.map_err(|error| Error::from(error).and("Topics are regular expressions, in which .* matches any text."))
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let unit_ms = UNITS_MS.iter().find(|(name, _)| *name == unit).map(|(_, unit_ms)| *unit_ms);
    let milliseconds = number.parse::<u32>().ok().zip(unit_ms).map(|(number, unit_ms)| u64::from(number) * unit_ms);
    milliseconds.map(Duration::from_millis).ok_or_else(|| "expected a number with ms, s, m, h, d or w, as in 5m".into())
}

/// Parses a time. Without an offset it is this machine's local time, as for Kafka's tools.
pub(crate) fn time(text: &str) -> Result<Timestamp, String> {
    let local = || Some(text.parse::<DateTime>().ok()?.to_zoned(TimeZone::system()).ok()?.timestamp());
    let time = text.parse::<jiff::Timestamp>().ok().or_else(local);
    time.map(jiff::Timestamp::as_millisecond)
        .ok_or_else(|| "expected a time such as 2027-01-04T09:30 (local) or 2027-01-04T09:30:15Z".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_its_unit() {
        assert_eq!(duration("14d"), Ok(Duration::from_hours(14 * 24)));
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert!(["14", "d", "-1d", "1.5h", "99999999999w"].iter().all(|text| duration(text).is_err()));
    }

    #[test]
    fn a_shell_passes_the_values_of_an_advised_command_unchanged() {
        let line = CommandLine::backup(Path::new("my store"), "restore")
            .list("--topics", &[exactly("a.b"), "c.*".to_owned()])
            .list("--exclude-topics", &[])
            .option("--groups", "it's $HOME")
            .option("--as", "-a");
        let words = r"--store 'my store' restore --topics 'a\.b,c.*' --groups 'it'\''s $HOME' --as=-a";
        assert_eq!(line.to_string(), format!("  milena backup {words}"));
    }

    #[test]
    fn a_printed_time_selects_its_own_point() {
        assert_eq!(time(&crate::output::time(1_799_000_000_120)), Ok(1_799_000_000_120));
        assert_eq!(time("1970-01-01T01:01+01:00"), Ok(60_000));
        assert!(time("2027-01-04T09:30").is_ok() && time("yesterday").is_err());
    }
}
