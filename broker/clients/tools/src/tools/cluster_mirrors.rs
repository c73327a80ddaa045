//! `kafka-cluster-mirrors.sh`, with the names of KIP-1279. No Kafka release has the tool yet, so its output is Milena's
//! own.

mod describe;
mod recover;
mod session;
mod stop;
mod verify;

use std::collections::{BTreeMap, BTreeSet};

use milena_client::{
    Error,
    mirrors::{Change, Request, State},
};
use milena_mirror::secrets::{FILE_KEYS, embed};
use milena_utils::text::{counted, printable};

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
};
pub(super) use session::section;
use session::{Patterns, Session, refusal};

pub(super) const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["mirror"], "name", "The name of the mirror. Without it, --list and --describe show all mirrors."),
    flag(&["create"], "Create a mirror from --mirror-config. The mirror copies nothing until you run --start."),
    flag(&["alter"], "Replace all configs of a mirror with those of --mirror-config."),
    flag(&["start"], "Mirror the topics that match --topics, including topics that are created later."),
    flag(&["list"], "List the mirrors."),
    flag(&["describe"], "Show states, end offsets, lag and errors."),
    flag(
        &["pause"],
        "Pause mirroring. Records that the source cluster deletes during the pause are kept in this cluster.",
    ),
    flag(
        &["resume"],
        "Resume mirroring after a pause, a failure or an interrupted --stop. Records that the source cluster has \
         deleted are then deleted in this cluster too.",
    ),
    flag(
        &["stop"],
        "Cut over: wait until all records are copied from the source, then make the topics writable in this cluster.",
    ),
    flag(
        &["recover"],
        "Quarantine mirrored topics that have failed or have diverged from the source, and copy them again.",
    ),
    flag(&["verify"], "Compare the mirrored topics with the source cluster. The exit code is 1 unless they are equal."),
    flag(&["delete"], "Delete a mirror whose topics are all stopped. The topics are kept."),
    value(
        &["mirror-config"],
        "file",
        "Properties file with the source's bootstrap.servers, client security configs, and mirror.* configs.",
    ),
    value(
        &["topics"],
        "regex",
        "The topics. --start and --recover require this option; other actions default to all topics. May be repeated.",
    ),
    value(&["exclude"], "regex", "start: topics to exclude. May be repeated."),
    flag(
        &["force"],
        "With --stop: do not wait for the source cluster, and abort open transactions. With --recover: discard a \
         diverged topic's records in remote storage.",
    ),
    flag(&["json"], "describe: print everything as JSON."),
    flag(&["yes"], "recover: do not ask for confirmation."),
];

/// The options that only some actions take.
const DETAILS: [&str; 6] = ["mirror-config", "topics", "exclude", "force", "json", "yes"];

/// Each action, with its required and its optional options from `DETAILS`.
const ACTIONS: [(&str, &[&str], &[&str]); 11] = [
    ("create", &["mirror-config"], &[]),
    ("alter", &["mirror-config"], &[]),
    ("start", &["topics"], &["exclude"]),
    ("list", &[], &[]),
    ("describe", &[], &["topics", "json"]),
    ("pause", &[], &["topics"]),
    ("resume", &[], &["topics"]),
    ("stop", &[], &["topics", "force"]),
    ("recover", &["topics"], &["yes", "force"]),
    ("verify", &[], &["topics", "mirror-config"]),
    ("delete", &[], &[]),
];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let options = Options::parse(
        "This tool mirrors the topics of another cluster with identical offsets, and performs the cutover.",
        OPTIONS,
        arguments,
    )?;
    let action = action(&options)?;
    let name = if ["list", "describe"].contains(&action) {
        options.value("mirror")?
    } else {
        Some(options.required("mirror")?)
    };
    let config = match options.value("mirror-config")? {
        Some(file) if action == "verify" => {
            let mut config = shell.properties(file)?;
            shell.resolve(&mut config)?;
            Some(config)
        }
        // The brokers resolve references, so that the metadata holds no secret that a provider has.
        Some(file) => Some(with_files(shell.properties(file)?)?),
        None => None,
    };
    let topics = Patterns::new(if options.has("topics") { options.values("topics") } else { vec![".*"] })?;
    let exclude = Patterns::new(options.values("exclude"))?;

    let session = &mut Session { client: shell.client(&options)?, shell, name: name.map(str::to_owned), topics };
    let done = match action {
        "create" | "alter" => configure(session, action, config.unwrap_or_default()).await,
        "start" => Box::pin(start(session, &exclude)).await,
        "list" | "describe" => Box::pin(describe::run(session, &options)).await,
        "pause" => change(session, Change::Pause, "Paused").await,
        "resume" => change(session, Change::Resume, "Resumed").await,
        "stop" if options.has("force") => Box::pin(stop::force(session)).await,
        "stop" => Box::pin(stop::run(session)).await,
        "recover" => Box::pin(recover::run(session, &options)).await,
        "verify" => Box::pin(verify::run(session, config)).await,
        _ => delete(session).await,
    };
    let Err(error) = done else { return Ok(()) };
    let error = session.client.explain_if_joined("milena cluster-mirrors", error).await;
    Err(End::failed(printable(&error.message)))
}

