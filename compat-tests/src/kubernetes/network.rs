//! The network of the pods: a bridge, a hosts file in the place of DNS, and TCP forwarders in the place of Services.
//!
//! The addresses of nodes and Services belong to the test's loopback device. No route leads to another network.

use std::{
    fmt::Write as _, fs, net::TcpListener, ops::RangeInclusive, os::unix::fs::FileExt as _, process::Command, thread,
    time::Duration,
};

use rand::seq::IndexedRandom as _;
use serde_json::Value;

use super::api::{NAMESPACE, entries, is_ready, items, name_of, string};
use crate::{Outcome, run_command, testbed::proxy};

/// One more than the pods of a new cluster, so that a node can be drained.
pub(super) const NODES: RangeInclusive<u8> = 1..=4;
pub(super) const GATEWAY: &str = "10.214.0.1";
pub(super) const SERVICES: &str = "10.214.2.0/24";
pub(super) const API_SERVICE: &str = "10.214.2.1";
pub(super) const API_SERVER: &str = "127.0.0.1:6443";

/// Runs a command whose arguments have no spaces.
pub(super) fn run(line: &str) -> Outcome {
    let (program, arguments) = line.split_once(' ').ok_or("no arguments")?;
    run_command(Command::new(program).args(arguments.split(' ')))
}

/// Whether any device of this network is up. None is in a new namespace.
pub(super) fn has_devices() -> Outcome<bool> {
    Ok(!Command::new("ip").args(["link", "show", "up"]).output()?.stdout.is_empty())
}

/// Call it only in network and mount namespaces of the test's own.
pub(super) fn start() -> Outcome {
    run("ip link set lo up")?;
    run("ip link add name pods type bridge")?;
    // Otherwise the bridge changes its address when pods come and go.
    run("ip link set pods address 02:00:0a:d6:00:01 up")?;
    run(&format!("ip addr add {GATEWAY}/24 dev pods"))?;
    run("ip addr add 10.214.1.0/24 dev lo")?;
    run(&format!("ip addr add {SERVICES} dev lo"))?;
    fs::write("hosts", hosts(&[], &[]))?;
    run("mount --bind hosts /etc/hosts")?;
    fs::write("nsswitch.conf", "hosts: files\n")?;
    run("mount --bind nsswitch.conf /etc/nsswitch.conf")?;
    forward(&format!("{API_SERVICE}:443"), || Some(API_SERVER.to_owned()))
}

pub(super) fn node_address(node: &str) -> String {
    node.replace("node-", "10.214.1.")
}

/// Passes each connection on to the address that `target` returns at that time, until this process ends.
pub(super) fn forward(address: &str, target: impl Fn() -> Option<String> + Send + 'static) -> Outcome {
    let listener = TcpListener::bind(address)?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if let Some(target) = target() {
                thread::spawn(move || proxy::connect(client, &target, Duration::ZERO));
            }
        }
    });
    Ok(())
}

/// One port of a Service at one address.
pub(super) struct Door<'a> {
    pub(super) address: String,
    service: &'a Value,
    port: &'a Value,
    /// Set if only the pods of this node get the connections.
    node: Option<String>,
}

impl Door<'_> {
    /// The address of one of its pods.
    pub(super) fn target(&self, pods: &[Value]) -> Option<String> {
        let is_near = |pod: &&Value| self.node.as_deref().is_none_or(|node| pod["spec"]["nodeName"] == node);
        let pods: Vec<&Value> = endpoints(self.service, pods).into_iter().filter(is_near).collect();
        pod_address(pods.choose(&mut rand::rng())?, &self.port["targetPort"])
    }
}

/// The cluster addresses and node ports of these Services.
pub(super) fn doors(services: &[Value]) -> Vec<Door<'_>> {
    let mut doors = Vec::new();
    for service in services.iter().filter(|service| service["spec"]["clusterIP"] != "None") {
        let spec = &service["spec"];
        for port in items(&spec["ports"]) {
            let address = format!("{}:{}", string(&spec["clusterIP"]), port["port"]);
            doors.push(Door { address, service, port, node: None });
            let Some(node_port) = port["nodePort"].as_u64() else { continue };
            for node in NODES.map(|number| format!("node-{number}")) {
                let address = format!("{}:{node_port}", node_address(&node));
                let node = (spec["externalTrafficPolicy"] == "Local").then_some(node);
                doors.push(Door { address, service, port, node });
            }
        }
    }
    doors
}

/// `host:port` for the number or the name of a port.
pub(super) fn pod_address(pod: &Value, port: &Value) -> Option<String> {
    let named = items(&pod["spec"]["containers"][0]["ports"]).iter().find(|it| it["name"] == *port);
    let number = named.map_or(port, |it| &it["containerPort"]).as_u64()?;
    Some(format!("{}:{number}", pod["status"]["podIP"].as_str()?))
}

fn endpoints<'a>(service: &Value, pods: &'a [Value]) -> Vec<&'a Value> {
    let spec = &service["spec"];
    let is_endpoint = |pod: &&Value| {
        entries(&spec["selector"]).all(|(key, value)| pod["metadata"]["labels"][key] == value)
            && pod["status"]["podIP"].is_string()
            && (spec["publishNotReadyAddresses"] == true || is_ready(pod))
    };
    pods.iter().filter(is_endpoint).collect()
}

/// Writes in place, because the mounts of the file refer to its inode.
pub(super) fn write_hosts(text: &str) -> Outcome {
    let file = fs::File::options().write(true).open("hosts")?;
    file.write_all_at(text.as_bytes(), 0)?;
    Ok(file.set_len(text.len() as u64)?)
}

/// The names that a cluster's DNS has for these objects, and the host name of each pod.
pub(super) fn hosts(pods: &[Value], services: &[Value]) -> String {
    let mut text = "127.0.0.1 localhost\n".to_owned();
    let mut add = |address: &Value, name: &str| {
        let (address, long) = (string(address), format!("{name}.{NAMESPACE}"));
        // A string takes any text.
        let _ = writeln!(text, "{address} {long}.svc.cluster.local {long}.svc {long} {name}");
    };
    for service in services {
        let name = name_of(service);
        if service["spec"]["clusterIP"] != "None" {
            add(&service["spec"]["clusterIP"], name);
            continue;
        }
        for pod in endpoints(service, pods) {
            add(&pod["status"]["podIP"], name);
            if pod["spec"]["subdomain"] == name {
                add(&pod["status"]["podIP"], &format!("{}.{name}", string(&pod["spec"]["hostname"])));
            }
        }
    }
    for pod in pods.iter().filter(|pod| pod["status"]["podIP"].is_string()) {
        let _ = writeln!(text, "{} {}", string(&pod["status"]["podIP"]), name_of(pod));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unready_pod_has_a_name_only_if_its_service_publishes_it() {
        let pods = [json!({"spec": {"hostname": "a-0", "subdomain": "a"}, "status": {"podIP": "10.214.0.2"}})];
        for is_published in [false, true] {
            let spec = json!({"clusterIP": "None", "publishNotReadyAddresses": is_published});
            let text = hosts(&pods, &[json!({"metadata": {"name": "a"}, "spec": spec})]);
            assert_eq!(text.contains("10.214.0.2 a-0.a.streams.svc.cluster.local "), is_published, "{text}");
        }
    }
}
