//! The configs of a topic or a broker, with their sources and documentation, and the forms that change them.

use std::sync::LazyLock;

use maud::{Markup, html};
use milena_client::{configs::Config, deleted_topics::config_removal, text};
use regex::Regex;

use super::{Outcome, deleted_topics::removed_bytes};
use crate::{
    form::Form,
    kafka::configs::{DEFAULT_SOURCE, Owner, alter, describe},
    view::{
        self, badge,
        text::{Lines, Text, bytes, span},
    },
    visit::{Visit, link, missing},
};

/// Changing a config with one of these endings can delete records.
const RETENTION_KEYS: [&str; 3] = ["retention.ms", "retention.bytes", "cleanup.policy"];

/// Renders a table of configs.
pub(super) async fn list(visit: &Visit<'_>, owner: Owner<'_>) -> Markup {
    let configs = match describe(visit.pool(), owner).await {
        Ok(configs) => configs,
        Err(error) => return view::card("", view::failure(&error)),
    };
    let rows = html! {
        @for config in configs.iter().filter(|config| view::is_wanted(visit, &[&config.name])) { tr {
            td.config {
                details id=(config.name.as_str()) { summary { (Text(&config.name)) } p { (documentation(config)) } }
            }
            td.wrap { (value(config)) }
            td { (badge(if config.config_source == DEFAULT_SOURCE { "plain" } else { "accent" }, source(config))) }
            td.number { @if is_editable(config) {
                @let form = match owner {
                    Owner::Topic(name) => link("configure-topic", &[("name", name), ("key", &config.name)]),
                    Owner::Broker(id) => link("configure-broker", &[("node", &id.to_string()), ("key", &config.name)]),
                };
                (view::action(visit, "small", "Edit", &form))
            } }
        } }
    };
    html! {
        (view::filter(visit, "Filter configs", Markup::default()))
        (view::card("", view::table(&["Config", "Value", "Source", ""], rows, view::empty("No config matches", ""))))
    }
}

pub(super) async fn change_topic(visit: &Visit<'_>) -> Outcome {
    let name = visit.text("name");
    change(visit, Owner::Topic(name), ("topic", name), &link("topic", &[("name", name), ("tab", "configs")])).await
}

pub(super) async fn change_broker(visit: &Visit<'_>) -> Outcome {
    let id = visit
        .text("node")
        .parse()
        .ok()
        .filter(|id| *id >= 0)
        .ok_or_else(|| missing("The link does not specify a broker."))?;
    let name = i32::to_string(&id);
    change(visit, Owner::Broker(id), ("broker", &name), &link("broker", &[("id", &name), ("tab", "configs")])).await
}

async fn change(visit: &Visit<'_>, owner: Owner<'_>, (kind, name): (&str, &str), back: &str) -> Outcome {
    let key = visit.text("key");
    let config = describe(visit.pool(), owner).await?.into_iter().find(|it| *it.name == *key && is_editable(it));
    let config = config.ok_or_else(|| missing("This config does not exist, or the console cannot change it."))?;

    let mut form = Form::new(visit, format!("Change {key} of {kind} {name}"), back);
    let new = form.line("value", "Value", config.value.as_deref().unwrap_or_default());
    let is_set = form.choice("change", "Change", [("set", "Set this value"), ("remove", "Use the default")]) == "set";
    let new = is_set.then(|| new.trim());
    let can_delete = RETENTION_KEYS.iter().any(|ending| key.ends_with(ending));
    let removed = match (owner, config_removal([(key, new)])) {
        (Owner::Topic(topic), Some(removal)) => Box::pin(removed_bytes(visit, topic, removal)).await,
        _ => Markup::default(),
    };
    form.effect(html! {
        p { "Now: " (value(&config)) }
        @if let Some(new) = new { p { "New: " (value(&config.clone().with_value(Some(text(new))))) } }
        p.faint { (documentation(&config)) }
        @if can_delete {
            p.notice.bad { "The broker permanently deletes the records that the new setting no longer retains." (removed) }
        }
    });
    if can_delete || matches!(owner, Owner::Broker(_)) {
        form.confirm(name);
    }
    let (option, entry) = match new {
        Some(list) if list.contains(',') => ("--add-config", format!("{key}=[{list}]")),
        Some(new) => ("--add-config", format!("{key}={new}")),
        None => ("--delete-config", key.to_owned()),
    };
    form.command("configs", &["--alter", &format!("--{kind}"), name, option, &entry]);

    if form.is_ready() {
        match visit
            .change(&format!("change config {key} of {kind} {name}"), async |client| {
                alter(client, owner, key, new).await
            })
            .await
        {
            Ok(()) => return Ok(form.done(back)),
            Err(error) => form.refuse("value", &error),
        }
    }
    Ok(form.show("Save"))
}

/// A sensitive config is not editable, because the form would show the secret in its shell command.
fn is_editable(config: &Config) -> bool {
    !config.read_only && !config.is_sensitive
}

/// Renders the exact value, and a readable form of a large number of bytes or milliseconds.
fn value(config: &Config) -> Markup {
    let number = config.value.as_ref().and_then(|value| value.parse::<i64>().ok());
    let meaning = number.filter(|number| (1000..i64::MAX).contains(number)).and_then(|number| {
        match config.name.rsplit('.').next() {
            Some("ms") => Some(span(number as f64)),
            Some("bytes") => Some(bytes(number as f64)),
            _ => None,
        }
    });
    html! {
        @match &config.value {
            Some(value) => code { (Text(value)) },
            None => span.faint { @if config.is_sensitive { "hidden" } @else { "not set" } },
        }
        @if let Some(meaning) = meaning { span.faint { " · " (meaning) } }
    }
}

/// Renders the documentation of a config, without the HTML tags that Apache Kafka sends.
fn documentation(config: &Config) -> Markup {
    static TAG: LazyLock<Regex> = LazyLock::new(|| Regex::new("</?[a-z][^>]*>").expect("the pattern is valid"));
    let text = config.documentation.as_deref().unwrap_or("The broker has no documentation for this config.");
    html! { (Lines(&TAG.replace_all(text, ""))) }
}

fn source(config: &Config) -> &'static str {
    match config.config_source {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "server.properties",
        DEFAULT_SOURCE => "default",
        _ => "other",
    }
}
