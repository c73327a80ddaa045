//! The page that lists connected clients, refused clients and open transactions.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use maud::{Markup, html};
use milena_client::{
    Client, To,
    activity::{Activity, Connection, Peer, RefusalKind},
    transactions::{Filter, describe_on, list_on},
};

use super::{Outcome, live};
use crate::{
    kafka::cluster::{Each, Layout},
    view::{
        self, badge,
        frame::heading,
        text::{Lines, Text, age, byte_rate, count, rate, span},
    },
    visit::Visit,
};

const TABS: [(&str, &str); 3] =
    [("", "Connected"), ("refusals", "Recent rejections"), ("transactions", "Open transactions")];
const OPEN_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
const TRANSACTIONS_PER_BROKER_MAX: usize = 1000;

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let layout = Layout::read(visit.pool(), Some(&[])).await?;
    let list = match visit.text("tab") {
        "transactions" => transactions(visit, &layout).await,
        "refusals" => from_brokers(&layout.activities(visit.pool()).await, |all| refusals(visit, all)),
        _ => from_brokers(&layout.activities(visit.pool()).await, |all| connections(visit, &layout, all)),
    };
    let content = html! {
        (heading(None, "Clients", html! {}))
        (view::tabs(visit, "./clients", &TABS))
        (view::filter(visit, "Filter", html! {}))
        (list)
    };
    Ok(live(visit, "Clients", content))
}

/// Renders the brokers' responses as a list, with a notice for each broker that failed.
fn from_brokers<T>(outcomes: &Each<T>, list: impl FnOnce(&[(i32, &T)]) -> Markup) -> Markup {
    let responses: Vec<_> = outcomes.iter().filter_map(|(id, outcome)| Some((*id, outcome.as_ref().ok()?))).collect();
    let mut failures = outcomes.iter().filter_map(|(id, outcome)| Some((id, outcome.as_ref().err()?)));
    if responses.is_empty() {
        return view::card("", failures.next().map(|(_, error)| view::failure(error)).unwrap_or_default());
    }
    html! {
        @for (id, error) in failures {
            @if error.is_unsupported_version() {
                p.notice { "Node " (id) " is not shown: " (Lines(&error.message)) }
            } @else {
                p.notice.warn { "Node " (id) " is missing: " (Lines(&error.message)) }
            }
        }
        (view::card("", list(&responses)))
    }
}

fn texts(peer: &Peer) -> [&str; 5] {
    [&peer.client_id, &peer.software, &peer.principal, &peer.host, &peer.listener]
}

fn connections(visit: &Visit<'_>, layout: &Layout, activities: &[(i32, &Activity)]) -> Markup {
    let mut clients: BTreeMap<[&str; 5], Vec<&Connection>> = BTreeMap::new();
    for connection in activities.iter().flat_map(|(_, activity)| &activity.connections) {
        clients.entry(texts(&connection.peer)).or_default().push(connection);
    }
    let mut clients: Vec<_> = clients.iter().filter(|(peer, _)| view::is_wanted(visit, *peer)).collect();
    // A broker uses its node id as its client id. Kafka's brokers may send no software name.
    let is_broker = |id: &str, software: &str| {
        (software.is_empty() || software.starts_with("milena"))
            && id.parse().is_ok_and(|id| layout.brokers.contains_key(&id))
    };
    clients.sort_by_key(|([id, software, ..], _)| id.is_empty() || is_broker(id, software));
    let unlisted =
        |(_, activity): &(i32, &Activity)| activity.connection_count.saturating_sub(activity.connections.len());
    let unlisted: usize = activities.iter().map(unlisted).sum();

    let (shown, pager) = view::paged(visit, &clients);
    let rows = html! {
        @for ([client_id, software, principal, host, listener], connections) in shown { tr {
            @let sum = |value: fn(&Connection) -> f64| connections.iter().map(|it| value(it)).sum::<f64>();
            td.wrap {
                @if client_id.is_empty() { i.faint { "no client id" } } @else { span.name { (Text(client_id)) } }
                small { @if is_broker(client_id, software) { "a broker" } @else { (Text(software)) } }
            }
            td.wrap {
                (Text(principal)) small { (Text(host)) " on " (Text(listener)) }
                @for group in connections.iter().flat_map(|it| &it.allowing_groups).collect::<BTreeSet<_>>() {
                    small { "allowed as " (Text(group)) }
                }
            }
            td.number { (count(connections.len())) }
            td.number { (rate(sum(|it| it.requests))) }
            td.number { (byte_rate(sum(|it| it.bytes_in))) }
            td.number { (byte_rate(sum(|it| it.bytes_out))) }
            td.number { (age(connections.iter().map(|it| it.opened_ms).min().unwrap_or_default())) }
        } }
    };
    let columns = ["Client id", "Principal", ">Connections", ">Requests", ">In", ">Out", ">Since"];
    html! {
        (view::table(&columns, rows, view::empty("No client matches", ""))) (pager)
        @if unlisted > 0 { .pager { span { (count(unlisted)) " less active connections are not listed" } } }
    }
}