fn action(options: &Options) -> Result<&'static str, End> {
    let names = ACTIONS.map(|(name, ..)| name);
    let given = options.only_one_of(&names);
    let Some((action, needed, allowed)) = ACTIONS.into_iter().find(|(name, ..)| Some(*name) == given) else {
        return Err(options.usage(format!("Command must include exactly one action: --{}", names.join(", --"))));
    };
    // A pattern that the shell has expanded must not select only its first topic.
    if let Some(word) = options.words().next() {
        return Err(End::failed(format!("'{word}' does not belong to any option. Put a pattern in quotes.")));
    }
    for detail in DETAILS {
        if needed.contains(&detail) && !options.has(detail) {
            return Err(options.usage(format!("Missing required argument \"[{detail}]\"")));
        }
        if !needed.contains(&detail) && !allowed.contains(&detail) {
            options.excludes(action, &[detail])?;
        }
    }
    Ok(action)
}

/// Replaces the paths of keystores with their contents, so that no broker needs the files.
fn with_files(mut config: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, End> {
    for key in FILE_KEYS {
        let path = config.get(key).map_or("", |path| path.trim());
        if path.is_empty() || path.contains("${") {
            continue;
        }
        let bytes = std::fs::read(path).map_err(|error| End::failed(format!("{key}: {path}: {error}")))?;
        embed(&mut config, key, &bytes);
    }
    Ok(config)
}

async fn configure(session: &mut Session<'_>, action: &str, config: BTreeMap<String, String>) -> Result<(), Error> {
    let mirror = session.name().to_owned();
    let (line, request) = match action {
        "create" => (format!("Created mirror {mirror}."), Request::CreateClusterMirror { mirror, config }),
        _ => (format!("Altered mirror {mirror}."), Request::AlterClusterMirror { mirror, config }),
    };
    session.call(&request).await?;
    session.say([line]);
    Ok(())
}

async fn delete(session: &mut Session<'_>) -> Result<(), Error> {
    let mirror = session.name().to_owned();
    let line = format!("Deleted mirror {mirror}. Its topics are kept.");
    session.call(&Request::DeleteClusterMirror { mirror }).await?;
    session.say([line]);
    Ok(())
}

async fn change(session: &mut Session<'_>, change: Change, verb: &str) -> Result<(), Error> {
    let topics = session.change(change).await?;
    if topics.is_empty() {
        return Err(refusal(
            "Nothing was changed: the matching topics are not being mirrored (state STOPPED or FAILED).",
        ));
    }
    session.say(section(&format!("{verb} {}:", counted(topics.len(), "topic")), topics));
    Ok(())
}

async fn start(session: &mut Session<'_>, exclude: &Patterns) -> Result<(), Error> {
    let before: BTreeMap<String, State> =
        session.mirror().await?.topics.into_iter().map(|topic| (topic.name, topic.state)).collect();
    let (mirror, include) = (session.name().to_owned(), session.topics.texts.clone());
    session.call(&Request::StartMirrorTopics { mirror, include, exclude: exclude.texts.clone() }).await?;
    let failure = session.refresh().await?;
    let mirror = session.mirror().await?;

    let mirrored: BTreeSet<&str> = mirror.topics.iter().map(|topic| &*topic.name).collect();
    // In a failback, a stopped topic is mirrored again.
    let is_new = |name: &str, now: State| before.get(name).is_none_or(|then| *then == State::Stopped && now != *then);
    let began: Vec<String> =
        mirror.topics.iter().filter(|topic| is_new(&topic.name, topic.state)).map(|topic| topic.name.clone()).collect();
    if began.is_empty() {
        session
            .say(["No new topic is being mirrored. Matching topics are mirrored when they appear at the source."
                .to_owned()]);
    }
    session.say(section(&format!("Started to mirror {}:", counted(began.len(), "topic")), began));
    session.say(describe::problems(&mirror));
    session.say(failure.clone());

    let failing = mirror.errors.iter().filter_map(|error| error.topic.as_deref());
    let failed = mirror.topics.iter().filter(|topic| topic.state == State::Failed).map(|topic| &*topic.name);
    let refused = failing.filter(|name| !mirrored.contains(name)).chain(failed);
    let refused = refused.chain(mirror.diverged.iter().map(|diverged| &*diverged.topic));
    let refused: BTreeSet<&str> = refused.filter(|name| !exclude.matches(name)).collect();
    if !refused.is_empty() {
        return Err(refusal(format!(
            "Could not start to mirror {}. See the errors above.",
            counted(refused.len(), "topic")
        )));
    }
    if failure.is_some() && mirrored.is_empty() {
        return Err(refusal(
            "Could not start to mirror any topic. The --topics patterns are stored, and the brokers keep retrying.",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str) -> Result<&'static str, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        action(&Options::parse("", OPTIONS, &words).unwrap()).map_err(|end| end.stderr)
    }

    #[test]
    fn an_action_takes_only_its_own_options() {
        assert_eq!(check("--stop --force --topics a --topics b"), Ok("stop"));
        for (line, message) in [
            ("--stop --pause", "exactly one action"),
            ("--recover --yes", "Missing required argument \"[topics]\""),
            ("--stop --exclude a", "can't be used with option \"[exclude]\""),
            ("--delete --topics a", "can't be used with option \"[topics]\""),
            ("--stop --topics a b", "'b' does not belong to any option"),
        ] {
            assert!(check(line).unwrap_err().contains(message), "{line}");
        }
    }
}
