//! W70 to W73: what a mirror costs. The source and the target are one node of Milena each, and each round gets a new target.
//!
//! The source runs on the client's core, so that the process that copies has the broker's core alone.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::json;

use super::{
    brokers::{Broker, Program},
    client,
    growth::Growth,
    link::{self, Link},
    machine, measure, pinned,
    report::{Contender, Metric},
    usage::Usage,
    wire, workload,
};
use crate::{
    Outcome,
    bench::shell::{run, say},
    cluster::Tools,
    print_line,
    verdict::needs_program,
};

/// `QUIET_MS` of `milena_mirror::api`.
const QUIET: Duration = Duration::from_secs(10);
/// Only a copy or a command that hangs takes longer.
const PATIENCE: Duration = Duration::from_mins(5);
const POLL: Duration = Duration::from_millis(50);
/// The mirror copies topics and configs once in this time.
const IDLE_WINDOW: Duration = Duration::from_secs(30);

/// The records of the source.
#[derive(Clone, Copy)]
struct Shape {
    topics: u32,
    /// Of each topic.
    partitions: i32,
    /// Of each topic.
    records: u64,
    record_bytes: u64,
    settings: &'static [(&'static str, &'static str)],
    /// Whether the source also listens at the far end of the long link.
    is_far: bool,
}

const GIGABYTE: Shape = Shape {
    topics: 1,
    partitions: 16,
    records: 1_000_000,
    record_bytes: 1000,
    settings: workload::BULK,
    is_far: false,
};
/// Each record goes to a random partition.
const WIDE: Shape = Shape {
    topics: 1,
    partitions: 1000,
    records: 20_000,
    record_bytes: 100,
    settings: &[("sticky.partitioning.linger.ms", "0")],
    is_far: false,
};

/// W70
pub(super) fn over_a_link(growth: &mut Growth<'_>) -> Outcome {
    let _relay = link::start_relay(&growth.runs.dir)?;
    for (id, partitions) in [("W70/1", 1), ("W70/16", 16)] {
        rounds(growth, Shape { partitions, is_far: true, ..GIGABYTE }, |growth, source| {
            let link_rate = Link::capacity(if growth.runs.quick { 50 } else { 400 })?;
            let target = source.start_target(growth)?;
            let seconds = source.mirror(growth, &target, source.link.far())?.seconds;
            source.verify(growth, target)?;

            let rate = source.bytes() as f64 / 1e6 / seconds;
            let figures = [("throughput", "MB/s", rate), ("the link alone", "MB/s", link_rate)];
            record(growth, Contender::Milena, id, &figures);
            Ok(())
        })?;
    }
    Ok(())
}

/// W71
pub(super) fn beside_mirror_maker(growth: &mut Growth<'_>) -> Outcome {
    rounds(growth, Shape { records: 2_000_000, ..GIGABYTE }, |growth, source| {
        let target = source.start_target(growth)?;
        let copied = source.mirror(growth, &target, &source.address())?;
        source.verify(growth, target)?;

        let gigabytes = source.bytes() as f64 / 1e9;
        let figures = [
            ("CPU of the copier", "s/GB", copied.cpu_seconds / gigabytes),
            ("peak memory of the copier", "MB resident", copied.peak_megabytes),
            ("throughput", "MB/s", gigabytes * 1e3 / copied.seconds),
        ];
        record(growth, Contender::Milena, "W71", &figures);

        let is_milena_only = growth.runs.conditions["kafka"].is_null();
        if is_milena_only { Ok(()) } else { mirror_maker(growth, source) }
    })
}

const MIRROR_MAKER_VERSION: &str = "4.3.1";