fn refusals(visit: &Visit<'_>, activities: &[(i32, &Activity)]) -> Markup {
    let all = activities.iter().flat_map(|(id, activity)| activity.refusals.iter().map(move |refusal| (id, refusal)));
    let mut all: Vec<_> = all
        .filter(|(_, it)| view::is_wanted(visit, &texts(&it.peer)) || view::is_wanted(visit, &[&it.reason]))
        .collect();
    all.sort_by_key(|(_, refusal)| Reverse(refusal.time_ms));

    let (shown, pager) = view::paged(visit, &all);
    let rows = html! {
        @for (id, refusal) in shown { tr {
            td { (age(refusal.time_ms)) " ago" }
            td { (badge("warn", match refusal.kind {
                RefusalKind::Authentication => "authentication",
                RefusalKind::Authorization => "authorization",
                RefusalKind::Limit => "limit",
                RefusalKind::Protocol => "protocol",
                RefusalKind::Request => "request",
            })) }
            td.wrap { (Text(&refusal.full_reason())) }
            td.wrap { (Text(&refusal.peer.client_id)) small { (Text(&refusal.peer.principal)) } }
            td { code { (Text(&refusal.peer.host)) } }
            td.number { (id) }
            td.number { (count(refusal.count)) }
        } }
    };
    let none = view::empty("No rejections", "Failed logins, denied operations and closed connections appear here.");
    html! { (view::table(&["Last", "Kind", "Reason", "Client", "From", ">Node", ">Times"], rows, none)) (pager) }
}

async fn transactions(visit: &Visit<'_>, layout: &Layout) -> Markup {
    let send_request = async |client: &mut Client, broker| {
        let listed = list_on(client, broker, &Filter { states: &OPEN_STATES, ..Filter::ALL }).await?;
        let ids: Vec<_> =
            listed.iter().take(TRANSACTIONS_PER_BROKER_MAX).map(|it| it.transactional_id.as_str()).collect();
        describe_on(client, To::Node(broker), &ids).await
    };

    from_brokers(&visit.pool().read_each(layout.brokers.keys().copied(), send_request).await, |responses| {
        let all = responses.iter().flat_map(|(_, states)| *states).filter(|state| state.error_code == 0);
        let mut all: Vec<_> = all.filter(|state| view::is_wanted(visit, &[&state.transactional_id])).collect();
        all.sort_by_key(|state| state.transaction_start_time_ms);

        let (shown, pager) = view::paged(visit, &all);
        let rows = html! {
            @for state in shown { tr {
                td.wrap.name { (Text(&state.transactional_id)) }
                td { (badge("accent", Text(&state.transaction_state))) }
                td.wrap { (Text(&state.topics.iter().map(|it| it.topic.as_str()).collect::<Vec<_>>().join(", "))) }
                td.number { (state.producer_id.0) }
                td.number { @if state.transaction_start_time_ms >= 0 { (age(state.transaction_start_time_ms)) } }
                td.number { (span(state.transaction_timeout_ms.into())) }
            } }
        };
        let columns = ["Transactional id", "State", "Topics", ">Producer id", ">Open for", ">Timeout"];
        html! { (view::table(&columns, rows, view::empty("No open transactions", ""))) (pager) }
    })
}
