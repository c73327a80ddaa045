//! `kafka-reassign-partitions.sh` (`org.apache.kafka.tools.reassign.ReassignPartitionsCommand`).
//!
//! No action waits for the copying. On a terminal `--verify` and `--list` also show how much of it is done.

mod dirs;
mod plan;
mod throttles;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    time::Duration,
};

use milena_client::{
    Client, Error, ResponseError, TopicPartition, brokers,
    reassignments::{self, Ongoing},
    throttles::transfers,
};
use rand::seq::SliceRandom;

use crate::{
    java,
    json_file::JsonFile,
    options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    progress,
    shell::{End, Shell},
};
use dirs::{Locations, start_moves};
use plan::{Plan, duplicates, joined, plural, replicas};

pub(super) const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    flag(&["generate"], "Propose a plan; it changes nothing."),
    flag(&["execute"], "Start the reassignments of a plan."),
    flag(&["verify"], "Show whether the reassignments of a plan have completed. If they have, remove the throttles."),
    flag(&["cancel"], "Cancel the reassignments of a plan."),
    flag(&["list"], "List the active reassignments."),
    value(
        &["reassignment-json-file"],
        "file",
        r#"The plan: {"partitions": [{"topic": "a", "partition": 0, "replicas": [1,2], "log_dirs": ["any","/b"]}]}; log_dirs is optional."#,
    ),
    value(&["topics-to-move-json-file"], "file", r#"generate: the topics, as {"topics": [{"topic": "a"}]}"#),
    value(&["broker-list"], "id,…", "generate: the brokers to assign the replicas to."),
    flag(&["disable-rack-aware"], "generate: ignore racks."),
    value(&["throttle"], "bytes/s", "execute: throttle replication between brokers."),
    value(
        &["replica-alter-log-dirs-throttle"],
        "bytes/s",
        "execute: throttle replication between the log dirs of a broker.",
    ),
    flag(&["additional"], "execute: run even if reassignments are active; also used to change a throttle."),
    flag(&["disallow-replication-factor-change"], "With --execute: reject a plan that changes the replication factor."),
    value(&["timeout"], "ms", "How long to wait until moves between log dirs can begin; 10000 by default."),
    flag(&["preserve-throttles"], "verify, cancel: do not remove the throttles."),
];

const PLAN_FILE: &str = "reassignment-json-file";

/// Each action with the options that it requires, and with those that it permits.
const ACTIONS: [(&str, &[&str], &[&str]); 5] = [
    ("generate", &["topics-to-move-json-file", "broker-list"], &["disable-rack-aware"]),
    (
        "execute",
        &[PLAN_FILE],
        &["additional", "throttle", "replica-alter-log-dirs-throttle", "timeout", "disallow-replication-factor-change"],
    ),
    ("verify", &[PLAN_FILE], &["preserve-throttles"]),
    ("cancel", &[PLAN_FILE], &["bootstrap-controller", "preserve-throttles", "timeout"]),
    ("list", &[], &["bootstrap-controller"]),
];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let options = Options::parse("This tool helps to move topic partitions between replicas.", OPTIONS, arguments)?;
    let action = action(&options)?;
    let client = &mut shell.client_of_either(&options)?;
    let done = match action {
        "generate" => generate(client, &options, shell).await,
        "execute" => execute(client, &options, shell).await,
        "verify" => verify(client, &options, shell).await,
        "cancel" => cancel(client, &options, shell).await,
        _ => list(client, shell).await,
    };
    // Kafka's tool prints these errors on standard output.
    done.map_err(|end| if end.stderr.is_empty() { end } else { End::failed_aloud(format!("Error: {}", end.stderr)) })
}

fn action(options: &Options) -> Result<&'static str, End> {
    let names = ACTIONS.map(|(name, ..)| name);
    let Some((action, required, permitted)) =
        ACTIONS.into_iter().find(|(name, ..)| options.only_one_of(&names) == Some(name))
    else {
        return Err(options.usage(format!("Command must include exactly one action: --{}", names.join(", --"))));
    };
    match (options.has("bootstrap-server"), options.has("bootstrap-controller")) {
        (true, true) => {
            return Err(options.usage("Please don't specify both --bootstrap-server and --bootstrap-controller"));
        }
        (false, false) => {
            return Err(options.usage("Please specify either --bootstrap-server or --bootstrap-controller"));
        }
        _ => required.iter().try_for_each(|option| options.required(option).map(drop))?,
    }
    let mut all = ACTIONS.iter().flat_map(|(_, required, permitted)| required.iter().chain(*permitted));
    match all.find(|option| options.has(option) && !required.contains(option) && !permitted.contains(option)) {
        Some(option) => Err(options.usage(format!("Option \"[{option}]\" can't be used with action \"[{action}]\""))),
        None => Ok(action),
    }
}

