//! The frame of every page: the head, the navigation, the notice of an outage, and the message after an action.

use std::collections::BTreeMap;

use maud::{DOCTYPE, Markup, Render, html};

use super::text::{Lines, Text, counted, moment, now_ms};
use crate::{
    pool::{Broker, State},
    visit::{Visit, link},
};

/// Maximum brokers that the notice of an outage names.
const ABSENT_BROKERS_MAX: usize = 5;

/// The navigation entries: route, label, child routes, and an icon as an SVG path in a 24 by 24 box.
const SECTIONS: [(&str, &str, &[&str], &str); 8] = [
    ("", "Overview", &["mirrors"], "M3 12h4l3-8 4 16 3-8h4"),
    ("topics", "Topics", &["topic", "record", "deleted-topics"], "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5"),
    ("subjects", "Schemas", &["subject"], "M6 3h8l5 5v13H6zM14 3v5h5M9 13h7M9 17h7"),
    (
        "groups",
        "Groups",
        &["group", "dead-letters"],
        "M9 11a3.5 3.5 0 100-7 3.5 3.5 0 000 7zM2.5 20a6.5 6.5 0 0113 0M16 4.3a3.5 3.5 0 010 6.4\
         M18 14.5a6.5 6.5 0 013.5 5.5",
    ),
    ("connectors", "Connect", &["connector"], "M4 8h15M15 4l4 4-4 4M20 16H5M9 12l-4 4 4 4"),
    ("clients", "Clients", &[], "M9 3v5M15 3v5M6 8h12v4a6 6 0 01-12 0zM12 18v3"),
    ("security", "Security", &[], "M12 3l8 3v6c0 4.5-3.5 7.5-8 9-4.5-1.5-8-4.5-8-9V6zM9 12l2 2 4-4"),
    ("brokers", "Brokers", &["broker"], "M4 4h16v7H4zM4 13h16v7H4zM7.5 7.5h.01M7.5 16.5h.01"),
];

/// The message after each action. A link names only the action, so it cannot inject its own text.
const REPORTS: [(&str, &str); 26] = [
    ("create-topic", "The topic was created."),
    ("configure-topic", "The config was changed."),
    ("add-partitions", "The partitions were added."),
    ("delete-records", "The records were deleted."),
    ("delete-topic", "The topic was deleted."),
    ("undelete-topic", "The topic was undeleted."),
    ("produce", "The record was produced."),
    ("send-again", "The record was sent again."),
    ("reset-offsets", "The offsets were reset."),
    ("delete-group", "The group was deleted."),
    ("set-user", "The password was set."),
    ("delete-user", "The user was deleted."),
    ("create-acl", "The ACL was created."),
    ("delete-acl", "The ACL was deleted."),
    ("set-quota", "The quota was set."),
    ("delete-quota", "The quota was deleted."),
    ("grant", "The ACLs were created."),
    ("configure-broker", "The config was changed."),
    ("rebalance", "The rebalance has started."),
    ("decommission", "The decommission has started."),
    ("cancel-moves", "The moves were cancelled."),
    ("register-schema", "The schema was registered."),
    ("delete-schema", "The schema was deleted."),
    ("pause-connector", "The connector is pausing."),
    ("resume-connector", "The connector is resuming."),
    ("restart-connector", "The restart has started."),
];

/// Renders a page that the script refreshes.
pub(crate) fn live(visit: &Visit<'_>, title: &str, content: Markup) -> Markup {
    let everything = html! {
        @if !visit.wants_all() {
            p.without-script.faint { a href=(visit.link_with(&[("all", "1")])) { "Load all values" } }
        }
    };
    page(visit, title, html! { main data-refresh { (outage(&visit.pool().brokers())) (content) (everything) } })
}

/// Renders a page that is not refreshed.
pub(crate) fn still(visit: &Visit<'_>, title: &str, content: Markup) -> Markup {
    page(visit, title, html! { main { (outage(&visit.pool().brokers())) (content) } })
}

/// Renders a notice that names the absent brokers, and says what that means for the figures of any page.
pub(crate) fn outage(brokers: &BTreeMap<i32, Broker>) -> Markup {
    let absent: Vec<_> = brokers.iter().filter(|(_, broker)| broker.state != State::Up).collect();
    let others = absent.len().saturating_sub(ABSENT_BROKERS_MAX);
    html! { .outage { @if !absent.is_empty() { p.notice.warn {
        @for (id, broker) in absent.iter().take(ABSENT_BROKERS_MAX) {
            b { "Node " (id) @if broker.state == State::Down { " is down" } @else { " does not respond" } }
            " (" (Text(&broker.address.to_string())) ", noticed at " (moment(broker.noticed_ms)) "). "
        }
        @if others > 0 { "The Brokers page lists " (counted(others, "more absent node")) ". " }
        "Lists and totals may be incomplete."
        @if absent.iter().any(|(_, broker)| broker.state == State::Silent) {
            " Leaders and in-sync replicas may be out of date."
        }
    } } } }
}

