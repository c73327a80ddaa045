//! The records of a topic: a page of them, the live tail, and the export.

use std::{
    collections::BTreeMap,
    rc::Rc,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::future::join;
use maud::{Markup, html};
use milena_client::{Error, ResponseError, timestamp};
use milena_http::{Chunks, Response};
use milena_schema::Format;
use serde_json::Value;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::sleep,
};

use super::{Outcome, census};
use crate::{
    decoder::{Basis, Budget, Decoded, Decoder, Reading},
    kafka::{
        cluster::{Layout, Topic},
        filter::{Census, Conditions, Filter},
        log::{Entry, Flow, RETRY, Ranges, Reader},
        search::{Found, Order, Row, read_ranges, search, write_ranges},
    },
    view::{
        self, badge,
        decoded::Snippet,
        frame,
        text::{self, Lines, TIME_FORMS, Text, count, now_ms, parse_time},
    },
    visit::{Account, Visit, link},
};

/// Maximum partitions in one search, because a link must hold the position in each of them.
const PARTITIONS_MAX: usize = 500;
const EXPORT_CHUNK_BYTES: usize = 2 << 20;
/// How long an export waits for a new leader.
const EXPORT_TIMEOUT: Duration = Duration::from_mins(1);
/// How long an export waits for leaders before it begins. Meanwhile the browser shows nothing.
const EXPORT_START_TIMEOUT: Duration = Duration::from_secs(15);
const UNDECODED: &str = "Some records are shown and searched without their schemas: ";
static EXPORTS: Semaphore = Semaphore::const_new(4);

/// A search for records, parsed from the parameters of a request.
pub(super) struct Query {
    pub(super) filter: Filter,
    order: Order,
    /// All offsets that the query covers.
    ranges: Ranges,
    /// Partitions whose offsets are unknown.
    failures: BTreeMap<i32, Error>,
}

impl Query {
    /// Parses the parameters. The error holds the name of the invalid parameter and a message.
    pub(super) async fn read(visit: &Visit<'_>, topic: &Topic) -> Result<Self, (&'static str, String)> {
        let filter = Filter::new(visit.text("mode"), visit.text("q")).map_err(|problem| ("q", problem))?;
        let partitions: Vec<i32> = match visit.text("partition").trim() {
            "" if topic.partitions.len() <= PARTITIONS_MAX => topic.partitions.keys().copied().collect(),
            text => {
                let index = text.parse().ok().filter(|index| topic.partitions.contains_key(index));
                let last = topic.partitions.len().saturating_sub(1);
                vec![index.ok_or_else(|| ("partition", format!("Enter a partition from 0 to {last}.")))?]
            }
        };

        let (pool, from, at) = (visit.pool(), visit.text("from"), visit.text("at").trim());
        let (mut starts, ends) =
            join(topic.offsets(pool, timestamp::EARLIEST), topic.offsets(pool, timestamp::LATEST)).await;
        if from == "offset" {
            let offset: i64 = at.parse().map_err(|_| ("at", "Enter an offset.".to_owned()))?;
            for start in starts.values_mut() {
                *start = offset.max(*start);
            }
        } else if from == "time" {
            starts = topic.offsets(pool, parse_time(at, now_ms()).ok_or(("at", TIME_FORMS.to_owned()))?).await;
            starts.values_mut().filter(|start| **start < 0).for_each(|start| *start = i64::MAX);
        }

        let range = |index: &i32| Some((*index, *starts.get(index).min(ends.get(index))?..*ends.get(index)?));
        let ranges: Ranges = partitions.iter().filter_map(range).collect();
        let silent =
            || Error::new(ResponseError::LeaderNotAvailable, Some("The partition has no leader that responds."));
        let failures = partitions.iter().filter(|index| !ranges.contains_key(index)).map(|index| (*index, silent()));
        let order = if from.is_empty() { Order::NewestFirst } else { Order::OldestFirst };
        Ok(Self { filter, order, failures: failures.collect(), ranges })
    }

    /// Intersects the query's ranges with the ranges in a parameter.
    fn within(&self, parameter: &str) -> Ranges {
        let shared = read_ranges(parameter).into_iter().filter_map(|(index, requested)| {
            self.ranges.get(&index).map(|range| (index, requested.start.max(range.start)..requested.end.min(range.end)))
        });
        shared.collect()
    }

    /// Encodes the offsets after the end of each range as a parameter.
    fn future(&self) -> String {
        write_ranges(&self.ranges.iter().map(|(index, range)| (*index, range.end..i64::MAX)).collect())
    }
}

