//! `kafka-streams-application-reset.sh` (`org.apache.kafka.tools.StreamsResetter`): resets the offsets of an application's
//! input topics, and deletes its internal topics. It finds these by their names, so it serves both group protocols.

use std::{collections::BTreeSet, sync::LazyLock};

use milena_client::{Client, Error, GroupKind, ResponseError, TopicPartition, defaults, groups, timestamp};
use milena_protocol::streams_topic::StreamsTopic;

use crate::{
    group_tools::{
        self,
        reset::{self, Offsets, ResetTarget, list_offsets},
    },
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Deprecation, Opt, Options, flag, value},
    shell::{End, Shell},
    topic_changes,
    topic_filter::is_internal,
};

pub(super) static OPTIONS: LazyLock<Vec<Opt>> = LazyLock::new(|| [OWN_OPTIONS, reset::OPTIONS].concat());
const OWN_OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["application-id"], "id", "The application.id of the application."),
    value(&["input-topics"], "topic,…", "Topics whose offsets are reset, by default to the first record."),
    value(&["intermediate-topics"], "topic,…", "Deprecated: topics whose offsets are set to the end."),
    value(
        &["internal-topics"],
        "topic,…",
        "Delete only these internal topics, instead of all internal topics of the application.",
    ),
    flag(&["dry-run"], "Only show what would be done."),
    flag(
        &["force"],
        "Before the reset, remove the members that are still in the application's consumer group, such as instances \
         that stopped without leaving it.",
    ),
    value(&["config-file"], "file", "Deprecated: use --command-config."),
];

const PURPOSE: &str = "This tool helps to quickly reset an application in order to reprocess its data from scratch.\n\
    It resets the offsets of input topics and deletes the internal topics. This cannot be undone: try --dry-run first.\n\
    Afterwards call KafkaStreams#cleanUp() or delete the state.dir of each instance, or the results will be wrong.";

const TARGET_OPTIONS: [&str; 7] =
    ["to-offset", "to-datetime", "by-duration", "to-earliest", "to-latest", "from-file", "shift-by"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let mut options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    if !options.has("application-id") {
        return Err(options.usage("Missing required option(s) [application-id]"));
    }
    reset::check_target_options(&options, &TARGET_OPTIONS)?;
    options.excludes("config-file", &["command-config"])?;
    shell.rename(&mut options, &[("config-file", "command-config")], Deprecation::USUAL)?;

    let id = options.required("application-id")?;
    let reset_target = match options.only_one_of(&TARGET_OPTIONS) {
        Some(_) => reset::reset_target(&options, &TARGET_OPTIONS, &[id.to_owned()])?,
        None => ResetTarget::Time(timestamp::EARLIEST),
    };
    let mut properties = shell.file_of(&options, "command-config")?;
    properties.set("bootstrap.servers", defaults::bootstrap_servers());
    let client = shell.client_with(&options, &mut properties)?;

    let list =
        |name| options.values(name).into_iter().flat_map(|list| list.split(',')).filter(|it| !it.is_empty()).collect();
    let (inputs, intermediates, internals) =
        (list("input-topics"), list("intermediate-topics"), list("internal-topics"));
    let mut application =
        Application { client, shell, id, inputs, intermediates, internals, is_dry: options.has("dry-run") };
    match Box::pin(application.reset(&reset_target, options.has("force"))).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(End::failed("")),
        Err(error) => Err(End::failed(format!("ERROR: {}", error.with_class()))),
    }
}

/// Whether Kafka Streams gives this name to an internal topic of the application.
pub(super) fn is_named_as_internal(topic: &str, application_id: &str) -> bool {
    topic.starts_with(&format!("{application_id}-")) && StreamsTopic::of(topic).is_some()
}

struct Application<'a> {
    client: Client,
    shell: &'a mut Shell,
    id: &'a str,
    inputs: Vec<&'a str>,
    intermediates: Vec<&'a str>,
    /// The topics of `--internal-topics`.
    internals: Vec<&'a str>,
    is_dry: bool,
}