/// MirrorMaker's part of W71. Its start and the first half of the copy warm the JVM up.
fn mirror_maker(growth: &mut Growth<'_>, source: &Source) -> Outcome {
    growth.runs.conditions.insert("mirror_maker".to_owned(), json!(MIRROR_MAKER_VERSION));
    let jars = Tools::find().dir.join(format!("mirror-maker-{MIRROR_MAKER_VERSION}/libs"));
    needs_program(&jars)?;
    let class_path = format!("{}/*", jars.display());
    // The heap of `connect-mirror-maker.sh`.
    let program =
        Program::Kafka { java: client::java()?.0, class_path, options: &["-Xms256M", "-Xmx2G"], variables: Vec::new() };
    let target = source.start_target(growth)?;
    pinned::move_threads(target.pid(), pinned::CLIENT_CORE)?;

    let (file, log) = (growth.runs.dir.join("mirror-maker.properties"), growth.runs.dir.join("mirror-maker.log"));
    fs::write(&file, mirror_maker_properties(source, &target))?;
    say(&format!("MirrorMaker {MIRROR_MAKER_VERSION} logs to {}", log.display()));
    let (mut command, log) = (program.command("org.apache.kafka.connect.mirror.MirrorMaker"), File::create(log)?);
    let process = MirrorMaker(command.arg(file).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);

    let (pid, records) = (process.0.id(), source.shape.records);
    let (unmeasured, early_peak) = source.await_records(&target, records / 2, pid)?;
    let (usage, usage_of_target) = (Usage::of(&[pid])?, Usage::of(&[target.pid()])?);
    let (_, late_peak) = source.await_records(&target, records, pid)?;
    let (spent, spent_by_target) = (usage.spent()?, usage_of_target.spent()?);
    drop(process);

    let ends = |broker: &Broker| wire::ends(broker.address(), &source.topics[0], source.shape.partitions);
    if ends(&target)? != ends(&source.broker)? {
        return Err("MirrorMaker's copy does not end where the source ends".into());
    }
    let gigabytes = (records.saturating_sub(unmeasured) * source.shape.record_bytes) as f64 / 1e9;
    let figures = [
        ("CPU of the copier", "s/GB", spent.cpu_seconds / gigabytes),
        ("peak memory of the copier", "MB resident", early_peak.max(late_peak)),
        ("throughput", "MB/s", gigabytes * 1e3 / spent.seconds),
        ("JIT compilers", "% of a core", spent.compilers_percent_of_a_core()),
        ("CPU of MirrorMaker's target", "s/GB", spent_by_target.cpu_seconds / gigabytes),
    ];
    record(growth, Contender::KafkaWarm, "W71", &figures);
    target.kill()
}

/// The defaults, but with equal topic names and one replica. Heartbeats would need a second worker for the other direction.
fn mirror_maker_properties(source: &Source, target: &Broker) -> String {
    let own_topics = [
        "checkpoints.topic",
        "heartbeats.topic",
        "offset-syncs.topic",
        "offset.storage",
        "status.storage",
        "config.storage",
    ];
    let replicas = own_topics.join(".replication.factor=1\n");
    format!(
        "clusters=old,new\n\
         old.bootstrap.servers={}\n\
         new.bootstrap.servers={}\n\
         old->new.enabled=true\n\
         old->new.topics={}\n\
         replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy\n\
         emit.heartbeats.enabled=false\n\
         replication.factor=1\n\
         {replicas}.replication.factor=1\n",
        source.address(),
        target.address(),
        source.topics[0]
    )
}

/// It is killed when this is dropped.
struct MirrorMaker(Child);

