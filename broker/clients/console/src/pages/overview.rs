//! The overview page: cluster health, traffic, the doctor's findings and the nodes.

use std::{
    collections::BTreeMap,
    rc::Rc,
    time::{Duration, Instant},
};

use futures_util::future::join3;
use maud::{Markup, html};
use milena_client::activity::{Activity, Sample};
use milena_doctor::Severity;
use tokio::{task::spawn_local, time::timeout};

use super::{Outcome, brokers::Nodes, health, live, mirrors};
use crate::{
    connect::State,
    kafka::cluster::{Each, Layout, is_mixed},
    view::{
        self,
        chart::{Series, chart},
        frame::heading,
        text::{self, Lines, Text, count, counted},
    },
    visit::{Health, Visit, link},
};

const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// The time between two samples of a broker.
const SAMPLE_MS: i64 = 5000;

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let layout = Layout::read(visit.pool(), None).await?;
    let (nodes, health, mirrors) =
        join3(Nodes::read(visit, &layout), last_health(visit), mirrors::summary(visit)).await;

    let offline = layout.partitions().filter(|partition| partition.leader.is_none()).count();
    let under_replicated = layout.partitions().filter(|partition| partition.is_under_replicated()).count();
    let (alive, down) = (layout.brokers.len(), nodes.down());
    let found =
        |severity| health.iter().flat_map(|it| &it.report.findings).filter(|it| it.severity == severity).count();
    let connectors = |state| health.iter().flat_map(|it| &it.connectors).filter(|it| it.1 == state).count();
    let (failed, unassigned) = (connectors(State::Failed), connectors(State::Unassigned));
    let silent = health.iter().flat_map(|it| &it.silent).next().map(|(server, _)| *server);
    let has_failed_job = visit.account.last_job.borrow().as_ref().is_some_and(Result::is_err);
    let problems = [
        ("bad", usize::from(nodes.is_quorum_lost), "The controllers have no majority".to_owned()),
        ("bad", offline, format!("{} offline", counted(offline, "partition"))),
        ("bad", down, format!("{} down", counted(down, "broker"))),
        ("bad", found(Severity::Error), format!("The doctor has found {}", counted(found(Severity::Error), "error"))),
        ("bad", failed, format!("{} failed", counted(failed, "connector"))),
        ("warn", nodes.silent(), format!("{} not responding", counted(nodes.silent(), "broker"))),
        ("warn", under_replicated, format!("{} under-replicated", counted(under_replicated, "partition"))),
        (
            "warn",
            found(Severity::Warning),
            format!("The doctor has found {}", counted(found(Severity::Warning), "warning")),
        ),
        ("warn", usize::from(silent.is_some()), format!("{} cannot be read", silent.unwrap_or_default())),
        ("warn", unassigned, format!("{} without a worker", counted(unassigned, "connector"))),
        ("warn", usize::from(has_failed_job), "Your last rebalance or decommission failed: see Brokers".to_owned()),
    ];
    let skipped = health.as_ref().map(|it| it.report.skipped.len());
    let (tone, verdict) = match (problems.into_iter().find(|(_, number, _)| *number > 0), skipped) {
        (Some((tone, _, verdict)), _) => (tone, verdict),
        (None, Some(0)) => ("good", "Healthy".to_owned()),
        (None, Some(_)) => ("plain", "No problem found, but some checks could not run".to_owned()),
        (None, None) => ("plain", "Checking…".to_owned()),
    };

    let content = html! {
        (heading(None, "Overview", html! { span.faint { "Cluster " code { (Text(&layout.cluster_id)) } } }))
        section.card.figures {
            .figure.verdict.(tone) { span { "Health" } strong { (verdict) } }
            (view::figure("Brokers", format!("{alive} of {}", alive + down)))
            (view::figure("Topics", count(layout.topics.values().filter(|topic| !topic.is_internal).count())))
            (view::figure("Partitions", count(layout.partitions().count())))
            (view::figure("Under-replicated", count(under_replicated)))
            (view::figure("Offline", count(offline)))
        }
        div { @if let Some(health) = &health { (findings(health)) } }
        (charts(visit, &nodes.activities))
        (view::card("Nodes", nodes.table(visit, &layout)))
        (mirrors)
    };
    Ok(live(visit, "Overview", content))
}

