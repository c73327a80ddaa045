//! The variables of wurstmeister's image: values that commands print, and a host and a port instead of listeners.

use std::{
    io::{self, Read as _, Write as _},
    os::unix::net::UnixStream,
    process::{Command, Stdio},
    time::Duration,
};

use super::setup::Setup;

/// Variables with a command, and the key that gets its output. Those with `KAFKA_` are bitnami's.
const COMMANDS: [(&str, Option<&str>); 7] = [
    ("HOSTNAME_COMMAND", None),
    ("PORT_COMMAND", None),
    ("RACK_COMMAND", Some("broker.rack")),
    ("BROKER_ID_COMMAND", Some("broker.id")),
    ("KAFKA_BROKER_ID_COMMAND", Some("broker.id")),
    ("KAFKA_NODE_ID_COMMAND", Some("node.id")),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND", Some("controller.quorum.voters")),
];

const HOST_AND_PORT: [&str; 4] = ["host.name", "port", "advertised.host.name", "advertised.port"];

const DOCKER_SOCKET: &str = "/var/run/docker.sock";
const DOCKER_TIMEOUT: Duration = Duration::from_secs(30);
const DOCKER_RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// Runs the commands. Their output also replaces `_{HOSTNAME_COMMAND}` and its like in all variables.
pub(super) fn run_commands(setup: &mut Setup) -> Result<(), String> {
    for (name, key) in COMMANDS {
        let Some(command) = setup.variables.remove(name).filter(|command| !command.is_empty()) else { continue };
        let output =
            Command::new("bash").args(["-c", &command]).envs(&setup.variables).stderr(Stdio::inherit()).output();
        let output = output.map_err(|error| format!("cannot run {name}: {error}"))?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let printed = printed.trim();
        if !output.status.success() || printed.is_empty() {
            return Err(format!("the command in the variable {name} failed or printed no value ({})", output.status));
        }
        for value in setup.variables.values_mut() {
            *value = value.replace(&format!("_{{{name}}}"), printed);
        }
        let names_the_host = name == "HOSTNAME_COMMAND" && !has_listeners(setup);
        if let Some(key) = key.or(names_the_host.then_some("advertised.host.name")) {
            setup.set_default(key, printed);
        }
    }
    Ok(())
}

/// Builds the listeners from `KAFKA_PORT`, `KAFKA_ADVERTISED_HOST_NAME` and similar variables.
pub(super) fn host_and_port(setup: &mut Setup) {
    if has_listeners(setup) || HOST_AND_PORT.iter().all(|key| setup.key_of_variables(key).is_none()) {
        return;
    }
    let [host, port, advertised_host, advertised_port] = HOST_AND_PORT.map(|key| setup.key(key).map(str::to_owned));
    let (host, port) = (host.unwrap_or_default(), port.unwrap_or_else(|| "9092".to_owned()));
    let advertised_port = advertised_port.or_else(|| published_port(setup, &port));
    setup.set("listeners", &format!("PLAINTEXT://{host}:{port}"));
    if advertised_host.is_some() || advertised_port.is_some() {
        let (host, port) = (advertised_host.unwrap_or(host), advertised_port.unwrap_or(port));
        setup.set("advertised.listeners", &format!("PLAINTEXT://{host}:{port}"));
    }
    for key in HOST_AND_PORT {
        setup.unset(key);
    }
}

fn has_listeners(setup: &Setup) -> bool {
    setup.key("listeners").or(setup.key("advertised.listeners")).is_some()
}

/// The port of the host that Docker forwards to this one, if the user has mounted Docker's socket.
fn published_port(setup: &mut Setup, port: &str) -> Option<String> {
    match inspect(setup) {
        Ok(container) => {
            container["NetworkSettings"]["Ports"][format!("{port}/tcp")][0]["HostPort"].as_str().map(str::to_owned)
        }
        Err(error) => {
            setup.extras.warnings.push(format!(
                "cannot read the published port from {DOCKER_SOCKET}: {error}. The broker advertises port {port}. If \
                 you publish a different port, set KAFKA_ADVERTISED_PORT, or mount the socket and add the container \
                 to the socket's group"
            ));
            None
        }
    }
}

/// `docker inspect` of this container.
fn inspect(setup: &Setup) -> io::Result<serde_json::Value> {
    let mut docker = UnixStream::connect(setup.path(DOCKER_SOCKET))?;
    docker.set_read_timeout(Some(DOCKER_TIMEOUT))?;
    // The host name is the container's id only if the user sets none. The folder of `/etc/hostname` always is.
    let mounts = setup.mounts();
    let source = mounts.iter().find(|(_, point)| point == "/etc/hostname");
    let id = source.and_then(|(source, _)| source.rsplit('/').find(|part| part.len() == 64));
    let id = id.or(setup.variable("HOSTNAME")).unwrap_or_default();
    // An HTTP/1.0 response is not chunked, and ends when the connection closes.
    docker.write_all(format!("GET /containers/{id}/json HTTP/1.0\r\nHost: docker\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    docker.take(DOCKER_RESPONSE_BYTES_MAX).read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(serde_json::from_str(body)?),
        _ => Err(io::Error::other(format!("Docker returned {}", response.lines().next().unwrap_or("nothing")))),
    }
}
