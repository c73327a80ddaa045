//! One topic: its records, partitions, groups and configs.

use std::collections::BTreeMap;

use futures_util::future::{join, join4};
use maud::{Markup, html};
use milena_client::{
    timestamp,
    verification::{ScrubbedPartition, Verdict},
};

use super::{Outcome, configs, groups, live, mirrors, records, still, topics};
use crate::{
    kafka::{
        cluster::{self, Layout, Topic},
        configs::Owner,
        rights::{self, Operation},
    },
    view::{
        self, action, badge,
        frame::heading,
        text::{Text, byte_rate, bytes, count, time},
    },
    visit::{Visit, link},
};

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let name = visit.text("name");
    let (layout, topic) = Layout::of_topic(visit.pool(), name).await?;
    let (note, ()) = join(mirrors::note(visit, name), visit.rights.learn_topic(visit.pool(), name)).await;
    let to = |route| link(route, &[("name", name)]);
    let subjects = visit.account.registry.is_some().then(|| link("subjects", &[("q", name)]));
    let actions = html! {
        @if let Some(subjects) = &subjects { a.button href=(subjects) { "Schemas" } }
        (action(visit, "", "Add partitions", &to("add-partitions")))
        (action(visit, "risky", "Delete records", &to("delete-records")))
        (action(visit, "risky", "Delete topic", &to("delete-topic")))
        (action(visit, "primary", "Produce", &to("produce")))
    };
    let top = html! {
        (heading(Some(("./topics", "Topics")), html! { (Text(name)) " " (topics::health(&topic)) }, actions))
        (note)
        (view::tabs(visit, &to("topic"), &[("", "Records"), ("partitions", "Partitions"), ("groups", "Groups"), ("configs", "Configs")]))
    };

    Ok(match visit.text("tab") {
        "partitions" => live(visit, name, html! { (top) (Box::pin(partitions(visit, &layout, &topic)).await) }),
        "groups" => live(visit, name, html! { (top) (Box::pin(groups::table(visit, Some(name))).await?) }),
        "configs" if !visit.rights.resource.get().may(Operation::DescribeConfigs) => {
            let denial = rights::denial(Operation::DescribeConfigs, "this topic");
            still(visit, name, html! { (top) (view::card("", view::failure(&denial))) })
        }
        "configs" => live(visit, name, html! { (top) (configs::list(visit, Owner::Topic(name)).await) }),
        _ => still(visit, name, html! { (top) (Box::pin(records::list(visit, &topic)).await) }),
    })
}

async fn partitions(visit: &Visit<'_>, layout: &Layout, topic: &Topic) -> Markup {
    let (pool, this) = (visit.pool(), [topic]);
    let offsets = |time| topic.offsets(pool, time);
    let slow = join4(
        layout.sizes(pool, &this),
        offsets(timestamp::EARLIEST),
        offsets(timestamp::LATEST),
        layout.activities(pool),
    );
    let (sizes, starts, ends, activities) = if visit.wants_all() { slow.await } else { Default::default() };
    let tiers = cluster::tiers(&activities).remove(topic.name.as_str());
    let rates = topic.rates(cluster::rates(&activities).as_ref());
    let scrubbed = activities.values().flatten().flat_map(|activity| &activity.scrubbing.partitions);
    let scrubbed: BTreeMap<i32, _> =
        scrubbed.filter(|it| it.topic == topic.name).map(|it| (it.partition, it)).collect();
    let records = |index: &i32| Some(i128::from(*ends.get(index)?) - i128::from(*starts.get(index)?));
    let size = |index: &i32| Some(*sizes.get(&topic.name)?.get(index)? as f64);
    let cell = |value: Option<String>| view::cell(visit, value);

    let all: Vec<_> = topic.partitions.iter().collect();
    let (shown, pager) = view::paged(visit, &all);
    let rows = html! {
        @for (index, partition) in shown { tr {
            @let records_link = link("topic", &[("name", &topic.name), ("partition", &index.to_string())]);
            td { a.name href=(records_link) { "Partition " (index) } }
            td {
                @match partition.leader { Some(id) => { "Node " (id) }, None => (badge("bad", "offline")), }
                @if partition.is_unreachable() { " " (badge("bad", "unreachable")) }
            }
            td { @for id in &partition.replicas {
                @if partition.silent.contains(id) {
                    (badge("warn", format!("node {id} does not respond")))
                } @else if partition.in_sync_replicas.contains(id) {
                    (badge("plain", id))
                } @else {
                    (badge("warn", format!("node {id} is out of sync")))
                }
                " "
            } }
            @if !scrubbed.is_empty() { td { (verified(scrubbed.get(index).copied())) } }
            td.number { (cell(starts.get(index).copied().map(count))) }
            td.number { (cell(ends.get(index).copied().map(count))) }
            td.number { (cell(records(index).map(count))) }
            td.number { (cell(size(index).map(bytes))) }
            @if let Some(tier) = tiers.as_ref().map(|tiers| tiers.get(index)) {
                td.number { (cell(tier.map(|it| bytes(it.remote_bytes as f64)))) }
                td.number { (cell(tier.map(|it| bytes(it.lag_bytes as f64)))) }
                td.number { (cell(tier.map(|it| count(it.local_start_offset)))) }
            }
        } }
    };
    let mut columns = vec!["Partition", "Leader", "Replicas"];
    columns.extend((!scrubbed.is_empty()).then_some("Verified"));
    columns.extend([">First offset", ">Next offset", ">Records"]);
    columns.extend(if tiers.is_some() {
        &[">Local", ">Remote", ">Upload lag", ">First local offset"][..]
    } else {
        &[">Size"]
    });
    html! {
        section.card.figures {
            (view::figure("Records", cell(topic.partitions.keys().map(records).sum::<Option<i128>>().map(count))))
            (view::figure(if tiers.is_some() { "Local" } else { "Size" }, cell(topics::size(topic, &sizes).map(bytes))))
            @if let Some(tiers) = &tiers {
                (view::figure("Remote", cell(topics::tiered_sum(topic, tiers, |it| it.remote_bytes).map(bytes))))
                (view::figure("Upload lag", cell(topics::tiered_sum(topic, tiers, |it| it.lag_bytes).map(bytes))))
            }
            (view::figure("In", cell(rates.as_ref().map(|rates| byte_rate(rates.bytes_in)))))
            (view::figure("Out", cell(rates.as_ref().map(|rates| byte_rate(rates.bytes_out)))))
            (view::figure("Partitions", count(all.len())))
            (view::figure("Replication factor", topic.replication_factor()))
        }
        (view::card("", html! { (view::table(&columns, rows, Markup::default())) (pager) }))
    }
}

/// Renders when the replicas were last verified as equal, and the result of the last scrub if it did not find them
/// equal.
fn verified(scrubbed: Option<&ScrubbedPartition>) -> Markup {
    html! {
        @match scrubbed.and_then(|it| it.verified_ms) { Some(time_ms) => (time(time_ms)), None => "never", }
        @if let Some(ScrubbedPartition { verdict, finding, .. }) = scrubbed.filter(|it| it.verdict != Verdict::Equal) {
            " "
            @match verdict {
                Verdict::Different => (badge("bad", "different")),
                Verdict::Corrupt => (badge("bad", "corrupt")),
                Verdict::NotSeen | Verdict::Equal => (badge("warn", "unverified")),
            }
            " " (Text(finding))
        }
    }
}
