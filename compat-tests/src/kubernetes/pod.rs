//! The life of one pod: volumes, init containers, the container with its restarts, the status, and the deletion.

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{
    api::{self, TICK, items, name_of, string, uid_of},
    container::Container,
    image,
    network::node_address,
    sandbox::Sandbox,
    spec,
    state::{Shared, Trouble},
    volumes,
};
use crate::{Outcome, print_line};

/// Pause before a container starts again. A kubelet's grows with each restart.
const BACKOFF: Duration = Duration::from_secs(1);
/// How often the files of Secrets and ConfigMaps are compared with their sources.
const VOLUME_INTERVAL: Duration = Duration::from_secs(3);

/// Runs a pod until it is deleted. A step that fails is logged, and tried again.
pub(super) fn run(shared: &Shared, uid: &str) {
    let mut life = Life::default();
    let (mut name, mut last_error) = (String::new(), String::new());
    while let Some(pod) = shared.pod(uid) {
        name_of(&pod).clone_into(&mut name);
        let error = life.step(shared, &pod).err().map(|error| error.to_string()).unwrap_or_default();
        if !error.is_empty() && error != last_error {
            shared.log(&format!("{name}: {error}"));
        }
        last_error = error;
        thread::sleep(TICK);
    }
    shared.set_serving(&name, uid, false);
    shared.lock().sandboxes.remove(uid);
}

#[derive(Default)]
struct Life {
    container: Option<Container>,
    sandbox: Option<Arc<Sandbox>>,
    /// Index of the container that runs or is next.
    stage: usize,
    restarts: u32,
    /// `terminated` of that container's last run.
    exit: Option<Value>,
    has_finished: bool,
    is_slow: bool,
    is_stalled: bool,
    ended_at: Option<Instant>,
    volumes_at: Option<Instant>,
    reported: Value,
}

