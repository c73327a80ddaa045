//! The subjects of the schema registry, the versions of a subject, and the differences between two versions.

use std::{
    collections::BTreeSet,
    fmt::{self, Write},
};

use futures_util::future::join3;
use maud::{Markup, html};
use milena_client::registry::{escaped, referred, topic_of};
use milena_schema::{Format, Json};

use super::{Outcome, still};
use crate::{
    registry,
    view::{
        self,
        decoded::format_name,
        difference,
        frame::heading,
        text::{Lines, Text, count},
    },
    visit::{Visit, link, missing, redirect},
};

const TITLE: &str = "Schemas";
/// Limits for the text of a schema on a page.
const TEXT_BYTES_MAX: usize = 1 << 20;
const LINES_MAX: usize = 20_000;
/// The page offers this many of the newest versions.
const VERSIONS_MAX: usize = 1000;

/// Lists all subjects, or the versions that have the id in the parameter `schema`.
pub(super) async fn list(visit: &Visit<'_>) -> Outcome {
    if let Ok(id) = visit.text("schema").parse() {
        return uses(visit, id).await;
    }
    let response = registry::get(visit, "/subjects").await?;
    let names = items(&response).iter().filter_map(Json::as_str).filter(|name| view::is_wanted(visit, &[*name]));
    let mut names = registry::visible(visit, names.collect()).await?;
    names.sort_unstable();

    let (shown, pager) = view::paged(visit, &names);
    let rows = html! { @for name in shown { tr { td.wrap { (subject_link(name, "")) } } } };
    let none = view::empty("No subjects", "You see only the subjects of topics that you are authorized to describe.");
    visit.rights.learn_any_topic(visit.pool()).await;
    let content = html! {
        (heading(None, TITLE, action(visit, "primary", "Register schema", "./register-schema")))
        (view::filter(visit, "Filter subjects", html! {}))
        (view::card("", html! { (view::table(&["Subject"], rows, none)) (pager) }))
    };
    Ok(still(visit, TITLE, content))
}

async fn uses(visit: &Visit<'_>, id: i32) -> Outcome {
    let response = registry::get(visit, &format!("/schemas/ids/{id}/versions")).await?;
    let mut versions: Vec<_> = items(&response).iter().filter_map(subject_and_version).collect();
    let visible = registry::visible(visit, versions.iter().map(|(name, _)| *name).collect()).await?;
    let visible: BTreeSet<&str> = visible.into_iter().collect();
    versions.retain(|(name, _)| visible.contains(name));
    if let [(name, version)] = versions[..] {
        return Ok(redirect(&link("subject", &[("name", name), ("version", &version.to_string())])));
    }

    let (shown, pager) = view::paged(visit, &versions);
    let rows = html! {
        @for (name, version) in shown {
            tr { td.wrap { (subject_link(name, &version.to_string())) } td.number { (version) } }
        }
    };
    let none = view::empty("No subject that is visible to you uses this schema", "Its versions may have been deleted.");
    let title = format!("Schema {id}");
    let content = html! {
        (heading(Some(("./subjects", TITLE)), &title, html! {}))
        (view::card("", html! { (view::table(&["Subject", ">Version"], rows, none)) (pager) }))
    };
    Ok(still(visit, &title, content))
}