/// Renders the alert that the script shows if a refresh fails.
pub(crate) fn stale() -> Markup {
    html! { p.toast.stale role="alert" hidden { "The console does not respond. This page is from " (moment(now_ms())) "." } }
}

/// Renders the title of a page, with a link to its parent page and its buttons.
pub(crate) fn heading(above: Option<(&str, &str)>, title: impl Render, actions: Markup) -> Markup {
    html! {
        header.heading {
            div {
                @if let Some((link, label)) = above { a.above href=(link) { (Text(label)) } }
                h1 { (title) }
            }
            .actions { (actions) }
        }
    }
}

fn page(visit: &Visit<'_>, title: &str, main: Markup) -> Markup {
    // A record's partition and offset follow the action, as in `produce.3.17`.
    let mut done = visit.text("done").split('.');
    let report = done.next().and_then(|done| REPORTS.iter().find(|(action, _)| *action == done));
    let location: Vec<i64> = done.take(2).filter_map(|number| number.parse().ok()).collect();
    let sections = SECTIONS.into_iter().filter(|(route, ..)| match *route {
        "subjects" => visit.account.registry.is_some(),
        "connectors" => visit.connect.is_some(),
        _ => true,
    });
    let body = html! {
        button.button.skip.with-script type="button" data-skip { "Skip to the first row" }
        aside {
            a.brand href="./" { img src="icon.svg" alt=""; "Milena" }
            form.search action="./search" role="search" {
                input type="search" name="q" placeholder="Search" aria-label="Search topics and groups";
                kbd { "/" }
            }
            nav {
                @for (route, label, below, icon) in sections {
                    @let is_here = visit.route == route || below.contains(&visit.route);
                    a href={ "./" (route) } aria-current=[is_here.then_some("page")] {
                        svg viewBox="0 0 24 24" aria-hidden="true" { path d=(icon) {} }
                        (label)
                    }
                }
            }
            footer {
                button.button.small.with-script type="button" aria-pressed="false" data-local { "Local time" }
                @if !visit.may_change { (super::badge("plain", "read-only")) }
                @if let Some(user) = visit.user {
                    form method="post" action="./logout" { span { (Text(user)) } button.button.small { "Log out" } }
                }
            }
        }
        (main)
        @if let Some((_, report)) = report { p.toast role="status" {
            (report)
            @if let [partition, offset] = location[..] { " It has offset " (offset) " in partition " (partition) "." }
        } }
        (stale())
        dialog {}
    };
    document("", title, "console", body)
}

/// Renders the login page. `user` is `None` if the cluster accepts no passwords.
pub(crate) fn login(next: &str, user: Option<&str>, has_provider: bool, problem: Option<&str>) -> Markup {
    let form = html! {
        form.card method="post" action="./login" {
            span.brand { img src="icon.svg" alt=""; "Milena" }
            p.faint {
                @if !has_provider { "Log in with your Kafka user. " }
                "Your ACLs determine what you can do here."
            }
            @if let Some(problem) = problem { p.notice.bad role="alert" { (Lines(problem)) } }
            @if has_provider {
                a.button.primary href=(link("sign-in", &[("next", next)])) { "Sign in with your company's account" }
            }
            @if let Some(user) = user {
                input type="hidden" name="next" value=(next);
                label.field { span { "User" } input name="user" value=(Text(user)) autocomplete="username" autofocus; }
                label.field { span { "Password" } input name="password" type="password" autocomplete="current-password"; }
            }
            @if user.is_some() { button.button.primary[!has_provider] { "Log in" } }
        }
    };
    document("", "Log in", "entrance", form)
}

/// Renders a page that sends the browser to the identity provider's sign-out URL. A proxy may reject a `Location`
/// header of that length.
pub(crate) fn signed_out(url: &str) -> Markup {
    let content =
        html! { .empty { strong { "You have logged out" } a href=(url) { "Sign out at your provider, too" } } };
    let refresh = html! { meta http-equiv="refresh" content={ "0; url=" (url) }; };
    document("", "Logged out", "entrance", html! { (refresh) (super::card("", content)) })
}

pub(crate) fn token_needed() -> Markup {
    let advice = super::empty("This console needs an access token", "Open the link that milena console has printed.");
    document("", "Token needed", "entrance", super::card("", advice))
}

/// Renders the page for a route with slashes. The console has no such route, and its relative links would not work there.
pub(crate) fn not_found(route: &str) -> Markup {
    let root = "../".repeat(route.matches('/').count());
    let content = html! { .empty { strong { "The console has no such page" } a href=(root) { "Open the overview" } } };
    document(&root, "Not found", "entrance", super::card("", content))
}

/// `root` leads from the page to the folder of the console.
fn document(root: &str, title: &str, class: &str, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (Text(title)) " · Milena" }
                link rel="icon" href={ (root) "icon.svg" };
                link rel="stylesheet" href={ (root) "console.css" };
                script type="module" src={ (root) "console.js" } {}
            }
            body class=(class) { (body) }
        }
    }
}
