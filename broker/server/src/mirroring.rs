//! Runs the mirrors of the metadata on this broker. `milena_mirror` makes their decisions.
//!
//! Each mirror has a `Link` with three tasks: `copying` for the partitions that this broker leads, `groups` for the groups
//! that it coordinates, and `admin` for topics, configs and ACLs. The supervisor ends them when the mirror's keys change, when it is
//! deleted, and when the broker stops. Without a mirror there is only one task, which waits for the metadata.

mod acls;
mod admin;
mod configs;
mod copying;
mod description;
mod groups;
pub(crate) mod operations;
mod source;
mod topics;
mod way_back;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_metadata::mirror::Mirror;
use milena_mirror::settings::Settings;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use description::describe;
use source::Source;

use crate::node::Node;

/// The logger of mirrors.
pub(crate) const LOGGER: &str = "kafka.server.ClusterMirror";
/// Pause after a failed attempt.
const RETRY: Duration = Duration::from_secs(2);

/// One mirror on this broker, for as long as its keys stay the same.
pub(crate) struct Link {
    pub(crate) node: Arc<Node>,
    pub(crate) name: Arc<str>,
    pub(crate) source: Source,
    pub(crate) settings: Settings,
    pub(crate) copying: copying::Status,
    pub(crate) groups: groups::Status,
    admin: admin::Status,
}

/// The mirrors that run on this broker, by name.
struct Mirrors(watch::Sender<BTreeMap<Arc<str>, Running>>);

#[derive(Clone)]
struct Running {
    mirror: Arc<Mirror>,
    /// The link, or why it cannot be made. Its tasks own it, because it holds the node.
    link: Result<Weak<Link>, String>,
}

impl Mirrors {
    fn of(node: &Node) -> &Self {
        let mirrors = node.mirrors.get_or_init(|| Box::new(Self(watch::Sender::new(BTreeMap::new()))));
        mirrors.downcast_ref().expect("only this module sets the field")
    }

    /// The link with the keys of `mirror`, or why there is none. `None` until the supervisor has tried to make it.
    fn link(&self, mirror: &Mirror) -> Option<Result<Arc<Link>, String>> {
        let running = self.0.borrow().get(&mirror.name).cloned().filter(|it| has_same_keys(&it.mirror, mirror))?;
        running.link.map(|link| link.upgrade()).transpose()
    }

    fn publish(&self, mirror: &Arc<Mirror>, link: Result<Weak<Link>, String>) {
        let running = Running { mirror: Arc::clone(mirror), link };
        self.0.send_modify(|all| _ = all.insert(Arc::clone(&mirror.name), running));
    }
}

/// Supervises every mirror until the broker stops. A mirror's next link begins only after the tasks of its last one have ended.
pub(crate) async fn run(node: Arc<Node>, mut stopped: watch::Receiver<bool>) {
    let mut changes = node.replicas.changes();
    let (mut supervised, mut supervisors) = (BTreeSet::<Arc<str>>::new(), JoinSet::<Arc<str>>::new());
    loop {
        for mirror in node.image().mirrors.iter() {
            if supervised.insert(Arc::clone(&mirror.name)) {
                supervisors.spawn(supervise(Arc::clone(&node), Arc::clone(mirror), stopped.clone()));
            }
        }
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => break,
            Some(Ok(name)) = supervisors.join_next() => {
                supervised.remove(&name);
            }
            _ = changes.changed() => {}
        }
    }
    while supervisors.join_next().await.is_some() {}
}

/// Returns the mirror's name when its link has ended.
async fn supervise(node: Arc<Node>, mirror: Arc<Mirror>, mut stopped: watch::Receiver<bool>) -> Arc<str> {
    let (mut changes, mut tasks) = (node.replicas.changes(), JoinSet::new());
    let is_outdated = |_: &i64| node.image().mirrors.get(&mirror.name).is_none_or(|now| !has_same_keys(now, &mirror));
    let work = async {
        let link = open(&node, &mirror).await;
        tasks.spawn(Box::pin(copying::run(Arc::clone(&link))));
        tasks.spawn(Box::pin(groups::run(Arc::clone(&link))));
        tasks.spawn(Box::pin(admin::run(link)));
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        _ = stopped.wait_for(|stopped| *stopped) => {}
        _ = changes.wait_for(is_outdated) => {}
        () = Box::pin(work) => {}
    }

    Mirrors::of(&node).0.send_modify(|all| _ = all.remove(&mirror.name));
    tasks.shutdown().await;
    Arc::clone(&mirror.name)
}

/// Tries until the link can be made. A file with a secret may reach this broker later than the others.
async fn open(node: &Arc<Node>, mirror: &Arc<Mirror>) -> Arc<Link> {
    let mut logged = String::new();
    loop {
        match new_link(node, mirror).await {
            Ok(link) => {
                Mirrors::of(node).publish(mirror, Ok(Arc::downgrade(&link)));
                return link;
            }
            Err(reason) if reason == logged => {}
            Err(reason) => {
                tracing::warn!(target: LOGGER, "Mirror {} cannot run on this broker: {reason}", mirror.name);
                Mirrors::of(node).publish(mirror, Err(format!("broker {} cannot run the mirror: {reason}", node.id)));
                logged = reason;
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn new_link(node: &Arc<Node>, mirror: &Mirror) -> Result<Arc<Link>, String> {
    let settings = Settings::parse(&mirror.config.0)?;
    let source = Source::new(node, &mirror.name, &mirror.config, Some(Arc::clone(&mirror.source_cluster_id))).await;
    Ok(Arc::new(Link {
        node: Arc::clone(node),
        name: Arc::clone(&mirror.name),
        source: source.map_err(|error| error.to_string())?,
        settings,
        copying: copying::Status::default(),
        groups: groups::Status::default(),
        admin: admin::Status::default(),
    }))
}

fn has_same_keys(one: &Mirror, other: &Mirror) -> bool {
    one.config == other.config && one.source_cluster_id == other.source_cluster_id
}
