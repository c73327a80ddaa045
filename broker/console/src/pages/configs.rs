//! The configs of a topic or a broker, with their sources and documentation.

use std::sync::LazyLock;

use maud::{Markup, html};
use milena_client::Error;
use regex::Regex;

use crate::{
    kafka::configs::{Config, DEFAULT_SOURCE},
    view::{
        self, badge,
        text::{Lines, Text, bytes, span},
    },
    visit::{Visit, link},
};

/// Renders a table of configs. If `topic` is given, each config has an Edit button.
pub(super) fn list(visit: &Visit<'_>, configs: Result<Vec<Config>, Error>, topic: Option<&str>) -> Markup {
    let configs = match configs {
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
            td.number { @if let Some(name) = topic {
                @let form = link("configure-topic", &[("name", name), ("key", &config.name)]);
                (view::action(visit, "small", "Edit", &form))
            } }
        } }
    };
    html! {
        (view::filter(visit, "Filter configs", Markup::default()))
        (view::card("", view::table(&["Config", "Value", "Source", ""], rows, view::empty("No config matches", ""))))
    }
}

/// Renders the exact value, and a readable form of a large number of bytes or milliseconds.
pub(super) fn value(config: &Config) -> Markup {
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
pub(super) fn documentation(config: &Config) -> Markup {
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