/// One page of the results of a query.
pub(super) struct Page {
    pub(super) rows: Vec<Row>,
    failures: BTreeMap<i32, Error>,
    /// The number of partitions that the query covers.
    partitions: usize,
    /// Why records are shown and searched without their schemas.
    undecoded: Option<String>,
    /// The link to the next page, if offsets are left.
    pub(super) next: Option<String>,
    /// The number of offsets that this page and the pages before it have read.
    searched: i64,
    /// The number of offsets on all pages.
    all: i64,
    /// The statistics of the fields on this page and the pages before it.
    census: Census,
}

impl Page {
    /// Searches from the position in the parameter `rest`.
    pub(super) async fn read(visit: &Visit<'_>, topic: &Topic, query: &mut Query) -> Self {
        let ranges = visit.fields.get("rest").map_or_else(|| query.ranges.clone(), |rest| query.within(rest));
        let offsets =
            |ranges: &Ranges| ranges.values().map(|it| (it.end - it.start).max(0)).fold(0, i64::saturating_add);
        let read_before = visit.text("read").parse().unwrap_or(0).max(0);
        let all = offsets(&ranges).saturating_add(read_before);
        let mut decoder = visit.decoder(&topic.name);
        let Found { rows, mut left, mut failures, mut census } =
            search(visit.pool(), topic, ranges, query.order, &query.filter, &mut decoder).await;
        let searched = all - offsets(&left);
        census.add(census::read(visit.text("seen")));

        // The next page tries the partitions without a leader again.
        let rest = visit.fields.get("rest").map(read_ranges);
        let unread = |index| rest.as_ref().map_or(Some(0..i64::MAX), |rest| rest.get(index).cloned());
        left.extend(query.failures.keys().filter_map(|index| Some((*index, unread(index)?))));
        let partitions = query.ranges.len() + query.failures.len();
        failures.append(&mut query.failures);

        // The script replaces the notes with those of the next page, so the link to that page carries the `undecoded` note.
        let earlier = || visit.fields.get("undecoded").map(|_| "search again from the start".to_owned());
        let undecoded = decoder.problem.or_else(earlier);
        let mark = if undecoded.is_some() { "1" } else { "" };
        let next = (!left.is_empty()).then(|| {
            let (rest, read, seen) = (write_ranges(&left), searched.to_string(), census::write(&census));
            visit.link_with(&[("rest", &rest), ("read", &read), ("seen", &seen), ("undecoded", mark)])
        });
        Self { rows, failures, partitions, undecoded, next, searched, all, census }
    }

    /// Returns the error that the page shows instead of rows. An outage of only some partitions gets a note instead.
    pub(super) fn failure(&self) -> Option<&Error> {
        let is_total = self.failures.len() >= self.partitions;
        self.failures.values().find(|error| self.rows.is_empty() && (is_total || view::status_of(error) != 502))
    }

    /// Renders a note if some partitions cannot be read, and one if schemas are missing.
    pub(super) fn warning(&self) -> Markup {
        html! {
            @if let Some((index, error)) = self.failures.first_key_value().filter(|_| self.failure().is_none()) {
                p.notice.warn.unread {
                    (count(self.failures.len())) " of the partitions cannot be read. "
                    "Partition " (index) ": " (Lines(&error.message))
                }
            }
            @if let Some(reason) = &self.undecoded { p.notice.warn { (UNDECODED) (Lines(reason)) } }
        }
    }

    pub(super) fn progress(&self) -> Markup {
        html! { span.faint.progress { (count(self.searched)) " of " (count(self.all)) " offsets read" } }
    }
}

pub(super) async fn list(visit: &Visit<'_>, topic: &Topic) -> Markup {
    let mut query = match Query::read(visit, topic).await {
        Ok(query) => query,
        Err(problem) => return controls(visit, Some(&problem)),
    };
    let page = Page::read(visit, topic, &mut query).await;

    let other =
        |route: &str| visit.link_with(&[("rest", ""), ("read", ""), ("seen", "")]).replacen("./topic", route, 1);
    let tail = (query.order == Order::NewestFirst).then(|| other("./tail"));
    let none = match page.failure() {
        Some(error) => view::failure(error),
        None if page.all == 0 && !page.failures.is_empty() => view::empty("No records in the other partitions", ""),
        None if page.all == 0 => {
            view::empty("No records here", "Produce a record, or turn on Live and wait for new records.")
        }
        None => {
            let title = if page.next.is_none() { "No record matches" } else { "No match so far" };
            query
                .filter
                .conditions()
                .map_or_else(|| view::empty(title, ""), |it| census::explain(title, it, &page.census))
        }
    };
    let columns: Vec<_> = query.filter.conditions().into_iter().flat_map(Conditions::columns).collect();

    html! {
        (controls(visit, None))
        (page.warning())
        section.card.records {
            header {
                (page.progress())
                @if let Some(tail) = tail {
                    button.button.small.with-script type="button" aria-pressed="false"
                        data-tail=(tail) data-rest=(query.future()) { "Live" }
                }
                a.button.small href=(other("./export")) download { "Export" }
            }
            .head {
                span.zone { "Time (UTC)" } span.number { "Partition" } span.number { "Offset" } span { "Key" }
                @if !columns.is_empty() { span.columns { @for (_, name) in &columns { span { (Text(name)) } } } }
                span { "Value" }
            }
            .rows { @for it in &page.rows { (row(topic, it)) } }
            @if page.rows.is_empty() { (none) }
            nav.pager {
                @if let Some(next) = &page.next { a.button.small href=(next) data-more { "More" } }
            }
        }
    }
}

