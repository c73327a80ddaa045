//! `kafka-topics.sh` (`org.apache.kafka.tools.TopicCommand`).

mod deleted;
mod describe;

use milena_client::{
    Client, Error, ResponseError,
    topics::{NewTopic, add_partitions},
};
use serde_json::{Value, json};

use crate::{
    end::Unknown,
    java,
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
    topic_changes::{self, CHANGE_TIMEOUT_MS},
    topic_filter::{TopicFilter, is_internal},
};

pub(super) const OPTIONS: [Opt; 32] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    flag(&["list"], "List all available topics."),
    flag(&["create"], "Create a new topic."),
    flag(&["delete"], "Delete a topic."),
    flag(&["alter"], "Add partitions to a topic. To change its configs, use kafka-configs."),
    flag(&["describe"], "Show partitions, replicas and configs of topics."),
    flag(&["list-deleted"], "List the deleted topics, and how long the brokers keep them.").unabbreviated(),
    flag(&["undelete"], "Bring back a deleted topic with its records and group offsets. Repeat it to continue."),
    flag(&["purge"], "Remove the kept records of a deleted topic permanently.").unabbreviated(),
    value(&["as"], "topic", "With --undelete: give the topic this name."),
    flag(&["replace"], "With --undelete: delete the topic that has the name now. It is kept in turn.").unabbreviated(),
    flag(&["accept-incomplete"], "With --undelete: go on although records may be missing.").unabbreviated(),
    flag(&["accept-not-kept"], "With --replace: go on although the replaced topic cannot be kept.").unabbreviated(),
    flag(&["dry-run"], "With --undelete or --purge: print the plan, and change nothing."),
    value(&["topic"], "topic", "The topic name. With --list, --describe, --alter or --delete, a regular expression."),
    value(&["topic-id"], "topic-id", "The id of the topic to describe, or of the deleted topic to undelete or purge."),
    value(&["config"], "name=value", "A config of the topic to create. May be repeated."),
    value(&["delete-config"], "name", "No longer supported: use the tool kafka-configs."),
    value(&["partitions"], "number", "The number of partitions of the topic."),
    value(&["replication-factor"], "number", "How many replicas each partition of a new topic has."),
    value(&["replica-assignment"], "1:2,2:3,…", "The brokers of each partition, the preferred leader first."),
    flag(&["under-replicated-partitions"], "Describe only partitions with replicas that are not in sync."),
    flag(&["unavailable-partitions"], "Describe only partitions without an available leader."),
    flag(
        &["under-min-isr-partitions"],
        "Describe only partitions with fewer in-sync replicas than min.insync.replicas, capped at the replica count.",
    ),
    flag(
        &["at-min-isr-partitions"],
        "Describe only partitions with as many in-sync replicas as min.insync.replicas, capped at the replica count.",
    ),
    flag(&["topics-with-overrides"], "Describe only topics with config overrides."),
    flag(&["if-exists"], "Do nothing if the topic does not exist."),
    flag(&["if-not-exists"], "Do nothing if the topic to create exists."),
    flag(&["exclude-internal"], "Exclude internal topics."),
    flag(&["json"], "With --list or --describe: print JSON."),
    value(
        &["partition-size-limit-per-response"],
        "number",
        "The maximum number of partitions in one describe response from a broker.",
    ),
];

const ACTIONS: [&str; 8] = ["list", "describe", "create", "alter", "delete", "list-deleted", "undelete", "purge"];
/// Reports of `--describe`.
const REPORTS: [&str; 4] =
    ["under-replicated-partitions", "under-min-isr-partitions", "at-min-isr-partitions", "unavailable-partitions"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to create, delete, describe, or change a topic.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    let Some(action) = options.only_one_of(&ACTIONS) else {
        let message = "Command must include exactly one action: --list, --describe, --create, --alter or --delete";
        return Err(options.usage(message));
    };
    check_own_options(&options, action)?;
    if action == "alter" && options.names_ensemble && (options.has("config") || options.has("delete-config")) {
        Box::pin(super::configs::run(&as_for_configs(&options)?, shell)).await?;
        if !options.has("partitions") {
            return Ok(());
        }
    } else if options.has("delete-config") {
        shell.complain(
            "delete-config option is no longer supported and deprecated since version 4.0. The config will be fully \
             removed in future releases.",
        );
    }
    check_options(&options, action)?;
    let mut client = shell.client(&options)?;
    let done = match action {
        "list" => list(&mut client, &options, shell).await,
        "describe" => describe::run(&mut client, &options, shell).await,
        "create" => create(&mut client, &options, shell).await,
        "alter" => alter(&mut client, &options).await,
        "list-deleted" => Box::pin(deleted::list(&mut client, &options, shell)).await,
        "undelete" => Box::pin(deleted::undelete(&mut client, &options, shell)).await,
        "purge" => Box::pin(deleted::purge(&mut client, &options, shell)).await,
        _ => delete(&mut client, &options).await,
    };
    if options.has("json") {
        // A script reads only JSON from standard output.
        return done;
    }
    done.map_err(|end| {
        End::failed_aloud(format!("Error while executing topic command : {}", end.stderr))
            .about(Unknown::topic_config(&end.stderr))
    })
}

