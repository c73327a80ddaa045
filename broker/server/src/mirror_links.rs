//! The mirrors that run on this broker, as requests see them. The module `mirroring` uses the node, so the node knows only a trait.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use milena_metadata::mirror::Mirror;
use milena_mirror::api;
use tokio::sync::watch;
use uuid::Uuid;

/// One mirror on this broker.
pub(crate) trait MirrorLink: Send + Sync {
    /// `None` unless this broker leads the partition.
    fn progress(&self, topic_id: Uuid, index: i32) -> Option<api::Progress>;

    /// Adds this broker's troubles, groups and missing users.
    fn add_findings(&self, described: &mut api::Mirror);

    /// Copies this broker's share of topics, configs, ACLs and group offsets now.
    fn refresh(&self) -> BoxFuture<'_, Result<(), api::Trouble>>;
}

/// The links, by the names of their mirrors.
#[derive(Default)]
pub(crate) struct MirrorLinks(watch::Sender<BTreeMap<Arc<str>, Entry>>);

struct Entry {
    mirror: Arc<Mirror>,
    /// Its tasks own it, because it holds the node.
    link: Weak<dyn MirrorLink>,
}

impl MirrorLinks {
    /// The link that has the keys of `mirror`.
    pub(crate) fn get(&self, mirror: &Mirror) -> Option<Arc<dyn MirrorLink>> {
        let all = self.0.borrow();
        let entry = all.get(&mirror.name)?;
        let is_same =
            entry.mirror.config == mirror.config && entry.mirror.source_cluster_id == mirror.source_cluster_id;
        entry.link.upgrade().filter(|_| is_same)
    }

    /// Waits for that link.
    pub(crate) async fn wait_for(&self, mirror: &Mirror) -> Arc<dyn MirrorLink> {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(link) = self.get(mirror) {
                return link;
            }
            _ = changes.changed().await;
        }
    }

    pub(crate) fn insert(&self, mirror: &Arc<Mirror>, link: Arc<dyn MirrorLink>) {
        let entry = Entry { mirror: Arc::clone(mirror), link: Arc::downgrade(&link) };
        self.0.send_modify(|all| _ = all.insert(Arc::clone(&mirror.name), entry));
    }

    pub(crate) fn remove(&self, name: &str) {
        self.0.send_modify(|all| _ = all.remove(name));
    }
}
