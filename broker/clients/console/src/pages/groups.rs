//! The list of groups, and one group with its members and its lag.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use futures_util::future::{join, join3};
use maud::{Markup, html};
use milena_client::{
    Error, GroupKind, TopicPartition, by_topic,
    groups::{Group, Member},
    lag, timestamp,
};

use super::{Outcome, dead_letters, health, live};
use crate::{
    kafka::{
        cluster::{Layout, Offsets},
        groups, oldest,
    },
    unread::Unread,
    view::{
        self, action, badge, cell,
        chart::{Series, chart},
        frame::heading,
        text::{self, Lines, Text, age, count, counted, moment, now_ms},
    },
    visit::{Health, Visit, link},
};

/// Maximum groups whose lag history is kept for one user.
const HISTORIES_MAX: usize = 100;
const SAMPLES_MAX: usize = 180;
const SAMPLE_MS: i64 = 4000;

pub(super) async fn list(visit: &Visit<'_>) -> Outcome {
    let table = Box::pin(table(visit, None)).await?;
    Ok(live(visit, "Groups", html! { (heading(None, "Groups", html! {})) (table) }))
}

/// Lists all groups, or those of a topic with their lag in that topic.
pub(super) async fn table(visit: &Visit<'_>, topic: Option<&str>) -> Result<Markup, Error> {
    let listing = groups::list(visit.pool()).await?;
    let mut wanted: Vec<_> = listing.groups.iter().filter(|group| view::is_wanted(visit, &[&group.group_id])).collect();
    let is_by_lag = visit.text("sort") == "lag";
    let requested = match (topic, is_by_lag) {
        (None, false) if visit.wants_all() => view::paged(visit, &wanted).0,
        (None, false) => &[],
        _ => &wanted,
    };
    let (summaries, health) = join(groups::summaries(visit.pool(), requested, topic), health::last(visit)).await;
    let unavailable = if topic.is_some() || is_by_lag { requested.len() - summaries.len() } else { 0 };
    if let Some(topic) = topic {
        wanted.retain(|group| {
            summaries.get(group.group_id.as_str()).is_some_and(|it| it.topics.iter().any(|it| it == topic))
        });
    }
    if is_by_lag {
        wanted.sort_by_key(|group| Reverse(summaries.get(group.group_id.as_str()).and_then(|summary| summary.lag)));
    }

    let (shown, pager) = view::paged(visit, &wanted);
    let summarised = shown.iter().filter_map(|group| summaries.get_key_value(group.group_id.as_str()));
    let summarised: Vec<_> = summarised.map(|(id, summary)| (id.as_str(), summary)).collect();
    let oldest = if visit.wants_all() {
        Box::pin(oldest::find(visit.pool(), &visit.account.timestamps, &summarised)).await
    } else {
        BTreeMap::new()
    };
    let rows = html! {
        @for group in shown { tr {
            @let summary = summaries.get(group.group_id.as_str());
            td.wrap { a.name href=(link("group", &[("id", &group.group_id)])) { (Text(&group.group_id)) } }
            @let lag = summary.and_then(|summary| summary.lag);
            @let stuck = stuck_at(health.as_deref(), &group.group_id, lag);
            td { (state(&group.group_state, stuck.is_some())) @if let Some(time) = stuck { small { "checked at " (moment(time)) } } }
            td { (Text(&group.group_type.to_lowercase())) }
            td.wrap { (cell(visit, summary.map(|summary| topic_links(&summary.topics)))) }
            td.number { (cell(visit, summary.and_then(|summary| summary.members).map(count))) }
            td.number { (cell(visit, lag.map(count))) }
            td.number { (cell(visit, match oldest.get(group.group_id.as_str()) {
                Some(oldest) => Some(age(oldest.time_ms) + if oldest.is_exact { "" } else { " or more" }),
                None => (lag == Some(0)).then(|| "0 s".to_owned()),
            })) }
        } }
    };
    let none = if !listing.failures.is_empty() || !visit.pool().absent().is_empty() {
        view::empty("No group found", "A group is not listed while its coordinator is unavailable.")
    } else if listing.groups.is_empty() {
        view::empty("No groups yet", "A group appears when a consumer joins it or commits an offset.")
    } else {
        view::empty("No group matches", "")
    };
    let table =
        view::table(&["Group", "State", "Protocol", "Topics", ">Members", ">Lag", ">Oldest unread"], rows, none);
    Ok(html! {
        (view::filter(visit, "Filter groups", view::select(visit, "sort", &[("", "By name"), ("lag", "By lag")])))
        (stuck_unknown(health.as_deref()))
        @if unavailable > 0 { p.notice.warn { "The console could not read " (counted(unavailable, "group")) ", so this list may be inaccurate." } }
        @for (broker, error) in &listing.failures {
            p.notice.warn { "The groups of node " (broker) " are missing: " (Lines(&error.message)) }
        }
        (view::card("", html! { (table) (pager) }))
    })
}

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let (pool, id) = (visit.pool(), visit.text("id"));
    let listed = groups::find(pool, id).await?;
    let (described, standing, health) =
        join3(groups::describe(pool, &listed), groups::standing(pool, &listed), health::last(visit)).await;
    let (kind, standing) = (GroupKind::of(&listed), standing?);
    // The members of other group types, such as Connect's, cannot be described.
    let group = described.as_ref().ok().cloned().unwrap_or_default();

    let owned = group.members.iter().flat_map(|member| &member.partitions);
    let partitions: BTreeSet<TopicPartition> = owned.chain(standing.positions.keys()).cloned().collect();
    let layout = Layout::around(pool, &partitions).await?;
    let offsets =
        async |time| if visit.wants_all() { layout.offsets(pool, &partitions, time).await } else { Offsets::new() };
    let (starts, ends) = Box::pin(join(offsets(timestamp::EARLIEST), offsets(timestamp::LATEST))).await;
    let mut progress = lag::combine(&group, &standing.positions, &ends);
    progress.sort_by(|one, other| one.partition.cmp(&other.partition));
    // Members of a share group have partitions in common.
    progress.dedup_by(|one, other| one.partition == other.partition);

    let (shown, pager) = view::paged(visit, &progress);
    let unread = shown.iter().filter_map(|it| {
        let range = it.committed?.offset.max(*starts.get(&it.partition)?)..it.end?;
        (!range.is_empty()).then(|| (it.partition.clone(), range))
    });
    let unread = Box::pin(groups::unread(pool, &layout, &unread.collect())).await;
    let rows = html! {
        @for it in shown { tr {
            @let (topic, partition) = (&it.partition.topic, it.partition.partition.to_string());
            @let lag = standing.lag(&it.partition, &ends);
            td.wrap { (topic_links(std::slice::from_ref(topic))) }
            td.number { (partition) }
            td.number { @if let Some(position) = it.committed {
                @let at = position.offset.to_string();
                @let location = [("name", &**topic), ("partition", &partition), ("from", "offset"), ("at", &at)];
                a href=(link("topic", &location)) { (count(position.offset)) }
            } }
            td.number { (cell(visit, it.end.map(count))) }
            td.number { (cell(visit, lag.map(count))) }
            td.number { (cell(visit, match unread.get(&it.partition) {
                Some(Unread::Since(time)) => Some(*time).filter(|time| *time >= 0).map(age),
                Some(Unread::Markers) => Some("only transaction markers".to_owned()),
                None => lag.filter(|lag| *lag == 0).map(|_| "0 s".to_owned()),
            })) }
            td.wrap { (Text(&consumers(&group, &it.partition))) }
        } }
    };

    visit.rights.learn_group(visit.pool(), &listed).await;
    let letters =
        if kind == GroupKind::Share { Box::pin(dead_letters::summary(visit, id)).await } else { Markup::default() };
    let coordinator = described.as_ref().ok().map(|group| format!("Node {}", group.coordinator));
    let total = standing.total_lag(&ends);
    let stuck = stuck_at(health.as_deref(), id, total);
    let to = |route| link(route, &[("id", id)]);
    let actions = html! {
        (action(visit, "risky", "Delete group", &to("delete-group")))
        (action(visit, "primary", "Reset offsets", &to("reset-offsets")))
    };
    let position = if kind == GroupKind::Share { ">Start offset" } else { ">Committed" };
    let columns = ["Topic", ">Partition", position, ">End", ">Lag", ">Oldest unread", "Consumer"];
    let table = view::table(&columns, rows, view::empty("No offsets", "The group has not committed any offsets."));
    let content = html! {
        (heading(Some(("./groups", "Groups")), html! { (Text(id)) " " (state(&listed.group_state, stuck.is_some())) }, actions))
        div { @if let Some(time) = stuck { p.notice.bad {
            "At " (moment(time)) ", the doctor found that this group makes no progress. "
            a href="./" { "See its findings" } "."
        } } }
        (stuck_unknown(health.as_deref()))
        section.card.figures {
            (view::figure("Lag", cell(visit, total.map(count))))
            (view::figure("Members", cell(visit, described.as_ref().ok().map(|group| count(group.members.len())))))
            (view::figure("Partitions", count(progress.len())))
            (view::figure("Assignor", Text(if group.assignor.is_empty() { "–" } else { &group.assignor })))
            (view::figure("Coordinator", cell(visit, coordinator)))
        }
        (chart("Lag while this page is open", &[Series("records", history(visit, id, total))], text::amount, now_ms() - SAMPLE_MS))
        (letters)
        (view::card("Partitions", html! { (table) (pager) }))
        (view::card("Members", described.as_ref().map_or_else(view::failure, |group| members(group, kind))))
    };
    Ok(live(visit, id, content))
}

