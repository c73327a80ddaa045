//! The load on topics: librdkafka's own `rdkafka_performance`, whose source and library cargo has built for the
//! compatibility tests, and what its output says.

use std::{
    cell::Cell,
    env,
    fs::{self, File},
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{
    brokers::{Broker, Program, pem_file},
    coordinators, measure, pinned,
    steady::Library,
    usage::{Spent, Usage},
    workload::Job,
};
use crate::{
    Outcome,
    bench::shell::{output_of, run, workspace},
    cluster::Tools,
};

/// How often the client tells its counters.
const STATISTICS_INTERVAL_MS: &str = "100";
const QUICK_STATISTICS_INTERVAL_MS: &str = "10";
const STATISTICS_PARTITIONS_MAX: i32 = 16;
const SYSTEM_LIBRARY: &str = "librdkafka.so.1";
/// The workloads that need [`SystemClients`].
const NEED_SYSTEM_LIBRARY: [&str; 3] = ["tls", "tls/fetch", "compressed/zstd"];

/// The compiled clients.
pub(crate) struct Client {
    program: PathBuf,
    system: Option<SystemClients>,
    /// That of the coordinators' workloads.
    compat: PathBuf,
    /// `steady_load.c`.
    steady: PathBuf,
    is_java_compiled: Cell<bool>,
    statistics_interval_ms: &'static str,
    dir: PathBuf,
}

/// The C clients with the system's librdkafka, which comes with kcat. The one that cargo builds has no TLS and no zstd.
struct SystemClients {
    program: PathBuf,
    steady: PathBuf,
}

/// What one run of a client moved, and what it cost.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) messages: f64,
    /// Payload only.
    pub(crate) gigabytes: f64,
    /// Produce or Fetch requests, by the client's own count; transactions; rebalances.
    pub(crate) requests: f64,
    pub(crate) elapsed: Duration,
    pub(crate) client_cpu: Duration,
    pub(super) broker: Spent,
    /// Ascending: from the call to the delivery report, at a fixed rate only; of commits; from a member's join until the
    /// group is stable.
    pub(crate) latencies_us: Vec<f64>,
    /// Ascending: from a member's leave until the group is stable.
    pub(crate) leave_latencies_us: Vec<f64>,
}

impl Client {
    /// Builds the clients with the C compiler. `MILENA_LIBRDKAFKA` names the folder in which cargo has built librdkafka.
    pub(crate) fn build(dir: &Path, quick: bool) -> Outcome<Self> {
        let source = env::var_os("MILENA_LIBRDKAFKA").ok_or("start the benchmark with `cargo xtask bench`")?;
        let (source, compat) = (PathBuf::from(source), env::current_exe()?);
        let compile = |name: &str, file: &Path, lints: &[&str], library: &Path| {
            let mut compiler = Command::new("cc");
            compiler.args(lints).args(["-O2", "-isystem"]).arg(source.join("src")).arg("-o").arg(dir.join(name));
            run(compiler.args([file, library]).args(["-lm", "-lz", "-ldl", "-lpthread", "-lrt"]))
                .map(|()| dir.join(name))
        };

        let own = source.join("src/librdkafka.a");
        let performance = source.join("examples/rdkafka_performance.c");
        let (steady, lints) = (workspace().join("compat-tests/c/steady_load.c"), ["-Wall", "-Wextra", "-Werror"]);
        let system = match system_library() {
            Some(library) => Some(SystemClients {
                program: compile("rdkafka_performance_tls", &performance, &[], &library)?,
                steady: compile("steady_load_zstd", &steady, &lints, &library)?,
            }),
            None => None,
        };
        Ok(Self {
            program: compile("rdkafka_performance", &performance, &[], &own)?,
            system,
            compat,
            steady: compile("steady_load", &steady, &lints, &own)?,
            is_java_compiled: Cell::new(false),
            statistics_interval_ms: if quick { QUICK_STATISTICS_INTERVAL_MS } else { STATISTICS_INTERVAL_MS },
            dir: dir.to_path_buf(),
        })
    }

    /// Fails if this machine lacks the client of a workload.
    pub(super) fn check(&self, workload: &str) -> Outcome {
        if NEED_SYSTEM_LIBRARY.contains(&workload) {
            self.system()?;
        }
        Ok(())
    }