impl Drop for MirrorMaker {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// W72
pub(super) fn many_partitions(growth: &mut Growth<'_>) -> Outcome {
    rounds(growth, Shape { topics: 10, ..WIDE }, |growth, source| {
        let target = source.start_target(growth)?;
        let seconds = source.mirror(growth, &target, &source.address())?.seconds;

        let window = if growth.runs.quick { IDLE_WINDOW / 30 } else { IDLE_WINDOW };
        machine::write_back(&growth.runs.dir)?;
        sleep(window / 6);
        let (usage, usage_of_source) = (Usage::of(&[target.pid()])?, Usage::of(&[source.broker.pid()])?);
        sleep(window);
        let figures = [
            ("until all are copied", "s", seconds),
            ("idle", "% of a core", usage.spent()?.percent_of_a_core()),
            ("idle", "MB resident", measure::footprint_of(target.pid())?.resident_megabytes),
            ("the idle source", "% of a core", usage_of_source.spent()?.percent_of_a_core()),
        ];

        source.verify(growth, target)?;
        record(growth, Contender::Milena, "W72", &figures);
        Ok(())
    })
}

/// W73. The quiet period begins when the command has made the topics STOPPING.
pub(super) fn cut_over(growth: &mut Growth<'_>) -> Outcome {
    rounds(growth, WIDE, |growth, source| {
        let target = source.start_target(growth)?;
        source.mirror(growth, &target, &source.address())?;
        let (topic, batch) = (&source.topics[0], source.first_batch()?);

        let (mut stopping, mut writable) = (None, None);
        let mut stop = cluster_mirrors(growth, &target).arg("--stop").stdout(Stdio::piped()).spawn()?;
        for line in BufReader::new(stop.stdout.take().ok_or("no pipe from the tool")?).lines() {
            let line = line?;
            print_line(&line);
            if line.starts_with("The topics are STOPPING") {
                stopping = Some(Instant::now());
            } else if line.starts_with("Stopped ") {
                let written = wire::await_writes(target.address(), topic, source.shape.partitions, &batch);
                writable = Some(written.map(|()| Instant::now()));
            }
        }
        let (true, Some(stopping), Some(writable)) = (stop.wait()?.success(), stopping, writable) else {
            return Err("--stop has failed, or has not printed its steps".into());
        };
        let seconds = writable?.duration_since(stopping).as_secs_f64() - QUIET.as_secs_f64();

        source.verify(growth, target)?;
        record(growth, Contender::Milena, "W73", &[("from the quiet period's end until writable", "s", seconds)]);
        Ok(())
    })
}

/// Fills one source for all rounds. Kafka has no turn.
fn rounds(growth: &mut Growth<'_>, shape: Shape, round: impl Fn(&mut Growth<'_>, &Source) -> Outcome) -> Outcome {
    if growth.contender != Contender::Milena {
        return Ok(());
    }
    let small = Shape { partitions: shape.partitions.min(100), records: shape.records / 10, ..shape };
    let source = Source::fill(growth, if growth.runs.quick { small } else { shape })?;
    for _ in 0..growth.rounds {
        round(growth, &source)?;
    }
    source.broker.kill()
}

/// Each figure is a name, a unit and a value.
fn record(
    growth: &mut Growth<'_>,
    contender: Contender,
    workload: &'static str,
    figures: &[(&'static str, &'static str, f64)],
) {
    for &(name, unit, value) in figures {
        say(&format!("{workload} {contender:?}: {name} {value:.3} {unit}"));
        growth.runs.report.add(contender, None, Metric { workload, name, unit }, value);
    }
}

/// What the target has spent from `--start` until it had all records.
struct Copied {
    seconds: f64,
    cpu_seconds: f64,
    peak_megabytes: f64,
}

/// A node with a backlog.
struct Source {
    broker: Broker,
    link: Link,
    topics: Vec<String>,
    shape: Shape,
}

impl Source {
    fn fill(growth: &Growth<'_>, shape: Shape) -> Outcome<Self> {
        let (link, dir) = (Link::new(), growth.runs.dir.join("source"));
        let properties =
            |listeners: &str| Ok(if shape.is_far { link.properties(listeners) + link::TUNED } else { String::new() });
        let broker = Broker::start_cluster_with(growth.program, &dir, 1, properties)?.remove(0);

        let job = workload::fill(shape.record_bytes, shape.settings);
        let topics: Vec<_> = (0..shape.topics).map(|index| format!("backlog-{index}")).collect();
        for topic in &topics {
            wire::create_topic(broker.cluster(), topic, shape.partitions, &[])?;
            growth.runs.client.run(&broker, topic, shape.partitions, &job, shape.records)?;
        }
        pinned::move_threads(broker.pid(), pinned::CLIENT_CORE)?;
        Ok(Self { broker, link, topics, shape })
    }