/// Adds a sample to the group's history, and returns the history.
fn history(visit: &Visit<'_>, id: &str, lag: Option<i64>) -> Vec<(i64, f64)> {
    let mut histories = visit.account.lags.borrow_mut();
    if histories.len() >= HISTORIES_MAX && !histories.contains_key(id) {
        histories.pop_first();
    }

    let (samples, now) = (histories.entry(id.to_owned()).or_default(), now_ms());
    samples.retain(|(time, _)| now - time < SAMPLES_MAX as i64 * SAMPLE_MS);
    if let Some(lag) = lag.filter(|_| samples.back().is_none_or(|(last, _)| now - last >= SAMPLE_MS)) {
        samples.push_back((now, lag as f64));
    }
    samples.iter().copied().collect()
}

/// The client id of the member that reads a partition, or the number of members if there are several.
fn consumers(group: &Group, partition: &TopicPartition) -> String {
    let readers: Vec<&Member> = group.members.iter().filter(|member| member.partitions.contains(partition)).collect();
    match readers[..] {
        [] => String::new(),
        [member] => member.client_id.clone(),
        _ => counted(readers.len(), "member"),
    }
}

fn members(group: &Group, kind: GroupKind) -> Markup {
    let has_tasks = kind == GroupKind::Streams;
    let assignment = |member: &Member| {
        let topics = by_topic(member.partitions.iter().map(|partition| (partition, ())));
        let lines = topics.into_iter().map(|(topic, partitions)| {
            format!(
                "{topic}: {}",
                partitions.iter().map(|(index, ())| index.to_string()).collect::<Vec<_>>().join(", ")
            )
        });
        lines.collect::<Vec<_>>().join("; ")
    };
    let (shown, more) = view::first(&group.members);
    let rows = html! {
        @for member in shown { tr {
            td.wrap { (Text(&member.client_id)) }
            td { code { (Text(member.host.trim_start_matches('/'))) } }
            td.wrap { code { (Text(member.instance_id.as_ref().unwrap_or(&member.id))) } }
            td.wrap { (Text(&assignment(member))) }
            @if has_tasks {
                td.wrap { (Text(&member.active_tasks.join(", "))) }
                td.wrap { (Text(&member.standby_tasks.join(", "))) }
            }
        } }
    };
    let none = view::empty("No members", "No consumer of this group is running.");
    let columns = ["Client id", "Host", "Member", "Assignment", "Active tasks", "Standby tasks"];
    html! { (view::table(&columns[..if has_tasks { 6 } else { 4 }], rows, none)) (more) }
}

