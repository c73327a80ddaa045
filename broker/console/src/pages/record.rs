//! Shows one record, and downloads its raw bytes.

use maud::html;
use milena_client::Error;
use milena_http::Response;

use super::{Outcome, records::attachment, still};
use crate::{
    kafka::{
        cluster::Layout,
        log::{self, Content, Stored},
    },
    view::{
        self,
        frame::heading,
        payload::{SNIPPET_BYTES_MAX, preview, snippet},
        text::{self, Text, bytes},
    },
    visit::{Visit, link, missing},
};

/// A page previews at most this many long headers. It shows the start of the others, and a download link.
const LONG_HEADERS_MAX: usize = 8;

/// Reads the record that the parameters `name`, `partition` and `offset` identify.
pub(super) async fn read(visit: &Visit<'_>) -> Result<Stored, Error> {
    let (_, topic) = Layout::of_topic(visit.pool(), visit.text("name")).await?;
    let place = visit.text("partition").parse().ok().zip(visit.text("offset").parse().ok());
    let (partition, offset) = place.ok_or_else(|| missing("The link names no partition and offset."))?;
    log::one(visit.pool(), &topic, partition, offset).await
}

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let Stored { content, timestamp, marker } = read(visit).await?;
    let place = ["name", "partition", "offset"].map(|parameter| (parameter, visit.text(parameter)));
    let [(_, name), (_, partition), (_, offset)] = place;
    let to = |route, more: &[(&str, &str)]| link(route, &[&place, more].concat());
    let format = visit.text("format");

    let part = |title: &str, part: &str, payload: Option<&[u8]>| {
        html! {
            h3 {
                (title)
                @if let Some(payload) = payload {
                    span.faint { (bytes(payload.len() as f64)) }
                    a href=(to("download", &[("part", part)])) download { "Download" }
                }
            }
            (preview(payload, format))
        }
    };
    let (headers, more) = view::first(&content.headers);
    let mut long = 0..LONG_HEADERS_MAX;
    let headers = html! {
        @for (index, (key, value)) in headers.iter().enumerate() { tr {
            td { code { (Text(&snippet(key))) } }
            td.wrap { @match value.as_deref() {
                Some(value) if value.len() > SNIPPET_BYTES_MAX => {
                    @if long.next().is_some() { (preview(Some(value), format)) } @else { code { (Text(&snippet(value))) } " " }
                    a href=(to("download", &[("part", &index.to_string())])) download { "Download" }
                }
                Some(value) => code { (Text(&snippet(value))) },
                None => i.faint { "null" },
            } }
        } }
    };
    let detail = html! {
        .detail {
            .toolbar {
                nav.switch { @for (value, label) in [("", "Auto"), ("text", "Text"), ("hex", "Hex")] {
                    @let current = (format == value).then_some("true");
                    a href=(to("record", &[("format", value)])) aria-current=[current] data-swap {
                        (label)
                    }
                } }
                span.faint { (text::time(timestamp)) " UTC" }
                a href=(to("record", &[])) { "Link" }
                @match marker {
                    Some(marker) => (view::badge("plain", marker)),
                    None => (view::action(visit, "small", "Send again", &to("send-again", &[]))),
                }
            }
            (part("Key", "key", content.key.as_deref()))
            (part("Value", "value", content.value.as_deref()))
            (view::table(&["Header", "Value"], headers, html! {})) (more)
        }
    };

    let title = format!("Partition {partition}, offset {offset}");
    let above = link("topic", &[("name", name)]);
    Ok(still(visit, &title, html! { (heading(Some((&above, name)), &title, html! {})) (view::card("", detail)) }))
}

pub(super) async fn download(visit: &Visit<'_>) -> Outcome {
    let Content { key, value, headers } = read(visit).await?.content;
    let (part, payload) = match visit.text("part").parse() {
        Ok(index) => ("header", headers.into_iter().nth(index).and_then(|(_, value)| value)),
        Err(_) if visit.text("part") == "key" => ("key", key),
        Err(_) => ("value", value),
    };
    let name = format!("{}-{}-{}.{part}", visit.text("name"), visit.text("partition"), visit.text("offset"));
    let response = Response::new(200, "application/octet-stream", payload.unwrap_or_default());
    Ok(response.with_header("content-disposition", attachment(&name)))
}
