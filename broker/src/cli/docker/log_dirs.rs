//! Chooses a container's log dirs. Each image has its own default directory, and the user's volume shows which one is
//! meant.
//!
//! A node never starts empty while one of these directories has Kafka's data. If the choice is ambiguous, the node does
//! not start.

use std::{collections::BTreeSet, fs, io::ErrorKind, path::Path};

use milena_controller::METADATA_DIRECTORY;

use super::{
    setup::Setup,
    volume::{Formatted, Kind, User},
};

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

pub(super) const REMEDY: &str = "Set KAFKA_LOG_DIRS to the data directory of this node";

/// The cluster id that Apache's image falls back to.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// Chooses the log dir. Existing data is never abandoned. New data goes to a directory that is lost with the container
/// only if a variable names that directory.
pub(super) fn choose(setup: &mut Setup) -> Result<(), String> {
    if setup.variable("KAFKA_LOG_DIRS").is_some() || configured(setup).iter().any(|dir| is_formatted(setup, dir)) {
        return Ok(());
    }

    let usual = usual(setup);
    let is_ours = |dir: &String| Formatted::read(setup, dir).is_some_and(|found| found.kind != Kind::OfKafka);
    let found = if usual.as_ref().is_some_and(is_ours) { None } else { search(setup, usual.is_none())? };
    if let Some(dir) = found.or(usual) {
        if let Some(named) = setup.key_of_variables("log.dirs").filter(|named| *named != dir) {
            setup
                .extras
                .warnings
                .push(format!("Using the log dir {dir} instead of {named}, because {dir} contains this node's data"));
        }
        setup.set("log.dirs", &dir);
    }
    Ok(())
}

/// Refuses directories of Kafka that the container's user cannot write.
pub(super) fn check_user(setup: &mut Setup) -> Result<(), String> {
    let dirs = formatted(setup);
    // A node of Milena starts with a log dir that it cannot use, and leaves it offline.
    let has_metadata = dirs.iter().any(|found| setup.path(&found.dir).join(METADATA_DIRECTORY).exists());
    if !has_metadata && dirs.iter().any(|found| found.kind == Kind::OfKafka) {
        for found in dirs {
            let warning = User::of_this_process().check(&setup.path(&found.dir))?;
            setup.extras.warnings.extend(warning);
        }
    }
    Ok(())
}

/// Whether Kafka wrote a directory of this node, or it has the guard. No other directory may be formatted then.
pub(super) fn forbids_formatting(setup: &Setup) -> bool {
    formatted(setup).iter().any(|found| found.kind != Kind::Other)
}

