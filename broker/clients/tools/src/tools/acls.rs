//! `kafka-acls.sh` (`org.apache.kafka.tools.AclCommand`).

mod bindings;
mod requests;

use std::collections::BTreeSet;

use milena_client::{Client, Error};
use milena_metadata::acl::PatternType;

use self::bindings::{Bindings, Entry, Pattern};
use crate::{
    options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, optional, value},
    shell::{End, Shell},
};

pub(super) const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    flag(&["add"], "Add ACLs."),
    flag(&["remove"], "Remove ACLs. If no principal is given, remove all ACLs of the resource."),
    flag(&["list"], "List the ACLs of the given resources, or all ACLs if no resource is given."),
    flag(&["force"], "Remove without asking for confirmation."),
    value(&["topic"], "topic", "A topic as the resource; '*' means all."),
    value(&["group"], "group", "A group as the resource; '*' means all."),
    value(&["transactional-id"], "id", "A transactional id as the resource; '*' means all."),
    value(&["delegation-token"], "id", "A delegation token as the resource; '*' means all."),
    value(&["user-principal"], "User:name", "A user as the resource, for CreateTokens and DescribeTokens."),
    flag(&["cluster"], "The cluster as the resource."),
    value(
        &["resource-pattern-type"],
        "literal|prefixed|any|match",
        "The pattern type of the resource name; literal by default. For --list and --remove, 'any' means literal and \
         prefixed, and 'match' means every ACL that affects the resource.",
    ),
    value(
        &["operation"],
        "operation",
        "All (the default), Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, \
         IdempotentWrite, CreateTokens, DescribeTokens or TwoPhaseCommit.",
    ),
    value(&["allow-principal"], "User:name", "Allow this principal; 'User:*' means all."),
    value(&["deny-principal"], "User:name", "Deny this principal, even if another ACL allows it."),
    value(&["allow-host"], "address", "The IP address or network for --allow-principal; all by default."),
    value(&["deny-host"], "address", "The IP address or network for --deny-principal; all by default."),
    optional(&["principal"], "User:name", "List only the ACLs of this principal."),
    flag(
        &["producer"],
        "The ACLs of a producer: Write, Describe and Create on the topics; Write and Describe on the transactional \
         ids.",
    ),
    flag(&["idempotent"], "With --producer: also IdempotentWrite on the cluster."),
    flag(&["consumer"], "The ACLs of a consumer: Read and Describe on the topics; Read on the groups."),
];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    // Before Kafka 4, `--authorizer-properties zookeeper.connect=HOST` named the cluster.
    let arguments = arguments.iter().filter(|word| *word != "--authorizer-properties").map(|word| {
        let ensemble = word.trim_start_matches("--authorizer-properties=").strip_prefix("zookeeper.connect=");
        ensemble.map_or_else(|| word.clone(), |ensemble| format!("--zookeeper={ensemble}"))
    });
    let options = Options::parse("This tool helps to manage acls on kafka.", OPTIONS, &arguments.collect::<Vec<_>>())?;
    let action = check_options(&options)?;
    let mut client = shell.client_of_either(&options)?;
    let outcome = match action {
        "add" => add(shell, &mut client, to_add(&options)?).await,
        "remove" => remove(shell, &mut client, &options, bindings::of(&options)?).await,
        _ => {
            let principals = bindings::principals(&options, "principal")?;
            list(shell, &mut client, &bindings::patterns(&options)?, &principals).await
        }
    };
    outcome.map_err(|error| bindings::failed(&error.with_class()))
}

