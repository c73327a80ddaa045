//! The overview page: cluster health, traffic, the doctor's findings and the nodes.

use std::{
    collections::BTreeMap,
    rc::Rc,
    time::{Duration, Instant},
};

use futures_util::future::join3;
use maud::{Markup, html};
use milena_client::activity::{Activity, Sample};
use milena_doctor::{Report, Severity};
use tokio::{task::spawn_local, time::timeout};

use super::{Outcome, brokers::Nodes, live, mirrors};
use crate::{
    kafka::cluster::{Each, Layout},
    view::{
        self,
        chart::{Series, chart},
        frame::heading,
        text::{self, Lines, Text, count, counted},
    },
    visit::Visit,
};

const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// The time between two samples of a broker.
const SAMPLE_MS: i64 = 5000;

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let layout = Layout::read(visit.pool(), None).await?;
    let (nodes, report, mirrors) = join3(Nodes::read(visit, &layout), report(visit), mirrors::summary(visit)).await;

    let offline = layout.partitions().filter(|partition| partition.leader.is_none()).count();
    let under_replicated = layout.partitions().filter(|partition| partition.is_under_replicated()).count();
    let (alive, down) = (layout.brokers.len(), nodes.down());
    let found = |severity| report.iter().flat_map(|it| &it.findings).filter(|it| it.severity == severity).count();
    let problems = [
        ("bad", offline, format!("{} offline", counted(offline, "partition"))),
        ("bad", down, format!("{} down", counted(down, "broker"))),
        ("bad", found(Severity::Error), format!("The doctor has found {}", counted(found(Severity::Error), "error"))),
        ("warn", under_replicated, format!("{} under-replicated", counted(under_replicated, "partition"))),
        ("warn", found(Severity::Warning), format!("The doctor has {}", counted(found(Severity::Warning), "warning"))),
    ];
    let (tone, verdict) = match (problems.iter().find(|(_, number, _)| *number > 0), &report) {
        (Some((tone, _, verdict)), _) => (*tone, verdict.as_str()),
        (None, Some(report)) if report.skipped.is_empty() => ("good", "All is well"),
        (None, Some(_)) => ("good", "No problem found"),
        (None, None) => ("plain", "Checking…"),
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
        div { @if let Some(report) = &report { (findings(report)) } }
        (charts(visit, &nodes.activities))
        (view::card("Nodes", nodes.table(visit, &layout)))
        (mirrors)
    };
    Ok(live(visit, "Overview", content))
}

/// Returns the doctor's last report. A new report is made in the background, because a dead broker can delay it.
async fn report(visit: &Visit<'_>) -> Option<Rc<Report>> {
    let younger_than = |age| visit.account.report.borrow().clone().filter(|(made, _)| made.elapsed() < age);
    if younger_than(REPORT_INTERVAL).is_none() && visit.wants_all() && !visit.account.is_examined.replace(true) {
        let (account, servers) = (Rc::clone(&visit.account), visit.servers.to_owned());
        let examination = spawn_local(async move {
            let mut report = Box::pin(milena_doctor::examine(&mut account.pool.impatient_client())).await;
            report.name_servers(&servers);
            account.report.replace(Some((Instant::now(), Rc::new(report))));
            account.is_examined.set(false);
        });
        _ = timeout(Duration::from_secs(1), examination).await;
    }
    younger_than(REPORT_INTERVAL * 3).map(|(_, report)| report)
}

fn findings(report: &Report) -> Markup {
    let tone = |severity| match severity {
        Severity::Error => "bad",
        Severity::Warning => "warn",
        Severity::Note => "plain",
    };
    let list = html! {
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
    html! { @if !list.0.is_empty() { (view::card("The doctor's findings", list)) } }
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
        .charts.waiting[!visit.wants_all()] {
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
