//! The keys of a file that names ZooKeeper and no controllers.

use std::{collections::BTreeMap, time::Duration};

/// Kafka's default of `zookeeper.session.timeout.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(18);

/// A file with one of these keys describes its quorum itself.
const QUORUM_KEYS: [&str; 3] = ["process.roles", "controller.quorum.voters", "controller.quorum.bootstrap.servers"];

/// A file that sets one of these keys to N > 1 belongs to a cluster of at least N brokers.
const REPLICA_KEYS: [&str; 5] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "min.insync.replicas",
    "transaction.state.log.min.isr",
];

/// The ZooKeeper ensemble through which new nodes find each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZooKeeperConfig {
    /// `zookeeper.connect`. It is not validated, because a formatted node starts whatever the value is.
    pub connect: String,
    /// `zookeeper.connection.timeout.ms`, else the session timeout: how long a new node waits for the ensemble.
    pub connection_timeout: Duration,
    /// `zookeeper.session.timeout.ms`: how long a killed Apache Kafka with this file stays registered. It is also how
    /// long a new node that expects other nodes waits at an empty ZooKeeper.
    pub session_timeout: Duration,
    /// `zookeeper.ssl.client.enable`.
    pub needs_tls: bool,
    /// Set if the file belongs to a cluster of several brokers.
    pub size_hint: Option<ClusterSizeHint>,
}

/// Evidence in a configuration file that the cluster has several brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSizeHint {
    /// The minimum number of brokers; at least 2.
    pub brokers: usize,
    /// The line of the file that implies this number.
    pub line: String,
}

impl ZooKeeperConfig {
    /// Returns `None` unless the nodes need ZooKeeper to find each other.
    pub(super) fn read(set: &BTreeMap<String, String>, warnings: &mut Vec<String>) -> Option<Self> {
        let value = |key: &str| set.get(key).map(|value| value.trim()).filter(|value| !value.is_empty());
        let connect = value("zookeeper.connect")?.to_owned();
        if let Some(key) = QUORUM_KEYS.into_iter().find(|key| value(key).is_some()) {
            warnings.push(format!("zookeeper.connect is for Kafka before 4.0 and is ignored, since {key} is set"));
            return None;
        }
        let mut duration = |key: &str| {
            let text = value(key)?;
            let ms = text
                .parse::<u32>()
                .inspect_err(|_| warnings.push(format!("{key}={text} is not a valid duration and is ignored")));
            Some(Duration::from_millis(ms.ok()?.into()))
        };
        let session_timeout = duration("zookeeper.session.timeout.ms").unwrap_or(SESSION_TIMEOUT);

        let servers = connect.split(',').filter(|server| !server.trim().is_empty()).count();
        let of_replicas = REPLICA_KEYS.into_iter().filter_map(|key| Some((value(key)?.parse().ok()?, key)));
        // Of equal numbers, the first key is named.
        let most = of_replicas.chain([(servers.min(2), "zookeeper.connect")]).rev().max_by_key(|(brokers, _)| *brokers);
        let size_hint = most
            .filter(|(brokers, _)| *brokers > 1)
            .and_then(|(brokers, key)| Some(ClusterSizeHint { brokers, line: format!("{key}={}", value(key)?) }));

        Some(Self {
            connect,
            size_hint,
            connection_timeout: duration("zookeeper.connection.timeout.ms").unwrap_or(session_timeout),
            session_timeout,
            needs_tls: value("zookeeper.ssl.client.enable").is_some_and(|value| value.eq_ignore_ascii_case("true")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_and_several_servers_imply_company() {
        for (lines, implied) in [
            ("zookeeper.connect=a default.replication.factor=1 min.insync.replicas=x", None),
            ("zookeeper.connect=a,b,c", Some((2, "zookeeper.connect=a,b,c"))),
            ("zookeeper.connect=a,b min.insync.replicas=2", Some((2, "min.insync.replicas=2"))),
            (
                "zookeeper.connect=a default.replication.factor=2 offsets.topic.replication.factor=3",
                Some((3, "offsets.topic.replication.factor=3")),
            ),
        ] {
            let set = lines.split(' ').filter_map(|line| line.split_once('=')).map(|(key, it)| (key.into(), it.into()));
            let size_hint = ZooKeeperConfig::read(&set.collect(), &mut Vec::new()).unwrap().size_hint;
            assert_eq!(size_hint.as_ref().map(|it| (it.brokers, &*it.line)), implied, "{lines}");
        }
    }
}