async fn generate(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let id = |word: &str| word.parse().map_err(|_| End::failed(format!("For input string: \"{word}\"")));
    let ids: Vec<i32> = java::split(options.required("broker-list")?, ',').map(id).collect::<Result<_, _>>()?;
    if let Some(twice) = duplicates(&ids, ", ") {
        return Err(End::failed(format!("Broker list contains duplicate entries: [{twice}]")));
    }
    let json = JsonFile::read(options.required("topics-to-move-json-file")?)?;
    let current = current_plan(client, &plan::topics_to_move(&json)?).await?;
    let (nodes, uses_racks) =
        (brokers::alive(client).await.map_err(End::of_class)?, !options.has("disable-rack-aware"));
    let with_rack = |id: &i32| Some((*id, nodes.get(id)?.rack.as_deref().filter(|_| uses_racks)));
    let mut brokers: Vec<_> = ids.iter().filter_map(with_rack).collect();
    if brokers.windows(2).any(|pair| pair[0].1.is_some() != pair[1].1.is_some()) {
        return Err(End::failed(
            "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica assignment \
             without rack information.",
        ));
    }
    brokers.shuffle(&mut rand::rng());
    let proposed = Plan { assignment: plan::propose(&current.assignment, &brokers)?, ..Plan::default() };
    shell.say(format_args!("Current partition replica assignment\n{current}\n"));
    shell.say(format_args!("Proposed partition reassignment configuration\n{proposed}"));
    Ok(())
}

async fn execute(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let (plan, timeout) = (read_plan(options)?, move_timeout(options)?);
    plan.check()?;
    let rate =
        |name| options.parsed::<i64>(name).map(|rate| rate.filter(|rate| *rate >= 0).map(|rate| rate.to_string()));
    let (transfer_rate, move_rate) = (rate("throttle")?, rate("replica-alter-log-dirs-throttle")?);
    let ongoing = reassignments::ongoing(client).await.map_err(End::of_class)?;
    if !ongoing.is_empty() && !options.has("additional") {
        return Err(End::failed_aloud(
            "Cannot execute because there is an existing partition assignment.  Use --additional to override this and create \
             a new partition assignment in addition to the existing one. The --additional flag can also be used to change \
             the throttle by resubmitting the current reassignment.",
        ));
    }
    let current = rollback_plan(client, &plan).await?;
    shell.say(format_args!("Current partition replica assignment\n\n{current}\n"));
    shell.say("Save this to use as the --reassignment-json-file option during rollback");
    shell.flush();
    if transfer_rate.is_some() || move_rate.is_some() {
        shell.say("Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed.");
    }
    if let Some(rate) = transfer_rate {
        let transfers = transfers(&ongoing, &current.assignment, &plan.assignment);
        throttles::limit_transfers(client, &transfers, &rate).await.map_err(End::of_class)?;
        shell.say(format_args!("The inter-broker throttle limit was set to {rate} B/s"));
    }
    if let Some(rate) = move_rate {
        throttles::limit_moves(client, &plan, &rate).await.map_err(End::of_class)?;
        shell.say(format_args!("The replica-alter-dir throttle limit was set to {rate} B/s"));
    }
    let request = reassignments::changes(plan.assignment.iter().map(|(partition, brokers)| (partition, Some(brokers))))
        .with_allow_replication_factor_change(!options.has("disallow-replication-factor-change"));
    let errors = reassignments::alter(client, request).await.map_err(End::of_class)?;
    if !errors.is_empty() {
        return Err(End::failed_aloud(format!("Error reassigning partition(s):\n{}", lines(&errors))));
    }
    let (s, partitions) = (plural(plan.assignment.len()), joined(plan.assignment.keys(), ","));
    shell.say(format_args!("Successfully started partition reassignment{s} for {partitions}"));
    start_moves(client, plan.dirs, timeout, shell).await
}

async fn verify(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let plan = read_plan(options)?;
    let (ongoing, current) = (
        reassignments::ongoing(client).await.map_err(End::of_class)?,
        reassignments::assignment(client, &plan.topics()).await.map_err(End::of_class)?,
    );
    shell.say("Status of partition reassignment:");
    for (partition, wanted) in &plan.assignment {
        let (is, wanted) = (joined(current.get(partition).into_iter().flatten(), ","), joined(wanted, ","));
        shell.say(if ongoing.contains_key(partition) {
            format!("Reassignment of partition {partition} is still in progress.")
        } else if is == wanted {
            format!("Reassignment of partition {partition} is completed.")
        } else {
            format!("There is no active reassignment of partition {partition}, but replica set is {is} rather than {wanted}.")
        });
    }
    let locations = Locations::on(client, plan.dirs.keys().map(|replica| replica.broker)).await?;
    shell.say(joined(plan.dirs.iter().map(|(replica, dir)| locations.status(replica, dir)), "\n"));
    show_progress(client, &ongoing, shell).await;
    let is_done = ongoing.is_empty() && plan.dirs.keys().all(|replica| locations.is_at_rest(replica));
    if is_done && !options.has("preserve-throttles") {
        throttles::clear(client, &plan, shell).await.map_err(End::of_class)
    } else {
        Ok(())
    }
}

