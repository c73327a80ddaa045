//! The dead letters of a share group. Several groups can have one topic, so the page searches it for this group's letters.

use maud::{Markup, html};

use super::{
    Outcome,
    records::{Page, Query},
    still,
};
use crate::{
    kafka::{
        cluster::{Layout, Topic},
        configs::dead_letter_topic,
        filter::Filter,
        groups,
        search::Row,
    },
    view::{
        self, badge,
        frame::heading,
        text::{self, Lines, Text},
    },
    visit::{Visit, link},
};

const TITLE: &str = "Dead letters";

/// Renders the part of a share group's page that names its dead-letter topic. It is empty if the group has none.
pub(super) async fn summary(visit: &Visit<'_>, id: &str) -> Markup {
    let name = match visit
        .pool()
        .unless_denied(&format!("configs of group {id}"), dead_letter_topic(visit.pool(), id))
        .await
    {
        Ok(Some(name)) => name,
        Ok(None) => return Markup::default(),
        Err(error) => return view::card(TITLE, view::failure(&error)),
    };
    let found = visit.pool().unless_denied(&format!("topic {name}"), Layout::of_topic(visit.pool(), &name)).await;
    html! {
        section.card {
            header {
                h2 { "Dead-letter topic " (topic_link(&name)) }
                a.button.small href=(link("dead-letters", &[("id", id)])) { "Show dead letters" }
            }
            @if let Err(error) = &found { (view::failure(error)) }
        }
    }
}

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let (pool, id) = (visit.pool(), visit.text("id"));
    groups::find(pool, id).await?;
    let (name, content) = if let Some(name) = dead_letter_topic(pool, id).await? {
        let content = match Layout::of_topic(pool, &name).await {
            Ok((_, topic)) => Box::pin(list(visit, &topic, id)).await,
            Err(error) => view::card("", view::failure(&error)),
        };
        (Some(name), content)
    } else {
        let advice = "Set it in the share group's config errors.deadletterqueue.topic.name.";
        (None, view::card("", view::empty("The group has no dead-letter topic", advice)))
    };

    let above = link("group", &[("id", id)]);
    let title = html! { (TITLE) @if let Some(name) = &name { " in " (topic_link(name)) } };
    Ok(still(visit, TITLE, html! { (heading(Some((&above, id)), title, html! {})) (content) }))
}

async fn list(visit: &Visit<'_>, topic: &Topic, id: &str) -> Markup {
    let mut query = match Query::read(visit, topic).await {
        Ok(query) => query,
        Err((_, problem)) => return choose_partition(id, &problem),
    };
    query.filter = Filter::DeadLetters(id.to_owned());
    let page = Page::read(visit, topic, &mut query).await;

    let none = match page.failure() {
        Some(error) => view::failure(error),
        None if page.next.is_some() => view::empty("No dead letters of this group found so far", ""),
        None => view::empty("No dead letters of this group", ""),
    };
    let columns = ["Time (UTC)", "Source topic", ">Partition", ">Offset", ">Deliveries", "Cause", "Key", "Value"];
    let rows = html! { @for it in &page.rows { (row(topic, it)) } };
    html! {
        (page.warning())
        section.card {
            header { (page.progress()) }
            (view::table(&columns, rows, none))
            @if let Some(next) = &page.next { nav.pager { a.button.small href=(next) { "Older" } } }
        }
    }
}

/// Renders a form for a topic that has too many partitions for one search.
fn choose_partition(id: &str, problem: &str) -> Markup {
    html! {
        p.notice.warn { (Lines(problem)) }
        form.toolbar action="./dead-letters" {
            input type="hidden" name="id" value=(id);
            input name="partition" placeholder="Partition" aria-label="Partition of the dead-letter topic";
            button.button { "Show" }
        }
    }
}

fn row(topic: &Topic, row: &Row) -> Markup {
    let letter = &row.letter;
    let own = record_link(&topic.name, &row.partition.to_string(), &row.offset.to_string());
    let location = letter.topic.as_deref().zip(letter.partition).zip(letter.offset);
    let source =
        location.map(|((name, partition), offset)| record_link(name, &partition.to_string(), &offset.to_string()));
    html! {
        tr {
            td { a href=(own) { (text::time(row.timestamp)) } }
            td.wrap { @if let Some(name) = &letter.topic { (topic_link(name)) } }
            td.number { @if let Some(partition) = letter.partition { (partition) } }
            td.number { @if let Some(offset) = letter.offset { a href=[source] { (offset) } } }
            td.number { @if let Some(deliveries) = letter.delivery_count { (deliveries) } }
            td.wrap {
                @if let Some(marker) = row.marker { (badge("plain", marker)) }
                @if let Some(cause) = &letter.cause { (Text(cause)) }
            }
            td.wrap { @if let Some(key) = &row.key { code { (key) } } }
            td.wrap { @if let Some(value) = &row.value { code { (value) } } }
        }
    }
}

fn record_link(topic: &str, partition: &str, offset: &str) -> String {
    link("record", &[("name", topic), ("partition", partition), ("offset", offset)])
}

fn topic_link(name: &str) -> Markup {
    html! { a href=(link("topic", &[("name", name)])) { (Text(name)) } }
}
