//! Which partitions of a share group have state at the share coordinator (record 15).
//!
//! An initialization or a deletion has three steps: the group records its intention, the broker calls the share
//! coordinator, and the group records the result. Between the first and the third step, heartbeats do not touch the
//! topic, for at most `group.share.initialize.retry.interval.ms`. Then a heartbeat begins a new attempt, and only that
//! attempt's result counts. Otherwise it could reset a partition that members already read. Each new attempt gets twice
//! the time, so that slow ones succeed too.
//!
//! When the group first initializes a topic, it records all its partitions. A later partition counts as added: it has only new
//! records, and begins at offset 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::image::MetadataDelta;
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::assignor::{PartitionSet, of_topic};
use super::heartbeat::{each, raise_epoch};
use super::{Draft, ShareGroup, Wait};
use crate::group::draft::Draftable as _;
use crate::group::error::GroupError;
use crate::group::modern::by_topic;
use crate::group::record::modern::Entry;
use crate::group::record::share::{NamedPartitions, NamedTopic, Partitions, StatePartitions};
use crate::group::request::{GroupReply, Initialization, ShareStateRequest, ShareStateStep};
use crate::group::{GroupMoment, GroupShard};
use crate::shard::{Millis, Outcome};
use crate::weight::{Weigh as _, fits};

/// The start offset that leaves the choice to `share.auto.offset.reset`.
const UNINITIALIZED: i64 = -1;

/// Record 15 in a form that is easy to change.
#[derive(Debug, Default, PartialEq)]
struct States {
    initializing: PartitionSet,
    initialized: PartitionSet,
    deleting: BTreeSet<Uuid>,
    /// The initializing partitions that were added to their topic.
    added: PartitionSet,
    /// The partitions without state that an administrator left out of the first reset of their topic.
    unnamed: PartitionSet,
}

impl States {
    fn of(group: &ShareGroup) -> Self {
        let Some(topics) = &group.topics else { return Self::default() };
        let initializing = topics.initializing_topics.iter();
        Self {
            initializing: initializing
                .flat_map(|it| it.partitions.iter().map(|index| TopicIdPartition::new(it.topic_id, *index)))
                .collect(),
            initialized: group.initialized().collect(),
            deleting: topics.deleting_topics.iter().map(|topic| topic.topic_id).collect(),
            added: each(&topics.added_topics).collect(),
            unnamed: each(&topics.unnamed_topics).collect(),
        }
    }

    fn knows(&self, topic: Uuid) -> bool {
        of_topic(&self.initialized, topic).chain(of_topic(&self.initializing, topic)).next().is_some()
    }

    fn may_have_state(&self, partition: &TopicIdPartition) -> bool {
        self.initialized.contains(partition)
            || self.initializing.contains(partition)
            || self.deleting.contains(&partition.topic_id)
    }

    fn is_added(&self, partition: &TopicIdPartition) -> bool {
        let is_noted = [&self.initializing, &self.initialized, &self.unnamed].iter().any(|set| set.contains(partition));
        if is_noted { self.added.contains(partition) } else { self.knows(partition.topic_id) }
    }

    fn topics(&self) -> BTreeSet<Uuid> {
        let with_partitions = self.initializing.iter().chain(&self.initialized).map(|id| &id.topic_id);
        with_partitions.chain(&self.deleting).copied().collect()
    }

    fn forget(&mut self, topics: &BTreeSet<Uuid>) {
        for set in [&mut self.initializing, &mut self.initialized, &mut self.added, &mut self.unnamed] {
            set.retain(|id| !topics.contains(&id.topic_id));
        }
        self.deleting.retain(|topic| !topics.contains(topic));
    }

    /// Writes the record if it differs.
    fn write(self, draft: &mut Draft<'_>) {
        if self == Self::of(&draft.group) {
            return;
        }
        let image = draft.at.image;
        let name = |id| image.topics.by_id(id).map_or_else(|| "<UNKNOWN>".into(), |topic| Arc::clone(&topic.name));
        let named = |(topic_id, partitions)| NamedPartitions { topic_id, topic_name: name(topic_id), partitions };
        let listed = |set| by_topic(set).map(|(topic_id, partitions)| Partitions { topic_id, partitions }).collect();
        let value = StatePartitions {
            added_topics: listed(self.added),
            unnamed_topics: listed(self.unnamed),
            initializing_topics: by_topic(self.initializing).map(named).collect(),
            initialized_topics: by_topic(self.initialized).map(named).collect(),
            deleting_topics: self
                .deleting
                .into_iter()
                .map(|id| NamedTopic { topic_id: id, topic_name: name(id) })
                .collect(),
        };
        draft.push(Entry::Topics(Some(value.into())));
    }
}

