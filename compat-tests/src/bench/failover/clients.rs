//! The clients whose pauses are measured: one creates topics, two produce.

use std::{
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;

use super::{JAVA_TOPIC, PARTITIONS, librdkafka};
use crate::{Outcome, cluster::Tools, daemon::Daemon, java};

/// How often the clients are asked about their pauses.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Clients have settled once they have worked for so long without a pause of a second.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
const LONG_PAUSE_MS: u64 = 1_000;
/// Far longer than any timeout of a client.
const PATIENCE: Duration = Duration::from_mins(5);

/// `compat-tests/java/FailoverClients.java` and a librdkafka producer, running.
pub(super) struct Clients {
    daemon: Daemon,
    librdkafka: librdkafka::Producer,
    _classes: TempDir,
}

/// What the clients went through.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pauses {
    /// The longest time without a created topic.
    pub(super) topics_ms: u64,
    /// The longest time without an acknowledgement on any partition of the Java producer.
    pub(super) records_ms: u64,
    /// The same for the librdkafka producer.
    pub(super) librdkafka_ms: u64,
    /// Records that a producer gave up.
    pub(super) failed: u64,
    /// How many topics there are by now, from `created-0` on.
    pub(super) created: u64,
}

/// All that succeeded.
pub(super) struct Done {
    pub(super) topics: u64,
    pub(super) records: u64,
    /// Acknowledged records that are not at their offsets.
    pub(super) lost_records: u64,
}

impl Clients {
    pub(super) fn start(
        tools: &Tools,
        bootstrap: &str,
        interval: Duration,
        request_timeout_ms: Option<u32>,
    ) -> Outcome<Self> {
        let mut arguments =
            vec![bootstrap.to_owned(), JAVA_TOPIC.to_owned(), PARTITIONS.to_string(), interval.as_millis().to_string()];
        arguments.extend(request_timeout_ms.map(|timeout_ms| timeout_ms.to_string()));
        let (daemon, classes) = java::start_beside(tools, "FailoverClients", &arguments)?;
        let librdkafka = librdkafka::Producer::start(bootstrap, interval, request_timeout_ms)?;
        Ok(Self { daemon, librdkafka, _classes: classes })
    }

    /// Waits until all clients work without long pauses. Answers the longest ones since the last call.
    pub(super) fn until_settled(&mut self) -> Outcome<Pauses> {
        let give_up = Instant::now() + PATIENCE;
        let mut longest = Pauses::default();
        let mut last_long_pause = Instant::now();
        while last_long_pause.elapsed() < SETTLED_AFTER {
            thread::sleep(ASK_EVERY);
            let [topics_ms, records_ms, failed, created] = self.ask("pauses")?;
            let (librdkafka_ms, librdkafka_failed) = self.librdkafka.pauses();
            if topics_ms.max(records_ms).max(librdkafka_ms) >= LONG_PAUSE_MS {
                last_long_pause = Instant::now();
            }
            longest = Pauses {
                topics_ms: longest.topics_ms.max(topics_ms),
                records_ms: longest.records_ms.max(records_ms),
                librdkafka_ms: longest.librdkafka_ms.max(librdkafka_ms),
                failed: longest.failed + failed + librdkafka_failed,
                created,
            };
            if Instant::now() > give_up {
                return Err(format!("the clients do not go on: {longest:?}").into());
            }
        }
        Ok(longest)
    }

    /// Stops all clients and reads all records back.
    pub(super) fn finish(mut self) -> Outcome<Done> {
        let [topics, records, lost_records] = self.ask("end")?;
        Ok(Done { topics, records, lost_records })
    }

    fn ask<const NUMBERS: usize>(&mut self, question: &str) -> Outcome<[u64; NUMBERS]> {
        let answered = self.daemon.lines().len();
        self.daemon.say(question)?;
        let answer = self.daemon.until(question, |daemon| Ok(daemon.lines().into_iter().nth(answered)))?;
        let numbers = answer.split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
        numbers.try_into().map_err(|_| format!("the clients answered {answer:?}").into())
    }
}
