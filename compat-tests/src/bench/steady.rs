//! A steady load: producers write at a fixed rate, and consumers verify that each record arrives once.
//!
//! The clients are `compat-tests/c/steady_load.c` and `compat-tests/java/SteadyLoad.java`. One process takes several steps, so
//! its connections and its JIT compiler are ready when a step is measured.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{
    brokers::{Broker, pem_file},
    dialogue::Dialogue,
    report::{Contender, Metric, OVERLOADED},
    runs::Runs,
    saturation,
    usage::{self, Spent, Usage},
    wire,
};
use crate::{Outcome, bench::shell::say};

/// Bytes of different records. No batch is large enough to contain one of them twice.
const RECORD_FILE_BYTES: usize = 1_000_000;
/// The length of every step in a smoke run.
const QUICK_SECONDS: f64 = 0.2;
/// A broker does not sustain a rate if the median record takes longer.
pub(super) const LATE_FROM_MS: f64 = 100.0;
/// Shared cores are overloaded if more of the seconds were full. One full second in a minute may be a pause of the machine.
const FULL_PERCENT_MAX: f64 = 5.0;
/// Among the settings of a load in Java, it makes both clients use the listener with TLS.
pub(super) const TLS: &str = "security.protocol=SSL";
/// The topic config that syncs before each acknowledgement.
pub(super) const EACH_RECORD: (&str, &str) = ("flush.messages", "1");

/// Which client library.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Library {
    Librdkafka,
    /// The system's librdkafka. The one that cargo builds has no zstd.
    SystemLibrdkafka,
    Java,
    /// Java on both cores, with its optimising compiler.
    JavaOnBothCores,
}

/// What the clients do. Producers are idempotent, with `acks=all`.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) id: &'static str,
    pub(super) library: Library,
    /// The prefix of the topics' names.
    pub(super) topic: &'static str,
    /// The partitions of each topic.
    pub(super) partitions: i32,
    /// The configs of each topic.
    pub(super) configs: &'static [(&'static str, &'static str)],
    /// Records a second, of all producers together.
    pub(super) rate: u32,
    pub(super) record_bytes: usize,
    pub(super) producers: u32,
    /// Each group has one member and one topic. With 0, a consumer without a group reads the only topic.
    pub(super) groups: u32,
    /// More settings of the producers.
    pub(super) settings: &'static [&'static str],
}

/// `cold-read-latency` measures the latency of this load. Its client sleeps between records.
/// The client of `ack-latency` spins, so it would starve the reader on the same core.
pub(super) const LIGHT: Load = Load {
    id: "light",
    library: Library::Librdkafka,
    topic: "light",
    partitions: 1,
    configs: &[],
    rate: 1000,
    record_bytes: 100,
    producers: 1,
    groups: 0,
    settings: &["linger.ms=0"],
};
const LIGHT_SECONDS: f64 = 4.0;

/// Runs a light load on one node, and returns the 99th percentile from producer to consumer in microseconds.
pub(super) fn light_p99_us(runs: &Runs, broker: &Broker) -> Outcome<f64> {
    Ok(Clients::start(runs, std::slice::from_ref(broker), &LIGHT)?.step(LIGHT.rate, LIGHT_SECONDS)?.p99_ms * 1e3)
}

impl Load {
    /// Creates its topics, unless they exist.
    pub(super) fn create_topics(&self, nodes: &[Broker]) -> Outcome {
        let names: Vec<_> = (0..self.groups.max(1)).map(|index| format!("{}-{index}", self.topic)).collect();
        wire::create_topics(nodes[0].cluster(), &names, self.partitions, self.configs)
    }
}

/// The process of a load. It is killed when this is dropped.
pub(super) struct Clients {
    program: Dialogue,
    nodes: Vec<u32>,
    /// Whether brokers and clients share both cores.
    is_shared: bool,
    quick: bool,
}

/// What one step cost.
#[derive(Default)]
pub(super) struct Step {
    pub(super) records: f64,
    /// The time in which the records were due.
    planned_seconds: f64,
    /// The percentage of the seconds in which both cores were full, if brokers and clients share them.
    full_percent: Option<f64>,
    /// From producer to consumer.
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    p999_ms: f64,
    max_ms: f64,
    pub(super) brokers: Spent,
    pub(super) clients: Spent,
}

