//! `milena topics --list-deleted`, `--undelete` and `--purge`, which Kafka's tool does not have.

use std::{
    io::{self, Write as _},
    time::Duration,
};

use milena_client::{
    Client, Error,
    deleted_topics::{self, Listed, Plan, Waiting, Wanted},
};
use milena_utils::text::{counted, printable, short_list, size};

use crate::{
    options::Options,
    shell::{End, Shell},
    table::columns,
};

/// How long each step waits for the cluster.
const WAIT_MAX: Duration = Duration::from_mins(10);
const DRY_RUN: &str = "This was a dry run. Nothing was changed.";

pub(super) async fn list(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let name = options.value("topic")?;
    let mut topics = deleted_topics::list(client).await?;
    topics.retain(|topic| name.is_none_or(|name| name == topic.name));
    shell.say(table(&topics));
    Ok(())
}

pub(super) async fn undelete(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let topic = chosen(client, options).await?;
    let wanted = wanted(client, options, &topic).await?;
    let (name, id) = (&wanted.name, &topic.topic_id);
    let waiting = &mut Waiting { time_max: WAIT_MAX, on_wait: &mut say_why };
    // Without the id, a repeated `--replace` could mean the replaced topic.
    let unfinished = |error: Error| {
        let is_open = error.is_retriable || error.class.ends_with(".TimeoutException");
        if is_open {
            End::failed(format!("{error}\nTo continue, run the same command again, with --topic-id {id}."))
        } else {
            End::from(error)
        }
    };

    let plan = deleted_topics::plan(client, &wanted, waiting).await.map_err(unfinished)?;
    shell.say(format_args!("Undelete {} ({id}), deleted at {}, as {name}.", topic.name, time(topic.deleted_ms)));
    if let Some(replaced) = &wanted.replaces {
        shell.say(format_args!("Delete the present topic {name} ({replaced})."));
    }
    let mut shown = lines(options, name, &plan)?;
    shown.extend(deleted_topics::describe_acl_changes(client, &topic.name, name).await);
    shell.say(shown.join("\n"));
    shell.flush();
    check_accepted(&wanted, &plan)?;
    if options.has("dry-run") {
        shell.say(DRY_RUN);
        return Ok(());
    }

    // The broker plans again, and may find more.
    let begun = deleted_topics::begin(client, &wanted, waiting).await.map_err(unfinished)?;
    for line in lines(options, name, &begun)?.iter().filter(|line| !shown.contains(line)) {
        shell.say(line);
    }
    shell.flush();
    deleted_topics::finish(client, &begun, waiting).await.map_err(unfinished)?;
    shell.say(format_args!("Undeleted topic {name}."));
    Ok(())
}

pub(super) async fn purge(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let Listed { name, topic_id, .. } = chosen(client, options).await?;
    let waiting = &mut Waiting { time_max: WAIT_MAX, on_wait: &mut say_why };
    let (files, absent) = deleted_topics::plan_purge(client, &topic_id, waiting).await?;

    shell.say(format_args!("Purge {name} ({topic_id}): {}.", counted(files.len(), "log")));
    for file in &files {
        let kind = if file.is_quarantined { ", quarantined" } else { "" };
        shell.say(format_args!("  broker {}: {} ({}{kind})", file.broker_id, printable(&file.path), size(file.bytes)));
    }
    if !absent.is_empty() {
        let brokers = short_list(&absent, absent.len());
        shell.say(format_args!("These brokers are absent, and remove their files when they return: {brokers}."));
    }
    shell.say(
        "Files that end in .aside.log or .damaged stay, because they have no topic id. \"milena storage aside\" lists \
         them on each broker.",
    );
    if options.has("dry-run") {
        shell.say(DRY_RUN);
        return Ok(());
    }

    shell.flush();
    deleted_topics::purge(client, &topic_id, waiting).await?;
    shell.say(format_args!("Purged topic {name}."));
    Ok(())
}

/// The one deleted topic that `--topic` and `--topic-id` name.
async fn chosen(client: &mut Client, options: &Options) -> Result<Listed, End> {
    options.refuse_words()?;
    let (name, topic_id) = (options.required("topic")?, options.value("topic-id")?);
    let mut found = deleted_topics::candidates(deleted_topics::list(client).await?, name, topic_id);
    if found.len() > 1 {
        let message = format!("Several deleted topics have the name {name}. Choose one with --topic-id:");
        return Err(End::failed(format!("{message}\n{}", table(&found))));
    }
    found.pop().ok_or_else(|| {
        let with_id = topic_id.map(|id| format!(" and the id {id}")).unwrap_or_default();
        End::failed(format!(
            "No deleted topic has the name {name}{with_id}. --list-deleted shows those that you may see."
        ))
    })
}