    fn system(&self) -> Outcome<&SystemClients> {
        let workloads = NEED_SYSTEM_LIBRARY.join(", ");
        Ok(self.system.as_ref().ok_or_else(|| format!("{workloads} need {SYSTEM_LIBRARY}, which comes with kcat"))?)
    }

    /// The program of a steady load, without its arguments.
    pub(super) fn steady(&self, library: Library) -> Outcome<Command> {
        let (java, jars) = match library {
            Library::Librdkafka => return Ok(pinned::command(pinned::CLIENT_CORE, &self.steady)),
            Library::SystemLibrdkafka => return Ok(pinned::command(pinned::CLIENT_CORE, &self.system()?.steady)),
            Library::Java | Library::JavaOnBothCores => java()?,
        };

        let classes = self.dir.join("classes");
        if !self.is_java_compiled.get() {
            let mut javac = Command::new("javac");
            javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-Xlint:all,-path,-classfile", "-Werror"]);
            run(javac
                .args(["-cp", &jars, "-d"])
                .arg(&classes)
                .arg(workspace().join("compat-tests/java/SteadyLoad.java")))?;
            self.is_java_compiled.set(true);
        }

        let (cores, options) = match library {
            // Only the optimising compiler uses the processor's AES.
            Library::JavaOnBothCores => (pinned::BOTH_CORES, ["-Xmx512m", "-Xms512m"]),
            // On one core, the optimising compiler would slow the client's threads for minutes.
            _ => (pinned::CLIENT_CORE, ["-Xmx256m", "-XX:TieredStopAtLevel=1"]),
        };
        let mut command = pinned::command(cores, &java);
        command.args(options).arg("-Dlog4j2.level=OFF");
        command.args(["-cp", &format!("{}:{jars}", classes.display()), "SteadyLoad"]);
        Ok(command)
    }