impl Clients {
    /// Starts the clients, and lets them run until their connections are open.
    pub(super) fn start(runs: &Runs, nodes: &[Broker], load: &Load) -> Outcome<Self> {
        load.create_topics(nodes)?;

        let mut command = runs.client.steady(load.library)?;
        let mut address = nodes[0].address();
        let has_tls = load.settings.contains(&TLS);
        if has_tls {
            address.set_port(nodes[0].tls_port().ok_or("no listener with TLS")?);
        }
        command.args([&address.to_string(), load.topic, &load.partitions.to_string()]);
        command.arg(record_file(&runs.dir, load.record_bytes)?).arg(load.record_bytes.to_string());
        command.args([load.producers.to_string(), load.groups.to_string()]);
        command.args(["acks=all", "enable.idempotence=true"]).args(load.settings);
        if has_tls {
            command.arg("ssl.truststore.type=PEM").arg(format!("ssl.truststore.location={}", pem_file("ca")));
        }
        let program = Dialogue::start(&mut command)?;

        let is_shared = load.library == Library::JavaOnBothCores;
        let mut clients =
            Self { program, nodes: nodes.iter().map(Broker::pid).collect(), is_shared, quick: runs.quick };
        clients.step(load.rate, if load.library == Library::Java { 4.0 } else { 1.5 })?;
        Ok(clients)
    }

    /// Produces at `rate` for `seconds`, and waits until every record has arrived.
    pub(super) fn step(&mut self, rate: u32, seconds: f64) -> Outcome<Step> {
        let planned_seconds = if self.quick { QUICK_SECONDS } else { seconds };
        let records = (f64::from(rate) * planned_seconds).ceil();
        let (clients, brokers) = (Usage::of(&[self.program.pid()])?, Usage::of(&self.nodes)?);

        let (answer, full_percent) =
            saturation::full_percent_during(|| self.program.ask(&format!("{rate} {records}")))?;
        let times_ms = answer.split(' ').map(|us| Ok(us.parse::<f64>()? / 1e3)).collect::<Outcome<Vec<_>>>()?;
        let [p50_ms, p99_ms, p999_ms, max_ms] = times_ms[..] else { return Err("the client failed".into()) };

        Ok(Step {
            records,
            planned_seconds,
            full_percent: self.is_shared.then_some(full_percent),
            p50_ms,
            p99_ms,
            p999_ms,
            max_ms,
            brokers: brokers.spent()?,
            clients: clients.spent()?,
        })
    }

    /// Records the brokers' system calls, if `perf` can count them. That costs CPU time, so it takes a step of its own.
    pub(super) fn count_system_calls(&mut self, runs: &mut Runs, contender: Contender, load: &Load) -> Outcome {
        let Some(counter) = usage::SystemCalls::start(&self.nodes) else { return Ok(()) };
        let step = self.step(load.rate, 1.0)?;
        if let Some(calls) = counter.finish() {
            let metric = Metric { workload: load.id, name: "system calls", unit: "per record" };
            runs.report.add(contender, None, metric, calls / step.records);
        }
        Ok(())
    }
}

impl Step {
    /// Whether the brokers' cores were full, or the records were late. A full core says nothing about the cost of a record:
    /// clients then send fewer and larger requests.
    pub(super) fn is_overloaded(&self) -> bool {
        let is_full = match self.full_percent {
            Some(percent) => percent > FULL_PERCENT_MAX,
            None => self.brokers.percent_of_a_core() + self.brokers.compilers_percent_of_a_core() >= 90.0,
        };
        is_full || self.is_late()
    }

    pub(super) fn is_late(&self) -> bool {
        self.p50_ms > LATE_FROM_MS || self.brokers.seconds > self.planned_seconds + 0.5
    }

