//! Components for rendering pages. This module does no IO.

pub(crate) mod chart;
pub(crate) mod decoded;
pub(crate) mod difference;
pub(crate) mod frame;
pub(crate) mod payload;
pub(crate) mod text;

use maud::{Markup, Render, html};
use milena_client::{Error, ResponseError};
use milena_http::Response;

use crate::{pool::is_unanswered, visit::Visit};
use text::{Lines, count};

const ROWS_PER_PAGE: usize = 50;
/// The script sorts a table, so a sorted one has all its rows on one page, up to this number.
const SORTED_ROWS_PER_PAGE: usize = 5000;

/// Serves the style sheet, the script or the icon.
pub(crate) fn asset(route: &str) -> Option<Response> {
    let (content_type, content) = match route {
        "console.css" => ("text/css; charset=utf-8", include_str!("../../assets/console.css")),
        "console.js" => ("text/javascript; charset=utf-8", include_str!("../../assets/console.js")),
        "reading.js" => ("text/javascript; charset=utf-8", include_str!("../../assets/reading.js")),
        "icon.svg" => ("image/svg+xml", include_str!("../../assets/icon.svg")),
        _ => return None,
    };
    Some(Response::new(200, content_type, content))
}

pub(crate) fn html(status: u16, markup: Markup) -> Response {
    Response::new(status, "text/html; charset=utf-8", markup.into_string())
}

/// Returns the HTTP status for an error.
pub(crate) fn status_of(error: &Error) -> u16 {
    let is = |classes: &[&str]| classes.iter().any(|class| error.class.ends_with(class));
    if is(&["AuthorizationException"]) {
        403
    } else if is(&["NotFoundException", "UnknownTopicOrPartitionException", "InvalidTopicException"]) {
        404
    } else if error.is_retriable
        || is(&["TimeoutException", "AuthenticationException", "SchemaRegistryException", "WorkerException"])
    {
        502
    } else {
        400
    }
}

/// Renders an error in place of content that could not be read.
pub(crate) fn failure(error: &Error) -> Markup {
    let title = match status_of(error) {
        403 => "You are not authorized to see this",
        404 => "Not found",
        502 if error.class.ends_with("SchemaRegistryException") => "The schema registry cannot be read",
        502 if error.class.ends_with("WorkerException") => "Kafka Connect cannot be read",
        502 if error.is(ResponseError::LeaderNotAvailable) => "The records cannot be read now",
        502 if error.class.contains("Coordinator") => "The coordinator is not available",
        502 if is_unanswered(error) => "A node does not respond",
        502 => "This is not available now",
        _ => "This is not available",
    };
    failure_titled(title, error)
}

pub(crate) fn failure_titled(title: &str, error: &Error) -> Markup {
    html! { .empty.failure { strong { (title) } span { (Lines(&error.message)) } } }
}

pub(crate) fn empty(title: &str, advice: &str) -> Markup {
    html! { .empty { strong { (title) } span { (advice) } } }
}

/// Renders a value, or a placeholder if the value is still loading or unknown.
pub(crate) fn cell(visit: &Visit<'_>, value: Option<impl Render>) -> Markup {
    html! {
        @match value {
            Some(value) => (value),
            None if visit.wants_all() => span.faint title="Unknown" { "–" },
            None => span.loading {},
        }
    }
}

/// Renders a badge. `tone` is `good`, `warn`, `bad`, `accent` or `plain`.
pub(crate) fn badge(tone: &str, label: impl Render) -> Markup {
    html! { span.badge.(tone) { (label) } }
}

pub(crate) fn figure(label: &str, value: impl Render) -> Markup {
    html! { .figure { span { (label) } strong { (value) } } }
}

/// Renders a link to the form of an action, unless the console is read-only or the user lacks the right. `style` is the button's CSS class.
pub(crate) fn action(visit: &Visit<'_>, style: &str, label: &str, link: &str) -> Markup {
    let route = link.trim_start_matches("./").split('?').next().unwrap_or_default();
    html! { @if visit.may_change && visit.rights.offer(visit.pool().known.get().cluster, route) { a.button.(style) href=(link) data-dialog { (label) } } }
}

pub(crate) fn command(line: &str) -> Markup {
    html! {
        .command {
            // A line must not break at the dashes of an option.
            code { @for word in line.split_inclusive(' ') { span { (Lines(word)) } } }
            button.with-script type="button" data-copy { "Copy" }
        }
    }
}