/// Renders the newest matches in the ranges of `rest`, and the ranges for the next call.
pub(super) async fn tail(visit: &Visit<'_>) -> Outcome {
    let (_, topic) = Layout::of_topic(visit.pool(), visit.text("name")).await?;
    let query = Query::read(visit, &topic).await.map_err(invalid)?;
    let (ranges, mut decoder) = (query.within(visit.text("rest")), visit.decoder(&topic.name));
    let found = search(visit.pool(), &topic, ranges, Order::NewestFirst, &query.filter, &mut decoder).await;

    // A partition that failed keeps its position.
    let mut rest = read_ranges(visit.text("rest"));
    rest.extend(read_ranges(&query.future()).into_iter().filter(|(index, _)| !found.failures.contains_key(index)));
    let rows = html! {
        (frame::outage(&visit.pool().brokers()))
        (frame::stale())
        .rows data-rest=(write_ranges(&rest)) {
            @for it in &found.rows { (row(&topic, it)) }
            @if let Some(reason) = &decoder.problem { p.gap { (UNDECODED) (Lines(reason)) } }
            @if found.left.keys().any(|index| !found.failures.contains_key(index)) {
                p.gap { "Records arrive faster than they are shown. Some records are skipped here." }
            }
        }
    };
    Ok(view::html(200, rows))
}

/// Streams all matches as JSON Lines.
pub(super) async fn export(visit: &Visit<'_>) -> Outcome {
    let began = Instant::now();
    let (topic, mut query) = loop {
        let (_, topic) = Layout::of_topic(visit.pool(), visit.text("name")).await?;
        let query = Query::read(visit, &topic).await.map_err(invalid)?;
        if query.failures.is_empty() || began.elapsed() > EXPORT_START_TIMEOUT {
            break (topic, query);
        }
        sleep(RETRY).await;
    };
    // Read once before streaming, so that a denial appears as an error page instead of a broken download.
    let mut probe = Reader::new(&topic, query.ranges.clone());
    probe.timeout = EXPORT_TIMEOUT;
    probe.step(visit.pool(), |_| Flow::Pause).await;
    if let Some(error) = probe
        .failures
        .into_values()
        .map(|(_, error)| error)
        .chain(std::mem::take(&mut query.failures).into_values())
        .next()
    {
        return Err(error);
    }
    let turn = EXPORTS.try_acquire().map_err(|_| invalid(("", "Too many exports are running.".to_owned())))?;

    let (response, chunks) = Response::streamed("application/octet-stream");
    let response = response.with_header("content-disposition", attachment(&format!("{}.jsonl", topic.name)));
    tokio::task::spawn_local(write_lines(Rc::clone(&visit.account), topic, query, chunks, turn));
    Ok(response)
}

async fn write_lines(account: Rc<Account>, topic: Topic, query: Query, chunks: Chunks, _turn: SemaphorePermit<'_>) {
    let mut reader = Reader::new(&topic, query.ranges);
    reader.timeout = EXPORT_TIMEOUT;
    let mut decoder = Decoder::new(account.registry.clone(), &topic.name, Budget::EXPORT);
    while !reader.is_done() {
        let (mut lines, position) = (String::new(), reader.position());
        let take = |entry: &Entry<'_>| {
            if entry.marker.is_none() || entry.is_unreadable() {
                let decoded = decoder.record(&entry.record);
                // A record that cannot be decoded now may be a match.
                if decoded.lacks_schema() || query.filter.judge(entry, &decoded, &mut Census::default()).is_some() {
                    write_line(&mut lines, entry, &decoded);
                }
            }
            if lines.len() < EXPORT_CHUNK_BYTES && !decoder.needs_pause() { Flow::Continue } else { Flow::Pause }
        };
        reader.step(&account.pool, take).await;
        if decoder.fetch().await && reader.failures.is_empty() {
            reader.rewind(position);
            continue;
        }

        if chunks.send(lines).await.is_err() {
            return;
        }
        if !reader.failures.is_empty() {
            return chunks.fail().await;
        }
    }
}