async fn cancel(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let plan = read_plan(options)?;
    let mut ongoing = reassignments::ongoing(client).await.map_err(End::of_class)?;
    ongoing.retain(|partition, _| plan.assignment.contains_key(partition));
    if ongoing.is_empty() {
        shell.say("None of the specified partition reassignments are active.");
    } else {
        let errors =
            reassignments::alter(client, reassignments::changes(ongoing.keys().map(|partition| (partition, None))))
                .await
                .map_err(End::of_class)?;
        if !errors.is_empty() {
            let (s, errors) = (plural(errors.len()), lines(&errors));
            return Err(End::failed_aloud(format!("Error cancelling partition reassignment{s} for:\n{errors}")));
        }
        let (s, partitions) = (plural(ongoing.len()), joined(ongoing.keys(), ","));
        shell.say(format_args!("Successfully cancelled partition reassignment{s} for: {partitions}"));
    }
    // A move to the current log dir cancels the move in progress.
    let Locations { current, future, .. } =
        Locations::on(client, plan.dirs.keys().map(|replica| replica.broker)).await?;
    let back: BTreeMap<_, _> =
        current.into_iter().filter(|(it, _)| plan.dirs.contains_key(it) && future.contains_key(it)).collect();
    if back.is_empty() {
        // Kafka's tool prints no line break here.
        let _ = write!(shell.output(), "None of the specified partition moves are active.");
    }
    start_moves(client, back, move_timeout(options)?, shell).await?;
    if options.has("preserve-throttles") {
        Ok(())
    } else {
        throttles::clear(client, &plan, shell).await.map_err(End::of_class)
    }
}

async fn list(client: &mut Client, shell: &mut Shell) -> Result<(), End> {
    let ongoing = reassignments::ongoing(client).await.map_err(End::of_class)?;
    shell.say(if ongoing.is_empty() {
        "No partition reassignments found."
    } else {
        "Current partition reassignments:"
    });
    for (partition, it) in &ongoing {
        let parts = [("replicas", &it.replicas), ("adding", &it.adding), ("removing", &it.removing)].into_iter();
        let parts =
            parts.filter(|(_, ids)| !ids.is_empty()).map(|(label, ids)| format!("{label}: {}.", joined(ids, ",")));
        shell.say(format_args!("{partition}: {}", joined(parts, " ")));
    }
    show_progress(client, &ongoing, shell).await;
    Ok(())
}

/// Compares the sizes of the new replicas with the largest replica of their partitions.
async fn show_progress(client: &mut Client, ongoing: &Ongoing, shell: &mut Shell) {
    if ongoing.is_empty() || !progress::is_watched() {
        return;
    }
    shell.flush();
    let Ok(locations) = Locations::on(client, ongoing.values().flat_map(|it| it.replicas.clone())).await else {
        return;
    };
    let (mut done, mut total) = (0, 0);
    for (partition, it) in ongoing {
        let sizes = |brokers| replicas(partition, brokers).filter_map(|replica| locations.bytes.get(&replica).copied());
        done += sizes(&it.adding).sum::<u64>();
        total += sizes(&it.replicas).max().unwrap_or_default() * it.adding.len() as u64;
    }
    shell.complain(progress::bar(done, total, "bytes copied"));
}

fn lines(errors: &[(TopicPartition, Error)]) -> String {
    joined(errors.iter().map(|(partition, error)| format!("{partition}: {error}")), "\n")
}

fn read_plan(options: &Options) -> Result<Plan, End> {
    Plan::read(&JsonFile::read(options.required(PLAN_FILE)?)?)
}

fn move_timeout(options: &Options) -> Result<Duration, End> {
    Ok(Duration::from_millis(options.parsed("timeout")?.unwrap_or(10_000)))
}

/// The current assignment of a plan's partitions. All its brokers and partitions must exist.
async fn rollback_plan(client: &mut Client, plan: &Plan) -> Result<Plan, End> {
    let nodes = brokers::alive(client).await.map_err(End::of_class)?;
    if let Some(id) = plan.brokers().iter().find(|id| !nodes.contains_key(id)) {
        return Err(End::failed(format!("Unknown broker id {id}")));
    }
    let mut current = current_plan(client, &plan.topics()).await?;
    current.assignment.retain(|partition, _| plan.assignment.contains_key(partition));
    let missing = joined(plan.assignment.keys().filter(|partition| !current.assignment.contains_key(partition)), ", ");
    if missing.is_empty() { Ok(current) } else { Err(unknown(&format!("Unable to find partition: {missing}"))) }
}

/// The current assignment of these topics. The topics must exist.
async fn current_plan(client: &mut Client, topics: &BTreeSet<&str>) -> Result<Plan, End> {
    let plan =
        Plan { assignment: reassignments::assignment(client, topics).await.map_err(End::of_class)?, ..Plan::default() };
    if let Some(topic) = topics.difference(&plan.topics()).next() {
        return Err(unknown(&format!("Topic {topic} not found.")));
    }
    Ok(Plan { dirs: Locations::on(client, plan.brokers()).await?.current, ..plan })
}

fn unknown(message: &str) -> End {
    End::of_class(Error::new(ResponseError::UnknownTopicOrPartition, Some(message)))
}