/// Returns the action.
fn check_options(options: &Options) -> Result<&'static str, End> {
    let has = |name| options.has(name);
    let refuse = |is_wrong: bool, message: &str| if is_wrong { Err(options.usage(message)) } else { Ok(()) };
    let (brokers, controllers) = (has("bootstrap-server"), has("bootstrap-controller"));
    refuse(brokers && controllers, "Only one of --bootstrap-server or --bootstrap-controller must be specified")?;
    refuse(!brokers && !controllers, "One of --bootstrap-server or --bootstrap-controller must be specified")?;
    let action = options
        .only_one_of(&["add", "remove", "list"])
        .ok_or_else(|| options.usage("Command must include exactly one action: --list, --add, --remove. "))?;
    options
        .excludes("list", &["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"])?;
    for role in ["producer", "consumer"] {
        options.excludes(role, &["operation", "deny-principal", "deny-host"])?;
    }
    refuse(has("principal") && !has("list"), "The --principal option is only available if --list is set")?;
    refuse(has("producer") && !has("topic"), "With --producer you must specify a --topic")?;
    refuse(has("idempotent") && !has("producer"), "The --idempotent option is only available if --producer is set")?;
    let has_others = !has("producer") && (has("cluster") || has("transactional-id"));
    refuse(
        has("consumer") && (!has("topic") || !has("group") || has_others),
        "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option should \
         be specified.",
    )?;
    Ok(action)
}

fn to_add(options: &Options) -> Result<Bindings, End> {
    if let filter @ (PatternType::Any | PatternType::Match) = bindings::pattern_type(options)? {
        let message = format!("A '--resource-pattern-type' value of '{filter}' is not valid when adding acls.");
        return Err(options.usage(message));
    }
    let bindings = bindings::of(options)?;
    if bindings.values().any(BTreeSet::is_empty) {
        let message = "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.";
        return Err(options.usage(message));
    }
    Ok(bindings)
}

async fn add(shell: &mut Shell, client: &mut Client, bindings: Bindings) -> Result<(), Error> {
    for (pattern, entries) in bindings {
        let existing = requests::describe(client, &pattern).await?.remove(&pattern).unwrap_or_default();
        for entry in entries.intersection(&existing) {
            shell.say(format!("Acl (pattern={pattern}, entry={entry}) already exists."));
        }
        let new = &entries - &existing;
        if !new.is_empty() {
            shell.say(format!("Adding ACLs for resource `{pattern}`: \n {}", lines(&new)));
            requests::create(client, &pattern, &new).await?;
        }
    }
    Ok(())
}

async fn remove(shell: &mut Shell, client: &mut Client, options: &Options, bindings: Bindings) -> Result<(), Error> {
    for (pattern, entries) in bindings {
        let what = if entries.is_empty() {
            "delete all ACLs for".to_owned()
        } else {
            format!("remove ACLs: \n {} from", lines(&entries))
        };
        let question = format!("Are you sure you want to {what} resource filter `{pattern}`? (y/n)");
        if options.has("force") || confirm(shell, &question)? {
            requests::delete(client, &pattern, &entries).await?;
        }
    }
    Ok(())
}

/// Fails if standard input ends, so that a script does not assume that the ACLs were removed.
fn confirm(shell: &mut Shell, question: &str) -> Result<bool, Error> {
    shell.say(question);
    shell.flush();
    match std::io::stdin().lines().next() {
        Some(Ok(input)) => Ok(input.eq_ignore_ascii_case("y")),
        _ => Err(Error::local(
            "InterruptException",
            "No confirmation on standard input; use --force to remove without confirmation.",
        )),
    }
}

async fn list(shell: &mut Shell, client: &mut Client, patterns: &[Pattern], principals: &[&str]) -> Result<(), Error> {
    let mut found = Bindings::new();
    let all = [Pattern::ANY];
    for pattern in if patterns.is_empty() { &all } else { patterns } {
        found.extend(requests::describe(client, pattern).await?);
    }
    if principals.is_empty() {
        show(shell, &found, |_| true);
    }
    for principal in principals {
        shell.say(format!("ACLs for principal `{principal}`"));
        show(shell, &found, |entry| entry.principal == *principal);
    }
    Ok(())
}

fn show(shell: &mut Shell, bindings: &Bindings, is_wanted: impl Fn(&&Entry) -> bool) {
    for (pattern, entries) in bindings {
        let entries = lines(entries.iter().filter(&is_wanted));
        if !entries.is_empty() {
            shell.say(format!("Current ACLs for resource `{pattern}`:\n{entries}"));
        }
    }
}

fn lines<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    entries.into_iter().map(|entry| format!("\t{entry}\n")).collect::<Vec<_>>().concat()
}
