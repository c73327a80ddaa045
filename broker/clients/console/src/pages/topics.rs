//! The list of topics.

use std::{cmp::Reverse, collections::BTreeMap};

use futures_util::future::{OptionFuture, join4};
use maud::{Markup, html};
use milena_client::{activity::TieredPartition, timestamp};

use super::{Outcome, live};
use crate::{
    kafka::cluster::{self, Layout, Offsets, Tiers, Topic},
    view::{
        self, badge, cell,
        frame::heading,
        text::{Text, byte_rate, bytes, count, rate},
    },
    visit::{Visit, link},
};

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let pool = visit.pool();
    let layout = Layout::read(pool, None).await?;
    let is_wanted = |topic: &&Topic| {
        let is_of_kind = match visit.text("kind") {
            "all" => true,
            "unwell" => topic
                .partitions
                .values()
                .any(|it| it.leader.is_none() || it.is_under_replicated() || !it.silent.is_empty()),
            _ => !topic.is_internal,
        };
        is_of_kind && view::is_wanted(visit, &[&topic.name])
    };
    let mut topics: Vec<&Topic> = layout.topics.values().filter(is_wanted).collect();
    match visit.text("sort") {
        "size" => {
            let sizes = layout.sizes(pool, &topics).await;
            topics.sort_by_cached_key(|topic| Reverse(size(topic, &sizes).unwrap_or_default() as i64));
        }
        "rate" => {
            let rates = cluster::rates(&layout.activities(pool).await).unwrap_or_default();
            topics.sort_by_cached_key(|topic| Reverse(rates.get(&topic.name).map_or(0, |it| it.bytes_in as i64)));
        }
        _ => {}
    }

    let (topics, pager) = view::paged(visit, &topics);
    let partitions = topics.iter().flat_map(|topic| topic.all_partitions()).collect();
    let offsets = |time| layout.offsets(pool, &partitions, time);
    let slow = || {
        join4(
            layout.sizes(pool, topics),
            offsets(timestamp::EARLIEST),
            offsets(timestamp::LATEST),
            layout.activities(pool),
        )
    };
    let (sizes, starts, ends, activities) =
        Box::pin(OptionFuture::from(visit.wants_all().then(slow))).await.unwrap_or_default();
    let (rates, tiers) = (cluster::rates(&activities), cluster::tiers(&activities));

    let rows = html! {
        @for topic in topics { tr id={ "topic-" (topic.name) } {
            @let rates = topic.rates(rates.as_ref());
            td.wrap {
                a.name href=(link("topic", &[("name", &topic.name)])) { (Text(&topic.name)) } " " (health(topic))
            }
            td.number { (count(topic.partitions.len())) }
            td.number { (topic.replication_factor()) }
            td.number { (cell(visit, records(topic, &starts, &ends).map(count))) }
            td.number {
                (cell(visit, size(topic, &sizes).map(bytes)))
                @if let Some(tiers) = tiers.get(topic.name.as_str()) {
                    br; span.faint { (cell(visit, tiered_sum(topic, tiers, |it| it.remote_bytes).map(bytes))) " remote" }
                }
            }
            td.number { (cell(visit, rates.as_ref().map(|rates| rate(rates.messages_in)))) }
            td.number { (cell(visit, rates.as_ref().map(|rates| byte_rate(rates.bytes_in)))) }
            td.number { (cell(visit, rates.as_ref().map(|rates| byte_rate(rates.bytes_out)))) }
        } }
    };
    let none = if layout.topics.values().all(|topic| topic.is_internal) {
        view::empty(
            "No topics yet",
            "Create a topic, or let a producer create one. You see the topics that your ACLs allow.",
        )
    } else {
        view::empty("No topic matches", "")
    };

    let columns = ["Topic", ">Partitions", ">Replicas", ">Records", ">Size", ">Records in", ">In", ">Out"];
    let kinds = [("", "Without internal topics"), ("all", "All topics"), ("unwell", "With problems")];
    let choices = html! {
        (view::select(visit, "kind", &kinds))
        (view::select(visit, "sort", &[("", "By name"), ("size", "Largest first"), ("rate", "Busiest first")]))
    };
    visit.rights.learn_any_topic(visit.pool()).await;
    let actions = html! {
        a.button href="./deleted-topics" { "Deleted topics" }
        (view::action(visit, "primary", "Create topic", "./create-topic"))
    };
    let content = html! {
        (heading(None, "Topics", actions))
        (view::filter(visit, "Filter topics", choices))
        (view::card("", html! { (view::table(&columns, rows, none)) (pager) }))
    };
    Ok(live(visit, "Topics", content))
}

/// Renders badges for a topic that is internal, offline, unreachable or under-replicated.
pub(super) fn health(topic: &Topic) -> Markup {
    let offline = topic.partitions.values().filter(|partition| partition.leader.is_none()).count();
    let unreachable = topic.partitions.values().filter(|partition| partition.is_unreachable()).count();
    let under_replicated = topic.partitions.values().filter(|partition| partition.is_under_replicated()).count();
    html! {
        @if topic.is_internal { (badge("plain", "internal")) " " }
        @if offline > 0 { (badge("bad", format!("{offline} offline"))) " " }
        @if unreachable > 0 { (badge("bad", format!("{unreachable} unreachable"))) }
        @if offline + unreachable == 0 && under_replicated > 0 {
            (badge("warn", format!("{under_replicated} under-replicated")))
        }
    }
}

/// Sums the size of one replica of each partition. Returns `None` if a size is unknown.
pub(super) fn size(topic: &Topic, sizes: &BTreeMap<String, BTreeMap<i32, i64>>) -> Option<f64> {
    let sizes = sizes.get(&topic.name)?;
    topic.partitions.keys().map(|index| sizes.get(index).map(|size| *size as f64)).sum()
}

/// Sums a figure over the partitions of a tiered topic. Returns `None` if a leader has not reported it.
pub(super) fn tiered_sum(topic: &Topic, tiers: &Tiers<'_>, figure: fn(&TieredPartition) -> u64) -> Option<f64> {
    topic.partitions.keys().map(|index| tiers.get(index).map(|it| figure(it) as f64)).sum()
}

/// Counts the offsets in all partitions of a topic. Returns `None` if a start or end offset is unknown.
fn records(topic: &Topic, starts: &Offsets, ends: &Offsets) -> Option<i128> {
    topic.all_partitions().map(|it| Some(i128::from(*ends.get(&it)?) - i128::from(*starts.get(&it)?))).sum()
}
