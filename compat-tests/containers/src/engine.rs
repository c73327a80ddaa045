//! The Docker engine of the tests, and the image in it.

use std::{
    fs::File,
    process::{Child, Command},
    time::Instant,
};

use crate::{
    Outcome,
    shell::{expect, run, until},
};

/// Clients pull no image, and wait for a busy engine.
pub(crate) const VARIABLES: [(&str, &str); 5] = [
    ("DOCKER_BUILDKIT", "0"),
    ("COMPOSE_HTTP_TIMEOUT", "300"),
    ("TESTCONTAINERS_RYUK_DISABLED", "true"),
    ("TESTCONTAINERS_CHECKS_DISABLE", "true"),
    ("TESTCONTAINERS_HOST_OVERRIDE", "localhost"),
];

/// The Debian of debootstrap takes the names of both bases, so that the commands of users run as they are.
/// The tag `built` keeps this image after a guide has given the tag `milena` to another build.
const BUILD: &str = r#"
docker import "$MILENA_TOOLS"/debian-root.tar clean-debian
mkdir checkout && cd checkout
cp -r "$WORKSPACE"/{docker,docs} .
for base in $(sed -nE 's/^ARG (RUST|DEBIAN)=//p' docker/Dockerfile); do docker tag clean-debian $base; done
strip -o docker/milena "$MILENA_BIN"
docker build -f docker/Dockerfile -t milena -t milena:8.0.0 -t built ."#;

pub(crate) struct Engine(Child);

impl Engine {
    /// Starts the engine in the working directory, and builds the image `milena`.
    pub(crate) fn start() -> Outcome<Self> {
        // With a `/run` of its own, the usual socket is that of this engine.
        run("ip link set lo up; mount -t tmpfs tmpfs /run; echo {} >daemon.json")?;
        // The compose files publish these ports. No outgoing connection may take them first.
        run("echo 39092,49092 >/proc/sys/net/ipv4/ip_local_reserved_ports")?;
        let log = File::create("dockerd.log")?;
        let mut dockerd = Command::new("dockerd");
        // In one control group, all containers together would get the CPU time of one thread of a busy machine.
        dockerd.arg("--cgroup-parent=/");
        dockerd.args(["--config-file=daemon.json", "--bip=172.17.0.1/16", "--dns=127.0.0.1", "--data-root"]);
        let process =
            dockerd.arg(std::env::current_dir()?.join("engine")).stdout(log.try_clone()?).stderr(log).spawn()?;
        until("docker version || grep 'failed to start daemon' dockerd.log")?;
        run("docker version || { tail dockerd.log; false; }")?;
        run(BUILD)?;
        Ok(Self(process))
    }

    pub(crate) fn stop(mut self) -> Outcome {
        run(&format!("kill {}", self.0.id()))?;
        self.0.wait()?;
        Ok(())
    }
}

/// Waits until the engine calls all containers healthy.
pub(crate) fn all_healthy() -> Outcome {
    let states = "docker inspect -f '{{.State.Status}} {{.State.Health.Status}}' $(docker ps -aq) | sort -u";
    until(&format!("! {states} | grep 'running starting'"))?;
    expect(states, "running healthy")
}

/// Stops all containers at once. They must end by SIGTERM.
pub(crate) fn stop_containers() -> Outcome {
    let started = Instant::now();
    run("docker stop -t 120 $(docker ps -q)")?;
    println!("docker stop took {:.2?}", started.elapsed());
    expect("docker wait $(docker ps -aq) | sort -u", "143")
}

/// The last lines of every container.
pub(crate) fn logs() -> Outcome<String> {
    run(
        "for name in $(docker ps -a --format '{{.Names}}'); do echo \"--- $name\"; docker logs --tail 20 $name 2>&1; done",
    )
}

pub(crate) fn remove_containers() -> Outcome {
    until("docker ps -aq | xargs -r docker rm -fv").map(drop)
}
