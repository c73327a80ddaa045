//! Resets the offsets of a group, and deletes a group.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use jiff::Timestamp;
use maud::{Markup, html};
use milena_client::{GroupKind, TopicPartition, by_topic, groups as requests, timestamp};

use super::Outcome;
use crate::{
    form::Form,
    kafka::{
        cluster::{Layout, Offsets, Topic},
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
/// The tool for share groups has only the first targets.
const SHARE_TARGETS: usize = 3;
const ACTIVE: &str = "The group has members. Stop its consumers first.";

pub(super) async fn reset(visit: &Visit<'_>) -> Outcome {
    let (pool, id) = (visit.pool(), visit.text("id"));
    let group = groups::find(pool, id).await?;
    let (kind, committed) = (GroupKind::of(&group), groups::standing(pool, &group).await?.positions);
    let back = link("group", &[("id", id)]);

    let mut form = Form::new(visit, format!("Reset the offsets of {id}"), &back);
    let topics = by_topic(&committed).into_keys().map(|topic| (topic, topic));
    let topic = form.choice("topic", "Topic", [("", "All of the group")].into_iter().chain(topics));
    let index = form.number("index", "Partition", 0..=i32::MAX.into(), "").map(|index| index as i32);
    form.hint("Empty for all partitions.");
    form.require("index", index.is_none() || !topic.is_empty(), "Choose a topic first.");
    let targets = TARGETS.into_iter().take(if kind == GroupKind::Share { SHARE_TARGETS } else { TARGETS.len() });
    let target = form.choice("target", "Reset to", targets);
    let text = form.line("at", "Time, offset or number", "");
    let (number, problem) = match target.as_str() {
        "--to-datetime" => (parse_time(&text, now_ms()), TIME_FORMS),
        "--to-offset" | "--shift-by" => (text.trim().parse().ok(), "Enter a whole number."),
        _ => (Some(0), ""),
    };
    form.require("at", number.is_some(), problem);
    let number = number.unwrap_or_default();

    let known: BTreeSet<_> = committed.keys().filter(|it| topic.is_empty() || it.topic == topic).cloned().collect();
    let layout = Layout::around(pool, &known).await?;
    // The form resets the same partitions as the command that it shows.
    let takes_all = kind == GroupKind::Share || kind != GroupKind::Streams && !topic.is_empty();
    let mut partitions =
        if takes_all { layout.topics.values().flat_map(Topic::all_partitions).collect() } else { known };
    partitions.retain(|it| index.is_none_or(|index| it.partition == index));
    form.require("index", index.is_none() || !partitions.is_empty(), "The group reads no such partition.");
    let can_shift = target != "--shift-by" || partitions.iter().all(|it| committed.contains_key(it));
    form.require("target", can_shift, "A partition has no offset to shift. Choose a single partition.");

    let offsets = |time| layout.offsets(pool, &partitions, time);
    let (starts, ends) = Box::pin(join(offsets(timestamp::EARLIEST), offsets(timestamp::LATEST))).await;
    let at_time = if target == "--to-datetime" { offsets(number).await } else { Offsets::new() };
    let new_offset = |it: &TopicPartition| {
        let (start, end) = (*starts.get(it)?, *ends.get(it)?);
        let wanted = match target.as_str() {
            "--to-latest" => end,
            "--to-datetime" => Some(*at_time.get(it)?).filter(|offset| *offset >= 0).unwrap_or(end),
            "--to-offset" => number,
            "--shift-by" => committed.get(it)?.offset.saturating_add(number),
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
            td.number { (committed.get(partition).map_or_else(|| "none".to_owned(), |it| count(it.offset))) }
            td.number { b { (count(**offset)) } }
            td.number { (count(ends[partition].saturating_sub(**offset))) }
        } }
    };
    let table = view::table(&["Partition", ">Now", ">New offset", ">New lag"], rows, Markup::default());
    let obstacles = [
        (is_active(&group.group_state), ACTIVE),
        (partitions.is_empty(), "The group has committed no offsets."),
        (can_shift && new.len() < partitions.len(), "A partition has no leader that answers."),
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
    let listed = by_topic(&new).into_iter().map(|(topic, partitions)| {
        format!("{topic}:{}", partitions.iter().map(|(index, _)| index.to_string()).collect::<Vec<_>>().join(","))
    });
    let listed: Vec<String> = listed.collect();
    match kind {
        // --all-input-topics would leave out the repartition topics.
        GroupKind::Streams => arguments.extend(listed.iter().flat_map(|topic| ["--input-topic", topic])),
        _ if topic.is_empty() => arguments.push("--all-topics"),
        _ => arguments.extend(["--topic", listed.first().filter(|_| index.is_some()).unwrap_or(&topic)]),
    }
    arguments.extend(match target.as_str() {
        "--to-datetime" => vec![target.as_str(), &time],
        "--to-offset" | "--shift-by" => vec![target.as_str(), &number],
        _ => vec![target.as_str()],
    });
    form.command(&tool(kind), &arguments);

    if form.is_ready() {
        let action = format!("reset {} offsets of group {id}", new.len());
        match visit.change(&action, async |client| kind.set_offsets(client, id, &new).await).await {
            Ok(()) => return Ok(form.done(&back)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Reset offsets"))
}

pub(super) async fn delete(visit: &Visit<'_>) -> Outcome {
    let (pool, id) = (visit.pool(), visit.text("id"));
    let group = groups::find(pool, id).await?;
    let (kind, offsets) = (GroupKind::of(&group), groups::standing(pool, &group).await?.positions.len());
    let (noun, key) = match kind {
        GroupKind::Share => ("start offset", "share.auto.offset.reset"),
        _ => ("committed offset", "auto.offset.reset"),
    };

    let mut form = Form::new(visit, format!("Delete {id}"), link("group", &[("id", id)]));
    form.require("", !is_active(&group.group_state), ACTIVE);
    form.effect(html! {
        p.notice.bad {
            "This deletes " (counted(offsets, noun)) ". "
            "Consumers of this group will start where " (key) " says."
        }
    });
    form.confirm(id);
    form.command(&tool(kind), &["--delete", "--group", id]);

    if form.is_ready() {
        match visit.change(&format!("delete group {id}"), async |client| requests::delete(client, id).await).await {
            Ok(()) => return Ok(form.done("./groups")),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Delete group"))
}

fn tool(kind: GroupKind) -> String {
    format!("{}-groups", kind.name())
}

/// Returns whether a group has members. An old broker reports no state, and refuses the change itself.
fn is_active(state: &str) -> bool {
    !["Empty", "Dead", ""].contains(&state)
}