    fn address(&self) -> String {
        self.broker.address().to_string()
    }

    /// The payload of all topics.
    fn bytes(&self) -> u64 {
        u64::from(self.shape.topics) * self.shape.records * self.shape.record_bytes
    }

    /// A batch has its offset and its length in its first twelve bytes.
    fn first_batch(&self) -> Outcome<Vec<u8>> {
        let mut log = fs::read(self.broker.data().join(format!("{}-0/00000000000000000000.log", self.topics[0])))?;
        let length = u32::from_be_bytes(log.get(8..12).ok_or("the source's first partition is empty")?.try_into()?);
        log.truncate(12 + length as usize);
        Ok(log)
    }

    /// Starts an empty node, with the backlog in the page cache and memory ready for its copy.
    fn start_target(&self, growth: &Growth<'_>) -> Outcome<Broker> {
        let target = growth.start(1)?.remove(0);
        machine::write_back(&growth.runs.dir)?;
        machine::fill_page_cache(&self.broker.data())?;
        machine::prime_memory(&growth.runs.dir, self.bytes() / 4 * 5)?;
        Ok(target)
    }

    /// Mirrors all topics from `address`, and waits for the last record.
    fn mirror(&self, growth: &Growth<'_>, target: &Broker, address: &str) -> Outcome<Copied> {
        run_with_source(growth, target, "--create", address)?;
        let usage = Usage::of(&[target.pid()])?;
        run(cluster_mirrors(growth, target).args(["--start", "--topics", "backlog-.*"]))?;
        let (_, peak_megabytes) = self.await_records(target, self.shape.records, target.pid())?;
        let spent = usage.spent()?;
        Ok(Copied { seconds: spent.seconds, cpu_seconds: spent.cpu_seconds, peak_megabytes })
    }

    /// Waits until each topic of `target` has `records`. Returns those of the last topic, and the most resident megabytes of
    /// `copier` meanwhile.
    fn await_records(&self, target: &Broker, records: u64, copier: u32) -> Outcome<(u64, f64)> {
        let (give_up, mut found, mut peak) = (Instant::now() + PATIENCE, 0, 0.0_f64);
        for topic in &self.topics {
            loop {
                found = wire::ends(target.address(), topic, self.shape.partitions)?.values().sum::<i64>() as u64;
                let footprint = measure::footprint_of(copier).map_err(|_| "the process that copies has ended")?;
                peak = peak.max(footprint.resident_megabytes);
                if found >= records {
                    break;
                }
                if Instant::now() > give_up {
                    return Err(format!("the copy of {topic} has only {found} of {records} records").into());
                }
                sleep(POLL);
            }
        }
        Ok((found, peak))
    }

    /// Compares every batch of both nodes, and then removes the target.
    fn verify(&self, growth: &Growth<'_>, target: Broker) -> Outcome {
        run_with_source(growth, &target, "--verify", &self.address())?;
        target.kill()
    }
}

/// Runs an action that takes the source's address in a file.
fn run_with_source(growth: &Growth<'_>, target: &Broker, action: &str, address: &str) -> Outcome {
    let file = growth.runs.dir.join("mirror.properties");
    fs::write(&file, format!("bootstrap.servers={address}\n"))?;
    run(cluster_mirrors(growth, target).args([action, "--mirror-config"]).arg(file))
}

/// The command without its action. `--stop` would wait for ever.
fn cluster_mirrors(growth: &Growth<'_>, target: &Broker) -> Command {
    let mut command = Command::new("timeout");
    command.arg("--foreground").arg(PATIENCE.as_secs().to_string()).arg(growth.program.executable());
    command.args(["cluster-mirrors", "--bootstrap-server", &target.address().to_string(), "--mirror", "old"]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quiet_period_is_that_of_the_command() {
        let api = include_str!("../../../broker/logic/mirror/src/api.rs").replace('_', "");
        assert!(api.contains(&format!("const QUIETMS: i64 = {};", QUIET.as_millis())));
    }
}
