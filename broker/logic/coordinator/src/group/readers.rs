//! The consumer groups of each topic, so that a change of one topic does not visit all groups.
//!
//! Source: `groupsByTopics` of `GroupMetadataManager`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Group;
use super::consumer::Subscriptions;

/// Stands for the topics that a regular expression may match. No topic has this name.
pub(super) const ANY_NEW_TOPIC: &str = "";

/// Pairs of a topic and a consumer group that subscribes to it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Readers(BTreeSet<(Arc<str>, Arc<str>)>);

impl Readers {
    /// The groups that subscribe to a topic.
    pub(super) fn of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let from_topic = self.0.range((Arc::from(topic), Arc::default())..);
        from_topic.take_while(move |(known, _)| **known == *topic).map(|(_, group)| group)
    }

    /// Notes that the subscriptions of a group have changed.
    pub(super) fn update(&mut self, group: &Arc<str>, before: &Subscriptions, after: &Subscriptions) {
        if before == after || before.names().eq(after.names()) {
            return;
        }
        for topic in before.names() {
            self.0.remove(&(topic, Arc::clone(group)));
        }
        self.0.extend(after.names().map(|topic| (topic, Arc::clone(group))));
    }
}

/// The coordinator watches no topics for a classic group: its leader does. Share and streams groups compare the metadata
/// at their next heartbeat.
pub(super) fn subscriptions(group: Option<&Group>) -> Subscriptions {
    match group {
        Some(Group::Consumer(group)) => group.subscriptions(),
        Some(Group::Classic(_) | Group::Share(_) | Group::Streams(_)) | None => Subscriptions::default(),
    }
}