    pub(super) fn record(&self, runs: &mut Runs, contender: Contender, workload: &'static str) {
        let (brokers, clients) = (self.brokers.percent_of_a_core(), self.clients.percent_of_a_core());
        say(&format!(
            "{workload} {contender:?}: brokers {brokers:.0} %, clients {clients:.0} % of a core, p50 {:.1} ms, p99 {:.1} ms, at most {:.1} ms{}",
            self.p50_ms,
            self.p99_ms,
            self.max_ms,
            if self.is_overloaded() { ": overloaded" } else { "" }
        ));

        let mut add = |name, unit, value| runs.report.add(contender, None, Metric { workload, name, unit }, value);
        add("total broker CPU", "% of a core", self.if_sustained(brokers));
        add("outside the kernel", "% of their CPU", self.brokers.percent_outside_the_kernel());
        add("end-to-end p50", "ms", self.p50_ms);
        add("end-to-end p99", "ms", self.p99_ms);
        add("end-to-end p99.9", "ms", self.p999_ms);
        add("end-to-end maximum", "ms", self.max_ms);
        add("voluntary switches", "per record", self.if_sustained(self.brokers.voluntary_switches / self.records));
        add("preemptions", "per record", self.if_sustained(self.brokers.preemptions / self.records));
        add("client CPU", "% of a core", clients);
        if let Some(percent) = self.full_percent {
            add("both cores full", "% of the seconds", percent);
        }
        if self.is_overloaded() {
            add("CPU in overload", "% of a core", brokers);
        }
        if contender != Contender::Milena {
            add("JIT compilers", "% of a core", self.brokers.compilers_percent_of_a_core());
        }
    }

    fn if_sustained(&self, value: f64) -> f64 {
        if self.is_overloaded() { OVERLOADED } else { value }
    }
}

/// The file with records of this size, which both clients send.
fn record_file(dir: &Path, record_bytes: usize) -> Outcome<PathBuf> {
    let (file, mut random) = (dir.join(format!("records-{record_bytes}")), 1);
    let records = (0..RECORD_FILE_BYTES / record_bytes).map(|_| record(record_bytes, &mut random));
    fs::write(&file, records.collect::<String>())?;
    Ok(file)
}

/// A JSON object of exactly `bytes`, with random values. The clients write a number over its first value.
fn record(bytes: usize, random: &mut u64) -> String {
    const ACTIONS: [&str; 4] = ["viewed", "added_to_cart", "ordered", "returned"];
    let mut text = r#"{"n":"0000000000","events":["#.to_owned();
    let mut separator = "";
    loop {
        *random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let (user, action, cents) = (*random >> 32, ACTIONS[(*random >> 30) as usize % 4], (*random >> 12) % 100_000);
        let event = format!(r#"{separator}{{"user":"{user:08x}","action":"{action}","cents":{cents}}}"#);
        if text.len() + event.len() + 2 > bytes {
            return format!("{:<width$}}}", text + "]", width = bytes - 1);
        }
        text += &event;
        separator = ",";
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_json_of_the_exact_size() {
        let mut random = 1;
        for bytes in 100..400 {
            let text = record(bytes, &mut random);
            assert_eq!((text.len(), &text[6..16]), (bytes, "0000000000"));
            assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_full_core_or_late_records_are_an_overload() {
        let is_overloaded = |cpu_seconds, seconds, p50_ms| {
            let brokers = Spent { seconds, cpu_seconds, ..Spent::default() };
            Step { planned_seconds: 10.0, p50_ms, brokers, ..Step::default() }.is_overloaded()
        };
        assert!(!is_overloaded(8.0, 10.1, 7.0));
        assert!(is_overloaded(9.5, 10.1, 7.0) && is_overloaded(8.0, 11.0, 7.0) && is_overloaded(8.0, 10.1, 300.0));
    }

    /// Brokers at 102 % of a core and clients at 53 % once passed as 78 % of both cores, although full seconds decided the p99.
    #[test]
    fn full_seconds_overload_shared_cores_whatever_the_average() {
        let is_overloaded = |full_percent| {
            let [brokers, clients] =
                [61.2, 31.8].map(|cpu_seconds| Spent { seconds: 60.0, cpu_seconds, ..Spent::default() });
            Step { planned_seconds: 60.0, full_percent: Some(full_percent), brokers, clients, ..Step::default() }
                .is_overloaded()
        };
        assert_eq!([0.0, 1.7, 10.0].map(is_overloaded), [false, false, true]);
    }
}
