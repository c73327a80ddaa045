//! Compares a topology with the topics that exist: how many tasks it has, and which internal topics it needs.
//!
//! Source: `InternalTopicManager`, `RepartitionTopics`, `CopartitionedTopicsEnforcer`, `ChangelogTopics`. The partition counts
//! depend on the order of the subtopologies. It is that of Kafka's hash table, so that topics which Kafka created stay right.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_metadata::image::MetadataImage;
use milena_protocol::messages::streams_group::{
    CopartitionGroup, DescribedSubtopology, Status, Subtopology, TopicInfo, Topology,
};

use crate::group::error::GroupError;
use crate::group::record::streams::inputs;
use crate::group::text::{clipped, in_hash_order};

/// Maximum tasks of a topology. The assignment of one member with more would not fit into a batch of the usual size.
const TASKS_MAX: usize = 100_000;
/// Maximum pairs of a task and a topic that it reads. This bounds the size of the endpoint information in a response.
const TASK_INPUTS_MAX: usize = 1_000_000;
/// Maximum topics that are looked at to find the partition counts of repartition topics.
const STEPS_MAX: usize = 1_000_000;

/// The status codes in a heartbeat's response.
#[derive(Clone, Copy, Debug)]
pub(super) enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

impl StatusCode {
    pub(super) fn with(self, detail: impl Into<String>) -> Status {
        Status { status_code: self as i8, status_detail: clipped(detail.into()).into() }
    }
}

/// A topology with the partition counts of one version of the metadata.
#[derive(Debug, Default)]
pub(super) struct ConfiguredTopology {
    pub(super) metadata_hash: i64,
    /// Empty if topics are missing or wrong, unless only internal topics are missing.
    pub(super) subtopologies: BTreeMap<Arc<str>, ConfiguredSubtopology>,
    /// The internal topics to create.
    pub(super) missing: Vec<TopicInfo>,
    /// Why no tasks can be assigned.
    pub(super) not_ready_status: Option<Status>,
}

#[derive(Debug)]
pub(super) struct ConfiguredSubtopology {
    pub(super) tasks: i32,
    /// Its topics, sorted and with their partition counts.
    pub(super) topics: DescribedSubtopology,
}

impl ConfiguredSubtopology {
    /// The topics that it reads.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topics.source_topics.iter().chain(self.topics.repartition_source_topics.iter().map(|topic| &topic.name))
    }
}

enum TopologyError {
    /// The heartbeat succeeds with this status.
    Status(Status),
    Refused(GroupError),
}

impl TopologyError {
    const MALFORMED: Self = Self::Refused(GroupError::Malformed);

    fn invalid(reason: impl Into<String>) -> Self {
        Self::Refused(GroupError::InvalidTopology(reason.into()))
    }

    fn partitions(detail: String) -> Self {
        Self::Status(StatusCode::IncorrectlyPartitionedTopics.with(detail))
    }
}

/// The topics whose changes concern the group.
pub(super) fn required_topics(topology: &Topology) -> BTreeSet<&Arc<str>> {
    let parts = topology.subtopologies.iter();
    parts.flat_map(|part| inputs(part).chain(part.state_changelog_topics.iter().map(|topic| &topic.name))).collect()
}

/// The subtopologies in a form for comparisons. Kafka Streams sorts its lists of topics, but not its copartition groups
/// or their indexes. So two instances of one application may send these in different orders.
pub(super) fn canonical(topology: &Topology) -> Vec<Subtopology> {
    fn indexes(group: &CopartitionGroup) -> [&[i16]; 3] {
        [&group.source_topics, &group.source_topic_regex, &group.repartition_source_topics]
    }

    let mut parts = topology.subtopologies.clone();
    parts.sort_by(|one, other| one.subtopology_id.cmp(&other.subtopology_id));
    for part in &mut parts {
        for group in &mut part.copartition_groups {
            group.source_topics.sort_unstable();
            group.source_topic_regex.sort_unstable();
            group.repartition_source_topics.sort_unstable();
        }
        part.copartition_groups.sort_by(|one, other| indexes(one).cmp(&indexes(other)));
    }
    parts
}

