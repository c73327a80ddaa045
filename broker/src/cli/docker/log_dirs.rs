//! Where a container keeps its data. Each image has a place of its own, and the user's volume tells which one is meant.

use std::path::Path;

use super::setup::Setup;

/// The volume that the image declares.
const DEFAULT: &str = "/var/lib/kafka/data";

/// Mount points, and the log dir that each stands for.
const VOLUMES: [(&str, &str); 5] = [
    ("/bitnami/kafka/data", "/bitnami/kafka/data"),
    ("/bitnami/kafka", "/bitnami/kafka/data"),
    ("/bitnami", "/bitnami/kafka/data"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
];

/// The cluster id that Apache's image falls back to.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// Data is never left behind, and only a variable puts new data where it ends with the container.
pub(super) fn choose(setup: &mut Setup) {
    let configured = configured(setup);
    if setup.variable("KAFKA_LOG_DIRS").is_some() || configured.iter().any(|dir| is_formatted(setup, dir)) {
        return;
    }
    let mounts = setup.mounts();
    let is_kept = |dir: &&str| mounts.iter().any(|(_, point)| point != "/" && Path::new(dir).starts_with(point));
    if is_formatted(setup, DEFAULT) {
        setup.set("log.dirs", DEFAULT);
    } else if setup.key_of_variables("log.dirs").is_none() && !configured.iter().any(is_kept) {
        let dir = on_a_volume(setup).unwrap_or_else(|| DEFAULT.to_owned());
        setup.set("log.dirs", &dir);
    }
}

/// Gives new directories a cluster id. Nodes that meet in ZooKeeper agree on one there.
pub(super) fn name_the_cluster(setup: &mut Setup) {
    if setup.variable("CLUSTER_ID").is_some() || configured(setup).iter().any(|dir| is_formatted(setup, dir)) {
        return;
    }
    let of_bitnami = setup.variable("KAFKA_KRAFT_CLUSTER_ID").or(setup.variable("KAFKA_CLUSTER_ID"));
    if let Some(id) = of_bitnami.or(setup.key("zookeeper.connect").is_none().then_some(DEFAULT_CLUSTER_ID)) {
        setup.variables.insert("CLUSTER_ID".to_owned(), id.to_owned());
    }
}

fn configured(setup: &Setup) -> Vec<&str> {
    setup.list(if setup.key("log.dirs").is_some() { "log.dirs" } else { "log.dir" })
}

fn is_formatted(setup: &Setup, dir: &str) -> bool {
    setup.path(dir).join("meta.properties").exists()
}

fn on_a_volume(setup: &Setup) -> Option<String> {
    let mounts = setup.mounts();
    let is_mounted = |dir: &str| mounts.iter().any(|(_, point)| point == dir);
    if is_mounted("/kafka") && setup.key("zookeeper.connect").is_some() {
        // Several brokers may share wurstmeister's volume. The id, unlike the host name, outlives the container.
        let name = setup.key("broker.id").filter(|id| *id != "-1").or(setup.variable("HOSTNAME"));
        return Some(format!("/kafka/kafka-logs-{}", name.unwrap_or_default()));
    }
    VOLUMES.iter().find(|(point, _)| is_mounted(point)).map(|(_, dir)| (*dir).to_owned())
}
