//! Starts a node as Strimzi's operator does: with its files, its variables, and the scripts of the image.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use milena_test_nodes::{Process, command_of, free_port};
use tempfile::TempDir;

use super::kubernetes::{Kubernetes, secret};
use super::node::{ADMIN, STORES, fails, printed, tool, until};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docker/root/opt/kafka");
/// It begins like an option.
const CLUSTER_ID: &str = "-L6g3nShT-eMCtK--X86sw";

struct Pod {
    kubernetes: Kubernetes,
    /// It stands for `/opt/kafka`.
    home: TempDir,
    replication_port: u16,
    /// A line of the private key.
    key_line: String,
}

impl Pod {
    fn new() -> Self {
        let [identity, authority] =
            ["broker", "ca"].map(|it| fs::read_to_string(format!("{STORES}/{it}.pem")).unwrap());
        let (key, chain) = identity.split_at(identity.find("-----BEGIN CERTIFICATE").unwrap());
        let answers = BTreeMap::from([
            ("shop/secrets/a-pool-0", secret(&[("a-pool-0.key", key), ("a-pool-0.crt", chain)])),
            ("shop/secrets/a-trustbundle", secret(&[("cluster-ca.crt", authority.as_str())])),
        ]);

        let ports = [(); 4].map(|()| free_port());
        let mut config = include_str!("../data/strimzi.properties").to_owned();
        for (usual, port) in [":9090", ":9091", ":9092", ":9404"].into_iter().zip(ports) {
            config = config.replace(usual, &format!(":{port}"));
        }
        let home = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("custom-config/server.config", config.as_str()),
            ("custom-config/cluster.id", CLUSTER_ID),
            ("custom-config/metadata.version", "4.2-IV1"),
            ("init/rack.id", "zone-a"),
        ] {
            let file = home.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let key_line = key.lines().nth(1).unwrap().to_owned();
        Self { kubernetes: Kubernetes::start("broker.pem", answers), home, replication_port: ports[1], key_line }
    }

    /// The only program in `PATH` is `milena`.
    fn script(&self, name: &str) -> Command {
        let mut command = self.kubernetes.in_pod(command_of(format!("{SCRIPTS}/kafka_{name}.sh")));
        command.env("PATH", Path::new(crate::support::MILENA).parent().unwrap());
        command.env("KAFKA_HOME", self.home.path()).env("MILENA_HEALTH_SOCKET", self.home.path().join("health"));
        command.env("KAFKA_CLUSTER_NAME", "a").env("KAFKA_JMX_EXPORTER_ENABLED", "false").current_dir(self.home.path());
        command
    }

    fn start(&self) -> Process {
        let mut node = Process::spawn("the pod", &mut self.script("run"));
        node.until_printed("Kafka Server started");
        until("the pod is ready", || printed(&mut self.script("readiness")).is_ok());
        node
    }

    fn tool(&self, client: &str, line: &str) -> Result<String, String> {
        tool(&format!("--bootstrap-server=localhost:{}", self.replication_port), client, line, "")
    }
}

#[test]
fn a_pod_starts_passes_its_probes_and_keeps_its_data() {
    let pod = Pod::new();
    // A node that is still starting is alive.
    printed(&mut pod.script("liveness")).unwrap();
    fails(printed(&mut pod.script("readiness")), "no running node");
    let mut node = pod.start();
    printed(&mut pod.script("liveness")).unwrap();

    pod.tool(ADMIN, "topics --create --topic kept").unwrap();
    fails(pod.tool("ssl.keystore.location=alice.pem", "topics --create --topic other"), "Authorization failed");
    assert!(pod.tool(ADMIN, "cluster cluster-id").unwrap().contains(CLUSTER_ID));
    assert!(pod.tool(ADMIN, "features describe").unwrap().contains("FinalizedVersionLevel: 4.2-IV1"));
    let configs = pod.tool(ADMIN, "configs --describe --all --broker 0").unwrap();
    assert!(configs.contains("broker.rack=zone-a") && !configs.contains(&pod.key_line), "{configs}");

    // Not even a super user makes the node read a Secret.
    pod.kubernetes.asked();
    let key = "listener.name.replication-9091.ssl.keystore.key=${strimzisecrets:shop/a-pool-0:a-pool-0.key}";
    fails(pod.tool(ADMIN, &format!("configs --alter --broker 0 --add-config {key}")), "may not refer to Kubernetes");
    assert!(pod.kubernetes.asked().is_empty());

    assert_eq!(node.end("TERM"), Some(143));
    let log = node.log();
    assert!(
        ![pod.key_line.as_str(), "is ignored", "ignored, since", " ERROR "].iter().any(|text| log.contains(text)),
        "{log}"
    );
    let _node = pod.start();
    assert_eq!(pod.tool(ADMIN, "topics --list").unwrap(), "kept\n");
}

#[test]
fn a_pod_refuses_to_start_without_its_secrets_or_with_an_unsafe_property() {
    let pod = Pod::new();
    let refuses = |name: &str, value: &str, cause: &str| {
        let mut node = Process::spawn("the pod", pod.script("run").env(name, value));
        assert_eq!(node.until_ended(), Some(1));
        assert!(node.log().contains(cause), "{}", node.log());
    };
    refuses("KUBERNETES_SERVICE_HOST", "", "cannot replace ${strimzisecrets:");
    refuses("STRIMZI_JAVA_SYSTEM_PROPERTIES", "-Djava.security.manager=default", "policy would not be enforced");
    assert!(!pod.home.path().join("data-0").exists());
}
