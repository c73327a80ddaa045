//! The network, mount and UTS namespaces of a pod, with a root file system for each container.
//!
//! Containers see the processes of the whole test. They have no cgroups and no seccomp filter.

use std::{
    fs,
    io::{Read as _, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use serde_json::Value;

use super::{
    api::{items, name_of, string},
    image,
    network::{GATEWAY, run},
    spec,
    volumes::{create_folder, home, set_mode},
};
use crate::{Outcome, run_command};

/// Each pod gets a new address, also if it has the name of an earlier one.
static NEXT_NUMBER: AtomicU32 = AtomicU32::new(2);

pub(super) struct Sandbox {
    /// Does nothing but keep the namespaces.
    holder: Child,
    number: u32,
    home: PathBuf,
}

impl Sandbox {
    /// The pod's volumes must exist.
    pub(super) fn create(pod: &Value) -> Outcome<Self> {
        let (home, number) = (home(pod).canonicalize()?, NEXT_NUMBER.fetch_add(1, Ordering::Relaxed));
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--uts", "--mount", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut sandbox = Self { holder: unshare.spawn()?, number, home };
        // `cat` answers once it is in the namespaces.
        sandbox.holder.stdin.as_mut().ok_or("no standard input")?.write_all(b"?")?;
        sandbox.holder.stdout.as_mut().ok_or("no standard output")?.read_exact(&mut [0])?;

        run(&format!("ip link add name pod{number} type veth peer name eth0 netns {}", sandbox.holder.id()))?;
        run(&format!("ip link set pod{number} master pods up"))?;
        for line in [
            "ip link set lo up".to_owned(),
            "ip link set eth0 up".to_owned(),
            format!("ip addr add {}/24 dev eth0", sandbox.address()),
            format!("ip route add default via {GATEWAY}"),
            format!("hostname {}", name_of(pod)),
        ] {
            run_command(sandbox.inside().args(line.split(' ')))?;
        }

        create_folder(&sandbox.home.join("shm"), 0o1777)?;
        for container in spec::containers(pod) {
            if let Some(image) = image::pull(string(&container["image"])) {
                sandbox.mount_root(container, image)?;
            }
        }
        Ok(sandbox)
    }

    pub(super) fn address(&self) -> String {
        format!("10.214.0.{}", self.number)
    }

    /// Limits the traffic to the pod to less than the test's producers write.
    pub(super) fn slow_down(&self) -> Outcome {
        run(&format!("tc qdisc add dev pod{} root tbf rate 400kbit burst 16k latency 300ms", self.number))
    }

    pub(super) fn speed_up(&self) -> Outcome {
        run(&format!("tc qdisc del dev pod{} root", self.number))
    }

    /// The command that runs these words in a container, as its user and with its variables. `wrapper` runs it as root.
    pub(super) fn command(&self, pod: &Value, container: &Value, wrapper: &[&str], words: &[&str]) -> Outcome<Command> {
        let setting =
            |name: &str| container["securityContext"][name].as_u64().or(pod["spec"]["securityContext"][name].as_u64());
        let user = setting("runAsUser").unwrap_or(image::USER);
        let group = setting("runAsGroup").unwrap_or(0);
        let mut command = self.inside();
        command.args(wrapper).args(["setpriv", "--no-new-privs", "chroot"]).arg(format!("--userspec={user}:{group}"));
        command.arg(format!("--groups={}", setting("fsGroup").unwrap_or(group))).arg(self.file(container, "root"));

        command.args([
            "/usr/bin/env",
            "-i",
            "-C",
            container["workingDir"].as_str().unwrap_or(image::instruction("WORKDIR")),
        ]);
        command.args(image::instruction("ENV").split_whitespace()).arg(format!("HOSTNAME={}", name_of(pod)));
        let variables = spec::variables(pod, container)?;
        command.args(variables.iter().map(|(name, value)| format!("{name}={value}")));
        command.args(words.iter().map(|word| spec::expand(word, &variables))).stdin(Stdio::null());
        Ok(command)
    }

    /// The termination message that a container has written.
    pub(super) fn message(&self, container: &Value) -> String {
        fs::read_to_string(self.file(container, "message")).unwrap_or_default()
    }

    fn file(&self, container: &Value, kind: &str) -> PathBuf {
        self.home.join(format!("{}.{kind}", string(&container["name"])))
    }

    fn inside(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.holder.id())).args(["--net", "--uts", "--mount"]);
        command
    }

    fn mount_root(&self, container: &Value, image: &Path) -> Outcome {
        let (root, message) = (self.file(container, "root"), self.file(container, "message"));
        fs::create_dir(&root)?;
        fs::write(&message, "")?;
        set_mode(&message, 0o666)?;
        let bind = |source: &Path, target: &str, options: &str| {
            let target = root.join(target.trim_start_matches('/'));
            if source.is_dir() {
                run_command(self.inside().args(["mkdir", "-p"]).arg(&target))?;
            }
            run_command(self.inside().args(["mount", "--bind", "-o", options]).arg(source).arg(target))
        };

        bind(&image.canonicalize()?, "/", "rw")?;
        for path in image::SHARED {
            bind(Path::new(path), path, if path == "/etc/hosts" { "ro" } else { "rw" })?;
        }
        bind(&self.home.join("shm"), "/dev/shm", "rw")?;
        bind(&message, string(&container["terminationMessagePath"]), "rw")?;
        let mut mounts: Vec<&Value> = items(&container["volumeMounts"]).iter().collect();
        mounts.sort_by_key(|mount| string(&mount["mountPath"]).len());
        for mount in mounts {
            let source = self.home.join("volumes").join(string(&mount["name"]));
            let is_read_only = mount["readOnly"] == true || source.join("..data").exists();
            bind(&source, string(&mount["mountPath"]), if is_read_only { "ro" } else { "rw" })?;
        }
        run_command(self.inside().args(["mount", "-o", "remount,bind,ro"]).arg(&root))
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // The process may have ended.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