/// With `--zookeeper`, Kafka before 3.0 changed configs here. These arguments of `kafka-configs` do the same.
fn as_for_configs(options: &Options) -> Result<Vec<String>, End> {
    let mut arguments = vec!["--alter".to_owned(), format!("--topic={}", options.required("topic")?)];
    for name in ["zookeeper", "command-config", "delete-config"] {
        arguments.extend(options.values(name).into_iter().map(|value| format!("--{name}={value}")));
    }
    let added: Vec<String> =
        options.values("config").into_iter().map(|pair| pair.replacen('=', "=[", 1) + "]").collect();
    arguments.extend((!added.is_empty()).then(|| format!("--add-config={}", added.join(","))));
    Ok(arguments)
}

/// Call it before any change: `--dry-run` must never accompany a real one.
fn check_own_options(options: &Options, action: &str) -> Result<(), End> {
    if action != "undelete" {
        for option in ["as", "replace", "accept-incomplete", "accept-not-kept"] {
            options.excludes(option, &[action])?;
        }
    }
    if ["undelete", "purge"].contains(&action) { Ok(()) } else { options.excludes("dry-run", &[action]) }
}

fn check_options(options: &Options, action: &str) -> Result<(), End> {
    if !options.has("bootstrap-server") {
        return Err(End::failed("--bootstrap-server must be specified"));
    }
    if action == "describe" && options.has("if-exists") && !options.has("topic") && !options.has("topic-id") {
        return Err(options.usage("--topic or --topic-id is required to describe a topic"));
    }
    if !["list", "describe", "list-deleted"].contains(&action) {
        options.required("topic")?;
    }
    if action == "alter" {
        if options.has("config") && !options.names_ensemble {
            return Err(options.usage(
                "Option combination \"[[bootstrap-server], [config]]\" can't be used with option \"[alter]\" (To alter topic \
                 configurations, the kafka-configs tool can be used.)",
            ));
        }
        options.required("partitions")?;
    }
    for (option, actions) in [
        ("config", &["alter", "create"][..]),
        ("partitions", &["alter", "create"]),
        ("replication-factor", &["create"]),
        ("replica-assignment", &["alter", "create"]),
        ("topics-with-overrides", &["describe"]),
        ("if-exists", &["alter", "delete", "describe"]),
        ("if-not-exists", &["create"]),
        ("exclude-internal", &["list", "describe"]),
        ("json", &["list", "describe"]),
    ] {
        if !actions.contains(&action) {
            options.excludes(option, &[action])?;
        }
    }
    if action == "create" {
        options.excludes("replica-assignment", &["partitions", "replication-factor"])?;
    }
    for report in REPORTS {
        options.excludes(report, &["topics-with-overrides"])?;
        if action != "describe" {
            options.excludes(report, &[action])?;
        }
    }
    Ok(())
}

/// The sorted names of the topics that match `--topic` and `--exclude-internal`.
async fn names(client: &mut Client, options: &Options) -> Result<Vec<String>, End> {
    let filter = options.value("topic")?.map(TopicFilter::new).transpose()?;
    let all = client.operation("listTopics", async |client| client.metadata(None).await).await?;
    let mut names: Vec<String> =
        all.topics.into_iter().filter_map(|topic| topic.name.map(|name| name.to_string())).collect();
    names.retain(|name| filter.as_ref().is_none_or(|filter| filter.allows(name)));
    names.retain(|name| !options.has("exclude-internal") || !is_internal(name));
    names.sort();
    Ok(names)
}

