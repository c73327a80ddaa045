//! Finds topics and groups by a part of their name.

use futures_util::future::join;
use maud::{Markup, html};

use super::{Outcome, still};
use crate::{
    kafka::{cluster::Layout, groups},
    view::{self, frame::heading, text::Text},
    visit::{Visit, link},
};

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let (layout, listing) = join(Layout::read(visit.pool(), None), groups::list(visit.pool())).await;
    let (layout, listing) = (layout?, listing?);

    let list = |title: &str, route: &str, parameter: &str, mut names: Vec<&str>| -> Markup {
        names.retain(|name| view::is_wanted(visit, &[name]));
        let (shown, more) = view::first(&names);
        let rows = html! {
            @for name in shown { tr { td.wrap { a.name href=(link(route, &[(parameter, name)])) { (Text(name)) } } } }
        };
        view::card("", html! { (view::table(&[title], rows, view::empty(&format!("No {route} matches"), ""))) (more) })
    };
    let content = html! {
        (heading(None, "Search", html! {}))
        (view::filter(visit, "Search topics and groups", html! {}))
        (list("Topics", "topic", "name", layout.topics.keys().map(String::as_str).collect()))
        (list("Groups", "group", "id", listing.groups.iter().map(|group| group.group_id.as_str()).collect()))
    };
    Ok(still(visit, "Search", content))
}