impl Application<'_> {
    /// Returns whether all named topics exist.
    async fn reset(&mut self, reset_target: &ResetTarget, is_forced: bool) -> Result<bool, Error> {
        self.require_no_members(is_forced).await?;
        let topics = self.client.operation("listTopics", async |client| client.topics(None, false).await).await?;
        let topics: BTreeSet<String> = topics.into_keys().filter(|name| !is_internal(name)).collect();
        if self.is_dry {
            self.shell
                .say("----Dry run displays the actions which will be performed when running Streams Reset Tool----");
        }

        let is_complete = self.announce(&topics);
        let existing = |names: &[&'_ str]| -> Vec<String> {
            names.iter().filter(|name| topics.contains(**name)).map(|name| (*name).to_owned()).collect()
        };
        let (inputs, intermediates) = (existing(&self.inputs), existing(&self.intermediates));
        if !inputs.is_empty() || !intermediates.is_empty() {
            self.reset_offsets(&inputs, &intermediates, reset_target).await?;
        }
        self.delete_internal_topics(&topics).await?;
        Ok(is_complete)
    }

    async fn require_no_members(&mut self, is_forced: bool) -> Result<(), Error> {
        let id = self.id;
        for kind in [GroupKind::Consumer, GroupKind::Streams] {
            let group = match group_tools::describe(&mut self.client, kind, id).await {
                Err(error)
                    if error.is(ResponseError::GroupIdNotFound)
                        || error.class.ends_with("UnsupportedVersionException") =>
                {
                    continue;
                }
                group => group?,
            };
            if group.members.is_empty() {
                return Ok(());
            }
            if kind == GroupKind::Consumer && is_forced {
                self.shell.say(format_args!("Force deleting all active members in the group: {id}"));
                return self
                    .client
                    .operation("leaveGroup", async |client| groups::remove_members(client, &group).await)
                    .await;
            }

            let members = group
                .members
                .iter()
                .map(|it| format!("(memberId={}, clientId={}, host={})", it.id, it.client_id, it.host));
            let (name, advice) = match kind {
                GroupKind::Consumer => {
                    ("Consumer", " You can use option '--force' to remove active members from the group.")
                }
                _ => ("Streams", ""),
            };
            let message = format!(
                "{name} group '{id}' is still active and has following members: [{}]. Make sure to stop all running \
                 application instances before running the reset tool.{advice}",
                members.collect::<Vec<_>>().join(", ")
            );
            return Err(Error::of_class("java.lang.IllegalStateException", message));
        }
        Ok(())
    }

    /// Prints which topics are reset. Returns whether all of them exist.
    fn announce(&mut self, topics: &BTreeSet<String>) -> bool {
        if !self.intermediates.is_empty() {
            self.shell.say("WARN: `--intermediate-topics` is deprecated and will be removed in a future release");
        } else if self.inputs.is_empty() {
            self.shell.say("No input or intermediate topics specified. Skipping seek.");
        }

        let roles = [
            ("Reset-offsets", "input", "Topic: ", &self.inputs),
            ("Seek-to-end", "intermediate", "Topic:", &self.intermediates),
        ];
        for (action, role, _, names) in roles.iter().filter(|(.., names)| !names.is_empty()) {
            self.shell.say(format_args!("{action} for {role} topics [{}]", names.join(", ")));
        }
        let mut is_complete = true;
        for (_, role, label, names) in roles {
            let absent: Vec<String> =
                names.iter().filter(|name| !topics.contains(**name)).map(|name| format!("{label}{name}")).collect();
            if !absent.is_empty() {
                self.shell
                    .say(format_args!("Following {role} topics are not found, skipping them\n{}", absent.join("\n")));
                is_complete = false;
            }
        }
        is_complete
    }

    async fn reset_offsets(
        &mut self,
        inputs: &[String],
        intermediates: &[String],
        reset_target: &ResetTarget,
    ) -> Result<(), Error> {
        let (id, mut offsets) = (self.id, Offsets::new());
        if !inputs.is_empty() {
            let partitions =
                reset::partitions(&mut self.client, &inputs.iter().map(String::as_str).collect::<Vec<_>>()).await?;
            self.shell.say(format_args!("Following input topics offsets will be reset to (for consumer group {id})"));
            offsets = self.new_offsets(&partitions, reset_target).await?;
            for (TopicPartition { topic, partition }, offset) in &offsets {
                self.shell.say(format_args!("Topic: {topic} Partition: {partition} Offset: {offset}"));
            }
        }

        let others: Vec<&str> =
            intermediates.iter().filter(|name| !inputs.contains(name)).map(String::as_str).collect();
        if !others.is_empty() {
            let partitions = reset::partitions(&mut self.client, &others).await?;
            self.shell.say(format_args!(
                "Following intermediate topics offsets will be reset to end (for consumer group {id})"
            ));
            for partition in &partitions {
                self.shell.say(format_args!("Topic: {}", partition.topic));
            }
            offsets.extend(list_offsets(&mut self.client, &partitions, timestamp::LATEST).await?);
        }

        if !self.is_dry {
            self.client.operation("commitOffsets", async |client| groups::commit(client, id, &offsets).await).await?;
        }
        self.shell.say("Done.");
        Ok(())
    }

    async fn new_offsets(
        &mut self,
        partitions: &BTreeSet<TopicPartition>,
        reset_target: &ResetTarget,
    ) -> Result<Offsets, Error> {
        let starts = list_offsets(&mut self.client, partitions, timestamp::EARLIEST).await?;
        let mut offsets = list_offsets(&mut self.client, partitions, timestamp::LATEST).await?;
        let found = match reset_target {
            ResetTarget::Time(time) => list_offsets(&mut self.client, partitions, *time).await?,
            ResetTarget::These(rows) => {
                rows.iter().filter(|row| row.group == self.id).map(|row| (row.partition.clone(), row.offset)).collect()
            }
            ResetTarget::Offset(offset) => partitions.iter().map(|partition| (partition.clone(), *offset)).collect(),
            ResetTarget::Shifted(_) | ResetTarget::Committed => reset::committed(&mut self.client, self.id).await?,
        };

        for (partition, offset) in &mut offsets {
            let (start, end) = (starts.get(partition).copied().unwrap_or(0), *offset);
            let (new, note) = match (reset_target, found.get(partition).copied()) {
                (ResetTarget::Time(_), Some(found @ 0..)) => (found, None),
                (ResetTarget::Time(_), _) => {
                    let TopicPartition { topic, partition } = partition;
                    let why = "is empty, without a committed record. Falling back to latest known offset.";
                    (end, Some(format!("Partition {partition} from topic {topic} {why}")))
                }
                (ResetTarget::Shifted(by), found) => limited(found.unwrap_or(end).saturating_add(*by), start, end),
                (_, Some(found)) => limited(found, start, end),
                (_, None) => return Err(illegal_argument(format!("The reset plan has no offset for {partition}"))),
            };
            *offset = new;
            if let Some(note) = note {
                self.shell.say(note);
            }
        }
        Ok(offsets)
    }

    async fn delete_internal_topics(&mut self, topics: &BTreeSet<String>) -> Result<(), Error> {
        let is_inferred = |name: &&str| {
            is_named_as_internal(name, self.id) && !self.inputs.contains(name) && !self.intermediates.contains(name)
        };
        let inferred: Vec<&str> = topics.iter().map(String::as_str).filter(is_inferred).collect();
        if !self.internals.iter().all(|name| inferred.contains(name)) {
            return Err(illegal_argument(
                "Invalid topic specified in the --internal-topics option. Ensure that the topics specified are all internal \
                 topics. Do a dry run without the --internal-topics option to see the list of all internal topics that can \
                 be deleted."
                    .to_owned(),
            ));
        }

        let (how, names) =
            if self.internals.is_empty() { ("inferred", &inferred) } else { ("specified", &self.internals) };
        self.shell.say(format_args!("Deleting {how} internal topics [{}]", names.join(", ")));
        let mut outcome = Ok(());
        for name in BTreeSet::from_iter(names).into_iter().filter(|_| !self.is_dry) {
            if let Err(error) = topic_changes::delete(&mut self.client, &[name]).await {
                self.shell.complain(format_args!("ERROR: deleting topic {name}\n{}", error.with_class()));
                outcome = Err(Error::of_class(
                    "java.lang.RuntimeException",
                    "Encountered an error deleting one or more topics",
                ));
            }
        }
        outcome.inspect(|()| self.shell.say("Done."))
    }
}

/// Clamps an offset to `start..=end`, and returns Kafka's note if the result is one of the bounds.
fn limited(offset: i64, start: i64, end: i64) -> (i64, Option<String>) {
    let (limit, how) = match offset {
        _ if offset >= end => (end, "higher than latest"),
        _ if offset <= start => (start, "lower than earliest"),
        _ => return (offset, None),
    };
    (limit, Some(format!("New offset ({offset}) is {how} offset. Value will be set to {limit}")))
}

fn illegal_argument(message: String) -> Error {
    Error::of_class("java.lang.IllegalArgumentException", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_internal_topic_has_the_id_in_front_and_a_known_ending() {
        for topic in
            ["app-counts-changelog", "app-x-repartition", "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0014-topic"]
        {
            assert!(is_named_as_internal(topic, "app"), "{topic}");
        }
        for topic in
            ["apple-counts-changelog", "app-output", "app-14-topic", "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-x-topic"]
        {
            assert!(!is_named_as_internal(topic, "app"), "{topic}");
        }
    }
}
