//! The znodes in which an Apache Kafka 2 or 3 keeps its metadata. Source: `ZkData`.
//!
//! Nothing is written, and a Kafka may run meanwhile. A znode that cannot be read is an error. The responses are not
//! stale: opening a session is a transaction, so the server has applied all earlier transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, time::Duration};

use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::{
    ensemble::Ensemble,
    error::Error,
    session::{Session, require_valid},
    store::RETRY_BACKOFF,
    wire::{self, GetDataResponse, Request},
};

const CLUSTER_ID: &str = "/cluster/id";
/// These znodes are read with all their descendants. Other programs may use the rest of `/admin` and `/config`.
const ROOTS: [&str; 14] = [
    CLUSTER_ID,
    "/admin/delete_topics",
    "/admin/reassign_partitions",
    "/brokers/topics",
    "/config/brokers",
    "/config/clients",
    "/config/ips",
    "/config/topics",
    "/config/users",
    "/delegation_token/tokens",
    "/kafka-acl",
    "/kafka-acl-extended",
    "/latest_producer_id_block",
    "/migration",
];
/// Limit for all paths and data. A million partitions need less than half of it.
const BYTES_MAX: usize = 1 << 30;
/// The memory of a znode, besides its path and its data.
const OVERHEAD_BYTES: usize = 128;

/// The metadata of a Kafka cluster, as ZooKeeper has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KafkaCluster {
    /// The ids of the brokers that had a session before or after the reading. If there is one, the znodes may not fit together.
    pub living_brokers: BTreeSet<String>,
    /// By path, without the chroot. The empty znodes between a topic and the states of its partitions are left out.
    pub znodes: BTreeMap<String, KafkaZnode>,
}

/// One znode. `Debug` hides the data, which may be a credential.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KafkaZnode {
    /// Empty for null.
    pub data: Vec<u8>,
    /// `czxid`: the transaction that created the znode.
    pub created: i64,
    /// How often the data has changed.
    pub version: i32,
}

impl fmt::Debug for KafkaZnode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.data.len())
    }
}

impl KafkaCluster {
    /// The id that Kafka also writes into `meta.properties`. `None` if no Kafka has left a readable one under this chroot.
    pub fn cluster_id(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Cluster {
            id: String,
        }
        serde_json::from_slice(&self.znodes.get(CLUSTER_ID)?.data).ok().map(|cluster: Cluster| cluster.id)
    }

    /// All znodes below `parent` at any depth, sorted, each with the rest of its path after the slash.
    pub fn below<'a>(&'a self, parent: &str) -> impl Iterator<Item = (&'a str, &'a KafkaZnode)> + use<'a> {
        let prefix = format!("{parent}/");
        let from_prefix = self.znodes.range(prefix.clone()..);
        from_prefix.map_while(move |(path, znode)| Some((path.strip_prefix(&prefix)?, znode)))
    }
}

/// Reads the metadata of the Kafka at `connect_string`. Each server is tried at least once, and again until `timeout` is over.
/// A local roster never stands in for the servers.
pub async fn read_kafka(connect_string: &str, timeout: Duration) -> Result<KafkaCluster, Error> {
    let (Ensemble { servers, chroot }, began) = (connect_string.parse()?, Instant::now());
    loop {
        let mut reasons = Vec::new();
        for server in &servers {
            let outcome = match Session::open(server).await {
                Ok(session) => read_and_close(session, &chroot).await,
                Err(error) => Err(error.into()),
            };
            match outcome {
                Err(Error::Broken(error)) => reasons.push(format!("{server} ({error})")),
                outcome => return outcome,
            }
        }

        if began.elapsed() >= timeout {
            return Err(Error::Unreachable(reasons.join(", ")));
        }
        sleep(RETRY_BACKOFF).await;
    }
}

async fn read_and_close(mut session: Session, chroot: &str) -> Result<KafkaCluster, Error> {
    let ids = format!("{chroot}/brokers/ids");
    let before = session.children(&ids).await?;
    let znodes = read_trees(&mut session, chroot).await?;
    let after = session.children(&ids).await?;

    session.close().await;
    Ok(KafkaCluster { living_brokers: before.into_iter().chain(after).collect(), znodes })
}

/// Reads one level of all trees at a time, so the round trips hardly grow with the number of znodes.
async fn read_trees(session: &mut Session, chroot: &str) -> Result<BTreeMap<String, KafkaZnode>, Error> {
    let mut bytes_left = BYTES_MAX;
    let mut spend = |bytes: usize| -> Result<(), Error> {
        bytes_left = bytes_left.checked_sub(bytes + OVERHEAD_BYTES).ok_or(Error::TooLarge(BYTES_MAX))?;
        Ok(())
    };

    let (mut znodes, mut level) = (BTreeMap::new(), ROOTS.map(str::to_owned).to_vec());
    while !level.is_empty() {
        let mut parents = Vec::new();
        let keep = |path: &str, body| {
            let GetDataResponse { znode, created, has_children } = require_valid(wire::znode(body))?;
            if has_children {
                parents.push(if is_topic(path) { format!("{path}/partitions") } else { path.to_owned() });
            }
            znodes.insert(path.to_owned(), KafkaZnode { data: znode.data.to_vec(), created, version: znode.version });
            spend(znode.data.len())
        };
        session.read_each(Request::GetData, chroot, &level, keep).await?;

        level.clear();
        let descend = |parent: &str, body| {
            let end = if parent.strip_suffix("/partitions").is_some_and(is_topic) { "/state" } else { "" };
            for name in require_valid(wire::children(body))? {
                spend(parent.len() + name.len())?;
                level.push(format!("{parent}/{name}{end}"));
            }
            Ok(())
        };
        session.read_each(Request::GetChildren, chroot, &parents, descend).await?;
    }
    Ok(znodes)
}

fn is_topic(path: &str) -> bool {
    path.strip_prefix("/brokers/topics/").is_some_and(|name| !name.contains('/'))
}

#[cfg(test)]
mod tests;
