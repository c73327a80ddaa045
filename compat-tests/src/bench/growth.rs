//! W30 to W35: the cost of a unit of work at a usual size, and at ten times that size. They run only when `--only` names them,
//! and so do W19, W36 and W50 to W96.

use std::{fs, path::Path, thread::sleep, time::Duration};

use super::{
    brokers::{Broker, Program},
    measure,
    report::{Contender, Metric},
    runs::Runs,
    usage::Usage,
    wire,
    workload::{self, Job},
};
use crate::{Outcome, bench::shell::say};

type Measure = fn(&mut Growth<'_>) -> Outcome;

/// Id, title and function of each workload.
pub(crate) const ALL: [(&str, &str, Measure); 30] = [
    ("W19", "time from startup to a group's first record, on one and three nodes", super::first_record::run),
    ("W30", "a consumer catches up on 20, 200 and 1,000 partitions with full segments", catch_up),
    ("W31", "transactions beside 10,000 and 100,000 old producers", old_producers),
    ("W32", "the first retention check after a restart, with 10 and 100 segments", first_retention),
    ("W33", "creating a topic when 1,000 and 10,000 exist", one_more_topic),
    ("W34", "ten waves of groups that are created and expire", waves_of_groups),
    ("W35", "metrics and console pages of 10,000 partitions and 1,000 groups", super::monitoring::run),
    ("W36", "eight share consumers accept the records of one partition", super::share_group::run),
    ("W50", "the same rate on 100 and 1,000 partitions", super::spread::partitions),
    ("W51", "the same rate on 100 and 1,000 connections", super::spread::connections),
    ("W52", "the same rate to 10 and 100 groups", super::spread::groups),
    ("W53", "a follower catches up over a link with a round trip of 50 ms", super::link::run),
    ("W54", "6 and 60 idle brokers", super::many_brokers::idle),
    ("W55", "the controllers of 500 simulated brokers and 200,000 partitions", super::many_brokers::controllers_alone),
    ("W60", "uploads to an S3 server", super::tiering::uploads),
    ("W61", "a light load alone, and during uploads", super::tiering::latency),
    ("W62", "a consumer reads from remote storage with a latency of 100 ms", super::tiering::reads),
    ("W63", "startup with 10 and 100 tiered segments", super::tiering::starts),
    ("W70", "a mirror copies a backlog over a link with a round trip of 50 ms", super::mirroring::over_a_link),
    ("W71", "the same copy by a mirror and by MirrorMaker 2", super::mirroring::beside_mirror_maker),
    ("W72", "a mirror of 10,000 partitions", super::mirroring::many_partitions),
    ("W73", "the cutover of 1,000 idle partitions", super::mirroring::cut_over),
    ("W80", "a scrub, and a light load beside it", super::scrubbing::cost),
    ("W81", "Produce to a topic without and with schema validation", super::validation::cost),
    ("W90", "three nodes and Java's clients on both cores", super::comparison::run),
    ("W91", "one node syncs each record of 100 partitions", super::syncs::many_partitions),
    ("W92", "a synced topic while another topic receives gigabytes", super::syncs::beside_a_writer),
    ("W93", "a healthy log dir beside one whose writes take 300 ms", super::slow_log_dir::run),
    ("W95", "three nodes sync each write on ext4 with a journal", super::comparison::with_a_journal),
    ("W96", "three nodes take 50 MB a second", super::comparison::at_ten_times_the_rate),
];

/// Each batch is just large enough to get an entry in the offset index.
const SMALL_BATCHES: Job = workload::fill(1024, &[("batch.num.messages", "4")]);

/// One program under one of these workloads.
pub(crate) struct Growth<'a> {
    pub(crate) runs: &'a mut Runs,
    pub(crate) contender: Contender,
    pub(crate) program: &'a Program,
    pub(crate) rounds: u32,
}

