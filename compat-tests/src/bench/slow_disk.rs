//! Counts the syncs of brokers, and adds time to each of them. `compat-tests/c/slow_sync.c` does that inside their processes.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use super::{
    brokers::Program,
    report::{Contender, Metric},
    runs::Runs,
    shell::compile,
    steady::Step,
};
use crate::Outcome;

/// What a workload whose id ends in `/slow` adds to each sync.
const DELAY_US: u64 = 2_000;

pub(super) struct SlowDisk {
    library: PathBuf,
    shared: PathBuf,
}

impl SlowDisk {
    pub(super) fn new(dir: &Path) -> Outcome<Self> {
        let (library, shared) = (compile("slow_sync", dir, &["-shared", "-fPIC", "-ldl"])?, dir.join("syncs"));
        fs::write(&shared, [0; 16])?;
        Ok(Self { library, shared })
    }

    /// The same program on this disk.
    pub(super) fn under(&self, program: &Program) -> Program {
        program.with_variables(vec![("LD_PRELOAD", self.library.clone()), ("SLOW_SYNC_FILE", self.shared.clone())])
    }

    /// Takes and records a step of `workload`. It fails if a slow workload has delayed no sync, as with a static binary.
    pub(super) fn read(
        &self,
        runs: &mut Runs,
        contender: Contender,
        workload: &'static str,
        step: impl FnOnce(&Runs) -> Outcome<Step>,
    ) -> Outcome {
        let is_slow = workload.ends_with("/slow");
        self.reset(if is_slow { DELAY_US } else { 0 })?;
        let step = step(runs)?;
        let syncs = self.reset(0)?;
        if is_slow && syncs == 0 {
            return Err("the brokers' syncs were not delayed".into());
        }

        step.record(runs, contender, workload);
        let metric = Metric { workload, name: "syncs", unit: "per second" };
        runs.report.add(contender, None, metric, syncs as f64 / step.brokers.seconds);
        Ok(())
    }

    /// Sets the delay, and returns the syncs since the last call. The library has the numbers in the machine's byte order.
    #[expect(clippy::host_endian_bytes, reason = "the file is shared memory")]
    fn reset(&self, delay_us: u64) -> Outcome<u64> {
        let (file, mut count) = (File::options().read(true).write(true).open(&self.shared)?, [0; 8]);
        file.read_exact_at(&mut count, 8)?;
        file.write_all_at(&[delay_us.to_ne_bytes(), [0; 8]].concat(), 0)?;
        Ok(u64::from_ne_bytes(count))
    }
}
