//! Resets the offsets of a group, and deletes a group.

use std::collections::BTreeSet;

use futures_util::future::join;
use jiff::Timestamp;
use maud::{Markup, html};
use milena_client::{
    Error, GroupKind, TopicPartition, by_topic,
    groups::{self as requests, Positions},
    timestamp,
};

use super::Outcome;
use crate::{
    form::Form,
    kafka::{
        cluster::{Layout, Offsets, Topic},
        groups,
    },
    pool::Pool,
    view::{
        self,
        text::{TIME_FORMS, Text, count, counted, now_ms, parse_time},
    },
    visit::{Visit, link},
};

/// The targets of a reset, each with its form value and its label. The form value is the option of the tool.
const TARGETS: [(Target, &str, &str); 5] = [
    (Target::Earliest, "--to-earliest", "The first record"),
    (Target::Latest, "--to-latest", "The end"),
    (Target::Time, "--to-datetime", "A time"),
    (Target::Offset, "--to-offset", "An offset"),
    (Target::Shift, "--shift-by", "Shift by a number"),
];
/// The tool for share groups has only the first targets.
const SHARE_TARGETS: usize = 3;
const ACTIVE: &str = "The group has members. Stop its consumers first.";

/// Where a reset moves the offsets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Earliest,
    Latest,
    Time,
    Offset,
    Shift,
}

/// The values of the reset form. An invalid value has a default here, and the form is then not ready.
struct Reset {
    /// Empty for all topics of the group.
    topic: String,
    /// `None` for all partitions.
    index: Option<i32>,
    target: Target,
    /// The form value of the target, as the browser sent it.
    option: String,
    /// The time in milliseconds, the offset or the shift, if the target needs one.
    number: i64,
}

/// The outcome of a reset, for the partitions whose leaders responded.
struct Plan {
    new_offsets: Offsets,
    end_offsets: Offsets,
}

