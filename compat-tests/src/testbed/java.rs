//! A producer and a consumer of Kafka's own client, in a JVM beside the clients of librdkafka.

use tempfile::TempDir;

use super::{
    PARTITIONS,
    records::{Consumed, Produced, TOPIC},
};
use crate::{Outcome, checker::Record, cluster::Tools, daemon::Daemon, java};

/// `compat-tests/java/FaultsClient.java`, running.
pub(crate) struct JavaClient {
    daemon: Daemon,
    names: Vec<usize>,
    _classes: TempDir,
}

impl JavaClient {
    /// Starts it; it gives its records these names, one for each partition.
    pub(crate) fn start(tools: &Tools, bootstrap: &str, seed: u32, names: Vec<usize>) -> Outcome<Self> {
        let mut arguments = vec![bootstrap.to_owned(), TOPIC.to_owned(), seed.to_string()];
        arguments.extend(names.iter().map(ToString::to_string));
        let (daemon, classes) = java::start_beside(tools, "FaultsClient", &arguments)?;
        Ok(Self { daemon, names, _classes: classes })
    }

    /// Stops the producer once everything is acknowledged.
    pub(crate) fn finish_producing(&mut self) -> Outcome<Produced> {
        self.daemon.say("stop")?;
        let sent = self.daemon.until("the Java producer ends", |daemon| {
            Ok(daemon.lines().iter().find_map(|line| numbers(line, "sent ")))
        })?;
        let acknowledged = self.daemon.lines();
        let acknowledged = acknowledged.iter().filter_map(|line| match numbers(line, "acknowledged ")?[..] {
            [name, number, offset] => Some((name as usize, number as u64, offset)),
            _ => None,
        });
        let sent = self.names.iter().copied().zip(sent.into_iter().map(|end| end as u64)).collect();
        Ok(Produced { sent, acknowledged: acknowledged.collect() })
    }

    /// Lets the consumer read up to these ends.
    pub(crate) fn finish_consuming(mut self, ends: &[i64]) -> Outcome<Consumed> {
        self.daemon.say(&ends.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))?;
        let lines = self.daemon.until("the Java consumer ends", |daemon| {
            Ok(Some(daemon.lines()).filter(|lines| lines.iter().any(|line| line == "done")))
        })?;
        let mut consumed: Consumed = vec![Vec::new(); PARTITIONS as usize];
        for line in lines.iter().filter_map(|line| line.strip_prefix("consumed ")) {
            let mut words = line.split(' ');
            let mut word = || words.next().ok_or_else(|| format!("the Java consumer said {line:?}"));
            let (partition, offset): (usize, i64) = (word()?.parse()?, word()?.parse()?);
            let record = Record::parse(word()?.as_bytes()).ok_or("a damaged record was consumed")?;
            consumed[partition].push((offset, record));
        }
        Ok(consumed)
    }
}

/// The numbers after a word.
fn numbers(line: &str, word: &str) -> Option<Vec<i64>> {
    line.strip_prefix(word)?.split(' ').map(|number| number.parse().ok()).collect()
}