/// Returns the result of the last checks. New ones run in the background, because a dead server can delay them.
async fn last_health(visit: &Visit<'_>) -> Option<Rc<Health>> {
    let younger_than = |age| visit.account.report.borrow().clone().filter(|(made, _)| made.elapsed() < age);
    if younger_than(REPORT_INTERVAL).is_none() && visit.wants_all() && !visit.account.is_examined.replace(true) {
        let (account, servers, connect) = (Rc::clone(&visit.account), visit.servers.to_owned(), visit.connect.cloned());
        let examination = spawn_local(async move {
            let mut health = Box::pin(health::examine(&account, connect.as_ref())).await;
            health.report.name_servers(&servers);
            account.report.replace(Some((Instant::now(), Rc::new(health))));
            account.is_examined.set(false);
        });
        _ = timeout(Duration::from_secs(1), examination).await;
    }
    younger_than(REPORT_INTERVAL * 3).map(|(_, report)| report)
}

fn findings(Health { report, connectors, silent }: &Health) -> Markup {
    let tone = |severity| match severity {
        Severity::Error => "bad",
        Severity::Warning => "warn",
        Severity::Note => "plain",
    };
    let (shown, more) = view::first(connectors);
    let list = html! {
        @if !connectors.is_empty() {
            details.finding id="connectors" {
                summary { (view::badge("bad", "error")) "Connectors have failed, or have no worker" }
                ul { @for (name, state) in shown {
                    li { a href=(link("connector", &[("name", name)])) { (Text(name)) } ": " (state.name()) }
                } }
                (more)
            }
        }
        @for (server, reason) in silent {
            details.finding { summary { (view::badge("warn", "warning")) (server) " cannot be read" } p { (Lines(reason)) } }
        }
        @for finding in &report.findings {
            details.finding id=(finding.id) {
                summary { (view::badge(tone(finding.severity), finding.severity.name())) (finding.title) }
                ul { @for line in &finding.evidence { li { (Lines(line)) } } }
                p { (finding.consequence) " " (Lines(&finding.cure)) }
                @for line in &finding.commands { (view::command(line)) }
            }
        }
        @if !report.skipped.is_empty() {
            details.finding id="skipped" {
                summary { (view::badge("plain", "skipped")) (counted(report.skipped.len(), "check")) " could not run" }
                ul { @for skipped in &report.skipped { li { (skipped.check) ": " (Lines(&skipped.reason)) } } }
            }
        }
    };
    html! { @if !list.0.is_empty() { (view::card("Findings", list)) } }
}

fn charts(visit: &Visit<'_>, activities: &Each<Activity>) -> Markup {
    if let Some(Err(error)) = activities.values().min_by_key(|outcome| outcome.is_err()) {
        return view::card("Traffic", view::failure(error));
    }
    let histories: Vec<&[Sample]> = activities.values().flatten().map(|activity| &activity.history[..]).collect();
    let sum = |value: fn(&Sample) -> f64| combine(&histories, |sample| Some(value(sample)), |one, other| one + other);
    let worst = |value: fn(&Sample) -> Option<f64>| combine(&histories, value, f64::max);

    let traffic = [Series("in", sum(|it| it.bytes_in)), Series("out", sum(|it| it.bytes_out))];
    let rates = [Series("records", sum(|it| it.messages_in)), Series("requests", sum(|it| it.requests))];
    let latency = [Series("p99", worst(|it| it.produce_p99_ms)), Series("p50", worst(|it| it.produce_p50_ms))];
    html! {
        @if is_mixed(activities) { p.notice { "The charts show only the brokers that run Milena." } }
        div.charts.waiting[!visit.wants_all()] {
            (chart("Throughput", &traffic, text::byte_rate))
            (chart("Rate", &rates, text::rate))
            (chart("Produce latency", &latency, text::span))
        }
    }
}

/// Combines the brokers' samples. Brokers sample at different times, so the histories are aligned at their ends.
fn combine(
    histories: &[&[Sample]],
    value: impl Fn(&Sample) -> Option<f64>,
    join: fn(f64, f64) -> f64,
) -> Vec<(i64, f64)> {
    let end = histories.iter().filter_map(|history| history.last()).map(|sample| sample.time_ms).max().unwrap_or(0);
    let mut points: BTreeMap<i64, f64> = BTreeMap::new();
    for history in histories {
        for (back, sample) in (0..).zip(history.iter().rev()) {
            let Some(value) = value(sample) else { continue };
            points.entry(end.saturating_sub(back * SAMPLE_MS)).and_modify(|it| *it = join(*it, value)).or_insert(value);
        }
    }
    points.into_iter().collect()
}