/// Begins to initialize the partitions of `topics` that have no state.
pub(super) fn initialize_missing(draft: &mut Draft<'_>, topics: &BTreeSet<Arc<str>>) -> Option<Initialization> {
    let (at, states) = (draft.at, States::of(&draft.group));
    let (mut start_offsets, mut is_complete) = (BTreeMap::new(), true);
    for topic in topics.iter().filter_map(|name| at.image.topics.by_name(name)) {
        let is_busy = draft.group.soft_state.get(&topic.id).is_some_and(|wait| at.now < wait.until);
        let all = topic.partitions.keys().map(|index| TopicIdPartition::new(topic.id, *index));
        for partition in all.filter(|partition| !states.initialized.contains(partition)) {
            is_complete = false;
            if !is_busy {
                start_offsets.insert(partition, if states.is_added(&partition) { 0 } else { UNINITIALIZED });
            }
        }
    }

    if is_complete {
        draft.set_checked();
    }
    (!start_offsets.is_empty())
        .then(|| Initialization { heartbeat_at: Some(at.now), ..begin_initialization(draft, start_offsets) })
}

/// Decides the first or the third step for an administrator, or the third one for a heartbeat.
pub(in crate::group) fn decide(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    name: &Arc<str>,
    request: ShareStateRequest,
) -> Outcome<GroupShard> {
    let reply = |step| GroupReply::ShareState(Ok(step));
    let outcome = match request {
        ShareStateRequest::List => {
            let partitions = ShareGroup::find(shard, name).into_iter().flat_map(ShareGroup::initialized);
            Ok(Outcome::reply(reply(ShareStateStep::Partitions(partitions.collect()))).immediate())
        }
        ShareStateRequest::Alter(start_offsets) => {
            Draft::or_new(shard, name, at).and_then(empty).and_then(|mut draft| {
                if start_offsets.is_empty() {
                    return Ok(Outcome::reply(reply(ShareStateStep::Done)));
                }
                // The new state epoch fences the windows and the late requests from before this reset.
                let states = States::of(&draft.group);
                if start_offsets.keys().any(|partition| states.may_have_state(partition)) {
                    let metadata_hash = draft.group.epoch.metadata_hash;
                    raise_epoch(&mut draft, metadata_hash);
                }
                let step = ShareStateStep::Initialize(begin_initialization(&mut draft, start_offsets));
                let has_memory =
                    fits(shard.groups.weight_of(name), name.len() + draft.group.weight(), at.memory_available);
                if has_memory { Ok(draft.finish(Some(reply(step)))) } else { Err(GroupError::OutOfMemory) }
            })
        }
        ShareStateRequest::Copy { epoch, start_offsets } => {
            // Each member that joins raises the epoch, and so does each reset of a stored start offset.
            if ShareGroup::find(shard, name).ok().map(|group| group.epoch.epoch) == epoch {
                return decide(shard, at, name, ShareStateRequest::Alter(start_offsets));
            }
            let refusal = (ResponseError::FencedStateEpoch, "The group has changed.".to_owned());
            Ok(Outcome::reply(GroupReply::ShareState(Err(refusal))))
        }
        ShareStateRequest::Delete(topics) => Draft::existing(shard, name, at).and_then(empty).map(|mut draft| {
            let topics = &States::of(&draft.group).topics() & &topics;
            let partitions = begin_deletion(&mut draft, &topics);
            draft.finish(Some(reply(ShareStateStep::Partitions(partitions))))
        }),
        ShareStateRequest::Initialized { heartbeat_at, done, failed } => {
            Draft::existing(shard, name, at).map(|mut draft| {
                end_initialization(&mut draft, heartbeat_at, &done, &failed);
                draft.finish(Some(reply(ShareStateStep::Done)))
            })
        }
        ShareStateRequest::Deleted(topics) => Draft::existing(shard, name, at).map(|mut draft| {
            end_deletion(&mut draft, &topics);
            draft.finish(Some(reply(ShareStateStep::Done)))
        }),
    };
    outcome.unwrap_or_else(|error| Outcome::reply(GroupReply::ShareState(Err((error.code(), error.message())))))
}

/// The first step of DeleteGroups for an empty group; `None` if it has no state.
pub(in crate::group) fn delete_state(
    name: &Arc<str>,
    group: &ShareGroup,
    at: GroupMoment<'_>,
) -> Option<Outcome<GroupShard>> {
    let mut draft = Draft::new(name, group, at);
    let partitions = begin_deletion(&mut draft, &States::of(group).topics());
    (!partitions.is_empty()).then(|| draft.finish(Some(GroupReply::DeleteShareStateFirst(partitions))))
}

/// Groups forget deleted topics. The share coordinator deletes their state by itself.
pub(in crate::group) fn on_image(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    delta: &MetadataDelta,
) -> Outcome<GroupShard> {
    let mut outcome = Outcome::default();
    let deleted: BTreeSet<Uuid> = delta.topics.deleted.values().map(|topic| topic.id).collect();
    if deleted.is_empty() {
        return outcome;
    }

    for (name, group) in shard.groups.iter().filter_map(|(name, group)| Some((name, ShareGroup::of(group)?))) {
        let mut states = States::of(group);
        if !states.topics().is_disjoint(&deleted) {
            let mut draft = Draft::new(name, group, at);
            states.forget(&deleted);
            states.write(&mut draft);
            stop_waiting(&mut draft, &deleted);
            draft.finish_into(&mut outcome);
        }
    }
    outcome
}

