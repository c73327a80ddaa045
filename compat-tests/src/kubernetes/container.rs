//! The process of a container, and its probes.

use std::{
    fs,
    net::TcpStream,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    path::Path,
    process::{Child, Command},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;

use super::{
    api::{http, string},
    network::pod_address,
};
use crate::Outcome;

/// Timeout of a probe. It replaces the pod's, because the machine may be busy.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Dropping it kills its processes.
pub(super) struct Container {
    process: Child,
    /// When to send SIGKILL, once SIGTERM is sent.
    kill_at: Option<Instant>,
    startup: Probe,
    liveness: Probe,
    readiness: Probe,
}

impl Container {
    /// Appends its output to `log`.
    pub(super) fn start(mut command: Command, spec: &Value, log: &Path) -> Outcome<Self> {
        let log = fs::File::options().create(true).append(true).open(log)?;
        let process = command.stdout(log.try_clone()?).stderr(log).process_group(0).spawn()?;
        let probe = |name: &str| Probe::new(&spec[name], Instant::now());
        let (startup, liveness, readiness) = (probe("startupProbe"), probe("livenessProbe"), probe("readinessProbe"));
        Ok(Self { process, kill_at: None, startup, liveness, readiness })
    }

    /// The exit code as a shell shows it, once the process has ended.
    pub(super) fn exit_code(&mut self) -> Outcome<Option<i32>> {
        if self.kill_at.is_some_and(|at| Instant::now() > at) {
            self.process.kill()?;
        }
        Ok(self.process.try_wait()?.and_then(|status| status.code().or(status.signal().map(|signal| 128 + signal))))
    }

    /// Sends SIGTERM, once. [`Self::exit_code`] sends SIGKILL after the grace period.
    pub(super) fn terminate(&mut self, grace_seconds: &Value) -> Outcome {
        if self.kill_at.is_none() {
            self.kill_at = Some(Instant::now() + seconds(grace_seconds));
            kill_process(Pid::from_child(&self.process), Signal::TERM)?;
        }
        Ok(())
    }

    /// Runs the probes that are due. Returns false if the container must restart.
    pub(super) fn probe(&mut self, pod: &Value) -> bool {
        if self.kill_at.is_some() {
            return true;
        }
        if self.startup.verdict != Some(true) {
            self.startup.run(pod);
        }
        if self.startup.verdict == Some(true) {
            self.liveness.run(pod);
            self.readiness.run(pod);
        }
        self.startup.verdict != Some(false) && self.liveness.verdict != Some(false)
    }

    pub(super) fn is_ready(&self) -> bool {
        !self.is_stopping() && self.startup.verdict == Some(true) && self.readiness.verdict == Some(true)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.kill_at.is_some()
    }

    /// Ends the `strace` that delays the process, if there is one.
    pub(super) fn end_tracer(&self) -> Outcome {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id()))?;
        let tracer = status.lines().find_map(|line| line.strip_prefix("TracerPid:")?.trim().parse().ok());
        if let Some(tracer) = tracer.and_then(Pid::from_raw) {
            kill_process(tracer, Signal::KILL)?;
        }
        Ok(())
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // The processes may have ended.
        let _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _ = self.process.wait();
    }
}

struct Probe {
    spec: Value,
    due: Instant,
    failures: u64,
    /// `None` until it has succeeded, or has failed often enough. A probe that the pod lacks has succeeded.
    verdict: Option<bool>,
}

impl Probe {
    fn new(spec: &Value, now: Instant) -> Self {
        let due = now + seconds(&spec["initialDelaySeconds"]);
        Self { spec: spec.clone(), due, failures: 0, verdict: spec.is_null().then_some(true) }
    }

    fn run(&mut self, pod: &Value) {
        if !self.spec.is_null() && Instant::now() >= self.due {
            let has_succeeded = self.attempt(pod).unwrap_or(false);
            self.note(has_succeeded, Instant::now());
        }
    }

    fn attempt(&self, pod: &Value) -> Outcome<bool> {
        let timeout = seconds(&self.spec["timeoutSeconds"]).max(PROBE_TIMEOUT_MIN);
        let address = |kind: &str| pod_address(pod, &self.spec[kind]["port"]).ok_or("the pod has no such port");
        if self.spec["tcpSocket"].is_object() {
            return Ok(TcpStream::connect_timeout(&address("tcpSocket")?.parse()?, timeout).is_ok());
        }
        let (status, _) = http(&address("httpGet")?, "GET", string(&self.spec["httpGet"]["path"]), "", timeout)?;
        Ok((200..400).contains(&status))
    }

    fn note(&mut self, has_succeeded: bool, now: Instant) {
        self.due = now + seconds(&self.spec["periodSeconds"]);
        self.failures = if has_succeeded { 0 } else { self.failures + 1 };
        if has_succeeded || self.spec["failureThreshold"].as_u64().is_some_and(|most| self.failures >= most) {
            self.verdict = Some(has_succeeded);
        }
    }
}

fn seconds(value: &Value) -> Duration {
    Duration::from_secs(value.as_u64().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_probe_fails_only_after_its_threshold_of_failures_in_a_row() {
        let now = Instant::now();
        let mut probe = Probe::new(&json!({"failureThreshold": 2}), now);
        for (has_succeeded, verdict) in [(false, None), (true, Some(true)), (false, Some(true)), (false, Some(false))] {
            probe.note(has_succeeded, now);
            assert_eq!(probe.verdict, verdict);
        }
    }
}
