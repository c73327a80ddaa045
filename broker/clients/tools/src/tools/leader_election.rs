//! `kafka-leader-election.sh` (`org.apache.kafka.tools.LeaderElectionCommand`).

use milena_client::{
    Error, ResponseError, TopicPartition,
    reassignments::{Elections, elect_leaders},
};

use crate::{
    json_file::JsonFile,
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Deprecation, Opt, Options, flag, value},
    shell::{End, Shell},
};

pub(super) const OPTIONS: [Opt; 8] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["admin.config"], "file", "Deprecated: use --command-config."),
    value(&["path-to-json-file"], "file", "The partitions: {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1}]}"),
    value(&["topic"], "topic", "The topic of a single partition."),
    value(&["partition"], "number", "The index of this partition."),
    flag(&["all-topic-partitions"], "All partitions that need an election."),
    value(
        &["election-type"],
        "preferred|unclean",
        "preferred: elect the first replica. unclean: elect an out-of-sync replica if no in-sync replica is left; \
         records may be lost.",
    ),
];

const WHICH: [&str; 3] = ["topic", "all-topic-partitions", "path-to-json-file"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool attempts to elect a new leader for a set of topic partitions. The type of elections supported \
                   are preferred replicas and unclean replicas.";
    let mut options = Options::parse(purpose, &OPTIONS, arguments)?;
    check_options(&options)?;
    options.excludes("admin.config", &["command-config"])?;
    shell.rename(&mut options, &[("admin.config", "command-config")], Deprecation::USUAL)?;
    let (name, kind) = match options.value("election-type")?.unwrap_or_default().to_lowercase().as_str() {
        "preferred" => ("PREFERRED", 0),
        "unclean" => ("UNCLEAN", 1),
        other => return Err(End::failed(format!("Cannot parse argument '{other}' of option election-type"))),
    };
    let partitions = partitions(&options)?;
    let mut client = shell.client(&options)?;
    let elected =
        client.operation("electLeaders", async |client| elect_leaders(client, kind, partitions.as_deref()).await).await;
    let outcomes = elected.map_err(|error| {
        let is_timeout = error.class.ends_with("TimeoutException");
        End::failed(if is_timeout { "Timeout waiting for election results".to_owned() } else { error.with_class() })
    })?;
    for line in &lines(name, &outcomes) {
        shell.say(line);
    }
    match failed(&outcomes).count() {
        0 => Ok(()),
        count => Err(End::failed(format!("{count} replica(s) could not be elected"))),
    }
}

fn check_options(options: &Options) -> Result<(), End> {
    let missing: Vec<&str> =
        ["bootstrap-server", "election-type"].into_iter().filter(|option| !options.has(option)).collect();
    if !missing.is_empty() {
        return Err(End::failed(format!("Missing required option(s): {}", missing.join(", "))));
    }
    if options.only_one_of(&WHICH).is_none() {
        let message = format!("One and only one of the following options is required: {}", WHICH.join(", "));
        return Err(End::failed(message));
    }
    match (options.has("topic"), options.has("partition")) {
        (true, false) => Err(End::failed("Missing required option(s): partition")),
        (false, true) => Err(End::failed("Option partition is only allowed if topic is used")),
        _ => Ok(()),
    }
}

/// The partitions that were named, or `None` for all.
fn partitions(options: &Options) -> Result<Option<Vec<TopicPartition>>, End> {
    if let Some((topic, partition)) = options.value("topic")?.zip(options.parsed("partition")?) {
        return Ok(Some(vec![TopicPartition::new(topic, partition)]));
    }
    let Some(file) = options.value("path-to-json-file")? else { return Ok(None) };
    let file = JsonFile::read(file)?;
    if !file.has("partitions") {
        return Err(file.error("Replica election data is missing \"partitions\" field"));
    }
    let entries = file.partitions()?;
    let mut partitions: Vec<TopicPartition> = entries.into_iter().map(|(partition, _)| partition).collect();
    partitions.sort();
    if let Some([twice, _]) = partitions.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(End::failed(format!("Replica election data contains duplicate partitions: [{twice}]")));
    }
    Ok(Some(partitions))
}

fn failed(outcomes: &Elections) -> impl Iterator<Item = (&TopicPartition, &Error)> {
    let errors = outcomes.iter().filter_map(|(partition, outcome)| Some((partition, outcome.as_ref().err()?)));
    errors.filter(|(_, error)| !error.is(ResponseError::ElectionNotNeeded))
}

fn lines(kind: &str, outcomes: &Elections) -> Vec<String> {
    let list = |wanted: fn(&Result<(), Error>) -> bool| {
        let partitions = outcomes.iter().filter(|(_, outcome)| wanted(outcome)).map(|(it, _)| it.to_string());
        Some(partitions.collect::<Vec<_>>().join(", ")).filter(|list| !list.is_empty())
    };
    let elected = list(Result::is_ok)
        .map(|list| format!("Successfully completed leader election ({kind}) for partitions {list}"));
    let unchanged = list(|outcome| outcome.as_ref().is_err_and(|error| error.is(ResponseError::ElectionNotNeeded)))
        .map(|list| format!("Valid replica already elected for partitions {list}"));
    let errors = failed(outcomes).map(|(partition, error)| {
        format!("Error completing leader election ({kind}) for partition: {partition}: {}", error.with_class())
    });
    elected.into_iter().chain(unchanged).chain(errors).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_listed_by_outcome() {
        let outcomes = Elections::from([
            (TopicPartition::new("a", 0), Ok(())),
            (TopicPartition::new("a", 1), Ok(())),
            (TopicPartition::new("b", 0), Err(Error::new(ResponseError::ElectionNotNeeded, None))),
            (
                TopicPartition::new("c", 0),
                Err(Error::new(ResponseError::PreferredLeaderNotAvailable, Some("none is alive"))),
            ),
        ]);
        assert_eq!(
            lines("PREFERRED", &outcomes),
            [
                "Successfully completed leader election (PREFERRED) for partitions a-0, a-1",
                "Valid replica already elected for partitions b-0",
                "Error completing leader election (PREFERRED) for partition: c-0: \
                 org.apache.kafka.common.errors.PreferredLeaderNotAvailableException: none is alive",
            ]
        );
    }

    #[test]
    fn missing_options_are_named() {
        let refused = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            check_options(&Options::parse("", &OPTIONS, &words).unwrap()).unwrap_err().stderr
        };
        assert_eq!(refused("--topic a"), "Missing required option(s): bootstrap-server, election-type");
        let given = "--bootstrap-server a:1 --election-type preferred";
        assert!(refused(given).starts_with("One and only one of the following options is required: topic, "));
        assert_eq!(refused(&format!("{given} --topic a")), "Missing required option(s): partition");
    }
}