/// Shows the `version` of a subject, and its differences from the version `against`.
pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    visit.rights.learn_topic(visit.pool(), topic_of(visit.text("name"))).await;
    let name = visit.text("name");
    registry::check_visible(visit, name).await?;
    let (path, config) = (format!("/subjects/{}/versions", escaped(name)), format!("/config/{}", escaped(name)));
    let listed = registry::get(visit, &path).await?;
    let mut versions: Vec<i32> = items(&listed).iter().filter_map(Json::as_number).collect();
    versions.sort_unstable();

    let requested = |parameter: &str| visit.text(parameter).parse::<i32>().ok().filter(|version| *version > 0);
    let version = requested("version").or(versions.last().copied()).ok_or_else(|| missing("The subject is empty."))?;
    let previous = versions.iter().rev().copied().find(|other| *other < version);
    let against = if visit.fields.get("against").is_some() { requested("against") } else { previous };
    let (own, config) = (format!("{path}/{version}?deleted=true"), config + "?defaultToGlobal=true");
    let read_other = async { Some(registry::get(visit, &format!("{path}/{}?deleted=true", against?)).await) };
    let (response, other, config) =
        Box::pin(join3(registry::get(visit, &own), read_other, registry::get(visit, &config))).await;
    let (shown, config) = (Version::read(name, &response?), config.unwrap_or(Json::Null));
    let level = config.get("compatibilityLevel").and_then(Json::as_str).unwrap_or("–");

    let select = |parameter: &str, chosen: Option<i32>, prefix: &str| {
        html! {
            select name=(parameter) aria-label=(parameter) {
                @if parameter == "against" { option value="" { "No comparison" } }
                @for it in versions.iter().rev().take(VERSIONS_MAX) {
                    option value=(it) selected[chosen == Some(*it)] { (prefix) (it) }
                }
            }
        }
    };
    let references = html! {
        @for (import, subject, version) in view::first(&shown.references).0 { tr {
            td.wrap { code { (Text(import)) } }
            td.wrap { (subject_link(subject, &version.to_string())) }
            td.number { (version) }
        } }
    };
    let content = html! {
        (heading(Some(("./subjects", TITLE)), Text(name), html! {
            (action(visit, "risky", "Delete", &link("delete-schema", &[("name", name)])))
            (action(visit, "primary", "New version", &link("register-schema", &[("name", name)])))
        }))
        section.card.figures {
            (view::figure("Version", version))
            (view::figure("Id", Text(&shown.id)))
            (view::figure("Format", shown.format))
            (view::figure("Versions", count(versions.len())))
            (view::figure("Compatibility", Text(level)))
        }
        form.toolbar action="./subject" {
            input type="hidden" name="name" value=(name);
            (select("version", Some(version), "Version "))
            (select("against", against, "Compared with version "))
            button.button { "Show" }
        }
        @if let Some((against, other)) = against.zip(other) {
            @let changes = match other {
                Ok(other) => shown.changes_from(&Version::read(name, &other)),
                Err(error) => view::failure(&error),
            };
            (view::card(&format!("Changes from version {against}"), changes))
        }
        (view::card("Schema", html! { .detail {
            pre.payload { "\n" (Lines(&shown.text.text)) }
            @if shown.text.is_cut { p.faint { "The schema is longer than the console can show." } }
            (view::table(&["Reference", "Subject", ">Version"], references, html! {}))
        } }))
    };
    Ok(still(visit, name, content))
}

/// A version of a subject, as the registry returned it.
struct Version {
    id: String,
    format: &'static str,
    text: Limited,
    /// The name, the subject and the version of each reference.
    references: Vec<(String, String, i32)>,
}

impl Version {
    fn read(subject: &str, response: &Json) -> Self {
        let format = response.get("schemaType").and_then(Json::as_str).map_or(Some(Format::Avro), Format::named);
        let stored = response.get("schema").and_then(Json::as_str).unwrap_or_default();
        let mut text = Limited::default();
        _ = match Json::parse(stored) {
            Ok(json) => write!(text, "{json:#}"),
            Err(_) => stored.lines().try_for_each(|line| writeln!(text, "{line}")),
        };

        let reference = |reference: &Json| {
            let (other, version) = subject_and_version(reference)?;
            Some((reference.get("name")?.as_str()?.to_owned(), referred(subject, other), version))
        };
        let references = response.get("references").map(items).unwrap_or_default().iter().filter_map(reference);
        Self {
            id: response.get("id").map(Json::to_string).unwrap_or_default(),
            format: format.map_or("Unknown", format_name),
            text,
            references: references.take(milena_schema::REFERENCES_MAX).collect(),
        }
    }

    /// The text, and a line for each reference.
    fn compared(&self) -> String {
        let mut text = self.text.text.trim_end().to_owned();
        for (name, subject, version) in &self.references {
            _ = write!(text, "\nReference {}: version {version} of {}", Text(name), Text(subject));
        }
        text
    }

    fn changes_from(&self, other: &Self) -> Markup {
        let (old, new) = (other.compared(), self.compared());
        html! {
            .detail {
                @if old == new { p.faint { "The texts are the same." } } @else { (difference::render(&old, &new)) }
                @if self.text.is_cut || other.text.is_cut { p.faint { "Only the start of each schema is compared." } }
            }
        }
    }
}

/// A text that stops growing at the limits of a page. Indentation can multiply the size of JSON.
#[derive(Default)]
struct Limited {
    text: String,
    lines: usize,
    is_cut: bool,
}

impl Write for Limited {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        self.lines += part.matches('\n').count();
        self.is_cut = self.text.len() + part.len() > TEXT_BYTES_MAX || self.lines > LINES_MAX;
        if self.is_cut {
            return Err(fmt::Error);
        }
        self.text.push_str(part);
        Ok(())
    }
}

pub(super) fn items(list: &Json) -> &[Json] {
    list.as_array().unwrap_or_default()
}

pub(super) fn subject_and_version(object: &Json) -> Option<(&str, i32)> {
    Some((object.get("subject")?.as_str()?, object.get("version")?.as_number()?))
}

fn action(visit: &Visit<'_>, style: &str, label: &str, link: &str) -> Markup {
    html! { @if visit.may_change_schemas { (view::action(visit, style, label, link)) } }
}

/// An empty version means the newest.
fn subject_link(name: &str, version: &str) -> Markup {
    let parameters = [("name", name), ("version", version)];
    let to = link("subject", if version.is_empty() { &parameters[..1] } else { &parameters[..] });
    html! { a.name href=(to) { (Text(name)) } }
}
