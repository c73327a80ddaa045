//! Reads the configs, ACLs and group offsets of both clusters, for `milena_mirror::verify::metadata`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use milena_client::{
    Client, Error, GroupKind, ResponseError, TopicPartition,
    acls::{ALL, describe},
    check,
    configs::{Config, Detail, describe_topics},
    groups,
    mirrors::{Mirror, State, Topic},
    share_groups,
};
use milena_metadata::{
    acl::Acl,
    decide::{OFFSETS_TOPIC, is_internal},
};
use milena_mirror::{
    acls::{self, TargetCluster},
    configs,
    failback::follows_back,
    offsets::requests::Coordinators,
    settings::Settings,
    verify::{
        Finding,
        metadata::{compare_acls, compare_configs, is_compacted, offset_difference},
    },
};
use milena_utils::text::counted;
use tokio::time::{Instant, sleep};

use crate::tools::cluster_mirrors::session::{Patterns, is_retriable_or_timeout, refusal};

const TOPICS_PER_REQUEST: usize = 500;
/// How long the mirror may take to copy a group's offsets.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(20);

/// Each finding with its subject, such as a topic or a group.
pub(super) type Findings = Vec<(String, Finding)>;
type Offsets = BTreeMap<TopicPartition, i64>;

/// A group with its offsets at the source.
pub(super) struct Group {
    name: String,
    kind: GroupKind,
    offsets: Offsets,
}