    /// A consumer that reads partition 0 of `topic` once. It gets the client's core only while no other client needs it.
    pub(crate) fn background_reader(&self, broker: &Broker, topic: &str) -> Command {
        let mut command = Command::new("chrt");
        command.args(["--idle", "0"]).arg(&self.program).args(["-b", &broker.address().to_string(), "-t", topic]);
        command.args(["-C", "-p", "0", "-o", "beginning", "-e", "-X", "fetch.queue.backoff.ms=10"]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// The client with the address of a broker, or with that of its listener with TLS.
    fn command(&self, broker: &Broker, tls_port: Option<u16>) -> Outcome<Command> {
        let program = if tls_port.is_some() { &self.system()?.program } else { &self.program };
        let (mut command, mut address) = (pinned::command(pinned::CLIENT_CORE, program), broker.address());
        if let Some(port) = tls_port {
            address.set_port(port);
            command.args(["-X", "security.protocol=ssl", "-X", &format!("ssl.ca.location={}", pem_file("ca"))]);
        }
        command.args(["-b", &address.to_string()]);
        Ok(command)
    }

    /// The version of librdkafka, as the client's usage text tells it.
    pub(crate) fn version(&self) -> String {
        let usage = Command::new(&self.program).output().map(|output| output.stderr).unwrap_or_default();
        let usage = String::from_utf8_lossy(&usage).into_owned();
        let version = usage.lines().find_map(|line| line.strip_prefix("librdkafka version "));
        version.and_then(|version| version.split(' ').next()).unwrap_or("unknown").to_owned()
    }

    /// Does `job` on `topic`. `amount` is that of messages, or of seconds if it coordinates.
    pub(crate) fn run(&self, broker: &Broker, topic: &str, partitions: i32, job: &Job, amount: u64) -> Outcome<Run> {
        self.run_at(broker, None, topic, partitions, job, amount)
    }

    /// The same, with TLS if there is a port for it.
    pub(crate) fn run_at(
        &self,
        broker: &Broker,
        tls_port: Option<u16>,
        topic: &str,
        partitions: i32,
        job: &Job,
        amount: u64,
    ) -> Outcome<Run> {
        let latencies = self.dir.join("latencies");
        let mut command = self.command(broker, tls_port)?;
        command.args(["-t", topic]);
        // The statistics list every partition: those of many cost more than the workload.
        if partitions <= STATISTICS_PARTITIONS_MAX {
            command.args(["-T", self.statistics_interval_ms]);
        }
        match job {
            Job::Produce { message_bytes, rate, acks, settings, .. } => {
                command.args(["-P", "-s", &message_bytes.to_string(), "-c", &amount.to_string(), "-a", acks]);
                for (key, value) in *settings {
                    command.args(["-X", &format!("{key}={value}")]);
                }
                if let Some(rate) = rate {
                    command.args(["-r", &rate.to_string(), "-l", "-A"]).arg(&latencies);
                }
            }
            Job::Coordinate { load, .. } => {
                return coordinators::run(&self.compat, broker, topic, partitions, load, amount);
            }
            Job::ReadBack { .. } => {
                command.args(["-C", "-o", "beginning", "-e"]);
                command.args(["-c", &amount.to_string()]);
                // By default a client whose queue is full fetches nothing for a second. The system's librdkafka may lack this key.
                if tls_port.is_none() {
                    command.args(["-X", "fetch.queue.backoff.ms=10"]);
                }
                for partition in 0..partitions {
                    command.args(["-p", &partition.to_string()]);
                }
            }
        }
        let (usage, client_before) = (Usage::of(&[broker.pid()])?, measure::cpu_of_ended_children()?);
        let started = Instant::now();
        let errors = File::create(self.dir.join("client.log"))?;
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors).spawn()?;
        let mut output = Output::default();
        for line in BufReader::new(child.stdout.take().ok_or("no pipe to the client")?).lines() {
            output.read(&line?);
        }
        let status = child.wait()?;
        let wall = started.elapsed();
        let mut run = output.finish().ok_or_else(|| format!("the client on {topic} ended with {status}"))?;
        run.elapsed = run.elapsed.min(wall);
        run.client_cpu = measure::cpu_of_ended_children()?.saturating_sub(client_before);
        run.broker = usage.spent()?;
        if let Job::Produce { rate: Some(rate), .. } = job {
            run.latencies_us = read_latencies(&fs::read_to_string(&latencies)?, *rate as usize);
        }
        if matches!(job, Job::Produce { .. }) && run.messages as u64 != amount {
            return Err(format!("the client delivered {} of {amount} messages to {topic}", run.messages).into());
        }
        Ok(run)
    }
}

/// The path of the system's librdkafka. The compiler prints only the file's name if it finds none.
fn system_library() -> Option<PathBuf> {
    let printed = output_of(Command::new("cc").arg(format!("-print-file-name={SYSTEM_LIBRARY}")))?;
    Some(PathBuf::from(printed)).filter(|path| path.is_absolute())
}

/// The JVM's binary, and the class path of Kafka's Java client.
pub(super) fn java() -> Outcome<(PathBuf, String)> {
    match Program::kafka(&Tools::find().dir, &[])? {
        Program::Kafka { java, class_path, .. } => Ok((java, class_path)),
        Program::Milena { .. } => Err("no Java client".into()),
    }
}

/// Latencies in microseconds, one a line, ascending, without the first second's.
fn read_latencies(text: &str, messages_per_second: usize) -> Vec<f64> {
    let mut latencies: Vec<f64> =
        text.lines().skip(messages_per_second).filter_map(|line| line.trim().parse().ok()).collect();
    latencies.sort_by(f64::total_cmp);
    latencies
}

/// Reads the client's standard output: statistics as JSON, and summaries, of which the last one counts.
#[derive(Default)]
struct Output {
    last_statistics: Option<Value>,
    summary: Option<Summary>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Summary {
    messages: f64,
    bytes: f64,
    milliseconds: f64,
}

impl Output {
    fn read(&mut self, line: &str) {
        if line.starts_with('{') {
            self.last_statistics = serde_json::from_str(line).ok().or(self.last_statistics.take());
        } else {
            self.summary = summary_in(line).or(self.summary);
        }
    }