/// As `names`, but a topic that was named must exist.
async fn existing(client: &mut Client, options: &Options) -> Result<Vec<String>, End> {
    let names = names(client, options).await?;
    match options.value("topic")?.filter(|topic| !topic.is_empty()) {
        Some(topic) if names.is_empty() && !options.has("if-exists") => {
            Err(End::failed(format!("Topic '{topic}' does not exist as expected")))
        }
        _ => Ok(names),
    }
}

async fn list(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let names = names(client, options).await?;
    if options.has("json") {
        let topics: Value = names.iter().map(|name| json!({"name": name, "internal": is_internal(name)})).collect();
        shell.say(format_args!("{topics:#}"));
    } else {
        shell.say(names.join("\n"));
    }
    Ok(())
}

async fn create(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let name = options.required("topic")?;
    let topic = new_topic(name, options)?;
    if name.contains(['.', '_']) {
        shell.say(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. \
             To avoid issues it is best to use either, but not both.",
        );
    }
    match topic_changes::create(client, &topic).await {
        Ok(()) => shell.say(format_args!("Created topic {name}.")),
        Err(error) if error.is(ResponseError::TopicAlreadyExists) && options.has("if-not-exists") => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn new_topic<'a>(name: &'a str, options: &'a Options) -> Result<NewTopic<'a>, End> {
    let configs = options.values("config").into_iter().map(|config| match config.split('=').collect::<Vec<_>>()[..] {
        [key, value] => Ok((key.trim(), value.trim())),
        _ => Err(End::failed(
            "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\".",
        )),
    });
    let topic = NewTopic { name, configs: configs.collect::<Result<_, _>>()?, ..NewTopic::default() };
    if let Some(assignment) = assignment(options)? {
        return Ok(NewTopic { assignment, ..topic });
    }
    let replicas: Option<i32> = options.parsed("replication-factor")?;
    let partitions: Option<i32> = options.parsed("partitions")?;
    let replication_factor =
        replicas.and_then(|replicas| i16::try_from(replicas).ok()).filter(|replicas| *replicas > 0);
    if replicas.is_some() && replication_factor.is_none() {
        return Err(End::failed("The replication factor must be between 1 and 32767 inclusive"));
    }
    if partitions.is_some_and(|partitions| partitions < 1) {
        return Err(End::failed("The partitions must be greater than 0"));
    }
    Ok(NewTopic { partitions, replication_factor, ..topic })
}

/// The brokers of each partition in `--replica-assignment`.
fn assignment(options: &Options) -> Result<Option<Vec<Vec<i32>>>, End> {
    let Some(list) = options.value("replica-assignment")?.filter(|list| !list.is_empty()) else { return Ok(None) };
    let mut partitions: Vec<Vec<i32>> = Vec::new();
    for entry in java::split(list, ',') {
        let ids = java::split(entry, ':')
            .map(|id| id.trim().parse().map_err(|_| End::failed(format!("For input string: \"{}\"", id.trim()))));
        let brokers: Vec<i32> = ids.collect::<Result<_, _>>()?;
        let is_twice = |(index, id): (usize, &i32)| brokers[..index].contains(id).then(|| id.to_string());
        let duplicates: Vec<String> = brokers.iter().enumerate().filter_map(is_twice).collect();
        if !duplicates.is_empty() {
            let message =
                format!("Partition replica lists may not contain duplicate entries: {}", duplicates.join(","));
            return Err(End::failed(message));
        }
        if partitions.first().is_some_and(|first| first.len() != brokers.len()) {
            let message = format!("Partition {} has different replication factor: {brokers:?}", partitions.len());
            return Err(End::failed(message));
        }
        partitions.push(brokers);
    }
    Ok(Some(partitions))
}

async fn alter(client: &mut Client, options: &Options) -> Result<(), End> {
    let count: i32 = options.parsed("partitions")?.unwrap_or_default();
    let assignment = assignment(options)?;
    let names = existing(client, options).await?;
    if names.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let attempt = async |client: &mut Client| {
        let present = if assignment.is_some() { client.metadata(Some(&names)).await?.topics } else { Vec::new() };
        let extensions = names.iter().map(|name| {
            let topic = present.iter().find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == *name));
            let first_new = topic.map_or(0, |topic| topic.partitions.len());
            (*name, assignment.as_ref().map(|all| all.get(first_new..).unwrap_or_default()))
        });
        let extensions: Vec<_> = extensions.collect();
        add_partitions(client, &extensions, count, CHANGE_TIMEOUT_MS).await.map_err(Error::unless_moved)
    };
    Ok(client.operation("createPartitions", attempt).await?)
}

