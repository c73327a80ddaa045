//! The page of mirrors, and their notes on other pages. It changes nothing.

use std::time::Duration;

use futures_util::future::join;
use maud::{Markup, html};
use milena_client::{
    Error,
    mirrors::{Comparison, Group, Mirror, State, Subject, Topic},
};
use tokio::time::timeout;

use super::{Outcome, live};
use crate::{
    kafka::rights::may_describe_cluster,
    view::{
        self, badge,
        frame::heading,
        text::{Lines, Text, count, span},
    },
    visit::{Visit, link},
};

/// How long another page waits for its note.
const NOTE_TIME: Duration = Duration::from_secs(1);

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let mut mirrors = read(visit).await?;
    for mirror in &mut mirrors {
        mirror.topics.sort_by_key(|topic| tone(topic) != "bad");
    }

    let content = html! {
        (heading(Some(("./", "Overview")), "Mirrors", Markup::default()))
        @if mirrors.is_empty() {
            (view::card("", view::empty("No mirrors", "milena cluster-mirrors copies the topics of another cluster.")))
        } @else {
            (view::filter(visit, "Filter topics and groups", Markup::default()))
        }
        @for mirror in &mirrors { (details(visit, mirror)) }
    };
    Ok(live(visit, "Mirrors", content))
}

/// The card of the overview. It is empty without a mirror.
pub(super) async fn summary(visit: &Visit<'_>) -> Markup {
    let mirrors = read_briefly(visit).await;
    let rows = html! {
        @for mirror in &mirrors { tr {
            td { a.name href="./mirrors" { (Text(&mirror.name)) } }
            td { (Text(source(mirror))) }
            td.number { (count(mirror.topics.len())) }
            td.number { (count(mirror.topics.iter().filter(|topic| topic.state == State::Stopped).count())) }
        } }
    };
    let table = view::table(&["Mirror", "Source", ">Topics", ">Stopped"], rows, Markup::default());
    html! { @if !mirrors.is_empty() { (view::card("Mirrors", table)) } }
}

/// The note on the page of a topic. It is empty unless a mirror has the topic.
pub(super) async fn note(visit: &Visit<'_>, name: &str) -> Markup {
    let (mirrors, is_restoring) = join(read_briefly(visit), is_restoring(visit, name)).await;
    if is_restoring {
        return html! {
            p.notice { "This topic is being restored or undeleted. It serves no producer or consumer until that has finished." }
        };
    }
    let found = mirrors.iter().find_map(|mirror| Some((mirror, mirror.topics.iter().find(|it| it.name == name)?)));
    let Some((mirror, topic)) = found else { return Markup::default() };
    let to_mirror = html! { a href=(link("mirrors", &[("q", name)])) { (Text(&mirror.name)) } };
    html! {
        p.notice {
            (badge(tone(topic), topic.state.name())) " "
            @if topic.state == State::Stopped {
                "The mirror " (to_mirror) " copied this topic until its cutover."
            } @else {
                "The mirror " (to_mirror) " keeps this topic as a copy. "
                "The topic rejects producers, and its retention is off."
            }
        }
    }
}

async fn is_restoring(visit: &Visit<'_>, name: &str) -> bool {
    let topics = visit.pool().read(async |client| client.unfinished_restores().await);
    timeout(NOTE_TIME, Box::pin(topics)).await.is_ok_and(|topics| topics.is_ok_and(|topics| topics.contains(name)))
}

async fn read(visit: &Visit<'_>) -> Result<Vec<Mirror>, Error> {
    may_describe_cluster(visit.pool())?;
    visit.pool().read(async |client| client.mirrors(None).await).await
}

/// Returns no mirrors if a broker is slow, or the user may not describe the cluster.
async fn read_briefly(visit: &Visit<'_>) -> Vec<Mirror> {
    timeout(NOTE_TIME, Box::pin(read(visit))).await.ok().and_then(Result::ok).unwrap_or_default()
}

fn source(mirror: &Mirror) -> &str {
    mirror.config.get("bootstrap.servers").and_then(Option::as_deref).unwrap_or_default()
}

fn tone(topic: &Topic) -> &'static str {
    match topic.state {
        State::Failed => "bad",
        _ if topic.late_records().is_some_and(|late| late > 0) => "bad",
        State::Mirroring if topic.lag_records().is_some() => "good",
        State::Mirroring | State::Paused | State::Stopping => "warn",
        State::Stopped => "plain",
    }
}