fn write_line(lines: &mut String, Entry { partition, record, marker, outcome }: &Entry<'_>, decoded: &Decoded) {
    let field = |name: &str, bytes: Option<&[u8]>| match bytes.map(|bytes| plain_text(bytes).ok_or(bytes)) {
        None => format!(r#""{name}":null"#),
        Some(Ok(text)) => format!(r#""{name}":{}"#, Value::from(text)),
        Some(Err(bytes)) => format!(r#""{name}Base64":"{}""#, STANDARD.encode(bytes)),
    };
    let (offset, timestamp) = (record.offset, record.timestamp);
    let location = format!(r#"{{"partition":{partition},"offset":{offset},"timestamp":{timestamp},"#);
    if let Some(reason) = marker {
        return lines.extend([&*location, r#""unread":""#, reason, "\"}\n"]);
    }
    let kind = outcome.map(|outcome| format!(r#""transactional":true,"outcome":"{outcome}","#)).unwrap_or_default();
    lines.extend([&*location, &kind, &field("key", record.key), ",", &field("value", record.value)]);
    for (name, reading) in [("key", &decoded.key), ("value", &decoded.value)] {
        lines.extend(reading.as_ref().and_then(|reading| schema_fields(name, reading)));
    }
    lines.push_str(r#","headers":["#);
    for (index, header) in record.headers().enumerate() {
        let start = if index == 0 { "{" } else { ",{" };
        lines.extend([start, &field("key", Some(header.key)), ",", &field("value", header.value), "}"]);
    }
    lines.push_str("]}\n");
}

/// The export's fields for a key or a value with a schema. The only guess that is exported is JSON that follows an id.
fn schema_fields(name: &str, Reading { id, content, basis }: &Reading) -> Option<String> {
    let (suffix, json) = match (content, basis) {
        (Some((_, json)), Basis::Schema) | (Some((Format::Json, json)), _) => ("Json", json.clone()),
        (_, Basis::Unavailable(reason)) => ("SchemaError", Value::from(reason.as_str()).to_string()),
        _ => return None,
    };
    Some(format!(r#","{name}Schema":"{id}","{name}{suffix}":{json}"#))
}

/// Returns the bytes as text, unless they contain control characters, which JSON would make six times as long.
fn plain_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|_| bytes.iter().all(|byte| *byte >= b' ' || byte.is_ascii_whitespace()))
}

pub(super) fn attachment(name: &str) -> String {
    format!(
        "attachment; filename=\"{}\"",
        name.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_")
    )
}

fn invalid((_, problem): (&str, String)) -> Error {
    Error::local("InvalidRequestException", problem)
}

fn controls(visit: &Visit<'_>, problem: Option<&(&str, String)>) -> Markup {
    let input = |name: &str, placeholder: &str| {
        let problem = problem.filter(|(at_fault, _)| *at_fault == name);
        html! {
            label.control.(name) {
                input name=(name) value=(visit.text(name)) placeholder=(placeholder) aria-label=(placeholder)
                    aria-invalid=[problem.map(|_| "true")];
                @if let Some((_, problem)) = problem { span.problem role="alert" { (Lines(problem)) } }
            }
        }
    };
    let starts = [("", "Newest first"), ("oldest", "Oldest first"), ("offset", "From offset"), ("time", "From time")];
    html! {
        form.toolbar.query action="./topic" {
            input type="hidden" name="name" value=(visit.text("name"));
            (view::select(visit, "from", &starts))
            (input("at", "Offset, UTC time, or 15m"))
            (input("partition", "All partitions"))
            (input("q", "Search keys, values and headers"))
            (view::select(visit, "mode", &[("", "Text"), ("regex", "Regex"), ("field", "Conditions")]))
            button.button { "Search" }
        }
    }
}

fn row(topic: &Topic, row: &Row) -> Markup {
    let (partition, offset) = (row.partition.to_string(), row.offset.to_string());
    let record = link("record", &[("name", &topic.name), ("partition", &partition), ("offset", &offset)]);
    let shown = |text: &Option<Snippet>| html! { @match text { Some(text) => (text), None => i.faint { "null" }, } };
    html! {
        details.record data-load=(record) {
            summary {
                (text::time(row.timestamp))
                span.number { (partition) }
                span.number { (offset) }
                @if let Some(marker) = row.marker {
                    span {} span { (badge("plain", marker)) }
                } @else {
                    code { (shown(&row.key)) }
                    @if !row.fields.is_empty() { span.columns { @for field in &row.fields {
                        @match field { Some(text) => code { (Text(text)) }, None => span.faint { "–" }, }
                    } } }
                    code { @if let Some(outcome) = row.outcome { (badge(if outcome == "aborted" { "warn" } else { "plain" }, outcome)) " " } (shown(&row.value)) }
                }
            }
            .detail { a href=(record) { "Open the record" } }
        }
    }
}