/// Prepares the group after a replay. Requests of the previous coordinator may still be in flight.
pub(in crate::group) fn loaded<'a>(name: &Arc<str>, group: &ShareGroup, at: GroupMoment<'a>) -> Draft<'a> {
    let mut draft = Draft::loaded(name, group, at);
    wait_for(&mut draft, &States { initialized: PartitionSet::new(), ..States::of(group) }.topics());
    draft
}

fn empty(draft: Draft<'_>) -> Result<Draft<'_>, GroupError> {
    if draft.group.is_empty() { Ok(draft) } else { Err(GroupError::NotEmpty) }
}

fn begin_initialization(draft: &mut Draft<'_>, start_offsets: BTreeMap<TopicIdPartition, i64>) -> Initialization {
    let topics: BTreeSet<Uuid> = start_offsets.keys().map(|id| id.topic_id).collect();
    let mut states = States::of(&draft.group);
    let added: Vec<_> = start_offsets.keys().filter(|partition| states.is_added(partition)).collect();
    let new: Vec<_> = topics.iter().filter(|topic| !states.knows(**topic)).collect();
    for topic in new.into_iter().filter_map(|id| draft.at.image.topics.by_id(*id)) {
        states.unnamed.extend(topic.partitions.keys().map(|index| TopicIdPartition::new(topic.id, *index)));
    }
    states.unnamed.retain(|partition| !start_offsets.contains_key(partition));
    states.added.extend(added);
    states.initializing.extend(start_offsets.keys());
    states.deleting.retain(|topic| !topics.contains(topic));
    states.write(draft);

    wait_for(draft, &topics);
    Initialization {
        group: Arc::clone(&draft.name),
        state_epoch: draft.group.epoch.epoch,
        heartbeat_at: None,
        start_offsets,
    }
}

/// A partition whose deletion has begun meanwhile stays uninitialized. One that failed stays in the record: it may have state.
fn end_initialization(
    draft: &mut Draft<'_>,
    heartbeat_at: Option<Millis>,
    done: &[TopicIdPartition],
    failed: &[TopicIdPartition],
) {
    let mut states = States::of(&draft.group);
    let is_newest =
        |topic| heartbeat_at.is_none() || heartbeat_at == draft.group.soft_state.get(topic).map(|wait| wait.since);
    let ended = done.iter().chain(failed).filter(|partition| states.initializing.contains(*partition));
    let topics: BTreeSet<Uuid> = ended.map(|id| &id.topic_id).filter(|topic| is_newest(topic)).copied().collect();
    for partition in done.iter().filter(|id| topics.contains(&id.topic_id)) {
        if states.initializing.remove(partition) {
            states.initialized.insert(*partition);
            states.added.remove(partition);
        }
    }
    states.write(draft);
    stop_waiting(draft, &topics);
}

/// Returns all partitions of those `topics` that still exist.
fn begin_deletion(draft: &mut Draft<'_>, topics: &BTreeSet<Uuid>) -> Vec<TopicIdPartition> {
    let image = draft.at.image;
    let existing = || topics.iter().filter_map(|id| image.topics.by_id(*id));
    let deleting: BTreeSet<Uuid> = existing().map(|topic| topic.id).collect();
    let mut states = States::of(&draft.group);
    states.forget(topics);
    states.deleting.extend(&deleting);
    states.write(draft);

    wait_for(draft, &deleting);
    existing().flat_map(|topic| topic.partitions.keys().map(|index| TopicIdPartition::new(topic.id, *index))).collect()
}

fn end_deletion(draft: &mut Draft<'_>, topics: &BTreeSet<Uuid>) {
    let mut states = States::of(&draft.group);
    let deleted = &states.deleting & topics;
    states.forget(&deleted);
    states.write(draft);
    stop_waiting(draft, &deleted);
}

fn wait_for(draft: &mut Draft<'_>, topics: &BTreeSet<Uuid>) {
    let (now, interval) = (draft.at.now, i64::from(draft.at.settings.group_share_initialize_retry_interval_ms));
    for topic in topics {
        let expired = draft.group.soft_state.get(topic).filter(|wait| wait.until <= now);
        let length = expired.map_or(interval, |wait| 2 * (wait.until - wait.since));
        draft.soft_state().insert(*topic, Wait { since: now, until: now + length });
    }
}

fn stop_waiting(draft: &mut Draft<'_>, topics: &BTreeSet<Uuid>) {
    for topic in topics {
        draft.soft_state().remove(topic);
    }
}
