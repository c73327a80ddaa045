//! A load program that takes steps: it reads a line for each step, and answers with a line when the step is done.

use std::{
    io::{BufRead as _, BufReader, Lines, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
};

use crate::Outcome;

/// The running program. It is killed when this is dropped.
pub(super) struct Dialogue {
    child: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Dialogue {
    pub(super) fn start(command: &mut Command) -> Outcome<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().ok_or("no pipe from the client")?).lines();
        Ok(Self { child, answers })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn ask(&mut self, step: &str) -> Outcome<String> {
        writeln!(self.child.stdin.as_ref().ok_or("no pipe to the client")?, "{step}")?;
        Ok(self.answers.next().ok_or("the client failed")??)
    }
}

impl Drop for Dialogue {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
