//! The stand-in for the scheduler, the kubelets, DNS and kube-proxy. It polls the API server, and runs each pod in a thread.
//!
//! Its threads end with the test's process, and its containers with the test's PID namespace.

use std::{collections::BTreeSet, path::Path, sync::Arc, thread};

use serde_json::{Value, json};

use super::{
    api::{self, TICK, name_of, uid_of},
    network, pod,
    state::Shared,
    volumes,
};
use crate::Outcome;

pub(super) fn start(logs: &Path) -> Outcome<Arc<Shared>> {
    let shared = Arc::new(Shared::new(logs)?);
    let mut kubelet =
        Kubelet { shared: Arc::clone(&shared), started: BTreeSet::new(), open: BTreeSet::new(), hosts: String::new() };
    thread::spawn(move || {
        loop {
            if let Err(error) = kubelet.step() {
                kubelet.shared.log(&error.to_string());
            }
            thread::sleep(TICK);
        }
    });
    Ok(shared)
}

struct Kubelet {
    shared: Arc<Shared>,
    /// The uids of the pods that have a thread.
    started: BTreeSet<String>,
    /// The addresses that have a forwarder.
    open: BTreeSet<String>,
    hosts: String,
}

impl Kubelet {
    fn step(&mut self) -> Outcome {
        let (pods, services) = (api::list("pods")?, api::list("services")?);
        let hosts = network::hosts(&pods, &services);
        if hosts != self.hosts {
            network::write_hosts(&hosts)?;
            self.hosts = hosts;
        }
        let mut state = self.shared.lock();
        state.pods.clone_from(&pods);
        state.services.clone_from(&services);
        drop(state);

        for door in network::doors(&services).into_iter().filter(|door| self.open.insert(door.address.clone())) {
            let (shared, address) = (Arc::clone(&self.shared), door.address.clone());
            network::forward(&door.address, move || {
                let state = shared.lock();
                network::doors(&state.services).iter().find(|door| door.address == address)?.target(&state.pods)
            })?;
        }
        for pod in pods.iter().filter(|pod| pod["spec"]["nodeName"].is_string()) {
            let (shared, uid) = (Arc::clone(&self.shared), uid_of(pod).to_owned());
            if self.started.insert(uid.clone()) {
                thread::spawn(move || pod::run(&shared, &uid));
            }
        }
        volumes::provide_claims()?;
        schedule(&pods)
    }
}

/// Binds one waiting pod to the node with the fewest pods that is not cordoned.
fn schedule(pods: &[Value]) -> Outcome {
    let Some(pod) = pods.iter().find(|pod| pod["spec"]["nodeName"].is_null()) else { return Ok(()) };
    let nodes = api::list("/api/v1/nodes")?;
    let load = |node: &&Value| {
        let is_there =
            |pod: &&Value| pod["spec"]["nodeName"] == name_of(node) && pod["spec"]["restartPolicy"] == "Always";
        pods.iter().filter(is_there).count()
    };
    let node = nodes.iter().filter(|node| node["spec"]["unschedulable"] != true).min_by_key(load);
    let target = json!({"kind": "Node", "name": name_of(node.ok_or("all nodes are cordoned")?)});
    let binding = json!({"metadata": {"name": name_of(pod), "uid": uid_of(pod)}, "target": target});
    api::call("POST", &format!("pods/{}/binding", name_of(pod)), &binding).map(drop)
}
