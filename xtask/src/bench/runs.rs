//! One run: a workload on a broker, and what is recorded of it.

use std::{collections::BTreeSet, path::PathBuf, thread::sleep, time::Duration};

use super::{
    brokers::Broker,
    client::{Client, Run},
    coordinators::Load,
    machine, measure,
    report::{Contender, Metric, Report, percentile},
    wire,
    workload::{self, Figure, Job, Workload},
};
use crate::shell::{Outcome, say};

/// A run that appends less than this uses no memory to speak of.
const PRIMED_FROM_BYTES: u64 = 100_000_000;
/// Most of the load goes through W1 (12 GB), and some through each other path.
const WARM_UP: &[&str] =
    &["W1", "W1", "W1", "W1", "W6", "W3", "W4", "W14", "W22/10", "W22/100", "W22/848/10", "W22/848/100"];
/// Unmeasured runs of a workload that has brokers of its own.
const WARM_UP_RUNS: usize = 4;
const QUICK_WARM_UP: &[&str] = &["W1"];
/// The partitions that a topic has at most in a smoke run: a JVM that has just been started takes long for a thousand.
const QUICK_PARTITIONS: i32 = 16;
/// Longer than `log.segment.delete.delay.ms` of both brokers.
const DELETED_AFTER: Duration = Duration::from_secs(1);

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
}

impl Runs {
    /// Drives a workload and records what it cost. What it reads back must have been written.
    pub(crate) fn measure(&mut self, broker: &Broker, turn: Turn, workload: &'static Workload) -> Outcome {
        let Turn { contender, round } = turn;
        let reads_back = matches!(workload.job, Job::ReadBack { .. });
        if !self.quick {
            machine::write_back(&self.dir)?;
            let bytes = self.bytes_of(&workload.job);
            if bytes >= PRIMED_FROM_BYTES {
                machine::prime_memory(&self.dir, bytes + bytes / 4)?;
            }
            if reads_back {
                machine::fill_page_cache(&broker.data().join(format!("{}-0", topic_of(workload))))?;
            }
        }
        let fetched_before = measure::bytes_fetched_by(broker.pid())?;
        let run = self.drive(broker, workload)?;
        let fetched = measure::bytes_fetched_by(broker.pid())? - fetched_before;
        let broker_cpu = run.broker_cpu.as_secs_f64();
        let mut add = |name, unit, value| {
            self.report.add(contender, round, Metric { workload: workload.id, name, unit }, value);
        };
        match workload.figure {
            Figure::PerGigabyte => {
                add("broker CPU", "s/GB", broker_cpu / run.gigabytes);
                add("throughput", "MB/s", run.gigabytes * 1e3 / run.elapsed.as_secs_f64());
                add("client CPU", "s/GB", run.client_cpu.as_secs_f64() / run.gigabytes);
                if reads_back {
                    add("not in the page cache", "%", fetched / 1e7 / run.gigabytes);
                }
            }
            Figure::PerRequest => {
                add("broker CPU", "µs/request", broker_cpu * 1e6 / run.requests);
                add("requests", "per second", run.requests / run.elapsed.as_secs_f64());
                add("client CPU", "µs/request", run.client_cpu.as_secs_f64() * 1e6 / run.requests);
            }
            Figure::Latency => {
                for (name, share) in [("ack p50", 0.5), ("ack p99", 0.99), ("ack p99.9", 0.999), ("ack max", 1.0)] {
                    add(name, "µs", percentile(&run.latencies_us, share));
                }
                add("broker CPU", "µs/message", broker_cpu * 1e6 / run.messages);
                // What Milena's users get on stable storage, Kafka's get from memory unless they ask.
                if matches!((workload.id, contender), ("W24", Contender::Milena) | ("W8", Contender::KafkaWarm)) {
                    let what = Metric { workload: "W24", name: "ack p99, Kafka's by default (W8)", unit: "µs" };
                    self.report.add(contender, round, what, percentile(&run.latencies_us, 0.99));
                }
            }
            Figure::PerTransaction => {
                add("transactions", "per second", run.requests / run.elapsed.as_secs_f64());
                add("commit p50", "ms", percentile(&run.latencies_us, 0.5) / 1e3);
                add("commit p99", "ms", percentile(&run.latencies_us, 0.99) / 1e3);
                add("broker CPU", "µs/transaction", broker_cpu * 1e6 / run.requests);
            }
            Figure::PerRebalance => {
                add("stable after a join", "ms", percentile(&run.latencies_us, 0.5) / 1e3);
                add("stable after a leave", "ms", percentile(&run.leave_latencies_us, 0.5) / 1e3);
                add("broker CPU", "ms/rebalance", broker_cpu * 1e3 / run.requests);
            }
        }
        describe(workload, contender, &run);
        Ok(())
    }

    /// Creates the workload's topic, unless it reads another's, and lets the client work on it.
    pub(crate) fn drive(&self, broker: &Broker, workload: &Workload) -> Outcome<Run> {
        let topic = topic_of(workload);
        let partitions = if self.quick { workload.partitions.min(QUICK_PARTITIONS) } else { workload.partitions };
        if !matches!(workload.job, Job::ReadBack { .. }) {
            wire::create_topic(broker.cluster(), &topic, partitions, workload.topic)?;
        }
        self.client.run(broker, &topic, partitions, &workload.job, self.amount_of(&workload.job))
    }

    /// Drives unmeasured load through every path, W1 most of all. How many gigabytes that was.
    pub(crate) fn warm_up(&self, broker: &Broker) -> Outcome<f64> {
        let mut gigabytes = 0.0;
        let mut topics = BTreeSet::new();
        for id in if self.quick { QUICK_WARM_UP } else { WARM_UP } {
            let workload = workload::named(id)?;
            if !topics.insert(topic_of(workload)) && matches!(workload.job, Job::Produce { .. }) {
                wire::delete_topic(broker.address(), &topic_of(workload))?;
            }
            gigabytes += self.drive(broker, workload)?.gigabytes;
        }
        self.delete(broker, &topics)?;
        Ok(gigabytes)
    }

    /// Warms up a JVM that will see only these workloads.
    pub(crate) fn warm_up_with(&self, broker: &Broker, workloads: &[&Workload]) -> Outcome {
        for _ in 0..WARM_UP_RUNS {
            workloads.iter().try_for_each(|workload| self.drive(broker, workload).map(drop))?;
            self.delete_topics(broker, workloads)?;
        }
        Ok(())
    }

    /// Deletes what these workloads used, and waits until it is gone.
    pub(crate) fn delete_topics(&self, broker: &Broker, workloads: &[&Workload]) -> Outcome {
        self.delete(broker, &workloads.iter().map(|workload| topic_of(workload)).collect())
    }

    fn delete(&self, broker: &Broker, topics: &BTreeSet<String>) -> Outcome {
        topics.iter().try_for_each(|topic| wire::delete_topic(broker.address(), topic))?;
        if !self.quick {
            sleep(DELETED_AFTER);
        }
        Ok(())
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

/// The topic of a workload; it is gone before the next round.
fn topic_of(workload: &Workload) -> String {
    let id = match workload.job {
        Job::ReadBack { of } => of,
        // A thousand partitions are enough for all.
        Job::Coordinate { load: Load::Rebalances { .. }, .. } => "W22",
        Job::Produce { .. } | Job::Coordinate { load: Load::Transactions { .. }, .. } => workload.id,
    };
    id.to_lowercase().replace('/', "-")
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
