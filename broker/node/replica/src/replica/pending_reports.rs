//! The topics that may need a report to the controller, so that a change of one topic does not cause a scan of all
//! topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_metadata::image::{MetadataImage, TopicImage};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

/// Topics whose replicas on this broker have changed, moved or failed.
#[derive(Debug, Default)]
pub struct Unreported {
    /// `None` stands for all.
    topics: Mutex<Option<BTreeSet<Uuid>>>,
    added: Notify,
}

impl Unreported {
    pub fn add(&self, ids: impl IntoIterator<Item = Uuid>) {
        if let Some(topics) = &mut *self.topics.lock() {
            topics.extend(ids);
        }
        self.added.notify_one();
    }

    pub fn add_all(&self) {
        *self.topics.lock() = None;
        self.added.notify_one();
    }

    /// Waits until a topic is added. Only one task calls this. Cancel-safe.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Takes the topics that were added.
    pub fn take(&self) -> Scope {
        Scope(self.topics.lock().replace(BTreeSet::new()))
    }
}

/// Some topics, or all.
#[derive(Debug)]
pub struct Scope(Option<BTreeSet<Uuid>>);

impl Scope {
    /// All topics.
    pub const ALL: Self = Self(None);

    /// The topics of this scope that exist in `image`.
    pub(super) fn topics<'a>(&self, image: &'a MetadataImage) -> Vec<&'a Arc<TopicImage>> {
        match &self.0 {
            Some(ids) => ids.iter().filter_map(|id| image.topics.by_id(*id)).collect(),
            None => image.topics.iter().collect(),
        }
    }
}