pub(super) fn configure(
    topology: &Topology,
    metadata_hash: i64,
    image: &MetadataImage,
) -> Result<ConfiguredTopology, GroupError> {
    let parts = in_hash_order(topology.subtopologies.iter().collect(), |part| &part.subtopology_id);
    match derive(&parts, image) {
        Ok(configured) => Ok(ConfiguredTopology { metadata_hash, ..configured }),
        Err(TopologyError::Status(status)) => {
            Ok(ConfiguredTopology { metadata_hash, not_ready_status: Some(status), ..ConfiguredTopology::default() })
        }
        Err(TopologyError::Refused(error)) => Err(error),
    }
}

fn derive(parts: &[&Subtopology], image: &MetadataImage) -> Result<ConfiguredTopology, TopologyError> {
    let groups = parts.iter().flat_map(|part| part.copartition_groups.iter().map(|group| copartitioned(part, group)));
    let groups = groups.collect::<Option<Vec<_>>>().ok_or(TopologyError::MALFORMED)?;
    let sources = parts.iter().flat_map(|part| &part.source_topics);
    let missing: BTreeSet<&str> =
        sources.map(|name| &**name).filter(|name| image.topics.by_name(name).is_none()).collect();
    if !missing.is_empty() {
        let detail = format!("Source topics {} are missing.", summary(missing.into_iter()));
        return Err(TopologyError::Status(StatusCode::MissingSourceTopics.with(detail)));
    }

    let mut counts = Counts { image, decided: BTreeMap::new() };
    counts.decide_repartition_topics(parts)?;
    counts.enforce_copartitioning(parts, &groups)?;
    counts.decide_changelog_topics(parts)?;
    let subtopologies = parts.iter().map(|part| Ok((Arc::clone(&part.subtopology_id), counts.configure(part)?)));
    let subtopologies = subtopologies.collect::<Result<BTreeMap<_, _>, TopologyError>>()?;

    let missing = missing_internal_topics(&subtopologies, image)?;
    let not_ready_status = if missing.is_empty() {
        check_size(&subtopologies)?;
        None
    } else {
        let names = summary(missing.iter().map(|topic| &*topic.name));
        Some(StatusCode::MissingInternalTopics.with(format!("Internal topics are missing: {names}")))
    };
    Ok(ConfiguredTopology { metadata_hash: 0, subtopologies, missing, not_ready_status })
}

/// The topics of a group; `None` if an index is out of range.
fn copartitioned<'a>(part: &'a Subtopology, group: &CopartitionGroup) -> Option<BTreeSet<&'a str>> {
    let sources = group.source_topics.iter().map(|at| Some(&**part.source_topics.get(usize::try_from(*at).ok()?)?));
    let repartition_topic = |at: &i16| Some(&*part.repartition_source_topics.get(usize::try_from(*at).ok()?)?.name);
    sources.chain(group.repartition_source_topics.iter().map(repartition_topic)).collect()
}

/// The partition counts of topics.
struct Counts<'a> {
    image: &'a MetadataImage,
    /// The partition counts that internal topics should have.
    decided: BTreeMap<&'a str, i32>,
}

impl<'a> Counts<'a> {
    /// The partition count of an existing topic, or else the planned count.
    fn of(&self, topic: &str) -> i32 {
        let existing = self.image.topics.by_name(topic).map(|topic| topic.partition_count());
        existing.or_else(|| self.decided.get(topic).copied()).unwrap_or(0)
    }

