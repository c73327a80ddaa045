//! `slow-log-dir`: the latency of a healthy log dir beside one whose writes take 300 ms, at the leader or at a follower.
//!
//! Two topics of one partition have the same leader and followers, so they share a fetcher. Each has its own log dir and its own
//! clients. `compat-tests/c/slow_write.c` delays the writes inside the brokers' processes.

use std::{
    fs::{self, File},
    os::unix::{ffi::OsStrExt as _, fs::FileExt as _},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use super::{
    brokers::Broker,
    report::Contender,
    runs::Runs,
    shell::compile,
    standalone::Trial,
    steady::{Clients, LIGHT, Load},
    warm_up::{self, Cost},
    wire,
};
use crate::Outcome;

const HEALTHY: Load = Load { id: "slow-log-dir", topic: "healthy", rate: 500, ..LIGHT };
/// This rate keeps the slow disk busy for nine tenths of the time.
const SLOW: Load = Load { topic: "slow", rate: 3, ..HEALTHY };
/// The id of each reading, and the index of the node whose log dir is slow.
const READINGS: [(&str, Option<usize>); 3] =
    [(HEALTHY.id, None), ("slow-log-dir/leader", Some(0)), ("slow-log-dir/follower", Some(1))];
const READING_SECONDS: f64 = 20.0;
const WARM_UP_READING_SECONDS: f64 = 10.0;
const WARM_UP_LIMIT: Duration = Duration::from_mins(3);
const LOG_DIRS: [&str; 2] = ["first", "second"];
const SHARED_BYTES: usize = 4096;

pub(super) fn run(trial: &mut Trial<'_>) -> Outcome {
    let Trial { runs, contender, program, rounds } = trial;
    let library = compile("slow_write", &runs.dir, &["-shared", "-fPIC", "-ldl"])?;
    let shared = runs.dir.join("slow-writes");
    fs::write(&shared, [0; SHARED_BYTES])?;
    let program = program.with_variables(vec![("LD_PRELOAD", library), ("SLOW_WRITE_FILE", shared.clone())]);

    let properties = format!("log.dirs={}\nmetadata.log.dir=data\n", LOG_DIRS.join(","));
    let (nodes, _) = Broker::start_together(&program, &runs.dir.join(format!("{contender:?}")), 3, &properties)?;
    for load in [HEALTHY, SLOW] {
        wire::create_topic_on(nodes[0].cluster(), &format!("{}-0", load.topic), 1, &[1, 2, 3])?;
    }
    let (mut healthy, mut slow) = (Clients::start(runs, &nodes, &HEALTHY)?, Clients::start(runs, &nodes, &SLOW)?);
    if *contender != Contender::Milena {
        let read = |_: &mut Runs, _: &str| {
            let step = healthy.step(HEALTHY.rate, WARM_UP_READING_SECONDS)?;
            Ok(Cost::of(&step.brokers, step.records / 1e6, "µs/record"))
        };
        warm_up::run(runs, &nodes, &[HEALTHY.id], WARM_UP_LIMIT, read, |_| Ok(()))?;
    }

    for (workload, node) in (0..*rounds).flat_map(|_| READINGS) {
        let directory = node.map(|index| slow_log_dir(&nodes[index])).transpose()?;
        delay_writes(&shared, directory.as_deref())?;
        let step = thread::scope(|scope| {
            let beside = scope.spawn(|| slow.step(SLOW.rate, READING_SECONDS).map_err(|error| error.to_string()));
            let step = healthy.step(HEALTHY.rate, READING_SECONDS);
            beside.join().map_err(|_| "the slow load has panicked")??;
            step
        })?;
        if delay_writes(&shared, None)? == 0 && directory.is_some() {
            return Err("the broker's writes were not delayed".into());
        }
        step.record(runs, *contender, workload);
    }
    drop((healthy, slow));
    nodes.into_iter().try_for_each(Broker::kill)
}

/// The log dir that has the slow topic, and not the healthy one.
fn slow_log_dir(node: &Broker) -> Outcome<PathBuf> {
    let holds = |dir: &Path, load: &Load| dir.join(format!("{}-0-0", load.topic)).exists();
    let dirs = LOG_DIRS.map(|name| node.data().with_file_name(name));
    let dir = dirs.iter().find(|dir| holds(dir, &SLOW) && !holds(dir, &HEALTHY));
    Ok(dir.ok_or("both topics are in the same log dir")?.canonicalize()?)
}

/// Delays the writes below `directory` from now on. Returns how many were delayed since the last call.
#[expect(clippy::host_endian_bytes, reason = "the file is shared memory")]
fn delay_writes(shared: &Path, directory: Option<&Path>) -> Outcome<u64> {
    let (file, mut count) = (File::options().read(true).write(true).open(shared)?, [0; 8]);
    file.read_exact_at(&mut count, 0)?;

    let mut content = vec![0; count.len()];
    if let Some(directory) = directory {
        content.extend(directory.as_os_str().as_bytes());
        content.push(b'/');
    }
    content.resize(SHARED_BYTES, 0);
    file.write_all_at(&content, 0)?;
    Ok(u64::from_ne_bytes(count))
}