/// The clients of both clusters, and the findings so far.
pub(super) struct Comparison<'a> {
    mirror: &'a Mirror,
    settings: Settings,
    pub(super) source: &'a mut Client,
    pub(super) copy: &'a mut Client,
    pub(super) findings: &'a mut Findings,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        mirror: &'a Mirror,
        source: &'a mut Client,
        copy: &'a mut Client,
        findings: &'a mut Findings,
    ) -> Result<Self, Error> {
        let config: BTreeMap<String, String> =
            mirror.config.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect();
        Ok(Self { mirror, settings: Settings::parse(&config).map_err(refusal)?, source, copy, findings })
    }

    fn add(&mut self, subject: &str, findings: impl IntoIterator<Item = Finding>) {
        self.findings.extend(findings.into_iter().map(|finding| (subject.to_owned(), finding)));
    }

    /// Compares the configs, and returns the topics that one of the clusters compacts.
    pub(super) async fn configs(&mut self, topics: &[&Topic]) -> Result<BTreeSet<String>, Error> {
        let mut compacted = BTreeSet::new();
        for some in topics.chunks(TOPICS_PER_REQUEST) {
            let mut sources = describe_configs(self.source, some).await?;
            let mut copies = describe_configs(self.copy, some).await?;
            for topic in some {
                let missing = || Err(refusal("the response does not contain the topic"));
                let (source, copy) = (
                    sources.remove(&topic.name).unwrap_or_else(missing),
                    copies.remove(&topic.name).unwrap_or_else(missing),
                );
                if [&source, &copy].into_iter().flatten().any(|entries| is_compacted(&configs::described(entries))) {
                    compacted.insert(topic.name.clone());
                }
                let findings = match (&source, &copy) {
                    (Ok(source), Ok(copy)) => compare_configs(
                        &configs::described(source),
                        &configs::described(copy),
                        &self.settings,
                        topic.state,
                    ),
                    (Err(error), _) => {
                        vec![Finding::NotSeen(format!("cannot read its configs at the source: {error}"))]
                    }
                    (_, Err(error)) => {
                        vec![Finding::NotSeen(format!("cannot read its configs in this cluster: {error}"))]
                    }
                };
                self.add(&topic.name, findings);
            }
        }
        Ok(compacted)
    }

    pub(super) async fn acls(&mut self, selected: &Patterns) {
        let findings = self.acl_findings(selected).await;
        self.add("ACLs", findings.unwrap_or_else(|error| vec![Finding::NotSeen(error.message)]));
    }

    async fn acl_findings(&mut self, selected: &Patterns) -> Result<Vec<Finding>, Error> {
        let mut here = TargetCluster { takes_networks: true, ..TargetCluster::default() };
        for topic in &self.mirror.topics {
            let names =
                if topic.state == State::Stopped || topic.is_ending { &mut here.ended } else { &mut here.mirrored };
            names.insert(topic.name.as_str());
        }
        if self.settings.acls.is_off() || here.mirrored.is_empty() {
            let text = "they are not compared, because the mirror is not copying ACLs now";
            return Ok(vec![Finding::Note(text.to_owned())]);
        }

        let source = describe_acls(self.source).await.map_err(|error| refusal(format!("at the source: {error}")))?;
        let ours = describe_acls(self.copy).await?;
        let topics =
            Box::pin(self.copy.operation("listTopics", async |client| client.topics(None, false).await)).await?;
        let is_own = |name: &&str| !is_internal(name) && !here.mirrored.contains(name) && !here.ended.contains(name);
        let own = topics.keys().map(String::as_str).filter(is_own).collect();
        let here = TargetCluster { own, acls: ours.iter().collect(), ..here };
        Ok(compare_acls(&source, &here, &self.settings, |topic| selected.matches(topic)))
    }

    /// The topics that the source copies from this cluster in a failback. Their records beyond the stop offset are not
    /// late.
    pub(super) async fn mirrored_back(&mut self) -> BTreeSet<String> {
        let id = Box::pin(self.copy.cluster()).await.ok().and_then(|cluster| cluster.id.clone());
        let mut mirrors = Box::pin(self.source.mirrors(None)).await.unwrap_or_default();
        mirrors.retain(|mirror| id.as_ref() == Some(&mirror.source_cluster_id));
        let copies: BTreeMap<_, _> =
            mirrors.iter().flat_map(|mirror| &mirror.topics).map(|it| (&it.name, it)).collect();
        let is_followed = |topic: &&Topic| {
            let both = copies.get(&topic.name).zip(topic.partitions.first());
            both.is_some_and(|(copy, ours)| {
                ours.stop_offset.is_some_and(|stop| follows_back(copy, 0, stop, ours.parting.map(|it| it.at_ms)))
            })
        };
        self.mirror.topics.iter().filter(is_followed).map(|topic| topic.name.clone()).collect()
    }

    /// The source's groups that the mirror copies.
    pub(super) async fn source_groups(&mut self) -> Vec<Group> {
        let coordinators = Box::pin(self.check_coordinators()).await;
        self.add("groups", coordinators);
        let listed = self.source.operation("listGroups", async |client| groups::list(client, &[], &[]).await);
        let listed = Box::pin(listed).await.unwrap_or_else(|error| {
            self.add("groups", [Finding::NotSeen(format!("at the source: {error}"))]);
            Vec::new()
        });

        // A group that the mirror knows may be missing from the source's list now.
        let kind = |is_share_group| if is_share_group { GroupKind::Share } else { GroupKind::Consumer };
        let mut all: BTreeMap<_, _> =
            self.mirror.groups.iter().map(|it| (it.name.clone(), kind(it.is_share_group))).collect();
        all.extend(listed.iter().map(|group| (group.group_id.to_string(), GroupKind::of(group))));
        all.retain(|name, _| self.settings.copies_group(name));
        let mut groups = Vec::new();
        for (name, kind) in all {
            match offsets(self.source, &name, kind).await {
                Ok(offsets) => groups.push(Group { name, kind, offsets }),
                Err(error) if self.gives_up(&name, "at the source", &error) => break,
                Err(_) => {}
            }
        }
        groups
    }

    /// No broker lists the groups of a partition of `__consumer_offsets` that has no leader.
    async fn check_coordinators(&mut self) -> Option<Finding> {
        let response = self.source.operation("metadata", async |client| client.metadata(Some(&[OFFSETS_TOPIC])).await);
        match Box::pin(response).await.as_ref().map(Coordinators::of) {
            Ok(Coordinators::All(_)) => None,
            Ok(Coordinators::Hidden) => Some(Finding::Hidden(Coordinators::HIDDEN.to_owned())),
            Ok(Coordinators::Lacking(index)) => {
                Some(Finding::NotSeen(format!("{OFFSETS_TOPIC}-{index} has no leader at the source")))
            }
            Err(error) => Some(Finding::NotSeen(format!("at the source: {error}"))),
        }
    }

    /// Waits up to `GROUPS_TIMEOUT` for the groups to get the offsets that they had at the source. `ends` has the end
    /// offsets of the copy.
    pub(super) async fn groups(&mut self, mut groups: Vec<Group>, ends: &BTreeMap<&TopicPartition, i64>) {
        for group in &mut groups {
            group.offsets.retain(|partition, _| ends.contains_key(partition));
        }
        let mirror = self.mirror;
        let moved: BTreeSet<&str> = mirror.groups.iter().filter(|it| it.has_members).map(|it| &*it.name).collect();
        let give_up = Instant::now() + GROUPS_TIMEOUT;

        for group in groups.iter().filter(|group| !group.offsets.is_empty()) {
            let subject = format!("group {}", group.name);
            loop {
                let here = match offsets(self.copy, &group.name, group.kind).await {
                    Ok(here) => here,
                    Err(error) if self.gives_up(&group.name, "here", &error) => return,
                    Err(_) => break,
                };
                let Some(text) = difference(&group.offsets, &here, ends) else { break };
                if moved.contains(group.name.as_str()) {
                    self.add(
                        &subject,
                        [Finding::Note(format!(
                            "{text}; the group has active members in this cluster, so its offsets are not copied"
                        ))],
                    );
                    break;
                }
                if Instant::now() >= give_up {
                    self.add(&subject, [Finding::Different(text)]);
                    break;
                }
                sleep(Duration::from_millis(500)).await;
            }
        }
    }

    /// Reports a group that cannot be read. Returns whether each further group would wait for the same timeout.
    fn gives_up(&mut self, group: &str, cluster: &str, error: &Error) -> bool {
        let others = if is_retriable_or_timeout(error) { " and the groups after it" } else { "" };
        self.add(&format!("group {group}{others}"), [Finding::NotSeen(format!("{cluster}: {error}"))]);
        is_retriable_or_timeout(error)
    }
}

