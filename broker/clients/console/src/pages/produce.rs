//! Produces a new record, or sends an existing record again.

use base64::{Engine, engine::general_purpose::STANDARD};
use maud::html;
use milena_http::Response;

use super::{Outcome, encoding::Encoding, record, topic_actions::partition_field};
use crate::{
    form::Form,
    kafka::{
        cluster::{Layout, Topic},
        log::Content,
        produce::produce,
    },
    view::{payload::snippet, text::Text},
    visit::{Visit, link, redirect},
};

const HEADERS_MAX: usize = 1000;

pub(super) async fn new(visit: &Visit<'_>) -> Outcome {
    let name = visit.text("name");
    let (_, topic) = Layout::of_topic(visit.pool(), name).await?;

    let mut form = Form::new(visit, format!("Produce to {name}"), link("topic", &[("name", name)]));
    let key = form.line("key", "Key", "");
    form.hint("Leave empty for no key.");
    let partition = partition_field(&mut form, &topic);
    form.hint("Leave empty to choose the partition by key.");
    let encodings = [("text", "Text"), ("base64", "Base64"), ("tombstone", "Tombstone: no value")];
    let encoding = form.choice("encoding", "Encoding of key and value", encodings);
    let value = form.area("value", "Value");
    let schemas = Box::pin(Encoding::add_fields(visit, &mut form, name)).await;
    let schemas = if encoding == "base64" { Encoding::default() } else { schemas };
    let lines = form.area("headers", "Headers");
    form.hint("One on each line, as name=value.");

    let mut decode = |field: &str, text: &str| {
        let bytes = if encoding == "base64" { STANDARD.decode(text.trim()).ok() } else { Some(text.into()) };
        form.require(field, bytes.is_some(), "This is not Base64.");
        bytes
    };
    let key = decode("key", &key).filter(|key| !key.is_empty());
    let value = decode("value", &value).filter(|_| encoding != "tombstone");
    let lines = lines.lines().filter(|line| !line.trim().is_empty()).take(HEADERS_MAX + 1);
    let header = |line: &str| line.split_once('=').map(|(key, value)| (key.into(), Some(value.into())));
    let headers: Option<Vec<_>> = lines.map(header).collect();
    form.require("headers", headers.is_some(), "Write each line as name=value.");
    let mut content = Content { key, value, headers: headers.unwrap_or_default() };
    form.require("headers", content.headers.len() <= HEADERS_MAX, "There are too many headers.");
    if let Some((line, properties)) = as_line(&content).filter(|_| partition.is_none() && schemas.is_plain()) {
        let properties = properties.into_iter().flat_map(|property| ["--reader-property", property]);
        form.command("console-producer", &["--topic", name].into_iter().chain(properties).collect::<Vec<_>>());
        form.pipe(&line);
    }

    if form.is_ready() {
        Box::pin(schemas.apply(visit, &mut form, &mut content)).await;
    }
    let sent = send(visit, &mut form, &topic, partition, &content, "value").await;
    Ok(sent.unwrap_or_else(|| form.show("Produce")))
}

/// The input and the reader's properties with which `console-producer` sends this record, if it can.
fn as_line(Content { key, value, headers }: &Content) -> Option<(String, Vec<&'static str>)> {
    const NULL: &str = "<null>";
    let text = |bytes: &[u8], separators: &str| {
        let is_plain =
            |text: &&str| *text != NULL && !text.contains(|it: char| separators.contains(it) || it.is_control());
        str::from_utf8(bytes).ok().filter(is_plain).map(str::to_owned)
    };
    let (mut parts, mut properties) = (Vec::new(), Vec::new());
    if !headers.is_empty() {
        let pairs =
            headers.iter().map(|(key, value)| Some(format!("{}:{}", text(key, ",:")?, text(value.as_ref()?, ",")?)));
        parts.push(pairs.collect::<Option<Vec<_>>>()?.join(","));
        properties.push("parse.headers=true");
    }
    if let Some(key) = key {
        parts.push(text(key, "")?);
        properties.push("parse.key=true");
    }
    parts.push(value.as_ref().map_or(Some(NULL.to_owned()), |value| text(value, ""))?);
    properties.extend(value.is_none().then_some("null.marker=<null>"));
    Some((parts.join("\t"), properties))
}

pub(super) async fn again(visit: &Visit<'_>) -> Outcome {
    let (name, stored) = (visit.text("name"), record::read(visit).await?);
    let content = &stored.content;

    let mut form = Form::new(visit, "Send the record again", link("topic", &[("name", name)]));
    let target = form.required("target", "To topic", name);
    let partition = form.number("to_partition", "To partition", 0..=i32::MAX.into(), "").map(|index| index as i32);
    form.hint(
        "Leave empty to use the record's original partition. If you send the record to another topic, the partition is \
         chosen by key, as in the Java producer.",
    );
    // Other clients hash keys in other ways.
    let partition = partition.or_else(|| visit.text("partition").parse().ok().filter(|_| target == name));
    form.require("", stored.marker.is_none(), "A control record cannot be sent.");
    let start = |bytes: &Option<Vec<u8>>| bytes.as_deref().map_or_else(|| "null".to_owned(), snippet);
    form.effect(html! {
        p { "The key, the value and the headers are sent unchanged. The timestamp is new." }
        pre.payload { (Text(&start(&content.key))) "\n" (Text(&start(&content.value))) }
    });

    if form.is_ready() {
        match Layout::of_topic(visit.pool(), &target).await {
            Ok((_, topic)) => {
                let exists = partition.is_none_or(|index| topic.partitions.contains_key(&index));
                form.require("to_partition", exists, "The topic has no such partition.");
                if let Some(sent) = send(visit, &mut form, &topic, partition, content, "target").await {
                    return Ok(sent);
                }
            }
            Err(error) => form.require("target", false, &error.message),
        }
    }
    Ok(form.show("Send"))
}

/// Produces the record if the form is ready, and redirects to the topic. Shows an error beside `field`.
async fn send(
    visit: &Visit<'_>,
    form: &mut Form<'_>,
    topic: &Topic,
    partition: Option<i32>,
    content: &Content,
    field: &str,
) -> Option<Response> {
    if !form.is_ready() {
        return None;
    }
    let action = format!("produce a record to topic {}", topic.name);
    let produced = visit.change(&action, async |client| produce(client, topic, partition, content).await).await;
    let (partition, offset) = produced.map_err(|error| form.refuse(field, &error)).ok()?;
    let done = format!("{}.{partition}.{offset}", visit.route);
    Some(redirect(&link("topic", &[("name", &topic.name), ("done", &done)])))
}
