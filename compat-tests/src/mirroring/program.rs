//! Programs that must end with a certain exit code, and must print no secret.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use milena_test_nodes::Process;

use crate::{Outcome, cluster::Tools, moving::site::Site, zookeeper::setup::require};

/// The password of every user.
pub(crate) const PASSWORD: &str = "pencil-4711";

const PATIENCE: Duration = Duration::from_mins(5);
/// Maximum lines of one output in the failure of a test.
const SHOWN_MAX: usize = 30;

/// A running program. Dropping it kills it.
pub(crate) struct Running(Process);

impl Running {
    pub(crate) fn start(command: &mut Command) -> Outcome<Self> {
        Ok(Self(Process::try_spawn(&format!("{command:?}"), command.stdin(Stdio::null()))?))
    }

    /// Starts `milena` with these words, for the cluster at this address.
    pub(crate) fn milena(tools: &Tools, bootstrap: &str, words: &str) -> Outcome<Self> {
        Self::start(Command::new(&tools.milena).args(words.split(' ')).args(["--bootstrap-server", bootstrap]))
    }

    /// Waits for the exit code 0, and returns the standard output.
    pub(crate) fn succeeds(self) -> Outcome<String> {
        self.ends_with(0).map(|(stdout, _)| stdout)
    }

    /// Waits for the exit code 1. The program must print these words.
    pub(crate) fn refuses(self, words: &str) -> Outcome {
        let command = self.0.name().to_owned();
        let (stdout, stderr) = self.ends_with(1)?;
        let said = stdout + &stderr;
        require(said.contains(words), &format!("{command} prints \"{words}\", not:\n{}", last_lines(said.lines())))
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        !self.0.is_running()
    }

    /// Fails with its output if it has ended.
    pub(crate) fn require_running(&mut self) -> Outcome {
        require(!self.has_ended(), &format!("{} still runs:\n{}", self.0.name(), last_lines(self.0.log().lines())))
    }

    /// Waits for the exit code 0 or 1, and returns whether it is 0.
    pub(crate) fn has_succeeded(self) -> Outcome<bool> {
        self.ends().map(|(has_succeeded, _)| has_succeeded)
    }

    /// The same, and also returns the standard output followed by the standard error.
    pub(crate) fn ends(mut self) -> Outcome<(bool, String)> {
        let status = self.0.try_until_ended(PATIENCE)?;
        self.ends_with(i32::from(!status.success())).map(|(stdout, stderr)| (status.success(), stdout + &stderr))
    }

    /// Waits for any exit code, and returns the standard output.
    pub(super) fn output(mut self) -> Outcome<String> {
        self.0.try_until_ended(PATIENCE)?;
        Ok(self.0.stdout())
    }

    /// Waits for this exit code, and returns the standard output and the standard error.
    pub(crate) fn ends_with(mut self, code: i32) -> Outcome<(String, String)> {
        let ended = self.0.try_until_ended(PATIENCE);
        let (command, stdout, stderr) = (self.0.name(), self.0.stdout(), self.0.stderr());
        require_no_secret(command, &stdout)?;
        require_no_secret(command, &stderr)?;

        let status = ended?;
        if status.code() == Some(code) {
            return Ok((stdout, stderr));
        }
        let said = last_lines(stdout.lines().chain(stderr.lines()));
        Err(format!("{command} must exit with {code}: {status}\n{said}").into())
    }
}

/// Runs one of Milena's tools against a cluster, and returns its output.
pub(crate) fn tool(site: &Site, words: &str) -> Outcome<String> {
    Running::milena(&site.tools, &site.bootstrap(), words)?.succeeds()
}

/// Fails unless the text has all these words.
pub(crate) fn require_words(text: &str, words: &[&str]) -> Outcome {
    words.iter().try_for_each(|words| require(text.contains(words), &format!("\"{words}\" in:\n{text}")))
}

/// Fails if the text has the password or a private key.
pub(super) fn require_no_secret(origin: &str, text: &str) -> Outcome {
    match text.lines().find(|line| line.contains(PASSWORD) || line.contains("PRIVATE KEY-----")) {
        Some(line) => Err(format!("{origin} shows a secret: {line}").into()),
        None => Ok(()),
    }
}

pub(crate) fn last_lines<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    milena_test_nodes::last_lines(lines, SHOWN_MAX)
}