async fn wanted(client: &mut Client, options: &Options, topic: &Listed) -> Result<Wanted, End> {
    if let Some(reason) = &topic.not_kept {
        return Err(End::failed(format!("Topic {} is not kept: {reason}.", topic.name)));
    }
    let name = options.value("as")?.unwrap_or(&topic.name);
    let replaces = deleted_topics::occupant(client, topic, name).await?;
    // After a replacement the name means the replaced topic, so the same command would undo its own work.
    if replaces.is_some() && name == topic.name && topic.has_restored_successor && !options.has("topic-id") {
        return Err(End::failed(format!(
            "Topic {name} is already undeleted or restored, so nothing was changed. To exchange it for the topic that \
             was deleted at {}, use --replace with --topic-id {}. To get both, use --as.",
            time(topic.deleted_ms),
            topic.topic_id
        )));
    }
    if replaces.is_some() && !options.has("replace") {
        return Err(End::failed(format!(
            "Topic {name} exists. Choose another name with --as, or delete that topic in the same step with --replace."
        )));
    }
    Ok(Wanted {
        topic_id: topic.topic_id.clone(),
        name: name.to_owned(),
        replaces,
        accepts_incomplete: options.has("accept-incomplete"),
        accepts_unkept: options.has("accept-not-kept"),
    })
}

/// The broker checks the same, but does not know the options. An undelete that has begun needs none of them.
fn check_accepted(wanted: &Wanted, plan: &Plan) -> Result<(), End> {
    if plan.new_topic_id.is_some() {
        return Ok(());
    }
    if !wanted.accepts_incomplete && plan.partitions.iter().any(|it| it.incomplete.is_some()) {
        return Err(End::failed(
            "Records may be missing, so nothing was changed. Start any absent broker, or add --accept-incomplete.",
        ));
    }
    if !wanted.accepts_unkept && plan.replaced_not_kept.is_some() {
        return Err(End::failed(
            "The present topic would be lost, so nothing was changed. Use --as, or add --accept-not-kept.",
        ));
    }
    Ok(())
}

/// The plan. An item may have several lines.
fn lines(options: &Options, name: &str, plan: &Plan) -> Result<Vec<String>, End> {
    let rows = plan.partitions.iter().map(|it| {
        let broker = it.broker_id.map_or_else(|| "none".to_owned(), |id| id.to_string());
        vec![it.partition.to_string(), broker, it.log_start_offset.to_string(), it.log_end_offset.to_string()]
    });
    let mut lines = vec![columns(&["PARTITION", "BROKER", "START-OFFSET", "END-OFFSET"].map(|it| (it, 0)), rows)];
    lines.extend(deleted_topics::describe(name, plan));
    if !plan.suspended.is_empty() {
        let command = resume_command(options, name, plan)?;
        lines.push(format!("When the old records are no longer needed, resume the retention:\n  {command}"));
    }
    Ok(lines)
}

fn resume_command(options: &Options, name: &str, plan: &Plan) -> Result<String, End> {
    let servers = if options.names_ensemble { "zookeeper" } else { "bootstrap-server" };
    let mut words = vec!["milena configs".to_owned()];
    for option in [servers, "command-config"] {
        words.extend(options.value(option)?.map(|value| format!("--{option} {}", quoted(value))));
    }
    words.push(format!("--alter --topic {}", quoted(name)));

    let (mut added, mut removed) = (Vec::new(), Vec::new());
    for (key, old) in &plan.suspended {
        match old {
            Some(value) => added.push(format!("{key}={value}")),
            None => removed.push(key.clone()),
        }
    }
    for (option, list) in [("add-config", added), ("delete-config", removed)] {
        words.extend((!list.is_empty()).then(|| format!("--{option} {}", quoted(&list.join(",")))));
    }
    Ok(words.join(" "))
}

/// A word for a shell.
fn quoted(word: &str) -> String {
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:,=".contains(&byte));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn table(topics: &[Listed]) -> String {
    let rows = topics.iter().map(|topic| {
        let expires = match (&topic.not_kept, &topic.undeleting_as, topic.expires_ms) {
            (Some(reason), ..) => format!("not kept: {reason}"),
            (_, Some(name), _) => format!("unfinished undelete as {name}"),
            (.., Some(expires_ms)) => time(expires_ms),
            (.., None) => "retention is paused".to_owned(),
        };
        let by = printable(topic.deleted_by.as_deref().unwrap_or("unknown"));
        vec![topic.name.clone(), topic.topic_id.clone(), time(topic.deleted_ms), by, size(topic.bytes), expires]
    });
    columns(&["TOPIC", "TOPIC-ID", "DELETED", "BY", "SIZE", "EXPIRES"].map(|header| (header, 0)), rows)
}

/// In UTC, to the second.
fn time(milliseconds: i64) -> String {
    jiff::Timestamp::from_second(milliseconds / 1000).map_or_else(|_| "never".to_owned(), |time| time.to_string())
}

fn say_why(reason: &str) {
    let _ = writeln!(io::stderr(), "Waiting: {reason}");
}
