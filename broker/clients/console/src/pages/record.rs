//! Shows one record, and downloads its raw bytes or its decoded JSON.

use maud::{Markup, html};
use milena_client::Error;
use milena_http::Response;
use milena_schema::{Format, wire::SchemaId};

use super::{Outcome, records::attachment, still};
use crate::{
    decoder::{Basis, Decoded, Reading},
    kafka::{
        cluster::Layout,
        log::{self, Content, Stored},
    },
    view::{
        self,
        decoded::{Part, interpret},
        frame::heading,
        payload::{SNIPPET_BYTES_MAX, preview, snippet},
        text::{self, Lines, Text, bytes},
    },
    visit::{Visit, link, missing},
};

/// A page previews at most this many long headers. It shows the start of the others, and a download link.
const LONG_HEADERS_MAX: usize = 8;

/// Reads the record that the parameters `name`, `partition` and `offset` identify.
pub(super) async fn read(visit: &Visit<'_>) -> Result<Stored, Error> {
    let (_, topic) = Layout::of_topic(visit.pool(), visit.text("name")).await?;
    let location = visit.text("partition").parse().ok().zip(visit.text("offset").parse().ok());
    let (partition, offset) =
        location.ok_or_else(|| missing("The link does not specify a partition and an offset."))?;
    log::one(visit.pool(), &topic, partition, offset).await
}

async fn decode(visit: &Visit<'_>, Content { key, value, headers }: &Content) -> Decoded {
    let mut decoder = visit.decoder(visit.text("name"));
    loop {
        let headers = headers.iter().map(|(name, value)| (name.as_slice(), value.as_deref()));
        let decoded = decoder.decode(key.as_deref(), value.as_deref(), headers);
        if !decoder.fetch().await {
            return decoded;
        }
    }
}

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    visit.rights.learn_any_topic(visit.pool()).await;
    let Stored { content, timestamp, marker } = read(visit).await?;
    let location = ["name", "partition", "offset"].map(|parameter| (parameter, visit.text(parameter)));
    let [(_, name), (_, partition), (_, offset)] = location;
    let to = |route, more: &[(&str, &str)]| link(route, &[&location, more].concat());
    let format = visit.text("format");
    let decoded = if marker.is_none() { decode(visit, &content).await } else { Decoded::default() };

    let part = |part: Part, payload: Option<&[u8]>, reading: Option<&Reading>| {
        let (title, parameter) = if part == Part::Key { ("Key", "key") } else { ("Value", "value") };
        let data = payload.filter(|_| marker.is_none());
        let (label, text) = data.map(|data| interpret(part, data, reading)).unwrap_or_default();
        let text = text.filter(|_| !matches!(format, "text" | "hex"));
        html! {
            h3 {
                (title)
                @if let Some(payload) = payload {
                    span.faint { (bytes(payload.len() as f64)) }
                    @if let Some(label) = &label { (view::badge("plain", label)) }
                    @let is_decoded = text.is_some() && reading.is_some_and(|it| it.content.is_some());
                    @if is_decoded || str::from_utf8(payload).is_ok() {
                        @let source = to("download", &[("part", parameter), ("as", if is_decoded { "json" } else { "" })]);
                        button.link.with-script type="button" data-copy-from=(source) { "Copy" }
                    }
                    a href=(to("download", &[("part", parameter)])) download { "Download" }
                }
                @if let Some(reading) = reading {
                    @if reading.content.is_some() {
                        a href=(to("download", &[("part", parameter), ("as", "json")])) download { "Download JSON" }
                    }
                    @if let Some(schema) = schema_link(visit, reading) { a href=(schema) { "Schema" } }
                }
            }
            @if let Some(reading) = reading { (explanation(reading)) }
            (preview(text.as_ref().map(String::as_bytes).or(payload), format))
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
                span.faint { (text::time(timestamp)) " " span.zone { "UTC" } }
                a href=(to("record", &[])) { "Link" }
                @match marker {
                    Some(marker) => (view::badge("plain", marker)),
                    None => (view::action(visit, "small", "Send again", &to("send-again", &[]))),
                }
            }
            (part(Part::Key, content.key.as_deref(), decoded.key.as_ref()))
            (part(Part::Value, content.value.as_deref(), decoded.value.as_ref()))
            (view::table(&["Header", "Value"], headers, html! {})) (more)
        }
    };

    let title = format!("Partition {partition}, offset {offset}");
    let above = link("topic", &[("name", name)]);
    Ok(still(visit, &title, html! { (heading(Some((&above, name)), &title, html! {})) (view::card("", detail)) }))
}

/// Links to the versions that have the schema's id. For a GUID, links to the subjects of the topic.
fn schema_link(visit: &Visit<'_>, reading: &Reading) -> Option<String> {
    (reading.basis == Basis::Schema).then(|| match reading.id {
        SchemaId::Id(id) => link("subjects", &[("schema", &id.to_string())]),
        SchemaId::Guid(_) => link("subjects", &[("q", visit.text("name"))]),
    })
}

/// Says why a key or a value is shown without its schema.
fn explanation(Reading { id, content, basis }: &Reading) -> Markup {
    let (verdict, reason) = match basis {
        Basis::Schema => return Markup::default(),
        Basis::NoRegistry => ("which is unknown", "the console has no schema registry"),
        Basis::Unavailable(reason) => ("which cannot be read", reason.as_str()),
        Basis::Mismatch(reason) => ("which does not decode them", reason.as_str()),
    };
    let has_numbers = matches!(content, Some((Format::Protobuf, _)));
    html! {
        p.faint {
            "These bytes seem to refer to schema " (id.to_string()) ", " (verdict) ": " (Lines(reason)) "."
            @if has_numbers { " Protobuf fields are shown with numbers instead of names." }
        }
    }
}

pub(super) async fn download(visit: &Visit<'_>) -> Outcome {
    let content = read(visit).await?.content;
    if visit.text("as") == "json" {
        let Decoded { key, value } = decode(visit, &content).await;
        let reading = if visit.text("part") == "key" { key } else { value };
        let (_, json) =
            reading.and_then(|it| it.content).ok_or_else(|| missing("This key or value cannot be decoded."))?;
        return Ok(file(visit, "json", json.into_bytes()));
    }

    let Content { key, value, headers } = content;
    let (part, payload) = match visit.text("part").parse() {
        Ok(index) => ("header", headers.into_iter().nth(index).and_then(|(_, value)| value)),
        Err(_) if visit.text("part") == "key" => ("key", key),
        Err(_) => ("value", value),
    };
    Ok(file(visit, part, payload.unwrap_or_default()))
}

fn file(visit: &Visit<'_>, extension: &str, content: Vec<u8>) -> Response {
    let name = format!("{}-{}-{}.{extension}", visit.text("name"), visit.text("partition"), visit.text("offset"));
    Response::new(200, "application/octet-stream", content).with_header("content-disposition", attachment(&name))
}