/// Gives new directories a cluster id. Nodes that meet in ZooKeeper agree on one there.
pub(super) fn choose_cluster_id(setup: &mut Setup) {
    if setup.variable("CLUSTER_ID").is_some() || !formatted(setup).is_empty() {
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

/// Returns those of the log dirs and the metadata log dir that are formatted.
fn formatted(setup: &Setup) -> Vec<Formatted> {
    let dirs: BTreeSet<&str> = configured(setup).into_iter().chain(setup.key("metadata.log.dir")).collect();
    dirs.into_iter().filter_map(|dir| Formatted::read(setup, dir)).collect()
}

fn is_formatted(setup: &Setup, dir: &str) -> bool {
    // A directory that cannot be read may have data. The start then says why it cannot use it.
    Formatted::read(setup, dir).is_some()
}

/// The log dir of a node that was created by Milena. `None` means the configured log dirs.
fn usual(setup: &Setup) -> Option<String> {
    if is_formatted(setup, DEFAULT) {
        return Some(DEFAULT.to_owned());
    }
    let mounts = setup.mounts();
    let is_kept = |dir: &&str| mounts.iter().any(|(_, point)| point != "/" && Path::new(dir).starts_with(point));
    let is_configured = setup.key_of_variables("log.dirs").is_some() || configured(setup).iter().any(is_kept);
    (!is_configured).then(|| on_a_volume(setup).unwrap_or_else(|| DEFAULT.to_owned()))
}

fn on_a_volume(setup: &Setup) -> Option<String> {
    let mounts = setup.mounts();
    let is_mounted = |dir: &str| mounts.iter().any(|(_, point)| point == dir);
    if is_mounted("/kafka") && setup.key("zookeeper.connect").is_some() {
        // Several brokers may share wurstmeister's volume. The id, unlike the host name, outlives the container.
        let name = setup.key("broker.id").filter(|id| *id != "-1").or(setup.variable("HOSTNAME"));
        return Some(format!("/kafka/kafka-logs-{}", name.unwrap_or_default()));
    }
    let of_host = format!("/kafka/kafka-logs-{}", setup.variable("HOSTNAME").unwrap_or_default());
    let known = VOLUMES.iter().find(|(point, _)| is_mounted(point)).map(|(_, dir)| (*dir).to_owned());
    let in_tmp = || keeps_only_tmp(setup, &mounts).then(|| "/tmp/kafka-logs".to_owned());
    known.or_else(|| is_mounted(&of_host).then_some(of_host)).or_else(in_tmp)
}

/// Whether `/tmp` is the user's volume for the data, as with Apache's image. It is often mounted for other reasons.
fn keeps_only_tmp(setup: &Setup, mounts: &[(String, String)]) -> bool {
    // An engine names such a volume by 64 hex digits.
    let is_unnamed = |source: &str| {
        let name = source.trim_end_matches("/_data").rsplit('/').next().unwrap_or_default();
        name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let named = || mounts.iter().filter(|(source, point)| point != "/" && !is_unnamed(source));
    // The source of a tmpfs is `/`. Several nodes may share the host's `/tmp`.
    let has_tmp = named().any(|(source, point)| point == "/tmp" && source != "/" && source != "/tmp");
    let has_default = named().any(|(_, point)| Path::new(DEFAULT).starts_with(point));
    has_tmp && !has_default && !setup.is_for_bitnami() && setup.key("zookeeper.connect").is_none()
}

/// The default log dirs of the images, except those in `/kafka`.
pub(super) fn known_dirs() -> BTreeSet<&'static str> {
    VOLUMES.iter().map(|(_, dir)| *dir).chain([DEFAULT]).collect()
}

/// Returns the only default directory that has data. With `is_configured`, the user has named new log dirs, and data
/// elsewhere is refused.
fn search(setup: &Setup, is_configured: bool) -> Result<Option<String>, String> {
    let mut found: Vec<Formatted> = known_dirs().into_iter().filter_map(|dir| Formatted::read(setup, dir)).collect();
    found.extend(of_wurstmeister(setup)?);
    found.retain(|found| !is_configured || found.kind != Kind::Other);

    match &*found {
        [] => Ok(None),
        [only] if !is_configured => Ok(Some(only.dir.clone())),
        [only] => Err(format!(
            "{} contains data, but the configured log dir {} does not. {REMEDY}",
            only.dir,
            configured(setup).join(",")
        )),
        _ => Err(format!("Several directories contain data: {}. {REMEDY}", listed(&found))),
    }
}

/// The directories in `/kafka` that may be this node's. That image names them by the host, which changes with the container.
fn of_wurstmeister(setup: &Setup) -> Result<Vec<Formatted>, String> {
    let entries = match fs::read_dir(setup.path("/kafka")) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect),
    };
    let entries: Vec<fs::DirEntry> = entries.map_err(|error| {
        format!("Cannot access /kafka to look for data: {error}. Run the container as the owner of that volume")
    })?;
    let names: BTreeSet<String> = entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    let dirs = names.iter().filter(|name| name.starts_with("kafka-logs-")).map(|name| format!("/kafka/{name}"));
    // Other nodes of Milena may share the volume.
    let mut found: Vec<Formatted> =
        dirs.filter_map(|dir| Formatted::read(setup, &dir)).filter(|found| found.kind != Kind::Other).collect();

    let of_this_host = format!("/kafka/kafka-logs-{}", setup.variable("HOSTNAME").unwrap_or_default());
    if found.iter().any(|found| found.dir == of_this_host) {
        found.retain(|found| found.dir == of_this_host);
        return Ok(found);
    }
    let Some(id) = setup.key("node.id").or(setup.key("broker.id")).filter(|id| *id != "-1") else { return Ok(found) };
    let (own, others): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|found| found.node_id.as_ref().is_none_or(|found| found == id));
    if own.is_empty() && others.iter().any(|found| found.kind == Kind::OfKafka) {
        return Err(format!(
            "Found data of Apache Kafka, but not for node {id}: {}. Check KAFKA_BROKER_ID. {REMEDY}",
            listed(&others)
        ));
    }
    Ok(own)
}

fn listed(found: &[Formatted]) -> String {
    let shown = |found: &Formatted| format!("{} (node {})", found.dir, found.node_id.as_deref().unwrap_or("unknown"));
    found.iter().map(shown).collect::<Vec<_>>().join(", ")
}
