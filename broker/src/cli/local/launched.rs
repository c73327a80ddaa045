//! The node's side of the protocol with its launcher.
//!
//! Its standard input is a socket. The node writes one line to it: an empty one when it is ready, or else why it will never be.
//! The launcher writes nothing. When its end closes, the node exits at once.

use std::{io, time::Duration};

use clap::Args;
use milena_server::node::Node;
use tokio::time::sleep;

use crate::cli::provision;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// What the launcher waits for.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(in crate::cli) struct Launched {
    /// The number of brokers that must be running
    #[arg(long = "launched", hide = true, required = false, conflicts_with_all = ["daemon", "background"])]
    brokers: usize,
    /// A topic that must exist, with a leader for each partition
    #[arg(long = "launched-topic", hide = true, requires = "brokers")]
    topics: Vec<String>,
}

/// Makes this process exit when the launcher exits, for whatever reason.
pub(in crate::cli) fn watch_launcher() -> io::Result<()> {
    // A paused node would not read the socket.
    milena_system::end_with_parent();
    let watch = || {
        _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(1);
    };
    std::thread::Builder::new().name("launcher".to_owned()).spawn(watch).map(drop)
}

impl Launched {
    /// Waits for the other brokers, creates the topics, and waits for their leaders.
    pub(in crate::cli) async fn prepare(&self, node: &Node) -> Result<(), String> {
        while node.image().brokers.alive().count() < self.brokers {
            sleep(POLL_INTERVAL).await;
        }

        let topics: Vec<_> = self.topics.iter().filter_map(|entry| provision::topic(entry)).collect();
        for topic in &topics {
            let refused = |reason| format!("the topic {} cannot be created: {reason}", topic.name.0);
            let replicas = provision::replicas_of(node, topic);
            if replicas > self.brokers {
                return Err(refused(format!("its replication factor needs {replicas} nodes")));
            }
            while !provision::try_to_create(node, topic).await.map_err(refused)? {
                sleep(POLL_INTERVAL).await;
            }
        }
        let has_leaders = |name: &str| {
            node.image().topics.by_name(name).is_some_and(|topic| topic.partitions.values().all(|it| it.has_leader()))
        };
        while !topics.iter().all(|topic| has_leaders(&topic.name)) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
