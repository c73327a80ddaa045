//! One run: a workload on a broker, and what is recorded of it.

use std::{collections::BTreeSet, fs, path::PathBuf, thread::sleep, time::Duration};

use serde_json::{Map, Value};

use super::{
    brokers::Broker,
    client::{Client, Run},
    coordinators::Load,
    device, machine, measure,
    report::{Contender, Metric, OVERLOADED, Report, percentile},
    steady::LATE_FROM_MS,
    warm_up::Cost,
    wire,
    workload::{self, BACKLOG, Figure, Job, Workload},
};
use crate::{Outcome, bench::shell::say};

/// A run that appends less than this uses no memory to speak of.
const PRIMED_FROM_BYTES: u64 = 100_000_000;
/// A read counts as one from the device if the broker fetched at least this share of the records from there.
const FETCHED_SHARE_MIN: f64 = 0.9;
/// The partitions that a topic has at most in a smoke run: a JVM that has just been started takes long for a thousand.
const QUICK_PARTITIONS: i32 = 16;
/// Longer than `log.segment.delete.delay.ms` of both brokers, and than the removal of the files.
const DELETED_AFTER: Duration = Duration::from_secs(3);

/// Whose run it is, and of which round; none outside the rounds.
#[derive(Clone, Copy)]
pub(crate) struct Turn {
    pub(crate) contender: Contender,
    pub(crate) round: Option<u32>,
}

/// Runs workloads and keeps their readings.
pub(crate) struct Runs {
    pub(crate) client: Client,
    pub(crate) dir: PathBuf,
    pub(crate) quick: bool,
    pub(crate) report: Report,
    /// The JSON of the report.
    pub(crate) file: PathBuf,
    pub(crate) conditions: Map<String, Value>,
}

impl Runs {
    /// Ends a part of the benchmark: notes its failure, if any, and saves all readings so far. Fails only if it cannot save them.
    pub(crate) fn conclude(&mut self, part: &str, outcome: Outcome) -> Outcome {
        if let Err(error) = outcome {
            say(&format!("failed: {part}: {error}"));
            self.report.failures.push(format!("{part}: {error}"));
        }

        let unfinished = self.file.with_extension("tmp");
        fs::write(&unfinished, serde_json::to_vec_pretty(&self.report.json(&self.conditions))?)?;
        Ok(fs::rename(unfinished, &self.file)?)
    }