/// Renders a table, or `otherwise` if it has no rows. A column whose name begins with `>` holds numbers.
pub(crate) fn table(columns: &[&str], rows: Markup, otherwise: Markup) -> Markup {
    if rows.0.is_empty() {
        return otherwise;
    }
    html! {
        .scroll { table {
            thead {
                tr { @for name in columns { th.number[name.starts_with('>')] { (name.trim_start_matches('>')) } } }
            }
            tbody { (rows) }
        } }
    }
}

pub(crate) fn card(title: &str, content: Markup) -> Markup {
    html! { section.card { @if !title.is_empty() { header { h2 { (title) } } } (content) } }
}

/// Renders the tabs of a page. Each tab is a value of the parameter `tab`, and the first value is empty.
pub(crate) fn tabs(visit: &Visit<'_>, base: &str, tabs: &[(&str, &str)]) -> Markup {
    let joint = if base.contains('?') { '&' } else { '?' };
    html! {
        nav.tabs {
            @for (tab, label) in tabs {
                @let link = if tab.is_empty() { base.to_owned() } else { format!("{base}{joint}tab={tab}") };
                a href=(link) aria-current=[(visit.text("tab") == *tab).then_some("page")] { (label) }
            }
        }
    }
}

/// Renders a search box that filters a list. `more` holds additional controls.
pub(crate) fn filter(visit: &Visit<'_>, placeholder: &str, more: Markup) -> Markup {
    html! {
        form.toolbar data-filter data-keep {
            @for name in ["name", "id", "tab"] {
                @if let Some(value) = visit.fields.get(name) { input type="hidden" name=(name) value=(value); }
            }
            input type="search" name="q" value=(visit.text("q")) placeholder=(placeholder) aria-label=(placeholder);
            (more)
            button.button.without-script { "Apply" }
        }
    }
}

/// Returns whether one of the texts contains the text in the filter box.
pub(crate) fn is_wanted(visit: &Visit<'_>, texts: &[&str]) -> bool {
    let wanted = visit.text("q").trim().to_lowercase();
    wanted.is_empty() || texts.iter().any(|text| text.to_lowercase().contains(&wanted))
}

pub(crate) fn select(visit: &Visit<'_>, name: &str, options: &[(&str, &str)]) -> Markup {
    html! {
        select name=(name) aria-label=(name) {
            @for (value, label) in options { option value=(value) selected[visit.text(name) == *value] { (label) } }
        }
    }
}

/// Returns the rows of the requested page, and links to the previous and next pages.
pub(crate) fn paged<'a, T>(visit: &Visit<'_>, rows: &'a [T]) -> (&'a [T], Markup) {
    let size = if visit.text("by").is_empty() { ROWS_PER_PAGE } else { SORTED_ROWS_PER_PAGE };
    let pages = rows.len().div_ceil(size).max(1);
    let page = visit.text("page").parse().unwrap_or(1).clamp(1, pages);
    let (start, end) = ((page - 1) * size, rows.len().min(page * size));
    let to = |page: usize| visit.link_with(&[("page", &page.to_string())]);
    let pager = html! {
        @if pages > 1 {
            nav.pager {
                span { (count(start + 1)) "–" (count(end)) " of " (count(rows.len())) }
                @if page > 1 { a.button.small href=(to(page - 1)) { "Previous" } }
                @if page < pages { a.button.small href=(to(page + 1)) { "Next" } }
            }
        }
    };
    (&rows[start..end], pager)
}

/// Returns the first rows of a long list, and a line that counts the other rows.
pub(crate) fn first<T>(rows: &[T]) -> (&[T], Markup) {
    let (shown, others) = rows.split_at(rows.len().min(4 * ROWS_PER_PAGE));
    (shown, html! { @if !others.is_empty() { .pager { span { "and " (count(others.len())) " more" } } } })
}

/// Renders a usage bar that turns yellow and then red as it fills.
pub(crate) fn gauge(used: i64, total: i64) -> Markup {
    let percent = (used as f64 / total.max(1) as f64 * 100.0).round();
    html! { span.gauge { meter max="100" low="80" high="90" optimum="0" value=(percent) {} (percent) " %" } }
}