/// The first partition in which a group is behind, and how many there are.
fn difference(source: &Offsets, here: &Offsets, ends: &BTreeMap<&TopicPartition, i64>) -> Option<String> {
    let mut behind = source.iter().filter_map(|(partition, offset)| {
        Some((partition, offset_difference(*offset, here.get(partition).copied(), *ends.get(partition)?)?))
    });
    let (partition, text) = behind.next()?;
    Some(format!(
        "the group is behind in {}; its offset in {partition} is {text}",
        counted(behind.count() + 1, "partition")
    ))
}

/// A group's committed offsets, or the start offsets of a share group.
pub(in crate::tools::cluster_mirrors) async fn offsets(
    client: &mut Client,
    name: &str,
    kind: GroupKind,
) -> Result<Offsets, Error> {
    let read = client.operation("listGroupOffsets", async |client| {
        if kind == GroupKind::Share {
            let positions = share_groups::positions(client, name).await?.into_iter();
            return Ok(positions
                .filter_map(|(partition, it)| Some((partition, it.start?.offset)))
                .collect::<Offsets>());
        }
        Ok(groups::committed(client, name).await?.into_iter().map(|(partition, it)| (partition, it.offset)).collect())
    });
    match Box::pin(read).await {
        Err(error) if error.is(ResponseError::GroupIdNotFound) => Ok(Offsets::new()),
        offsets => offsets,
    }
}

type Described = BTreeMap<String, Result<Vec<Config>, Error>>;

async fn describe_configs(client: &mut Client, topics: &[&Topic]) -> Result<Described, Error> {
    let attempt =
        async |client: &mut Client| describe_topics(client, topics.iter().map(|it| &it.name), Detail::All).await;
    let results = Box::pin(client.operation("describeConfigs", attempt)).await?.into_iter();
    Ok(results
        .map(|result| (result.resource_name.to_string(), check(result.error_code, None).map(|()| result.configs)))
        .collect())
}

/// Returns all ACLs. A cluster without an authorizer has none.
async fn describe_acls(client: &mut Client) -> Result<Vec<Acl>, Error> {
    let attempt = async |client: &mut Client| describe(client, &ALL).await.map_err(Error::with_default_message);
    match Box::pin(client.operation("describeAcls", attempt)).await {
        Ok(resources) => acls::described(&resources).map_err(refusal),
        Err(error) if error.is(ResponseError::SecurityDisabled) || error.is_unsupported_version() => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