    /// Drives a workload, and records what it cost.
    pub(super) fn measure(&mut self, broker: &Broker, turn: Turn, workload: &Workload) -> Outcome<Cost> {
        if let Some(of) = workload.reads() {
            self.fill_if_empty(broker, workload::named(of)?)?;
        }
        if !self.quick {
            machine::write_back(&self.dir)?;
        }
        if let Figure::LatencyBesideReader { of } = workload.figure {
            return device::beside_a_reader(self, broker, turn, workload, of);
        }
        self.prepare_memory(broker, workload)?;

        let fetched_before = measure::bytes_fetched_by(broker.pid())?;
        let is_unverified = workload.id == workload::UNVERIFIED && turn.contender == Contender::Milena;
        let set_key = |value| {
            if is_unverified {
                wire::set_broker_key(broker.address(), "unverified.device.reads.enable", value)
            } else {
                Ok(())
            }
        };
        set_key("true")?;
        let run = self.drive(broker, workload);
        set_key("false")?;
        let run = run?;
        let fetched_share = (measure::bytes_fetched_by(broker.pid())? - fetched_before) / 1e9 / run.gigabytes;
        self.verify(workload, &run, fetched_share)?;

        let Turn { contender, round } = turn;
        let cost = cost_of(workload.figure, &run);
        let is_late = workload.figure == Figure::Latency && percentile(&run.latencies_us, 0.5) > LATE_FROM_MS * 1e3;
        let mut add = |name, unit, value| {
            self.report.add(contender, round, Metric { workload: workload.id, name, unit }, value);
        };
        add("broker CPU", cost.unit, if is_late { OVERLOADED } else { cost.value });
        if contender != Contender::Milena {
            add("JIT compilers", "% of a core", run.broker.compilers_percent_of_a_core());
        }
        match workload.figure {
            Figure::PerGigabyte | Figure::PerGigabyteFromDevice => {
                add("throughput", "MB/s", run.gigabytes * 1e3 / run.elapsed.as_secs_f64());
                add("client CPU", "s/GB", run.client_cpu.as_secs_f64() / run.gigabytes);
                add("outside the kernel", "% of their CPU", run.broker.percent_outside_the_kernel());
                if workload.reads().is_some() {
                    add("not in the page cache", "%", fetched_share * 100.0);
                }
            }
            Figure::PerRequest => {
                add("requests", "per second", run.requests / run.elapsed.as_secs_f64());
                add("client CPU", "µs/request", run.client_cpu.as_secs_f64() * 1e6 / run.requests);
            }
            Figure::Latency | Figure::LatencyBesideReader { .. } => {
                for (name, share) in [("ack p50", 0.5), ("ack p99", 0.99), ("ack p99.9", 0.999), ("ack max", 1.0)] {
                    add(name, "µs", percentile(&run.latencies_us, share));
                }
            }
            Figure::PerTransaction => {
                add("transactions", "per second", run.requests / run.elapsed.as_secs_f64());
                add("commit p50", "ms", percentile(&run.latencies_us, 0.5) / 1e3);
                add("commit p99", "ms", percentile(&run.latencies_us, 0.99) / 1e3);
            }
            Figure::PerRebalance => {
                add("rebalance after join", "ms", percentile(&run.latencies_us, 0.5) / 1e3);
                add("rebalance after leave", "ms", percentile(&run.leave_latencies_us, 0.5) / 1e3);
            }
        }
        describe(workload, contender, &run);
        Ok(cost)
    }

    /// Lets `writer` fill its topic, unless it has done so.
    fn fill_if_empty(&self, broker: &Broker, writer: &Workload) -> Outcome {
        let ends = wire::ends(broker.address(), &topic_of(writer), self.partitions_of(writer))?;
        if ends.values().all(|end| *end == 0) {
            self.drive(broker, writer)?;
        }
        Ok(())
    }

    /// Brings the page cache into the state in which a workload begins.
    fn prepare_memory(&self, broker: &Broker, workload: &Workload) -> Outcome {
        let log = |partition| broker.data().join(format!("{}-{partition}", topic_of(workload)));
        if workload.figure == Figure::PerGigabyteFromDevice {
            return machine::evict(&(0..self.partitions_of(workload)).map(log).collect::<Vec<_>>());
        }
        if self.quick {
            return Ok(());
        }

        let bytes = self.bytes_of(&workload.job);
        if bytes >= PRIMED_FROM_BYTES {
            machine::prime_memory(&self.dir, bytes + bytes / 4)?;
        }
        if workload.reads().is_some() {
            machine::fill_page_cache(&log(0))?;
        }
        Ok(())
    }

    /// Refuses a run that did not do what its workload says.
    fn verify(&self, workload: &Workload, run: &Run, fetched_share: f64) -> Outcome {
        if let Job::ReadBack { of } = workload.job {
            let written = self.amount_of(&workload::named(of)?.job);
            if run.messages as u64 != written {
                return Err(format!("the consumer got {} of {written} messages", run.messages).into());
            }
        }
        match workload.figure {
            Figure::PerGigabyteFromDevice if fetched_share < FETCHED_SHARE_MIN => {
                Err(format!("only {:.0} % of the records came from the device", fetched_share * 100.0).into())
            }
            Figure::PerRequest if run.requests <= 0.0 => Err("the client did not count its requests".into()),
            _ => Ok(()),
        }
    }