    /// A repartition topic without a count of its own gets the largest known count among the inputs of its writer.
    fn decide_repartition_topics(&mut self, parts: &[&'a Subtopology]) -> Result<(), TopologyError> {
        let repartition_topics = || parts.iter().flat_map(|part| &part.repartition_source_topics);
        self.decided.extend(repartition_topics().filter(|it| it.partitions != 0).map(|it| (&*it.name, it.partitions)));

        let (mut open, mut steps) = (parts.to_vec(), 0);
        while !open.is_empty() {
            let decided = self.decided.len();
            open.retain(|part| {
                steps += 1 + inputs(part).count() + part.repartition_sink_topics.len();
                let known = part.repartition_source_topics.iter().filter_map(|it| self.decided.get(&*it.name).copied());
                let Some(count) = known.chain(part.source_topics.iter().map(|topic| self.of(topic))).max() else {
                    return part.repartition_sink_topics.iter().any(|topic| !self.decided.contains_key(&**topic));
                };
                for topic in &part.repartition_sink_topics {
                    self.decided.entry(topic).or_insert(count);
                }
                false
            });
            if steps > STEPS_MAX {
                return Err(TopologyError::invalid(
                    "The topology is too large to compute the partition counts of its repartition topics.",
                ));
            }
            if !open.is_empty() && self.decided.len() == decided {
                return Err(TopologyError::invalid(
                    "Failed to compute number of partitions for all repartition topics. There may be loops in the \
                     topology that cannot be resolved.",
                ));
            }
        }

        if repartition_topics().any(|topic| !self.decided.contains_key(&*topic.name)) {
            return Err(TopologyError::invalid(
                "Failed to compute number of partitions for all repartition topics, because a repartition source topic \
                 is never used as a sink topic.",
            ));
        }
        Ok(())
    }

    /// Topics that are joined need the same count. Only repartition topics without a count of their own can adapt.
    fn enforce_copartitioning(
        &mut self,
        parts: &[&Subtopology],
        groups: &[BTreeSet<&'a str>],
    ) -> Result<(), TopologyError> {
        let repartition_topics = || parts.iter().flat_map(|part| &part.repartition_source_topics);
        let internal: BTreeSet<&str> = repartition_topics().map(|topic| &*topic.name).collect();
        let fixed: BTreeSet<&str> = repartition_topics().filter(|it| it.partitions != 0).map(|it| &*it.name).collect();

        for group in groups {
            let (repartitioned, sources): (Vec<_>, Vec<_>) =
                group.iter().map(|topic| (*topic, self.of(topic))).partition(|(topic, _)| internal.contains(topic));
            let deciding = if sources.is_empty() {
                repartitioned.iter().copied().filter(|(topic, _)| fixed.contains(topic)).collect()
            } else {
                sources
            };
            let count = match deciding.first() {
                Some((_, first)) if deciding.iter().all(|(_, count)| count == first) => *first,
                Some(_) => return Err(different(&deciding)),
                None => repartitioned.iter().map(|(_, count)| *count).max().unwrap_or(0),
            };
            for (topic, has) in repartitioned {
                if has != count && fixed.contains(topic) {
                    return Err(TopologyError::partitions(format!(
                        "Number of partitions [{has}] of repartition topic [{topic}] doesn't match number of partitions \
                         [{count}] of the source topic."
                    )));
                }
                self.decided.insert(topic, count);
            }
        }
        Ok(())
    }

    /// A changelog topic has a partition for each task.
    fn decide_changelog_topics(&mut self, parts: &[&'a Subtopology]) -> Result<(), TopologyError> {
        let mut changelogs = Vec::new();
        for part in parts {
            let tasks = self.tasks(part)?;
            changelogs.extend(part.state_changelog_topics.iter().map(|topic| (&*topic.name, tasks)));
        }
        self.decided.extend(changelogs);
        Ok(())
    }

    fn tasks(&self, part: &Subtopology) -> Result<i32, TopologyError> {
        let tasks = inputs(part).map(|topic| self.of(topic)).max();
        tasks.ok_or_else(|| {
            TopologyError::invalid(format!("No source topics found for subtopology {}", part.subtopology_id))
        })
    }

    fn configure(&self, part: &Subtopology) -> Result<ConfiguredSubtopology, TopologyError> {
        let mut topics = sorted(part);
        topics.source_topics.dedup();
        topics.repartition_sink_topics.dedup();
        for list in [&mut topics.repartition_source_topics, &mut topics.state_changelog_topics] {
            for topic in list.iter_mut() {
                if topic.partitions == 0 {
                    topic.partitions = self.decided.get(&*topic.name).copied().unwrap_or(0);
                }
                if topic.partitions < 1 || has_repeats(topic.topic_configs.iter().map(|config| &config.key)) {
                    return Err(TopologyError::MALFORMED);
                }
                topic.topic_configs = in_hash_order(std::mem::take(&mut topic.topic_configs), |config| &config.key);
            }
            if has_repeats(list.iter().map(|topic| &topic.name)) {
                return Err(TopologyError::MALFORMED);
            }
        }
        Ok(ConfiguredSubtopology { tasks: self.tasks(part)?, topics })
    }
}

/// A subtopology with its topics in the order of their names.
pub(super) fn sorted(part: &Subtopology) -> DescribedSubtopology {
    let mut topics = DescribedSubtopology {
        subtopology_id: Arc::clone(&part.subtopology_id),
        source_topics: part.source_topics.clone(),
        repartition_sink_topics: part.repartition_sink_topics.clone(),
        state_changelog_topics: part.state_changelog_topics.clone(),
        repartition_source_topics: part.repartition_source_topics.clone(),
    };
    topics.source_topics.sort();
    topics.repartition_sink_topics.sort();
    topics.state_changelog_topics.sort_by(|one, other| one.name.cmp(&other.name));
    topics.repartition_source_topics.sort_by(|one, other| one.name.cmp(&other.name));
    topics
}

pub(super) fn has_repeats<'a>(mut names: impl Iterator<Item = &'a Arc<str>>) -> bool {
    let mut seen = BTreeSet::new();
    names.any(|name| !seen.insert(name))
}

fn missing_internal_topics(
    subtopologies: &BTreeMap<Arc<str>, ConfiguredSubtopology>,
    image: &MetadataImage,
) -> Result<Vec<TopicInfo>, TopologyError> {
    let parts = subtopologies.values().map(|part| &part.topics);
    let internal = parts.flat_map(|part| part.repartition_source_topics.iter().chain(&part.state_changelog_topics));
    let internal: BTreeMap<_, _> = internal.map(|topic| (&topic.name, topic)).collect();

    let mut missing = Vec::new();
    for topic in in_hash_order(internal.into_values().collect(), |topic| &topic.name) {
        match image.topics.by_name(&topic.name).map(|existing| existing.partition_count()) {
            None => missing.push(topic.clone()),
            Some(found) if found == topic.partitions => {}
            Some(found) => {
                return Err(TopologyError::partitions(format!(
                    "Existing topic {} has different number of partitions: expected {}, found {found}",
                    topic.name, topic.partitions
                )));
            }
        }
    }
    Ok(missing)
}

/// A short topology can name one large topic in very many subtopologies.
fn check_size(subtopologies: &BTreeMap<Arc<str>, ConfiguredSubtopology>) -> Result<(), TopologyError> {
    let tasks: usize = subtopologies.values().map(|part| part.tasks as usize).sum();
    let inputs: usize = subtopologies.values().map(|part| part.tasks as usize * part.inputs().count()).sum();
    if tasks <= TASKS_MAX && inputs <= TASK_INPUTS_MAX {
        return Ok(());
    }
    Err(TopologyError::partitions(format!(
        "The topology has {tasks} tasks with {inputs} inputs. A group may have at most {TASKS_MAX} tasks with \
         {TASK_INPUTS_MAX} inputs."
    )))
}

fn different(topics: &[(&str, i32)]) -> TopologyError {
    let counts: Vec<String> = topics.iter().map(|(topic, count)| format!("{topic}={count}")).collect();
    TopologyError::partitions(format!(
        "Following topics do not have the same number of partitions: [{{{}}}]",
        counts.join(", ")
    ))
}

/// The first three names, and how many follow.
fn summary<'a>(mut names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let first = names.by_ref().take(3).collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => first,
        more => format!("{first} and {more} additional topics"),
    }
}
