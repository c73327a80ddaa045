//! Copies the offsets of the source's groups whose coordinator here is this broker.
//!
//! A round lists the groups at every broker of the source, reads their offsets, finds the end offsets of their
//! partitions in this cluster, and writes the offsets to the coordinator. `milena_mirror::offsets` decides which
//! offsets are written.

mod ends;
mod listing;
mod reading;
mod writing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_metadata::image::MetadataImage;
use milena_mirror::api::{self, Comparison, Group, MirrorError};
use milena_mirror::offsets::SourceGroups;
use milena_mirror::offsets::requests::Committed;
use milena_protocol::Timestamp;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Link;
use crate::coordinators::OFFSETS_TOPIC;
use listing::Listed;
use reading::Read;

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a refresh repeats a round that fails. A coordinator may be moving or loading.
const REFRESH_TIME: Duration = Duration::from_secs(5);
const REFRESH_PAUSE: Duration = Duration::from_millis(500);
/// Maximum groups that wait for their coordinator at the same time.
const CONCURRENCY_MAX: usize = 200;
const ERRORS_MAX: usize = 100;

/// The results of one mirror's rounds.
#[derive(Default)]
pub(crate) struct Status {
    /// A round holds this lock, so that an older response of the source never follows a newer one.
    source_groups: tokio::sync::Mutex<SourceGroups>,
    /// Each group, with the time at which the source was asked for its offsets.
    groups: Mutex<Vec<(Group, Timestamp)>>,
    errors: Mutex<Vec<MirrorError>>,
    /// Whether the last round has listed all groups.
    list: Mutex<Option<Comparison>>,
    /// The group of a schema registry that runs at the source.
    registry: Mutex<Option<String>>,
    followed_back: Mutex<ends::FollowedBack>,
}

impl Status {
    /// The source's groups that this broker coordinates. `now` is the wall clock.
    pub(crate) fn groups(&self, now: Timestamp) -> Vec<Group> {
        let groups = self.groups.lock();
        groups.iter().map(|(group, at)| Group { age_ms: now.saturating_sub(*at).max(0), ..group.clone() }).collect()
    }

    /// Adds the result of the last listing of the source's groups to the description.
    pub(crate) fn add_list(&self, described: &mut api::Mirror) {
        let unseen =
            || Comparison::NotSeen("the mirror has not listed the groups of the source cluster yet".to_owned());
        described.group_list = Some(self.list.lock().clone().unwrap_or_else(unseen));
        for topic in described.topics.iter_mut().filter(|topic| topic.has_schemas) {
            topic.source_registry.clone_from(&self.registry.lock());
        }
    }

    /// The errors of the last round.
    pub(crate) fn errors(&self) -> Vec<MirrorError> {
        self.errors.lock().clone()
    }
}

/// The errors of a round. It keeps the first `ERRORS_MAX` in sort order.
#[derive(Default)]
struct RoundErrors(Mutex<BTreeSet<MirrorError>>);

impl RoundErrors {
    fn add(&self, topic: Option<&str>, group: Option<&str>, message: String) {
        let mut all = self.0.lock();
        all.insert(MirrorError { topic: topic.map(str::to_owned), group: group.map(str::to_owned), message });
        if all.len() > ERRORS_MAX {
            all.pop_last();
        }
    }

    fn of_all(&self, reason: impl std::fmt::Display) {
        self.add(None, None, format!("group offsets are not copied: {reason}"));
    }

    fn of_group(&self, group: &str, reason: impl std::fmt::Display) {
        self.add(None, Some(group), format!("the offsets of group {group} are not copied: {reason}"));
    }

    fn of_topic(&self, topic: &str, reason: impl std::fmt::Display) {
        self.add(Some(topic), None, format!("group offsets in {topic} are not copied: {reason}"));
    }

    fn first(&self) -> Option<String> {
        self.0.lock().first().map(|error| error.message.clone())
    }
}

/// Copies at intervals. The supervisor aborts it.
pub(crate) async fn run(link: Arc<Link>) {
    loop {
        Box::pin(round(&link)).await;
        sleep(INTERVAL).await;
    }
}

/// Copies the offsets that the source has now. Returns the first error if that keeps failing.
pub(crate) async fn refresh(link: &Link) -> Result<(), MirrorError> {
    let deadline = Instant::now() + REFRESH_TIME;
    loop {
        match Box::pin(round(link)).await {
            None => return Ok(()),
            Some(error) if Instant::now() >= deadline => return Err(error),
            Some(_) => sleep(REFRESH_PAUSE).await,
        }
    }
}