impl Growth<'_> {
    pub(super) fn start(&self, nodes: usize) -> Outcome<Vec<Broker>> {
        Broker::start_cluster(self.program, &self.runs.dir.join(format!("{:?}", self.contender)), nodes)
    }

    /// The CPU seconds of all nodes for a unit of work, in each round. `work` returns its units.
    pub(super) fn cpu_per_unit(&self, nodes: &[Broker], mut work: impl FnMut() -> Outcome<f64>) -> Outcome<Vec<f64>> {
        let round = |_| {
            let usage = Usage::of_nodes(nodes)?;
            let units = work()?;
            Ok(usage.spent()?.cpu_seconds / units)
        };
        (0..self.rounds).map(round).collect()
    }

    /// Records the rounds of each size, and their ratio to those of the first size.
    pub(super) fn record(&mut self, name: &'static str, unit: &'static str, sizes: &[(&'static str, Vec<f64>)]) {
        let mut add = |workload, unit, value| {
            self.runs.report.add(self.contender, None, Metric { workload, name, unit }, value);
        };
        for (index, (workload, values)) in sizes.iter().enumerate() {
            say(&format!("{workload}: {name} {values:.3?} {unit}"));
            for (value, usual) in values.iter().zip(&sizes[0].1) {
                add(workload, unit, *value);
                if index > 0 && usual.is_normal() {
                    add(workload, "times the usual size's", value / usual);
                }
            }
        }
    }

    /// Writes one partition, and restarts the broker with that log in all partitions of `topics`.
    fn fill(&self, broker: &mut Broker, segment_bytes: u64, segments: u64, topics: &[(&str, i32)]) -> Outcome {
        wire::create_topic(broker.cluster(), "model", 1, &[("segment.bytes", &segment_bytes.to_string())])?;
        self.runs.client.run(broker, "model", 1, &SMALL_BATCHES, segments * segment_bytes / 1024)?;
        for (topic, partitions) in topics {
            wire::create_topic(broker.cluster(), topic, *partitions, &[])?;
        }

        broker.terminate()?;
        for (topic, partitions) in topics {
            for partition in 0..*partitions {
                link_log(&broker.data().join("model-0"), &broker.data().join(format!("{topic}-{partition}")))?;
            }
        }
        broker.start_again(self.program, "log.initial.task.delay.ms=10000\n")?;
        topics.iter().try_for_each(|(topic, partitions)| wire::await_leaders(broker.cluster(), topic, *partitions))
    }
}

/// Gives a partition the closed segments of another, and an empty active one. They are hard links, so a terabyte fits on any disk.
fn link_log(from: &Path, to: &Path) -> Outcome {
    let names = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let names = names.collect::<Outcome<Vec<_>>>()?;
    let active = names.iter().filter_map(|name| name.strip_suffix(".log")).max().ok_or("no segment")?;
    for name in &names {
        let (from, to) = (from.join(name), to.join(name));
        match name.split_once('.') {
            Some((base_offset, _)) if base_offset < active => {
                // The empty log has files of these names.
                let _ = fs::remove_file(&to);
                fs::hard_link(from, to)?;
            }
            Some((base_offset, "log" | "index" | "timeindex")) if base_offset == active => fs::write(to, [])?,
            Some((base_offset, "snapshot")) if base_offset == active => _ = fs::copy(from, to)?,
            None if name == "leader-epoch-checkpoint" => _ = fs::copy(from, to)?,
            _ => {}
        }
    }
    Ok(())
}

fn catch_up(growth: &mut Growth<'_>) -> Outcome {
    const MESSAGES: u64 = 3_000_000;
    let topics = [("usual", 20), ("large", 200), ("huge", 1000)];
    let mut nodes = growth.start(1)?;
    growth.fill(&mut nodes[0], 1 << 30, 1, &topics)?;

    let read = |topic, partitions| {
        let job = Job::ReadBack { of: "W30" };
        Ok(growth.runs.client.run(&nodes[0], topic, partitions, &job, MESSAGES)?.gigabytes)
    };
    // This warms a JVM up.
    growth.cpu_per_unit(&nodes, || read("model", 1))?;

    // Milena verifies the checksums of old records when it first serves them.
    let (mut first, mut again) = (Vec::new(), Vec::new());
    for (id, (topic, partitions)) in ["W30/20", "W30/200", "W30/1000"].into_iter().zip(topics) {
        let mut rounds = growth.cpu_per_unit(&nodes, || read(topic, partitions))?;
        again.push((id, rounds.split_off(rounds.len().min(1))));
        first.push((id, rounds));
    }
    growth.record("broker CPU, first read", "s/GB", &first);
    growth.record("broker CPU, later reads", "s/GB", &again);
    nodes.into_iter().try_for_each(Broker::kill)
}

fn old_producers(growth: &mut Growth<'_>) -> Outcome {
    const TRANSACTIONS: u32 = 1000;
    let nodes = growth.start(3)?;
    let client = &growth.runs.client;
    let mut sizes = Vec::new();
    for (id, topic, producers) in [("W31/10000", "usual", 10_000), ("W31/100000", "large", 100_000)] {
        wire::create_topic(nodes[0].cluster(), topic, 1, &[])?;
        client.step(&nodes[0], "producers", topic, producers)?;
        let commit =
            || client.step(&nodes[0], "transactions", topic, TRANSACTIONS).map(|()| f64::from(TRANSACTIONS) / 1e3);
        // This warms a JVM up.
        commit()?;
        sizes.push((id, growth.cpu_per_unit(&nodes, commit)?));
    }
    growth.record("CPU of all brokers", "ms/transaction", &sizes);
    nodes.into_iter().try_for_each(Broker::kill)
}

fn first_retention(growth: &mut Growth<'_>) -> Outcome {
    const PARTITIONS: i32 = 200;
    /// Longer than the `log.initial.task.delay.ms` of [`Growth::fill`].
    const WINDOW: Duration = Duration::from_secs(15);
    let (mut cpu, mut read) = (Vec::new(), Vec::new());
    for (id, segments) in [("W32/10", 10), ("W32/100", 100)] {
        let mut broker = growth.start(1)?.remove(0);
        growth.fill(&mut broker, 1 << 20, segments, &[("old", PARTITIONS)])?;

        let (usage, read_before) = (Usage::of(&[broker.pid()])?, measure::bytes_read_by(broker.pid())?);
        sleep(WINDOW);
        let seconds = usage.spent()?.cpu_seconds;
        cpu.push((id, vec![seconds * 1e3 / f64::from(PARTITIONS)]));
        read.push((id, vec![(measure::bytes_read_by(broker.pid())? - read_before) / 1e3 / f64::from(PARTITIONS)]));
        broker.kill()?;
    }
    growth.record("broker CPU", "ms/partition", &cpu);
    growth.record("read", "KB/partition", &read);
    Ok(())
}

fn one_more_topic(growth: &mut Growth<'_>) -> Outcome {
    const TOPICS: u32 = 100;
    const CONFIGS: &[(&str, &str)] = &[("retention.ms", "86400000")];
    let nodes = growth.start(1)?;
    let (cluster, mut topics, mut sizes) = (nodes[0].cluster(), 0, Vec::new());
    let names = |topics: &mut u32| {
        *topics += TOPICS;
        (*topics - TOPICS..*topics).map(|index| format!("team.topic-{index}")).collect::<Vec<_>>()
    };
    for (id, size) in [("W33/1000", 1000), ("W33/10000", 10_000)] {
        while topics < size {
            wire::create_topics(cluster, &names(&mut topics), 1, CONFIGS)?;
        }
        let create = || {
            names(&mut topics).iter().try_for_each(|name| wire::create_topic(cluster, name, 1, CONFIGS))?;
            Ok(f64::from(TOPICS) / 1e3)
        };
        sizes.push((id, growth.cpu_per_unit(&nodes, create)?));
    }
    growth.record("broker CPU", "ms/topic", &sizes);
    nodes.into_iter().try_for_each(Broker::kill)
}

fn waves_of_groups(growth: &mut Growth<'_>) -> Outcome {
    const GROUPS: u32 = 20_000;
    /// Longer than Milena's interval for returning freed memory.
    const QUIET: Duration = Duration::from_secs(35);
    const PROPERTIES: &str = "offsets.retention.check.interval.ms=2000\n\
        group.consumer.session.timeout.ms=600000\ngroup.consumer.max.session.timeout.ms=600000\n";
    let mut broker = growth.start(1)?.remove(0);
    broker.terminate()?;
    broker.start_again(growth.program, PROPERTIES)?;
    wire::create_topic(broker.cluster(), "orders", 1, &[])?;

    let resident = || measure::footprint_of(broker.pid()).map(|footprint| vec![footprint.resident_megabytes]);
    let (mut cpu, mut full, mut after) = (Vec::new(), Vec::new(), Vec::new());
    for id in [Some("W34/1")].into_iter().chain([None; 8]).chain([Some("W34/10")]) {
        let before = measure::cpu_of(broker.pid())?;
        growth.runs.client.step(&broker, "join", "orders", GROUPS)?;
        let with_groups = resident()?;
        growth.runs.client.step(&broker, "expire", "orders", GROUPS)?;

        let Some(id) = id else { continue };
        let seconds = measure::cpu_of(broker.pid())?.saturating_sub(before).as_secs_f64();
        cpu.push((id, vec![seconds * 1e6 / f64::from(GROUPS)]));
        full.push((id, with_groups));
        sleep(QUIET);
        after.push((id, resident()?));
    }
    growth.record("broker CPU", "µs/group", &cpu);
    growth.record("memory with the groups", "MB resident", &full);
    growth.record("memory after they expired", "MB resident", &after);
    broker.kill()
}