fn details(visit: &Visit<'_>, mirror: &Mirror) -> Markup {
    let topics: Vec<_> = mirror.topics.iter().filter(|topic| view::is_wanted(visit, &[&topic.name])).collect();
    let groups: Vec<_> = mirror.groups.iter().filter(|group| view::is_wanted(visit, &[&group.name])).collect();
    let (errors, more_errors) = view::first(&mirror.errors);
    // The tables show records and single groups.
    let mut unseen = mirror.unseen();
    unseen.retain(|it| it.subject != Subject::Records && (it.subject != Subject::Groups || it.name.is_none()));
    let (unseen, more_unseen) = view::first(&unseen);
    html! {
        section.card {
            header {
                h2 { (Text(&mirror.name)) }
                span.faint { (Text(source(mirror))) " · cluster " code { (Text(&mirror.source_cluster_id)) } }
            }
            @for error in errors {
                p.notice.warn { @if let Some(topic) = &error.topic { (Text(topic)) ": " } (Lines(&error.message)) }
            }
            (more_errors)
            @for unseen in unseen { p.notice { (badge("warn", "unverified")) " " (Text(&unseen.to_string())) } }
            (more_unseen)
            @if !mirror.missing_users.is_empty() {
                p.notice {
                    "These users have no SCRAM credential in this cluster: "
                    (Text(&mirror.missing_users.join(", ")))
                }
            }
            (topic_table(&topics))
            (group_table(&groups))
        }
    }
}

fn topic_table(topics: &[&Topic]) -> Markup {
    let figure = |applies: bool, value: Option<String>| {
        html! { td.number { @if applies { @if let Some(value) = value { (value) } @else { span.faint { "unknown" } } } } }
    };
    let (shown, more) = view::first(topics);
    let rows = html! {
        @for topic in shown { tr {
            @let is_stopped = topic.state == State::Stopped;
            td { a.name href=(link("topic", &[("name", &topic.name)])) { (Text(&topic.name)) } }
            td { (badge(tone(topic), topic.state.name())) }
            td.number { (count(topic.partitions.len())) }
            (figure(!is_stopped, topic.lag_records().map(count)))
            (figure(!is_stopped, topic.lag_ms().map(|ms| span(ms as f64))))
            (figure(is_stopped, topic.late_records().map(count)))
            td.wrap {
                @if let Some(reason) = &topic.reason {
                    (Lines(reason))
                } @else if let Some((index, error)) = topic.errors().next() {
                    "Partition " (index) ": " (Lines(error))
                }
            }
        } }
    };
    let columns = ["Topic", "State", ">Partitions", ">Lag", ">Time behind", ">Late records", "Problem"];
    html! { (view::table(&columns, rows, view::empty("No topics", ""))) (more) }
}

fn group_table(groups: &[&Group]) -> Markup {
    let (shown, more) = view::first(groups);
    let rows = html! {
        @for group in shown { tr {
            td { a.name href=(link("group", &[("id", &group.name)])) { (Text(&group.name)) } }
            td.wrap {
                @match group.offsets() {
                    Comparison::Equal => (badge("good", "copied")),
                    Comparison::Different(text) => {
                        (badge(if group.has_members { "plain" } else { "warn" }, "different")) " It " (Text(&text))
                    },
                    Comparison::NotSeen(_) => (badge("warn", "unverified")),
                }
            }
            td.number { (span(group.age_ms as f64)) " ago" }
        } }
    };
    html! { (view::table(&["Group", "Offsets", ">Last read from the source"], rows, Markup::default())) (more) }
}

#[cfg(test)]
mod tests {
    use milena_client::mirrors::Partition;

    use super::*;

    #[test]
    fn an_unknown_lag_is_not_0_and_a_reason_is_escaped() {
        let topic =
            Topic { reason: Some("<b>".to_owned()), partitions: vec![Partition::default()], ..Topic::default() };
        let table = topic_table(&[&topic]).into_string();
        assert_eq!(table.matches(">unknown<").count(), 2, "{table}");
        assert!(!table.contains(">0<") && table.contains("&lt;b&gt;"), "{table}");
    }
}
