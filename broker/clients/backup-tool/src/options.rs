//! The options that several commands share, and their values.

use std::collections::BTreeMap;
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

#[derive(Debug, Args)]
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

    /// The same options, for a command that the user is advised to run.
    pub(crate) fn as_arguments(&self) -> String {
        let file = self.command_config.as_ref().map(|file| format!(" --command-config {}", quoted(file)));
        format!("--bootstrap-server {}{}", quoted(Path::new(&self.bootstrap_server)), file.unwrap_or_default())
    }
}

/// A word for a shell.
fn quoted(word: &Path) -> String {
    let word = word.to_string_lossy();
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:,".contains(&byte));
    if is_plain { word.into_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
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
    fn a_printed_time_selects_its_own_point() {
        assert_eq!(time(&crate::output::time(1_799_000_000_120)), Ok(1_799_000_000_120));
        assert_eq!(time("1970-01-01T01:01+01:00"), Ok(60_000));
        assert!(time("2027-01-04T09:30").is_ok() && time("yesterday").is_err());
    }
}
