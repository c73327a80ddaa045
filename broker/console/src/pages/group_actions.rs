//! Resets the offsets of a group, and deletes a group.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use jiff::Timestamp;
use maud::{Markup, html};
use milena_client::{TopicPartition, by_topic, groups::commit, timestamp};

use super::Outcome;
use crate::{
    form::Form,
    kafka::{
        cluster::{Layout, Offsets},
        groups,
    },
    view::{
        self,
        text::{TIME_FORMS, Text, count, counted, now_ms, parse_time},
    },
    visit::{Visit, link},
};

const TARGETS: [(&str, &str); 5] = [
    ("--to-earliest", "The first record"),
    ("--to-latest", "The end"),
    ("--to-datetime", "A time"),
    ("--to-offset", "An offset"),
    ("--shift-by", "Shift by a number"),
];
const ACTIVE: &str = "The group has members. Stop its consumers first.";

pub(super) async fn reset(visit: &Visit<'_>) -> Outcome {
    let (pool, id) = (visit.pool(), visit.text("id"));
    let group = groups::find(pool, id).await?;
    let committed = groups::committed(pool, &group).await?;
    let back = link("group", &[("id", id)]);

    let mut form = Form::new(visit, format!("Reset the offsets of {id}"), &back);
    let topics = by_topic(&committed).into_keys().map(|topic| (topic, topic));
    let topic = form.choice("topic", "Topic", [("", "All of the group")].into_iter().chain(topics));
    let target = form.choice("target", "Reset to", TARGETS);
    let text = form.line("at", "Time, offset or number", "");
    let (number, problem) = match target.as_str() {
        "--to-datetime" => (parse_time(&text, now_ms()), TIME_FORMS),
        "--to-offset" | "--shift-by" => (text.trim().parse().ok(), "Enter a whole number."),
        _ => (Some(0), ""),
    };
    form.require("at", number.is_some(), problem);
    let number = number.unwrap_or_default();

    let partitions: BTreeSet<_> =
        committed.keys().filter(|it| topic.is_empty() || it.topic == topic).cloned().collect();
    let layout = Layout::around(pool, &partitions).await?;
    let offsets = |time| layout.offsets(pool, &partitions, time);
    let (starts, ends) = Box::pin(join(offsets(timestamp::EARLIEST), offsets(timestamp::LATEST))).await;
    let at_time = if target == "--to-datetime" { offsets(number).await } else { Offsets::new() };
    let new_offset = |it: &TopicPartition| {
        let (start, end) = (*starts.get(it)?, *ends.get(it)?);
        let wanted = match target.as_str() {
            "--to-latest" => end,
            "--to-datetime" => Some(*at_time.get(it)?).filter(|offset| *offset >= 0).unwrap_or(end),
            "--to-offset" => number,
            "--shift-by" => committed[it].offset.saturating_add(number),
            _ => start,
        };
        Some((it.clone(), wanted.min(end).max(start)))
    };
    let mut new: BTreeMap<_, _> = partitions.iter().filter_map(new_offset).collect();
    form.depends_on(new.keys().map(ToString::to_string).collect::<Vec<_>>());
    form.pin(new.values_mut().collect());

    let listed: Vec<_> = new.iter().collect();
    let (shown, more) = view::first(&listed);
    let rows = html! {
        @for (partition, offset) in shown { tr {
            td { (Text(&partition.to_string())) }
            td.number { (count(committed[partition].offset)) }
            td.number { b { (count(**offset)) } }
            td.number { (count(ends[partition].saturating_sub(**offset))) }
        } }
    };
    let table = view::table(&["Partition", ">Now", ">New offset", ">New lag"], rows, Markup::default());
    let obstacles = [
        (is_active(&group.group_state), ACTIVE),
        (partitions.is_empty(), "The group has committed no offsets."),
        (new.len() < partitions.len(), "A partition has no leader that answers."),
    ];
    form.effect(if form.is_valid() {
        html! { (table) (more) }
    } else {
        Markup::default()
    });
    for (is_there, problem) in obstacles {
        form.require("", !is_there, problem);
    }
    form.confirm(id);

    let time = Timestamp::from_millisecond(number).unwrap_or_default().strftime("%Y-%m-%dT%H:%M:%S.%3f").to_string();
    let (number, mut arguments) = (number.to_string(), vec!["--reset-offsets", "--execute", "--group", id]);
    arguments.extend(if topic.is_empty() { vec!["--all-topics"] } else { vec!["--topic", &topic] });
    arguments.extend(match target.as_str() {
        "--to-datetime" => vec![target.as_str(), &time],
        "--to-offset" | "--shift-by" => vec![target.as_str(), &number],
        _ => vec![target.as_str()],
    });
    form.command("consumer-groups", &arguments);

    if form.is_ready() {
        let action = format!("reset {} offsets of group {id}", new.len());
        match visit.change(&action, async |client| commit(client, id, &new).await).await {
            Ok(()) => return Ok(form.done(&back)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Reset offsets"))
}

pub(super) async fn delete(visit: &Visit<'_>) -> Outcome {
    let (pool, id) = (visit.pool(), visit.text("id"));
    let group = groups::find(pool, id).await?;
    let offsets = groups::committed(pool, &group).await?.len();

    let mut form = Form::new(visit, format!("Delete {id}"), link("group", &[("id", id)]));
    form.require("", !is_active(&group.group_state), ACTIVE);
    form.effect(html! {
        p.notice.bad {
            "This deletes " (counted(offsets, "committed offset")) ". "
            "Consumers of this group will start where auto.offset.reset says."
        }
    });
    form.confirm(id);
    form.command("consumer-groups", &["--delete", "--group", id]);

    if form.is_ready() {
        match visit.change(&format!("delete group {id}"), async |client| groups::delete(client, id).await).await {
            Ok(()) => return Ok(form.done("./groups")),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Delete group"))
}

/// Returns whether a group has members. An old broker reports no state, and refuses the change itself.
fn is_active(state: &str) -> bool {
    !["Empty", "Dead", ""].contains(&state)
}
