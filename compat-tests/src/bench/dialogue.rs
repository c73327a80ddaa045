//! A load program that takes steps: it reads a line for each step, and answers with a line when the step is done.

use std::{
    io::{BufRead as _, BufReader, Lines, Write as _},
    process::{ChildStdin, ChildStdout, Command, Stdio},
};

use milena_test_nodes::Process;

use crate::Outcome;

/// The running program. It is killed when this is dropped.
pub(super) struct Dialogue {
    process: Process,
    steps: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Dialogue {
    pub(super) fn start(command: &mut Command) -> Outcome<Self> {
        let mut process =
            Process::try_spawn_uncaptured("the client", command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        Ok(Self { steps: process.take_stdin(), answers: BufReader::new(process.take_stdout()).lines(), process })
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub(super) fn ask(&mut self, step: &str) -> Outcome<String> {
        writeln!(self.steps, "{step}")?;
        Ok(self.answers.next().ok_or("the client failed")??)
    }
}
