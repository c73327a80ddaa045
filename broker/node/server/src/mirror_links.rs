//! Gives request handlers access to the mirrors that run on this broker. The module `mirroring` depends on the node, so
//! the node knows the mirrors only through a trait.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use milena_metadata::MetadataImage;
use milena_metadata::mirror::Mirror;
use milena_mirror::api;
use milena_mirror::selection::Selection;
use milena_mirror::settings::Settings;
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

/// One mirror on this broker.
pub(crate) trait MirrorLink: Send + Sync {
    /// `None` unless this broker leads the partition.
    fn progress(&self, topic_id: Uuid, index: i32) -> Option<api::Progress>;

    /// Adds the results of this broker's last rounds to the description.
    fn add_findings(&self, described: &mut api::Mirror);

    /// Copies this broker's share of topics, configs, ACLs and group offsets now.
    fn refresh(&self) -> BoxFuture<'_, Result<(), api::MirrorError>>;

    /// Marks these diverged topics as failed.
    fn fail_diverged<'a>(&'a self, topics: &'a [String]) -> BoxFuture<'a, Result<(), String>>;
}

/// The links, by the names of their mirrors.
#[derive(Default)]
pub(crate) struct MirrorLinks {
    links: watch::Sender<BTreeMap<Arc<str>, Entry>>,
    /// Caches the compiled patterns, because clients request missing topics frequently.
    patterns: Mutex<BTreeMap<Arc<str>, Arc<Patterns>>>,
}

/// The compiled patterns of one version of a mirror. `None` if they are invalid.
struct Patterns(Arc<Mirror>, Option<(Settings, Selection)>);

struct Entry {
    mirror: Arc<Mirror>,
    /// Weak, because the link holds the node. The mirror's tasks own the link.
    link: Weak<dyn MirrorLink>,
}

impl MirrorLinks {
    /// The link of `mirror`, if it runs with the same configuration and source cluster.
    pub(crate) fn get(&self, mirror: &Mirror) -> Option<Arc<dyn MirrorLink>> {
        let all = self.links.borrow();
        let entry = all.get(&mirror.name)?;
        let is_same =
            entry.mirror.config == mirror.config && entry.mirror.source_cluster_id == mirror.source_cluster_id;
        entry.link.upgrade().filter(|_| is_same)
    }

    /// Waits until [`Self::get`] returns a link.
    pub(crate) async fn wait_for(&self, mirror: &Mirror) -> Arc<dyn MirrorLink> {
        let mut changes = self.links.subscribe();
        loop {
            if let Some(link) = self.get(mirror) {
                return link;
            }
            _ = changes.changed().await;
        }
    }

    pub(crate) fn insert(&self, mirror: &Arc<Mirror>, link: Arc<dyn MirrorLink>) {
        let entry = Entry { mirror: Arc::clone(mirror), link: Arc::downgrade(&link) };
        self.links.send_modify(|all| _ = all.insert(Arc::clone(&mirror.name), entry));
    }

    /// Rejects the automatic creation of a topic that a mirror would copy. Otherwise the mirror could not create that
    /// topic.
    pub(crate) fn check_name_is_free(&self, image: &MetadataImage, topic: &str) -> Result<(), String> {
        for mirror in image.mirrors.iter() {
            let known = self.patterns.lock().get(&mirror.name).filter(|known| Arc::ptr_eq(&known.0, mirror)).cloned();
            let patterns = known.unwrap_or_else(|| {
                let compiled = Settings::parse(&mirror.config.0).ok().zip(Selection::new(&mirror.rules).ok());
                let patterns = Arc::new(Patterns(Arc::clone(mirror), compiled));
                self.patterns.lock().insert(Arc::clone(&mirror.name), Arc::clone(&patterns));
                patterns
            });
            if patterns.1.as_ref().is_some_and(|(settings, selection)| selection.includes(settings, topic)) {
                return Err(format!(
                    "the mirror {} is configured to copy a topic named {topic} from the source cluster, so that topic \
                     is not created automatically here. Create the topic yourself, or exclude it from the mirror",
                    mirror.name
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn remove(&self, name: &str) {
        self.patterns.lock().remove(name);
        self.links.send_modify(|all| _ = all.remove(name));
    }
}
