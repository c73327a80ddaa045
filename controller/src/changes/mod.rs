//! Publishes applied metadata: the newest image, and a stream of changes for each subscriber.
//!
//! Publishing never waits for a subscriber. Changes that a subscriber has not read yet are merged into one, so that a slow
//! one costs no memory either. A merged change is the difference between two images. It also names the topics that were
//! created and deleted in between: handlers read the newest image, so a group may have committed offsets for such a topic.

mod recent;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use arc_swap::ArcSwap;
use milena_metadata::{MetadataDelta, MetadataImage, TopicImage};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use uuid::Uuid;

use crate::{changes::recent::Recent, log::frame::LogId};

/// The effect of one applied entry, or of several in a row. An entry without records (the first of a leader's term, a
/// change of the quorum) only moves the offset: a task that waits for an offset must see it pass.
#[derive(Debug, Clone)]
pub struct Change {
    /// What changed; empty for entries without records.
    pub delta: Arc<MetadataDelta>,
    /// The metadata after it.
    pub image: Arc<MetadataImage>,
}

/// A subscription to all changes after [`Changes::start`], in order. Dropping it ends the subscription.
#[derive(Debug)]
pub struct Changes {
    read: Arc<MetadataImage>,
    mailbox: Arc<Mailbox>,
}

impl Changes {
    /// The metadata before the next change.
    pub fn start(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.read)
    }

    /// Waits for a change and returns all unread ones as one; `None` once the controller has stopped. Cancel-safe.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            let (unread, is_closed) = {
                let mut content = self.mailbox.content();
                (content.unread.take(), content.is_closed)
            };
            if let Some(unread) = unread {
                let change = unread.since(&self.read);
                self.read = Arc::clone(&change.image);
                return Some(change);
            }
            if is_closed {
                return None;
            }
            self.mailbox.filled.notified().await;
        }
    }
}

/// Holds the unread changes of one subscriber.
#[derive(Debug, Default)]
struct Mailbox {
    content: Mutex<Content>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct Content {
    unread: Option<Unread>,
    is_closed: bool,
}

impl Mailbox {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn put(&self, change: &Change) {
        match &mut self.content().unread {
            Some(unread) => unread.add(change),
            none => *none = Some(Unread::One(change.clone())),
        }
        self.filled.notify_one();
    }

    fn close(&self) {
        self.content().is_closed = true;
        self.filled.notify_one();
    }
}

#[derive(Debug)]
enum Unread {
    One(Change),
    Several { image: Arc<MetadataImage>, deleted: BTreeMap<Uuid, Arc<TopicImage>> },
}

impl Unread {
    fn add(&mut self, change: &Change) {
        let mut all_deleted = match self {
            Unread::One(first) => first.delta.topics.deleted.clone(),
            Unread::Several { deleted, .. } => std::mem::take(deleted),
        };
        all_deleted.extend(change.delta.topics.deleted.iter().map(|(id, topic)| (*id, Arc::clone(topic))));
        *self = Unread::Several { image: Arc::clone(&change.image), deleted: all_deleted };
    }

    fn since(self, read: &MetadataImage) -> Change {
        match self {
            Unread::One(change) => change,
            Unread::Several { image, deleted } => {
                let mut delta = MetadataDelta::between(read, &image);
                delta.topics.deleted.extend(deleted);
                Change { delta: Arc::new(delta), image }
            }
        }
    }
}

/// The published metadata. The state machine writes it; everything else reads.
#[derive(Debug)]
pub(crate) struct Published {
    image: ArcSwap<MetadataImage>,
    /// The last applied entry. It is updated after every subscriber has received the entry's change.
    applied: watch::Sender<Option<LogId>>,
    subscribers: Mutex<Vec<Weak<Mailbox>>>,
    recent: Mutex<Recent>,
    /// The offset up to which this node's broker has put the metadata into effect; `None` without a broker.
    in_force: watch::Sender<Option<i64>>,
}

impl Published {
    pub(crate) fn new(image: Arc<MetadataImage>) -> Self {
        Self {
            image: ArcSwap::new(image),
            applied: watch::Sender::new(None),
            recent: Mutex::default(),
            subscribers: Mutex::default(),
            in_force: watch::Sender::new(None),
        }
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// The newest applied entries.
    pub(crate) fn recent(&self) -> Recent {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn applied(&self) -> watch::Receiver<Option<LogId>> {
        self.applied.subscribe()
    }

    fn subscribers(&self) -> MutexGuard<'_, Vec<Weak<Mailbox>>> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that this node's broker has put the metadata up to `offset` into effect.
    pub(crate) fn put_in_force(&self, offset: i64) {
        self.in_force.send_replace(Some(offset));
    }

    /// Waits until this node knows the metadata up to `offset`. Cancel-safe.
    pub(crate) async fn applied_up_to(&self, offset: i64) {
        let mut applied = self.applied();
        while self.image().offset < offset {
            // The sender is a field of `self`, so this cannot fail.
            let _ = applied.changed().await;
        }
    }

    /// Waits until this node has put the metadata up to `offset` into effect. Cancel-safe.
    pub(crate) async fn reached(&self, offset: i64) {
        let (mut applied, mut in_force) = (self.applied(), self.in_force.subscribe());
        loop {
            applied.borrow_and_update();
            let acts_on = (*in_force.borrow_and_update()).unwrap_or_else(|| self.image().offset);
            if acts_on >= offset {
                return;
            }
            // The senders are fields of `self`, so these cannot fail.
            tokio::select! {
                _ = applied.changed() => {}
                _ = in_force.changed() => {}
            }
        }
    }

    pub(crate) fn subscribe(&self) -> Changes {
        let mailbox = Arc::new(Mailbox::default());
        // Under the lock, so that no change falls between the image and the first one received.
        let mut subscribers = self.subscribers();
        subscribers.push(Arc::downgrade(&mailbox));
        Changes { read: self.image(), mailbox }
    }

    /// Publishes the image and the delta of the entry `applied`.
    pub(crate) fn publish(&self, image: MetadataImage, delta: MetadataDelta, applied: LogId) {
        let change = Change { delta: Arc::new(delta), image: Arc::new(image) };
        {
            let mut subscribers = self.subscribers();
            self.image.store(Arc::clone(&change.image));
            subscribers.retain(|subscriber| {
                let mailbox = subscriber.upgrade();
                mailbox.inspect(|mailbox| mailbox.put(&change)).is_some()
            });
        }
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.add(applied.index, change.image.offset + 1, Instant::now());
        drop(recent);
        self.applied.send_replace(Some(applied));
    }

    /// Ends every subscription.
    pub(crate) fn close(&self) {
        self.subscribers().drain(..).filter_map(|subscriber| subscriber.upgrade()).for_each(|mailbox| mailbox.close());
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        self.close();
    }
}
