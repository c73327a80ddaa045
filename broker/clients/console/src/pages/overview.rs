//! The overview page: cluster health, traffic, the doctor's findings and the nodes.

use futures_util::future::join3;
use maud::{Markup, html};
use milena_client::{Error, activity::Sample};
use milena_doctor::Severity;

use super::{Outcome, brokers::Nodes, health, live, mirrors};
use crate::{
    connect::State,
    kafka::cluster::{Layout, is_mixed},
    traffic::Traffic,
    view::{
        self,
        chart::{Series, chart},
        frame::heading,
        text::{self, Lines, Text, count, counted, moment},
    },
    visit::{Health, Visit, link},
};

/// Maximum gaps that the notice above the charts names.
const GAPS_MAX: usize = 5;

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let layout = Layout::read(visit.pool(), None).await?;
    let (nodes, health, mirrors) =
        join3(Nodes::read(visit, &layout), health::last(visit), mirrors::summary(visit)).await;

    let offline = layout.partitions().filter(|partition| partition.leader.is_none()).count();
    let under_replicated = layout.partitions().filter(|partition| partition.is_under_replicated()).count();
    let unreachable = layout.partitions().filter(|partition| partition.is_unreachable()).count();
    let doubtful = layout.partitions().filter(|it| !it.is_under_replicated() && !it.silent.is_empty()).count();
    let (all, down) = (nodes.ids().count(), nodes.down());
    let found =
        |severity| health.iter().flat_map(|it| &it.report.findings).filter(|it| it.severity == severity).count();
    let connectors = |state| health.iter().flat_map(|it| &it.connectors).filter(|it| it.1 == state).count();
    let (failed, unassigned) = (connectors(State::Failed), connectors(State::Unassigned));
    let silent = health.iter().flat_map(|it| &it.silent).next().map(|(server, _)| *server);
    let has_failed_job = visit.account.last_job.borrow().as_ref().is_some_and(Result::is_err);
    let problems = [
        ("bad", usize::from(nodes.is_quorum_lost), "The controllers have no majority".to_owned()),
        ("bad", offline, format!("{} offline", counted(offline, "partition"))),
        ("bad", unreachable, format!("{} unreachable", counted(unreachable, "partition"))),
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
            (view::figure("Brokers", format!("{} of {all}", all - down - nodes.silent())))
            (view::figure("Topics", count(layout.topics.values().filter(|topic| !topic.is_internal).count())))
            (view::figure("Partitions", count(layout.partitions().count())))
            (view::figure("Under-replicated", with_doubt(under_replicated, doubtful, "in doubt")))
            (view::figure("Offline", with_doubt(offline, unreachable, "unreachable")))
        }
        (findings(health.as_deref()))
        (charts(visit, &nodes))
        (view::card("Nodes", nodes.table(visit, &layout)))
        (mirrors)
    };
    Ok(live(visit, "Overview", content))
}

/// Renders a count from the metadata, and the partitions that it omits because a silent broker counts as running.
fn with_doubt(known: usize, doubtful: usize, words: &str) -> Markup {
    html! { (count(known)) @if doubtful > 0 { small { "and " (count(doubtful)) " " (words) } } }
}

fn findings(health: Option<&Health>) -> Markup {
    let list = health.map(list_findings).unwrap_or_default();
    html! { section.card {
        header {
            h2 { "Findings" }
            span.faint { @match health {
                Some(health) => { @if list.0.is_empty() { "None. " } "Checked at " (moment(health.began_ms)) },
                None => { span.loading {} " The checks are running" },
            } }
        }
        (list)
    } }
}