fn topic_links(topics: &[String]) -> Markup {
    html! {
        @for (index, topic) in topics.iter().take(3).enumerate() {
            @if index > 0 { ", " }
            a href=(link("topic", &[("name", topic)])) { (Text(topic)) }
        }
        @if topics.len() > 3 { " and " (counted(topics.len() - 3, "other")) }
    }
}

/// Returns the time of the checks that found the group stuck, unless the group has caught up since.
fn stuck_at(health: Option<&Health>, id: &str, lag: Option<i64>) -> Option<i64> {
    health.filter(|health| health.report.stuck_groups.contains(id) && lag != Some(0)).map(|health| health.began_ms)
}

fn stuck_unknown(health: Option<&Health>) -> Markup {
    html! { div { @if !health.is_some_and(|health| health.report.checked.contains(&"progress")) {
        p.faint { "The check for stuck groups has no complete result." }
    } } }
}

fn state(name: &str, is_stuck: bool) -> Markup {
    let tone = match name {
        // Green would suggest that the group is healthy, but a stuck group is stable, too.
        "Stable" => "accent",
        "Empty" | "Dead" | "" => "plain",
        _ => "warn",
    };
    html! { (badge(tone, Text(name))) @if is_stuck { " " (badge("bad", "stuck")) } }
}