/// Returns the round's first error.
async fn round(link: &Link) -> Option<MirrorError> {
    let (mut source_groups, errors) = (link.groups.source_groups.lock().await, RoundErrors::default());
    let has_topics = link.node.image().mirrors.topics_of(&link.name).next().is_some();
    if has_topics {
        copy(link, &mut source_groups, &errors).await;
    } else {
        *source_groups = SourceGroups::default();
    }

    let errors: Vec<_> = errors.0.into_inner().into_iter().collect();
    *link.groups.groups.lock() = source_groups.shown();
    link.groups.errors.lock().clone_from(&errors);
    errors.into_iter().next()
}

async fn copy(link: &Link, source_groups: &mut SourceGroups, errors: &RoundErrors) {
    let (node, requested_at) = (&*link.node, link.node.now());
    let known: Vec<_> = source_groups.known().cloned().collect();
    let (mut listed, list) = Box::pin(listing::list(link, &known, errors)).await;
    let is_complete = errors.first().is_none();
    *link.groups.list.lock() = Some(list);
    if !listed.is_empty() && node.image().topics.by_name(OFFSETS_TOPIC).is_none() {
        Box::pin(node.create_topics_automatically(
            vec![OFFSETS_TOPIC.to_owned()],
            milena_metadata::Sender::Broker,
            None,
            None,
        ))
        .await;
    }

    let image = node.image();
    let offsets_partitions = keep_own(link, &image, &mut listed, errors);
    source_groups.note(&offsets_partitions, is_complete, &led(node.id, &image), requested_at);

    let read = reading::read(link, &image, listed, errors).await;
    let partitions = read.iter().flat_map(|group| group.committed.offsets.keys().copied()).collect();
    let ends = ends::find(link, partitions, errors).await;

    let mut planned = Vec::new();
    for Read { name, is_share_group, committed } in read {
        let Committed { offsets, partitions_not_copied, topics_not_copied } = committed;
        let steps =
            source_groups.group_mut(&name).map(|source_group| source_group.plan(offsets, &ends)).unwrap_or_default();
        if !steps.is_empty() {
            let group = Group {
                name: name.to_string(),
                is_share_group,
                partitions_not_copied,
                topics_not_copied,
                ..Group::default()
            };
            planned.push((name, group, steps));
        }
    }

    for some in planned.chunks(CONCURRENCY_MAX) {
        let mut writes = Vec::with_capacity(some.len());
        for (name, group, steps) in some {
            writes.push(writing::write(node, name, group.is_share_group, steps));
        }
        let outcomes = join_all(writes).await;
        for ((name, group, steps), outcome) in some.iter().zip(outcomes) {
            match (outcome, source_groups.group_mut(name)) {
                (Ok(copied), Some(source_group)) => {
                    let group = Group { has_members: copied.has_members, ..group.clone() };
                    source_group.confirm(group, steps, &copied.offsets, requested_at);
                }
                (Ok(_), None) => {}
                (Err(reason), _) => errors.of_group(name, reason),
            }
        }
    }
}

/// The partitions of `__consumer_offsets` that this broker leads.
fn led(broker: i32, image: &MetadataImage) -> BTreeSet<i32> {
    let partitions = image.topics.by_name(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.partitions.iter());
    partitions.filter(|(_, partition)| partition.leader == broker).map(|(index, _)| *index).collect()
}

/// Keeps the groups that this broker coordinates, and returns their partitions of `__consumer_offsets`.
fn keep_own(
    link: &Link,
    image: &MetadataImage,
    listed: &mut Vec<Listed>,
    errors: &RoundErrors,
) -> BTreeMap<Arc<str>, i32> {
    let mut offsets_partitions = BTreeMap::new();
    listed.retain(|group| {
        let Some(offsets_partition) = link.node.coordinators.groups.partition_of(image, &group.name) else {
            errors.of_all(format_args!("{OFFSETS_TOPIC} cannot be created. Check offsets.topic.replication.factor"));
            return false;
        };
        let Some(partition) = image.topics.partition(OFFSETS_TOPIC, offsets_partition).filter(|it| it.has_leader())
        else {
            errors.of_group(
                &group.name,
                format_args!("{OFFSETS_TOPIC}-{offsets_partition} has no leader. Start the brokers that host it"),
            );
            return false;
        };
        partition.leader == link.node.id
            && offsets_partitions.insert(Arc::clone(&group.name), offsets_partition).is_none()
    });
    offsets_partitions
}
