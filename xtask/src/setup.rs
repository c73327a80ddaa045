//! What the steps of a part work with: its tools, its programs and its seed.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use crate::{
    built::{Built, PROGRAMS, TESTS},
    gate::Gate,
    parts::Input,
    release::Binaries,
    shell::{Outcome, workspace},
    side_by_side::{Job, job},
    tools::{Missing, Tool, Tools},
};

const BUILD_OF_PROGRAMS: &str = "build of the programs";

pub(crate) struct Setup {
    pub(crate) tools: Vec<Tool>,
    pub(crate) missing: Missing,
    pub(crate) built: Built,
    /// The binaries for amd64 and arm64, if the part tests a release.
    pub(crate) release: Option<[PathBuf; 2]>,
    input: Input,
    seed: u64,
}

impl Setup {
    /// Installs the needed tools, as far as that is possible, and builds the input.
    pub(crate) fn prepare(
        gate: &mut Gate,
        needed: &[Tool],
        input: Input,
        seed: u64,
        binaries: &Binaries,
    ) -> Outcome<Self> {
        gate.section("tools and programs");
        let tools = Tools::at_default();
        let of_build: &[Tool] = if needed.contains(&Tool::Librdkafka) { &[Tool::Librdkafka] } else { &[] };
        let mut setup = Self {
            tools: needed.to_vec(),
            missing: tools.install_possible(of_build),
            built: Built::default(),
            release: None,
            input,
            seed,
        };

        // Downloads wait for others, and cargo for the one crate that all others need.
        let (missing, is_built) = thread::scope(|scope| {
            let installing = scope.spawn(|| tools.install_possible(needed));
            let build = (input != Input::Source).then(|| job(BUILD_OF_PROGRAMS, setup.build(&PROGRAMS)));
            let is_built = gate.checks_side_by_side(build.into_iter().collect(), 1, |_, line| !setup.built.read(line));
            (installing.join().expect("an installation does not panic"), is_built)
        });
        if !is_built {
            return Err("without the programs there is nothing to test".into());
        }
        setup.missing = missing;
        if input == Input::Release && setup.missing.among(needed).is_none() {
            setup.release = Some(binaries.build()?);
        }
        Ok(setup)
    }

    /// Returns the command that builds the workspace. It leaves `compat` out if librdkafka cannot be built.
    pub(crate) fn build(&self, arguments: &[&str]) -> Command {
        let mut build = match self.input {
            Input::Optimised => Built::optimising_command(&workspace(), arguments),
            _ => Built::command(arguments),
        };
        build.args(self.missing.among(&[Tool::Librdkafka]).map(|_| "--exclude=milena-compat-tests"));
        build
    }

    /// Adds the test programs.
    pub(crate) fn build_tests(&mut self) -> Outcome {
        for arguments in TESTS {
            self.built.add(Built::run(&mut self.build(&arguments), "build of the tests")?);
        }
        Ok(())
    }

    /// Builds a command from a line such as `compat run`. Its first word names a program of the workspace.
    pub(crate) fn command(&self, line: &str) -> Outcome<Command> {
        let line = line.replace("SEED", &self.seed.to_string());
        let mut words = line.split(' ');
        let mut command = self.command_of(&self.built.program(words.next().unwrap_or_default())?)?;
        command.args(words);
        Ok(command)
    }

    pub(crate) fn job(&self, line: &str) -> Outcome<Job> {
        Ok(job(&line.replace("SEED", &self.seed.to_string()), self.command(line)?))
    }

    /// Returns a command for `program`, with variables that name the broker, the tools and the seed.
    pub(crate) fn command_of(&self, program: &Path) -> Outcome<Command> {
        let broker = match (&self.release, env::var_os("MILENA_BIN")) {
            (Some([amd64, _]), _) => amd64.clone(),
            (None, Some(path)) => fs::canonicalize(path)?,
            (None, None) => self.built.program("milena")?,
        };
        let (mut command, seed) = (with_broker(program, &broker), self.seed.to_string());
        command.env("MILENA_SEED", &seed).env("PROPTEST_RNG_SEED", &seed).env("MILENA_CGROUP", "1");
        Ok(command)
    }
}

/// Returns a command that runs a test program against `broker`.
pub(crate) fn with_broker(program: &Path, broker: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(workspace()).env("MILENA_TOOLS", Tools::at_default().dir()).env("MILENA_BIN", broker);
    command
}
