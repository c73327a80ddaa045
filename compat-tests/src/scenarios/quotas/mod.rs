//! Quotas, SCRAM credentials and client metrics: their APIs, their effect on clients, and their tools.

mod admin;
mod client_metrics;
mod credentials;
mod throttling;
mod tools;

use kafka_protocol::messages::{
    AlterClientQuotasRequest,
    alter_client_quotas_request::{EntityData, EntryData, OpData},
};

use super::{Scenario, with};
use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{Connection, text},
};

/// Rates are measured over an hour, so throttle times do not depend on the speed of the machine.
const LONG_WINDOWS: Config =
    &[("quota.window.num", "2"), ("quota.window.size.seconds", "3600"), ("telemetry.max.bytes", "100")];
/// Rates are measured over a second, so throttled clients soon continue.
const SHORT_WINDOWS: Config = &[("quota.window.num", "2")];

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("quotas/alter", LONG_WINDOWS, admin::alter_quotas),
    with("quotas/describe", LONG_WINDOWS, admin::describe_quotas),
    with("quotas/produce", LONG_WINDOWS, throttling::producer_byte_rate),
    with("quotas/precedence", LONG_WINDOWS, throttling::quota_precedence),
    with("quotas/fetch", LONG_WINDOWS, throttling::consumer_byte_rate),
    with("quotas/share-fetch", LONG_WINDOWS, throttling::share_consumer_byte_rate),
    with("quotas/request-time", LONG_WINDOWS, throttling::request_percentage),
    with("quotas/mutations", LONG_WINDOWS, throttling::controller_mutation_rate),
    with("scram_credentials/alter-and-describe", LONG_WINDOWS, credentials::scram_credentials),
    with("client_metrics/subscriptions", LONG_WINDOWS, client_metrics::metrics_subscriptions),
    with("client_metrics/telemetry", LONG_WINDOWS, client_metrics::telemetry),
    with("quotas/java-clients", SHORT_WINDOWS, throttling::throttled_java_clients).about_one_node(),
    with("quotas/connections", SHORT_WINDOWS, throttling::connection_creation_rate).about_one_node(),
    with("cli/quotas", tools::WITH_TOKENS, tools::configs_of_clients).about_one_node(),
    with("cli/client-metrics", tools::WITH_TOKENS, tools::client_metrics_tool).about_one_node(),
    with("cli/delegation-tokens", tools::WITH_TOKENS, tools::delegation_tokens_tool).about_one_node(),
];

/// A change of quotas. In `user=a client-id`, a type without a name is the default. In `k1=5 k2`, a key without a value is removed.
fn quota_change(entity: &str, quotas: &str) -> EntryData {
    let parts = words_with_values(entity)
        .map(|(kind, name)| EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text)));
    let operations = words_with_values(quotas).map(|(key, value)| {
        let number = value.map_or(0.0, |value| value.parse().expect("scenarios write numbers"));
        OpData::default().with_key(text(key)).with_value(number).with_remove(value.is_none())
    });
    EntryData::default().with_entity(parts.collect()).with_ops(operations.collect())
}

fn words_with_values(words: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    words.split_whitespace().map(|word| word.split_once('=').map_or((word, None), |(key, value)| (key, Some(value))))
}

fn altering_quotas(changes: &[(&str, &str)]) -> AlterClientQuotasRequest {
    let entries = changes.iter().map(|(entity, quotas)| quota_change(entity, quotas));
    AlterClientQuotasRequest::default().with_entries(entries.collect())
}

/// Changes quotas through the last node, and waits until the first one applies them.
fn set_quotas(context: &Context<'_>, changes: &[(&str, &str)]) -> Outcome {
    let mut connection = Connection::open(&context.cluster.addresses().pop().ok_or("no node")?)?;
    let response = connection.call(1, &altering_quotas(changes))?.response().ok_or("no answer")?;
    match response.entries.iter().find(|row| row.error_code != 0) {
        Some(row) => Err(format!("{row:?}").into()),
        None => until_metadata_is_applied(context),
    }
}

/// A broker applies changes in order: when it leads a new topic, it has applied all changes before.
fn until_metadata_is_applied(context: &Context<'_>) -> Outcome {
    context.create_topic(&format!("marker-{}", rand::random::<u64>()), 1, &[]).map(drop)
}

fn first_node_as(context: &Context<'_>, client_id: &'static str) -> Outcome<Connection> {
    Ok(Connection::open_as(&context.cluster.addresses()[0], client_id)?)
}