impl Life {
    fn step(&mut self, shared: &Shared, pod: &Value) -> Outcome {
        let trouble = shared.lock().troubles.get(name_of(pod)).cloned();
        let is_deleted = pod["metadata"]["deletionTimestamp"].is_string();
        if is_deleted && self.container.is_none() {
            let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid_of(pod)}});
            return api::call("DELETE", &format!("pods/{}", name_of(pod)), &options).map(drop);
        }
        if self.container.is_some() {
            self.supervise(shared, pod, trouble.as_ref())?;
        } else if !self.has_finished {
            self.start(shared, pod, trouble.as_ref())?;
        }

        let status = self.status(pod);
        if status != self.reported {
            let patch = json!({"metadata": {"uid": uid_of(pod)}, "status": status});
            api::call("PATCH", &format!("pods/{}/status", name_of(pod)), &patch)?;
            self.reported = status;
        }
        if !is_deleted && !self.has_finished && self.volumes_at.is_none_or(|at| at.elapsed() > VOLUME_INTERVAL) {
            volumes::update(pod)?;
            self.volumes_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Takes the next step toward a running container.
    fn start(&mut self, shared: &Shared, pod: &Value, trouble: Option<&Trouble>) -> Outcome {
        let Some(sandbox) = self.sandbox.clone() else {
            volumes::update(pod)?;
            let sandbox = Arc::new(spec::check(pod).and_then(|()| Sandbox::create(pod)).unwrap_or_else(|error| {
                // Otherwise the test would wait for this pod for minutes.
                print_line(&format!("cannot run {}: {error}", name_of(pod)));
                std::process::exit(1)
            }));
            shared.lock().sandboxes.insert(uid_of(pod).to_owned(), Arc::clone(&sandbox));
            self.sandbox = Some(sandbox);
            return Ok(());
        };
        let container = spec::containers(pod)[self.stage];
        // The hosts file has the pod's name once its status has its address.
        if pod["status"]["podIP"].is_null()
            || trouble == Some(&Trouble::Down)
            || self.ended_at.is_some_and(|at| at.elapsed() < BACKOFF)
            || image::pull(string(&container["image"])).is_none()
        {
            return Ok(());
        }

        if trouble == Some(&Trouble::Slow) && !self.is_slow {
            sandbox.slow_down()?;
            self.is_slow = true;
        }
        let mut wrapper: Vec<&str> = Vec::new();
        if let Some(Trouble::Stalled(file)) = trouble {
            // With -D, the container's process keeps its id.
            wrapper
                .extend("strace -D -f -qq -o /dev/null -e trace=openat -e inject=openat:delay_enter=1800s".split(' '));
            wrapper.extend(["-P", file.as_str()]);
        }
        self.is_stalled = !wrapper.is_empty();
        let mut words: Vec<&str> =
            items(&container["command"]).iter().chain(items(&container["args"])).map(string).collect();
        if words.is_empty() {
            words.push(image::instruction("CMD").trim_matches(['[', '"', ']']));
        }
        let command = sandbox.command(pod, container, &wrapper, &words)?;
        self.container = Some(Container::start(command, container, &self.log(shared, pod))?);
        self.restarts += u32::from(self.exit.take().is_some());
        shared.log(&format!("{}: {} starts", name_of(pod), container["name"]));
        Ok(())
    }

    fn supervise(&mut self, shared: &Shared, pod: &Value, trouble: Option<&Trouble>) -> Outcome {
        let (Some(container), Some(sandbox)) = (&mut self.container, &self.sandbox) else { return Ok(()) };
        let exit_code = if trouble == Some(&Trouble::Down) { Some(137) } else { container.exit_code()? };
        if let Some(code) = exit_code {
            self.end(shared, pod, code);
            return Ok(());
        }
        if trouble.is_none() && std::mem::take(&mut self.is_slow) {
            sandbox.speed_up()?;
        }
        if trouble.is_none() && std::mem::take(&mut self.is_stalled) {
            container.end_tracer()?;
        }

        if pod["metadata"]["deletionTimestamp"].is_string() {
            container.terminate(&pod["metadata"]["deletionGracePeriodSeconds"])?;
        } else if !container.probe(pod) {
            shared.log(&format!("{}: a probe fails", name_of(pod)));
            container.terminate(&pod["spec"]["terminationGracePeriodSeconds"])?;
        }
        let is_last = self.stage + 1 == spec::containers(pod).len();
        if container.is_stopping() || (is_last && container.is_ready()) {
            shared.set_serving(name_of(pod), uid_of(pod), container.is_ready());
        }
        Ok(())
    }

    fn end(&mut self, shared: &Shared, pod: &Value, code: i32) {
        let containers = spec::containers(pod);
        let container = containers[self.stage];
        shared.set_serving(name_of(pod), uid_of(pod), false);
        self.container = None;
        shared.log(&format!("{}: {} ends with {code}", name_of(pod), container["name"]));
        if code == 0 && self.stage + 1 < containers.len() {
            (self.stage, self.restarts) = (self.stage + 1, 0);
            return;
        }

        let mut message = self.sandbox.as_ref().map(|sandbox| sandbox.message(container)).unwrap_or_default();
        if message.is_empty() && code != 0 && container["terminationMessagePolicy"] == "FallbackToLogsOnError" {
            let log = fs::read_to_string(self.log(shared, pod)).unwrap_or_default();
            message = log.chars().skip(log.chars().count().saturating_sub(2048)).collect();
        }
        let reason = if code == 0 { "Completed" } else { "Error" };
        self.exit = Some(json!({"exitCode": code, "reason": reason, "message": message}));
        self.ended_at = Some(Instant::now());
        let policy = &pod["spec"]["restartPolicy"];
        self.has_finished = policy == "Never" || (policy == "OnFailure" && code == 0);
    }

    fn log(&self, shared: &Shared, pod: &Value) -> PathBuf {
        let container = string(&spec::containers(pod)[self.stage]["name"]);
        shared.logs.join(format!("pod-{}.{container}.log", name_of(pod)))
    }

    fn status(&self, pod: &Value) -> Value {
        let containers = spec::containers(pod);
        let last = containers.len() - 1;
        let is_ready = self.stage == last && self.container.as_ref().is_some_and(Container::is_ready);
        let status = |(index, container): (usize, &Value)| {
            let is_current = index == self.stage;
            let state = match &self.exit {
                _ if index < self.stage => json!({"terminated": {"exitCode": 0, "reason": "Completed"}}),
                _ if !is_current => json!({"waiting": {"reason": "PodInitializing"}}),
                _ if self.container.is_some() => json!({"running": {}}),
                Some(exit) if self.has_finished => json!({"terminated": exit}),
                Some(_) => json!({"waiting": {"reason": "CrashLoopBackOff"}}),
                None if image::pull(string(&container["image"])).is_none() => {
                    json!({"waiting": {"reason": "ImagePullBackOff"}})
                }
                None => json!({"waiting": {"reason": "ContainerCreating"}}),
            };
            let (ready, restarts) = if is_current { (is_ready, self.restarts) } else { (index < self.stage, 0) };
            let (name, image) = (&container["name"], &container["image"]);
            json!({"name": name, "image": image, "imageID": "", "ready": ready, "restartCount": restarts, "state": state})
        };
        let mut init: Vec<Value> = containers.into_iter().enumerate().map(status).collect();
        let main = init.split_off(last);

        let phase = match &self.exit {
            Some(exit) if self.has_finished && exit["exitCode"] == 0 => "Succeeded",
            Some(_) if self.has_finished => "Failed",
            _ if self.stage == last && (self.container.is_some() || self.exit.is_some()) => "Running",
            _ => "Pending",
        };
        let ready = if is_ready { "True" } else { "False" };
        json!({
            "phase": phase,
            "hostIP": node_address(string(&pod["spec"]["nodeName"])),
            "podIP": self.sandbox.as_deref().map(Sandbox::address),
            "conditions": [{"type": "PodScheduled", "status": "True"}, {"type": "Ready", "status": ready}],
            "initContainerStatuses": init,
            "containerStatuses": main,
        })
    }
}
