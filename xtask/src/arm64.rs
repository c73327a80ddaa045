//! `cargo xtask arm64`: tests the build for arm64 on an amd64 machine, with qemu's emulation of single programs.
//!
//! The emulator is started by name, so the machine's kernel stays as it is. An emulated program therefore cannot start itself
//! again. That leaves out `--daemon`, `milena cluster` and `run-class`, and with them the guides and `compat run --own-tools`.
//!
//! The tests run with pages of 4, 16 and 64 KiB. The emulator cannot test:
//!
//! * weak memory ordering, or a CPU without checksum instructions;
//! * a kernel with larger pages, because qemu changes the page size only for the emulated program;
//! * reads that query the page cache (`read_resident`), because qemu lacks `preadv2`.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    architecture::Architecture::Arm64,
    built::{Built, MESSAGES, PROGRAMS},
    gate::{Entry, Gate},
    release::Binaries,
    setup::with_broker,
    shell::{self, Outcome, output_of, workspace},
    side_by_side::job,
    tally::nothing_may_be_skipped,
    tools::{Tool, Tools},
};

/// An emulated machine.
struct Machine {
    cpu: &'static str,
    page_bytes: u32,
    /// Arguments of `compat`.
    scenarios: &'static str,
}

/// The Cortex-A53 has only the first version of the instruction set. All CPUs of qemu have the checksum instructions.
const MACHINES: [Machine; 3] = [
    Machine { cpu: "neoverse-n1", page_bytes: 4096, scenarios: "run --jobs 2" },
    Machine { cpu: "cortex-a53", page_bytes: 16_384, scenarios: "run --jobs 2 --only produce/,fetch/,disk/" },
    Machine { cpu: "neoverse-n1", page_bytes: 65_536, scenarios: "run --jobs 2 --only produce/,fetch/,disk/" },
];

/// The test programs that compare bytes with golden files, and parts of the names of those tests.
const GOLDEN: [(&str, &[&str]); 7] = [
    ("protocol: unit tests", &["::"]),
    ("broker/storage: unit tests", &["::"]),
    ("broker/storage: storage", &["compaction_golden::", "kafka_directories::"]),
    ("broker/logic/coordinator: unit tests", &["::golden::", "::histories::", "::record::"]),
    ("broker/logic/adoption: kraft", &["read::", "adopt::", "release::"]),
    ("controller/metadata: unit tests", &["network::"]),
    ("controller/metadata: it", &["records::"]),
];
const GOLDEN_PACKAGES: [&str; 5] = ["protocol", "storage", "coordinator", "adoption", "metadata"];

/// qemu has no `preadv2`, which these tests are about.
const NOT_EMULATED: &str = "disk::resident::";

/// [`build_mincore`] writes its library to this path, which is relative to the workspace.
const MINCORE: &str = "target/cross/emulated_mincore.so";

pub(crate) fn run_task(binaries: &Binaries) -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("build");
    Tools::install(&Tool::usual())?;
    let binaries = binaries.build()?;
    run(&mut gate, &Built::build(&PROGRAMS)?.program("compat")?, &binaries)?;
    Ok(gate.finish(nothing_may_be_skipped()))
}

/// Builds the programs in [`GOLDEN`].
fn tests_build() -> Outcome<Command> {
    let mut build = Arm64.cargo("build", &[])?;
    build.args(GOLDEN_PACKAGES.map(|name| format!("--package=milena-{name}")));
    // This includes a standard library that is compiled here. Without optimisation it is too slow to emulate.
    build.args(["--tests", "--config=profile.dev.package.\"*\".opt-level=1"]);
    Ok(build)
}

/// Builds the library that corrects qemu's `mincore`.
fn build_mincore() -> Outcome {
    let mut gcc = Command::new(Arm64.tool("gcc"));
    gcc.args(["-specs=builtin.specs", "-Wall", "-Wextra", "-Werror", "-O2", "-shared", "-fPIC", "-o"]);
    shell::run(gcc.args([MINCORE, "compat-tests/c/emulated_mincore.c"]).current_dir(workspace()))
}

/// Runs all tests on each of the machines.
pub(crate) fn run(gate: &mut Gate, compat: &Path, [amd64, arm64]: &[PathBuf; 2]) -> Outcome {
    gate.section("arm64: build of the tests");
    let programs = Built::run(tests_build()?.arg(MESSAGES), "build for arm64")?.test_programs();
    build_mincore()?;

    for machine in MACHINES {
        gate.section(&format!("arm64: {} with pages of {} bytes", machine.cpu, machine.page_bytes));
        let getconf = Tools::at_default().debian(Arm64).join("root/usr/bin/getconf");
        let page_bytes = output_of(machine.command(&getconf).arg("PAGESIZE"));
        gate.count("the emulator has that page size", page_bytes == Some(machine.page_bytes.to_string()));

        let mut jobs = Vec::new();
        for (name, parts) in GOLDEN {
            let program = programs.iter().find(|it| it.name == name).ok_or_else(|| format!("{name} was not built"))?;
            let list = output_of(machine.command(&program.path).arg("--list")).unwrap_or_default();
            gate.count(&format!("{name} has tests of {parts:?}"), parts.iter().all(|part| list.contains(part)));
            let mut command = machine.command(&program.path);
            command.args(parts).args(["--skip", NOT_EMULATED]).current_dir(&program.dir).env("PROPTEST_CASES", "16");
            jobs.push(job(name, command));
        }
        gate.tests_side_by_side(jobs, 2, Entry::Program);

        let emulated = machine.script(arm64)?;
        gate.tests(with_broker(compat, &emulated).args(machine.scenarios.split(' ')))?;
        gate.tests(with_broker(compat, amd64).args(["mixed", "--other"]).arg(&emulated))?;
    }
    Ok(())
}

impl Machine {
    /// The libraries are Debian's, because glibc 2.17 crashes in this emulation of larger pages.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(Arm64.emulator());
        command.arg("-E").arg(format!("LD_PRELOAD={}", workspace().join(MINCORE).display()));
        command.args(["-cpu", self.cpu, "-p", &self.page_bytes.to_string(), "-L"]);
        command.arg(Tools::at_default().debian(Arm64).join("libraries")).arg(program);
        command
    }

    /// Writes a script that tests can start in place of `binary`, and returns its path.
    fn script(&self, binary: &Path) -> Outcome<PathBuf> {
        let command = self.command(binary);
        let quoted = command.get_args().map(|word| format!("'{}'", word.to_string_lossy().replace('\'', r"'\''")));
        let words = quoted.collect::<Vec<_>>().join(" ");

        let script = workspace().join(format!("target/cross/milena-with-pages-of-{}", self.page_bytes));
        fs::create_dir_all(workspace().join("target/cross"))?;
        fs::write(&script, format!("#!/bin/sh\nexec {} {words} \"$@\"\n", Arm64.emulator()))?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        Ok(script)
    }
}