pub(super) async fn reset(visit: &Visit<'_>) -> Outcome {
    let (pool, id) = (visit.pool(), visit.text("id"));
    let group = groups::find(pool, id).await?;
    let (kind, committed) = (GroupKind::of(&group), groups::standing(pool, &group).await?.positions);
    let back = link("group", &[("id", id)]);

    let mut form = Form::new(visit, format!("Reset the offsets of {id}"), &back);
    let wanted = Reset::parse(&mut form, kind, &committed);

    let known = wanted.committed_partitions(&committed);
    let layout = Layout::around(pool, &known).await?;
    let partitions = wanted.partitions(kind, &layout, known);
    form.require("index", wanted.index.is_none() || !partitions.is_empty(), "The group does not read this partition.");
    let can_shift = wanted.target != Target::Shift || partitions.iter().all(|it| committed.contains_key(it));
    form.require(
        "target",
        can_shift,
        "Some partitions have no committed offset to shift. Choose a partition that has one.",
    );

    // The user confirms the offsets of the preview, even if the logs have grown since.
    let mut plan = Box::pin(wanted.plan(pool, &layout, &partitions, &committed)).await;
    form.depends_on(plan.new_offsets.keys().map(ToString::to_string).collect::<Vec<_>>());
    form.pin(plan.new_offsets.values_mut().collect());

    // Render the preview before the remaining checks, so that a group with members also gets one.
    if form.is_valid() {
        form.effect(plan.render(&committed));
    }
    form.require("", !is_active(&group.group_state), ACTIVE);
    form.require("", !partitions.is_empty(), "The group has committed no offsets.");
    let is_complete = plan.new_offsets.len() == partitions.len();
    form.require("", is_complete || !can_shift, "A partition has no reachable leader.");
    form.confirm(id);
    wanted.show_command(&mut form, kind, id, &plan.new_offsets);

    if form.is_ready() {
        match Box::pin(commit(visit, kind, id, &plan.new_offsets)).await {
            Ok(()) => return Ok(form.done(&back)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Reset offsets"))
}

impl Reset {
    /// Adds the fields to the form, and reads their values.
    fn parse(form: &mut Form<'_>, kind: GroupKind, committed: &Positions) -> Self {
        let topics = by_topic(committed).into_keys().map(|topic| (topic, topic));
        let topic = form.choice("topic", "Topic", [("", "All topics of the group")].into_iter().chain(topics));
        let index = form.number("index", "Partition", 0..=i32::MAX.into(), "").map(|index| index as i32);
        form.hint("Leave empty for all partitions.");
        form.require("index", index.is_none() || !topic.is_empty(), "Choose a topic first.");

        let offered = TARGETS.into_iter().take(if kind == GroupKind::Share { SHARE_TARGETS } else { TARGETS.len() });
        let option = form.choice("target", "Reset to", offered.map(|(_, value, label)| (value, label)));
        let chosen = TARGETS.into_iter().find(|(_, value, _)| *value == option.as_str());
        let target = chosen.map_or(Target::Earliest, |(target, _, _)| target);

        let text = form.line("at", "Time, offset or number", "");
        let (number, problem) = match target {
            Target::Earliest | Target::Latest => (Some(0), ""),
            Target::Time => (parse_time(&text, now_ms()), TIME_FORMS),
            Target::Offset | Target::Shift => (text.trim().parse::<i64>().ok(), "Enter a whole number."),
        };
        form.require("at", number.is_some(), problem);
        Self { topic, index, target, option, number: number.unwrap_or_default() }
    }

    /// Returns the partitions of the chosen topics for which the group has an offset.
    fn committed_partitions(&self, committed: &Positions) -> BTreeSet<TopicPartition> {
        committed.keys().filter(|it| self.topic.is_empty() || it.topic == self.topic).cloned().collect()
    }

    /// Returns the partitions to reset. They are the same as for the command that the form shows.
    fn partitions(
        &self,
        kind: GroupKind,
        layout: &Layout,
        known: BTreeSet<TopicPartition>,
    ) -> BTreeSet<TopicPartition> {
        let takes_whole_topics = match kind {
            GroupKind::Consumer => !self.topic.is_empty(),
            GroupKind::Share => true,
            GroupKind::Streams => self.target != Target::Shift,
        };
        let mut partitions: BTreeSet<TopicPartition> =
            if takes_whole_topics { layout.topics.values().flat_map(Topic::all_partitions).collect() } else { known };
        partitions.retain(|it| self.index.is_none_or(|index| it.partition == index));
        partitions
    }

    /// Asks the leaders for their offsets, and computes a new offset within the log of each partition.
    async fn plan(
        &self,
        pool: &Pool,
        layout: &Layout,
        partitions: &BTreeSet<TopicPartition>,
        committed: &Positions,
    ) -> Plan {
        let offsets = |time| layout.offsets(pool, partitions, time);
        let (starts, ends) = Box::pin(join(offsets(timestamp::EARLIEST), offsets(timestamp::LATEST))).await;
        let at_time = if self.target == Target::Time { offsets(self.number).await } else { Offsets::new() };

        let new_offset = |it: &TopicPartition| {
            let (start, end) = (*starts.get(it)?, *ends.get(it)?);
            let wanted = match self.target {
                Target::Earliest => start,
                Target::Latest => end,
                Target::Time => Some(*at_time.get(it)?).filter(|offset| *offset >= 0).unwrap_or(end),
                Target::Offset => self.number,
                Target::Shift => committed.get(it)?.offset.saturating_add(self.number),
            };
            Some((it.clone(), wanted.min(end).max(start)))
        };
        let new_offsets: Offsets = partitions.iter().filter_map(new_offset).collect();
        Plan { new_offsets, end_offsets: ends }
    }

    /// Shows the shell command that makes the same reset.
    fn show_command(&self, form: &mut Form<'_>, kind: GroupKind, id: &str, new_offsets: &Offsets) {
        let listed = by_topic(new_offsets).into_iter().map(|(topic, partitions)| {
            format!("{topic}:{}", partitions.iter().map(|(index, _)| index.to_string()).collect::<Vec<_>>().join(","))
        });
        let listed: Vec<String> = listed.collect();
        let value = match self.target {
            Target::Earliest | Target::Latest => None,
            Target::Time => {
                let time = Timestamp::from_millisecond(self.number).unwrap_or_default();
                Some(time.strftime("%Y-%m-%dT%H:%M:%S.%3f").to_string())
            }
            Target::Offset | Target::Shift => Some(self.number.to_string()),
        };

        let mut arguments = vec!["--reset-offsets", "--execute", "--group", id];
        if kind == GroupKind::Streams {
            // --all-input-topics would leave out the repartition topics.
            arguments.extend(listed.iter().flat_map(|topic| ["--input-topic", topic.as_str()]));
        } else if self.topic.is_empty() {
            arguments.push("--all-topics");
        } else {
            let topic = listed.first().filter(|_| self.index.is_some()).unwrap_or(&self.topic);
            arguments.extend(["--topic", topic.as_str()]);
        }
        arguments.push(self.option.as_str());
        arguments.extend(value.as_deref());
        form.command(&tool(kind), &arguments);
    }
}

impl Plan {
    /// Renders the current offset, the new offset and the new lag of each partition.
    fn render(&self, committed: &Positions) -> Markup {
        let listed: Vec<_> = self.new_offsets.iter().collect();
        let (shown, more) = view::first(&listed);
        let ends = &self.end_offsets;
        let rows = html! {
            @for (partition, offset) in shown { tr {
                td { (Text(&partition.to_string())) }
                td.number { (committed.get(partition).map_or_else(|| "none".to_owned(), |it| count(it.offset))) }
                td.number { b { (count(**offset)) } }
                td.number { (count(ends[partition].saturating_sub(**offset))) }
            } }
        };
        let table = view::table(&["Partition", ">Now", ">New offset", ">New lag"], rows, Markup::default());
        html! { (table) (more) }
    }
}

async fn commit(visit: &Visit<'_>, kind: GroupKind, id: &str, offsets: &Offsets) -> Result<(), Error> {
    let action = format!("reset {} offsets of group {id}", offsets.len());
    visit.change(&action, async |client| kind.set_offsets(client, id, offsets).await).await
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
