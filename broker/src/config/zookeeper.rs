//! The keys of a file that names ZooKeeper and no controllers.

use std::{collections::BTreeMap, time::Duration};

/// Kafka's default of `zookeeper.session.timeout.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(18);

/// A file with one of these keys describes its quorum itself.
const QUORUM_KEYS: [&str; 3] = ["process.roles", "controller.quorum.voters", "controller.quorum.bootstrap.servers"];

/// Where new nodes meet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZooKeeperConfig {
    /// `zookeeper.connect`, unchecked: a formatted node starts whatever it says.
    pub connect: String,
    /// `zookeeper.connection.timeout.ms`, else the session timeout: how long a new node waits for the ensemble.
    pub connection_timeout: Duration,
    /// `zookeeper.session.timeout.ms`: how long a killed Apache Kafka with this file stays registered.
    pub session_timeout: Duration,
    /// `zookeeper.ssl.client.enable`.
    pub needs_tls: bool,
}

impl ZooKeeperConfig {
    /// `None` unless the keys leave it to ZooKeeper to bring the nodes together.
    pub(super) fn read(set: &BTreeMap<String, String>, warnings: &mut Vec<String>) -> Option<Self> {
        let value = |key: &str| set.get(key).map(|value| value.trim()).filter(|value| !value.is_empty());
        let connect = value("zookeeper.connect")?.to_owned();
        if let Some(key) = QUORUM_KEYS.into_iter().find(|key| value(key).is_some()) {
            warnings.push(format!("zookeeper.connect belongs to Kafka before 4.0 and is ignored, since {key} is set"));
            return None;
        }
        let mut duration = |key: &str| {
            let text = value(key)?;
            let ms = text
                .parse::<u32>()
                .inspect_err(|_| warnings.push(format!("{key}={text} is no duration and is ignored")));
            Some(Duration::from_millis(ms.ok()?.into()))
        };
        let session_timeout = duration("zookeeper.session.timeout.ms").unwrap_or(SESSION_TIMEOUT);
        Some(Self {
            connect,
            connection_timeout: duration("zookeeper.connection.timeout.ms").unwrap_or(session_timeout),
            session_timeout,
            needs_tls: value("zookeeper.ssl.client.enable").is_some_and(|value| value.eq_ignore_ascii_case("true")),
        })
    }

    /// Whether several servers are named. Such a file belongs to a cluster of several brokers.
    pub fn names_several(&self) -> bool {
        self.connect.split(',').filter(|server| !server.trim().is_empty()).count() > 1
    }
}