    /// None if the client did not get as far as a summary. The last statistics are older than the end: requests are
    /// counted by the messages per request until then.
    fn finish(self) -> Option<Run> {
        let summary = self.summary?;
        let requests_per_message = self.last_statistics.as_ref().and_then(requests_per_message).unwrap_or(0.0);
        Some(Run {
            messages: summary.messages,
            gigabytes: summary.bytes / 1e9,
            requests: summary.messages * requests_per_message,
            elapsed: Duration::from_secs_f64(summary.milliseconds / 1e3),
            ..Run::default()
        })
    }
}

fn requests_per_message(statistics: &Value) -> Option<f64> {
    let sent = statistics["txmsgs"].as_f64()?;
    let (api, messages) = if sent > 0.0 { ("Produce", sent) } else { ("Fetch", statistics["rxmsgs"].as_f64()?) };
    let brokers = statistics["brokers"].as_object()?;
    let requests: f64 = brokers.values().filter_map(|broker| broker["req"][api].as_f64()).sum();
    (messages > 0.0).then(|| requests / messages)
}

/// `% 1000 messages produced (…), 1000 delivered (offset 999, 0 failed) in 2414ms: …` or
/// `% 1000 messages (1000000 bytes) consumed in 900ms: …`.
fn summary_in(line: &str) -> Option<Summary> {
    let numbers: Vec<f64> = line
        .strip_prefix("% ")?
        .split(|c: char| !c.is_ascii_digit() && c != '.')
        .filter_map(|number| number.parse().ok())
        .collect();
    if line.contains(" messages produced (") {
        let &[produced, bytes, delivered, _last_offset, _failed, milliseconds, ..] = numbers.as_slice() else {
            return None;
        };
        return Some(Summary { messages: delivered, bytes: bytes / produced.max(1.0) * delivered, milliseconds });
    }
    if line.contains(" bytes) consumed in ") {
        let &[messages, bytes, milliseconds, ..] = numbers.as_slice() else { return None };
        return Some(Summary { messages, bytes, milliseconds });
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCED: &str = "% 983080 messages produced (983080000 bytes), 883080 delivered (offset 883079, 0 failed) in \
                            2001ms: 441131 msgs/s and 441.13 MB/s, 798 produce failures, 100000 in queue, no compression";
    const CONSUMED: &str = "% 4000000 messages (4000000000 bytes) consumed in 2413ms: 1657204 msgs/s (1657.20 MB/s)";
    const NONE_DELIVERED: &str = "% 100 messages produced (10000 bytes), 0 delivered (offset -1, 100 failed) in 500ms: \
                                  0 msgs/s and 0.00 MB/s, 0 produce failures, 0 in queue, no compression";

    #[test]
    fn reads_both_summaries_of_the_client() {
        let produced = Summary { messages: 883_080.0, bytes: 883_080_000.0, milliseconds: 2001.0 };
        assert_eq!(summary_in(PRODUCED), Some(produced));
        let consumed = Summary { messages: 4e6, bytes: 4e9, milliseconds: 2413.0 };
        assert_eq!(summary_in(CONSUMED), Some(consumed));
        assert_eq!(summary_in(NONE_DELIVERED).map(|summary| summary.messages), Some(0.0));
        assert_eq!(summary_in("% 816 backpressures for 1000000 produce calls: 0.082% backpressure rate"), None);
    }

    #[test]
    fn counts_requests_by_the_messages_in_each() {
        let mut output = Output::default();
        output.read("% Sending 1000000 messages of size 1000 bytes");
        output.read(
            r#"{ "txmsgs": 888030, "rxmsgs": 0, "brokers": { "a/1": { "req": { "Produce": 896, "Fetch": 0 } },
                 "a/bootstrap": { "req": { "Produce": 1 } } } }"#,
        );
        output.read(PRODUCED);
        let run = output.finish().unwrap();
        assert_eq!(run.elapsed, Duration::from_millis(2001));
        assert!((run.requests - 883_080.0 * 897.0 / 888_030.0).abs() < 1e-6, "{}", run.requests);
    }

    #[test]
    fn counts_the_fetches_of_a_consumer() {
        let statistics = serde_json::json!({
            "txmsgs": 0, "rxmsgs": 4000, "brokers": { "a/1": { "req": { "Fetch": 8 } }, "b": {} }
        });
        assert_eq!(requests_per_message(&statistics), Some(0.002));
    }

    #[test]
    fn latencies_are_sorted_and_without_the_first_second() {
        assert_eq!(read_latencies("9000\n8000\n120\n95\n300\n", 2), [95.0, 120.0, 300.0]);
    }

    #[test]
    fn a_client_that_died_has_no_run() {
        let mut output = Output::default();
        output.read("% ERROR CALLBACK: rdkafka#producer-1: Local: All broker connections are down");
        assert!(output.finish().is_none());
    }
}