    /// Creates the workload's topic, unless it reads another's, and lets the client work on it.
    pub(crate) fn drive(&self, broker: &Broker, workload: &Workload) -> Outcome<Run> {
        let (topic, partitions) = (topic_of(workload), self.partitions_of(workload));
        let amount = if let Some(of) = workload.reads() {
            self.amount_of(&workload::named(of)?.job)
        } else {
            wire::create_topic(broker.cluster(), &topic, partitions, workload.topic)?;
            self.amount_of(&workload.job)
        };
        let tls_port = workload.is_encrypted().then(|| broker.tls_port().ok_or("no listener with TLS")).transpose()?;
        self.client.run_at(broker, tls_port, &topic, partitions, &workload.job, amount)
    }

    /// Deletes the topics of these workloads, except that of [`BACKLOG`], and waits until they are gone.
    pub(crate) fn delete_topics(&self, broker: &Broker, workloads: &[&Workload]) -> Outcome {
        let mut topics: BTreeSet<_> = workloads.iter().map(|workload| topic_of(workload)).collect();
        topics.remove(&topic_of(&BACKLOG));
        topics.iter().try_for_each(|topic| wire::delete_topic(broker.address(), topic))?;
        if !self.quick {
            sleep(DELETED_AFTER);
        }
        Ok(())
    }

    fn partitions_of(&self, workload: &Workload) -> i32 {
        if self.quick { workload.partitions.min(QUICK_PARTITIONS) } else { workload.partitions }
    }

    /// Messages to produce, or seconds.
    fn amount_of(&self, job: &Job) -> u64 {
        match *job {
            Job::Produce { quick_messages, .. } if self.quick => quick_messages,
            Job::Produce { messages, .. } => messages,
            // The client does everything once at least.
            Job::Coordinate { .. } if self.quick => 0,
            Job::Coordinate { seconds, .. } => seconds,
            Job::ReadBack { .. } => 0,
        }
    }

    /// What a run appends, as far as it is worth a thought.
    pub(crate) fn bytes_of(&self, job: &Job) -> u64 {
        match *job {
            Job::Produce { message_bytes, .. } => self.amount_of(job) * message_bytes,
            Job::ReadBack { .. } | Job::Coordinate { .. } => 0,
        }
    }
}

/// The broker's CPU time for a unit of work.
fn cost_of(figure: Figure, run: &Run) -> Cost {
    let (units, unit) = match figure {
        Figure::PerGigabyte | Figure::PerGigabyteFromDevice => (run.gigabytes, "s/GB"),
        Figure::PerRequest => (run.requests / 1e6, "µs/request"),
        Figure::Latency | Figure::LatencyBesideReader { .. } => (run.messages / 1e6, "µs/message"),
        Figure::PerTransaction => (run.requests / 1e6, "µs/transaction"),
        Figure::PerRebalance => (run.requests / 1e3, "ms/rebalance"),
    };
    Cost::of(&run.broker, units, unit)
}

fn topic_of(workload: &Workload) -> String {
    let id = match workload.job {
        Job::ReadBack { of } => of,
        Job::Coordinate { load: Load::Rebalances { .. }, .. } => BACKLOG.id,
        Job::Produce { .. } | Job::Coordinate { load: Load::Transactions { .. }, .. } => workload.id,
    };
    topic_named(id)
}

/// The topic that the workload of this id writes.
pub(super) fn topic_named(id: &str) -> String {
    id.replace('/', "-")
}

fn describe(workload: &Workload, contender: Contender, run: &Run) {
    let rate = run.requests / run.elapsed.as_secs_f64();
    let busy = run.client_cpu.as_secs_f64() / run.elapsed.as_secs_f64() * 100.0;
    say(&format!(
        "{} {contender:?}: {:.1} s, {rate:.0} requests/s, client's core {busy:.0} % busy",
        workload.id,
        run.elapsed.as_secs_f64()
    ));
}