/// Renders the findings, the most urgent first.
fn list_findings(Health { report, connectors, silent, .. }: &Health) -> Markup {
    let tone = |severity| match severity {
        Severity::Error => "bad",
        Severity::Warning => "warn",
        Severity::Note => "plain",
    };
    let (shown, more) = view::first(connectors);
    let of_doctor = |severity| {
        html! {
            @for finding in report.findings.iter().filter(|finding| finding.severity == severity) {
                details.finding id=(finding.id) {
                    summary { (view::badge(tone(severity), severity.name())) (finding.title) }
                    ul { @for line in &finding.evidence { li { (Lines(line)) } } }
                    p { (finding.consequence) " " (Lines(&finding.cure)) }
                    @for line in &finding.commands { (view::command(line)) }
                }
            }
        }
    };
    html! {
        (of_doctor(Severity::Error))
        @if !connectors.is_empty() {
            details.finding id="connectors" {
                summary { (view::badge("bad", "error")) "Connectors have failed, or have no worker" }
                ul { @for (name, state) in shown {
                    li { a href=(link("connector", &[("name", name)])) { (Text(name)) } ": " (state.name()) }
                } }
                (more)
            }
        }
        (of_doctor(Severity::Warning))
        @for (server, reason) in silent {
            details.finding { summary { (view::badge("warn", "warning")) (server) " cannot be read" } p { (Lines(reason)) } }
        }
        (of_doctor(Severity::Note))
        @if !report.skipped.is_empty() {
            details.finding id="skipped" {
                summary { (view::badge("plain", "skipped")) (counted(report.skipped.len(), "check")) " could not run" }
                ul { @for skipped in &report.skipped { li { (skipped.check) ": " (Lines(&skipped.reason)) } } }
            }
        }
    }
}

fn charts(visit: &Visit<'_>, nodes: &Nodes) -> Markup {
    let activities = &nodes.activities;
    // The kept samples are shown only while a broker still grants the user its activity.
    if let Some(Err(error)) = activities.values().min_by_key(|outcome| outcome.is_err()) {
        return view::card("Traffic", view::failure(error));
    }
    let histories = activities.iter().filter_map(|(id, outcome)| Some((*id, &outcome.as_ref().ok()?.history[..])));
    let (mut kept, mut empty) = (visit.account.traffic.borrow_mut(), Traffic::default());
    let samples = if activities.is_empty() { &mut empty } else { &mut *kept };
    samples.add(&histories.collect::<Vec<_>>());

    let sum = |value: fn(&Sample) -> f64| samples.series(|sample| Some(value(sample)), |one, other| one + other);
    let worst = |value: fn(&Sample) -> Option<f64>| samples.series(value, f64::max);
    let is_kafka =
        |id: &i32| activities.get(id).is_some_and(|it| it.as_ref().is_err_and(Error::is_unsupported_version));
    let gaps =
        nodes.ids().filter(|id| !is_kafka(id)).flat_map(|id| samples.gaps(id).into_iter().map(move |it| (id, it)));
    let gaps: Vec<_> = gaps.collect();

    let traffic = [Series("in", sum(|it| it.bytes_in)), Series("out", sum(|it| it.bytes_out))];
    let rates = [Series("records", sum(|it| it.messages_in)), Series("requests", sum(|it| it.requests))];
    let latency = [Series("p99", worst(|it| it.produce_p99_ms)), Series("p50", worst(|it| it.produce_p50_ms))];
    html! {
        div { @if is_mixed(activities) { p.notice { "The charts show only the brokers that run Milena." } } }
        div { @if !gaps.is_empty() { p.notice.warn {
            "The charts have no samples of "
            @for (index, (id, gap)) in gaps.iter().take(GAPS_MAX).enumerate() {
                @if index > 0 { ", and of " }
                "node " (id) " from " (moment(*gap.start()))
                @if *gap.end() < samples.end_ms() { " to " (moment(*gap.end())) } @else { " on" }
            }
            "." @if gaps.len() > GAPS_MAX { " They have " (counted(gaps.len() - GAPS_MAX, "more gap")) "." }
        } } }
        div.charts.waiting[!visit.wants_all()] {
            (chart("Throughput", &traffic, text::byte_rate, samples.end_ms()))
            (chart("Rate", &rates, text::rate, samples.end_ms()))
            (chart("Produce latency", &latency, text::span, samples.end_ms()))
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_doctor::{Finding, Report};

    use super::*;

    /// A warning about the schema registry stood above the lost majority, and the card had no time.
    #[test]
    fn errors_come_first_and_the_findings_say_how_old_they_are() {
        let (evidence, cure, commands) = Default::default();
        let (id, severity, title) = ("quorum-lost", Severity::Error, "No majority");
        let finding = Finding { id, severity, title, evidence, consequence: "", cure, commands };
        let (report, silent) =
            (Report { findings: vec![finding], ..Report::default() }, vec![("The registry", String::new())]);
        let health =
            Health { began_ms: 61_000, ended_ms: 70_000, absent: [].into(), report, connectors: Vec::new(), silent };

        let card = findings(Some(&health)).0;
        assert!(["00:01:01", "No majority", "The registry"].map(|text| card.find(text).unwrap()).is_sorted(), "{card}");
        assert!(findings(None).0.contains("The checks are running"));
    }
}