async fn delete(client: &mut Client, options: &Options) -> Result<(), End> {
    let names = existing(client, options).await?;
    Ok(topic_changes::delete(client, &names).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Options {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        Options::parse("", &OPTIONS, &words).unwrap()
    }

    #[test]
    fn configs_are_altered_only_in_the_old_way() {
        let line = "--alter --topic t --partitions 2 --config a=b,c --config d=e";
        let refused = check_options(&options(&format!("{line} --bootstrap-server h")), "alter").unwrap_err();
        assert!(refused.stderr.contains("the kafka-configs tool can be used"));
        let arguments = as_for_configs(&options(&format!("{line} --zookeeper z --delete-config f"))).unwrap();
        assert_eq!(arguments.join(" "), "--alter --topic=t --zookeeper=z --delete-config=f --add-config=a=[b,c],d=[e]");
    }

    #[test]
    fn a_topic_has_the_partitions_and_replicas_that_were_asked_for() {
        let plain = options("--config retention.ms=5 --config cleanup.policy=compact");
        let plain = new_topic("t", &plain).unwrap();
        assert_eq!((plain.partitions, plain.replication_factor, plain.configs.len()), (None, None, 2));
        assert_eq!(new_topic("t", &options("--replica-assignment 1:2,2:3")).unwrap().assignment[1], [2, 3]);
        for (line, message) in [
            ("--partitions 0", "The partitions must be greater than 0"),
            ("--replication-factor 0", "The replication factor must be between 1 and 32767 inclusive"),
            ("--replica-assignment 1:1", "Partition replica lists may not contain duplicate entries: 1"),
            ("--replica-assignment 1,1:2", "Partition 1 has different replication factor: [1, 2]"),
            ("--replica-assignment a", "For input string: \"a\""),
        ] {
            assert_eq!(new_topic("t", &options(line)).unwrap_err().stderr, message);
        }
    }

    #[test]
    fn a_config_has_one_equals_sign_and_may_be_empty() {
        let empty = options("--config cleanup.policy=");
        assert_eq!(new_topic("t", &empty).unwrap().configs, [("cleanup.policy", "")]);
        for pair in ["retention.ms", "retention.ms=1=", "retention.ms==1"] {
            assert!(new_topic("t", &options(&format!("--config {pair}"))).is_err(), "{pair}");
        }
    }

    #[test]
    fn options_that_do_not_fit_the_action_are_refused() {
        let first = |line: &str, action| {
            let refused = check_options(&options(line), action).unwrap_err().stderr;
            refused.lines().next().unwrap_or_default().to_owned()
        };
        let server = "--bootstrap-server a:1";
        assert_eq!(first("--list", "list"), "--bootstrap-server must be specified");
        assert_eq!(first(&format!("{server} --create"), "create"), "Missing required argument \"[topic]\"");
        assert_eq!(
            first(&format!("{server} --list --partitions 3"), "list"),
            "Option \"[partitions]\" can't be used with option \"[list]\""
        );
        assert!(check_options(&options(&format!("{server} --describe --if-exists --topic a")), "describe").is_ok());
    }

    #[test]
    fn assignments_and_configs_are_read_as_kafka_reads_them() {
        crate::accepted::check("replica-assignment", |list| {
            let partitions = assignment(&crate::accepted::options(&OPTIONS, "replica-assignment", list)).ok()?;
            Some(vec![format!("{:?}", partitions.unwrap_or_default())])
        });
        crate::accepted::check("topic-config", |pair| {
            let options = crate::accepted::options(&OPTIONS, "config", pair);
            let configs = new_topic("t", &options).ok()?.configs;
            Some(configs.iter().map(|(key, value)| format!("{key}={value}")).collect())
        });
    }
}
