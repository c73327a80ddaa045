//! Produces a new record, or sends an existing record again.

use base64::{Engine, engine::general_purpose::STANDARD};
use maud::html;
use milena_http::Response;

use super::{Outcome, record, topic_actions::partition_field};
use crate::{
    form::Form,
    kafka::{
        cluster::{Layout, Topic},
        log::{self, Content},
    },
    view::{payload::snippet, text::Text},
    visit::{Visit, link},
};

const HEADERS_MAX: usize = 1000;

pub(super) async fn new(visit: &Visit<'_>) -> Outcome {
    let name = visit.text("name");
    let (_, topic) = Layout::of_topic(visit.pool(), name).await?;

    let mut form = Form::new(visit, format!("Produce to {name}"), link("topic", &[("name", name)]));
    let key = form.line("key", "Key", "");
    form.hint("Empty for none.");
    let partition = partition_field(&mut form, &topic);
    form.hint("Empty to let the key choose.");
    let encodings = [("text", "Text"), ("base64", "Base64"), ("tombstone", "Tombstone: no value")];
    let encoding = form.choice("encoding", "Key and value are", encodings);
    let value = form.area("value", "Value");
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
    let content = Content { key, value, headers: headers.unwrap_or_default() };
    form.require("headers", content.headers.len() <= HEADERS_MAX, "These are too many.");
    form.command("console-producer", &["--topic", name, "--reader-property", "parse.key=true"]);

    let sent = send(visit, &mut form, &topic, partition, &content, "value").await;
    Ok(sent.unwrap_or_else(|| form.show("Produce")))
}

pub(super) async fn again(visit: &Visit<'_>) -> Outcome {
    let (name, stored) = (visit.text("name"), record::read(visit).await?);
    let content = &stored.content;

    let mut form = Form::new(visit, "Send the record again", link("topic", &[("name", name)]));
    let target = form.required("target", "To topic", name);
    form.require("", stored.marker.is_none(), "A marker cannot be sent.");
    let start = |bytes: &Option<Vec<u8>>| bytes.as_deref().map_or_else(|| "null".to_owned(), snippet);
    form.effect(html! {
        p { "The key, the value and the headers keep their bytes. "
            "The key chooses the partition, and the timestamp is new." }
        pre.payload { (Text(&start(&content.key))) "\n" (Text(&start(&content.value))) }
    });

    if form.is_ready() {
        match Layout::of_topic(visit.pool(), &target).await {
            Ok((_, topic)) => {
                if let Some(sent) = send(visit, &mut form, &topic, None, content, "target").await {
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
    let produce = async |client: &mut _| log::produce(client, topic, partition, content).await;
    let produced = visit.change(&format!("produce a record to topic {}", topic.name), produce).await;
    produced.map_err(|error| form.refuse(field, &error)).ok()?;
    Some(form.done(&link("topic", &[("name", &topic.name)])))
}
