//! The list of deleted topics, and the form that undeletes one.

use std::time::Duration;

use maud::{Markup, html};
use milena_client::{
    Client, Error,
    deleted_topics::{self, Listed, Plan, Removal, Waiting, Wanted},
};

use super::{Outcome, still};
use crate::{
    form::Form,
    pool::CHANGE_TIME,
    view::{
        self, badge,
        frame::heading,
        text::{Lines, Text, bytes, count, time},
    },
    visit::{Visit, link, missing},
};

/// How long the preview waits for the brokers to verify the logs. They go on in the background.
const PLAN_TIME: Duration = Duration::from_secs(3);

pub(super) async fn list(visit: &Visit<'_>) -> Outcome {
    let mut topics = visit.pool().read(deleted_topics::list).await?;
    topics.retain(|topic| view::is_wanted(visit, &[&topic.name]));
    let (topics, pager) = view::paged(visit, &topics);
    let rows = html! {
        @for topic in topics { tr {
            td.wrap { (Text(&topic.name)) br; span.faint { (Text(&topic.topic_id)) } }
            td { (time(topic.deleted_ms)) }
            td.wrap { (Text(topic.deleted_by.as_deref().unwrap_or("unknown"))) }
            td.number { (bytes(topic.bytes as f64)) }
            td.wrap { (expiry(topic)) }
            td.number { @if topic.not_kept.is_none() {
                @let form = link("undelete-topic", &[("name", &topic.name), ("topic-id", &topic.topic_id)]);
                (view::action(visit, "small", "Undelete", &form))
            } }
        } }
    };
    let columns = ["Topic", "Deleted", "By", ">Size", "Expires", ""];
    let none = view::empty("No deleted topics", "You see the topics that your ACLs allow.");
    let content = html! {
        (heading(Some(("./topics", "Topics")), "Deleted topics", Markup::default()))
        (view::filter(visit, "Filter deleted topics", Markup::default()))
        (view::card("", html! { (view::table(&columns, rows, none)) (pager) }))
    };
    Ok(still(visit, "Deleted topics", content))
}

fn expiry(topic: &Listed) -> Markup {
    html! {
        @if let Some(reason) = &topic.not_kept { "not kept: " (Text(reason)) }
        @else if let Some(name) = &topic.undeleting_as { (badge("warn", "unfinished undelete")) " as " (Text(name)) }
        @else if let Some(expires_ms) = topic.expires_ms { (time(expires_ms)) }
        @else { "retention is paused" }
    }
}

pub(super) async fn undelete(visit: &Visit<'_>) -> Outcome {
    let (pool, old) = (visit.pool(), visit.text("name"));
    let all = pool.read(deleted_topics::list).await?;
    let namesakes = all.iter().filter(|topic| topic.name == old && topic.not_kept.is_none()).count();
    let found = deleted_topics::candidates(all, old, visit.fields.get("topic-id"));
    let topic = match found.as_slice() {
        [topic] if topic.not_kept.is_none() => topic,
        _ => return Err(missing("The link does not specify one kept topic.")),
    };

    let mut form = Form::new(visit, format!("Undelete {old}"), "./deleted-topics");
    let name = form.required("as", "Name", topic.undeleting_as.as_deref().unwrap_or(old));
    let choices =
        [("stop", "Stop"), ("replace", "Replace it, and keep it"), ("lose", "Replace it, even if it is lost")];
    let existing = form.choice("existing", "If a topic has this name", choices);
    let incomplete = form.choice("incomplete", "If records may be missing", [("stop", "Stop"), ("accept", "Go on")]);
    let replaces = pool.read(async |client| deleted_topics::occupant(client, topic, &name).await).await?;
    let is_blocked = replaces.is_some() && existing == "stop";
    form.require("as", !is_blocked, "A topic has this name. Choose another name, or replace that topic.");
    let wanted = Wanted {
        topic_id: topic.topic_id.clone(),
        name: name.clone(),
        replaces,
        accepts_incomplete: incomplete == "accept",
        accepts_unkept: existing == "lose",
    };
    form.depends_on((&wanted.topic_id, &wanted.replaces));
    form.confirm(&name);
    let mut notes = Vec::new();
    if is_blocked {
        form.effect(html! { p.notice.warn { "A topic with the name " (Text(&name)) " exists." } });
    } else {
        match Box::pin(planned(visit, old, &wanted)).await {
            Ok((plan, lines)) => {
                form.effect(effect(&wanted, &plan, &lines));
                notes = lines;
            }
            Err(error) => form.refuse("", &error),
        }
    }
    form.depends_on(notes);

    let options: [(bool, &[&str]); 5] = [
        (namesakes > 1, &["--topic-id", &topic.topic_id]),
        (name != old, &["--as", &name]),
        (existing != "stop", &["--replace"]),
        (wanted.accepts_unkept, &["--accept-not-kept"]),
        (wanted.accepts_incomplete, &["--accept-incomplete"]),
    ];
    let mut arguments = vec!["--undelete", "--topic", old];
    arguments.extend(options.iter().filter(|(is_given, _)| *is_given).flat_map(|(_, words)| words.iter().copied()));
    form.command("topics", &arguments);

    if form.is_ready() {
        let undelete = async |client: &mut Client| {
            let waiting = &mut Waiting { time_max: CHANGE_TIME / 2, on_wait: &mut |_| () };
            let begun = deleted_topics::begin(client, &wanted, waiting).await?;
            deleted_topics::finish(client, &begun, waiting).await
        };
        match visit.change(&format!("undelete topic {old} as {name}"), undelete).await {
            Ok(()) => return Ok(form.done("./topics")),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Undelete"))
}

/// The plan, and the sentences that the user must see.
async fn planned(visit: &Visit<'_>, old: &str, wanted: &Wanted) -> Result<(Plan, Vec<String>), Error> {
    let read = async |client: &mut Client| {
        let waiting = &mut Waiting { time_max: PLAN_TIME, on_wait: &mut |_| () };
        let plan = deleted_topics::plan(client, wanted, waiting).await?;
        let mut notes = deleted_topics::describe(&wanted.name, &plan);
        notes.extend(deleted_topics::describe_acl_changes(client, old, &wanted.name).await);
        Ok((plan, notes))
    };
    visit.pool().read(read).await
}

fn effect(wanted: &Wanted, plan: &Plan, notes: &[String]) -> Markup {
    let (shown, more) = view::first(&plan.partitions);
    let rows = html! {
        @for it in shown { tr {
            td { (it.partition) } td.number { (count(it.log_start_offset)) } td.number { (count(it.log_end_offset)) }
        } }
    };
    html! {
        @if wanted.replaces.is_some() { p.notice.bad { "This deletes the present topic " (Text(&wanted.name)) "." } }
        @for note in notes { p.notice.warn { (Lines(note)) } }
        (view::table(&["Partition", ">First offset", ">End offset"], rows, Markup::default())) (more)
    }
}

/// Renders a sentence with the bytes that a change of a topic would remove now, if the brokers report any.
pub(super) async fn removed_bytes(visit: &Visit<'_>, topic: &str, removal: Removal) -> Markup {
    let read = async |client: &mut Client| Ok(deleted_topics::removable_bytes(client, topic, removal.clone()).await);
    let removed = visit.pool().read(read).await.unwrap_or(0);
    html! { @if removed > 0 { " That is at least " (bytes(removed as f64)) " now." } }
}
