//! Client metrics (KIP-714): subscriptions as configs, GetTelemetrySubscriptions (key 71) and PushTelemetry (key 72).
//!
//! Kafka answers the two APIs even without the plug-in that makes it list them in ApiVersions.

use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeConfigsRequest, GetTelemetrySubscriptionsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, PushTelemetryRequest,
    describe_configs_request::DescribeConfigsResource,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use uuid::Uuid;

use super::{first_node_as, until_metadata_is_applied, words_with_values};
use crate::{Outcome, context::Context, raw::text};

const CLIENT_METRICS_RESOURCE: i8 = 16;
const WITHOUT_SUBSCRIPTION: &str = "metrics interval.ms match";

/// In `k1=v k2`, a key without a value is deleted.
fn altering_subscription(name: &str, configs: &str) -> IncrementalAlterConfigsRequest {
    let configs = words_with_values(configs).map(|(key, value)| {
        let config = AlterableConfig::default().with_name(text(key)).with_value(value.map(text));
        config.with_config_operation(value.is_none().into())
    });
    let resource = AlterConfigsResource::default().with_resource_type(CLIENT_METRICS_RESOURCE);
    let resource = resource.with_resource_name(text(name)).with_configs(configs.collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

fn set_subscriptions(context: &Context<'_>, subscriptions: &[(&str, &str)]) -> Outcome {
    for (name, configs) in subscriptions {
        context.demand(1, &altering_subscription(name, configs))?;
    }
    until_metadata_is_applied(context)
}

pub(super) fn metrics_subscriptions(context: &mut Context<'_>) -> Outcome {
    let mut connection = first_node_as(context, "compat")?;
    for (step, name, configs) in [
        ("no-name", "", "metrics=a"),
        ("unknown-key", "one", "unknown=1"),
        ("interval-too-short", "one", "interval.ms=99"),
        ("interval-too-long", "one", "interval.ms=3600001"),
        ("interval-not-a-number", "one", "interval.ms=x"),
        ("empty-metric", "one", "metrics=a,,b"),
        ("unknown-selector", "one", "match=user=a"),
        ("no-pattern", "one", "match=client_id="),
        ("two-patterns", "one", "match=client_id=a=b"),
        ("invalid-pattern", "one", "match=client_id=a)(b"),
        ("valid", "one", "metrics=a,b,a match=client_id=(?!x).*,client_source_port=1"),
    ] {
        context.ask(format!("alter:{step}"), &mut connection, 1, &altering_subscription(name, configs))?;
    }
    until_metadata_is_applied(context)?;
    for name in ["one", "unknown", ""] {
        let resource = DescribeConfigsResource::default().with_resource_type(CLIENT_METRICS_RESOURCE);
        let resources = vec![resource.with_resource_name(text(name)).with_configuration_keys(None)];
        let request = DescribeConfigsRequest::default().with_resources(resources).with_include_synonyms(true);
        context.ask(format!("describe:{name}"), &mut connection, 4, &request)?;
    }
    context.ask("list", &mut connection, 0, &ListConfigResourcesRequest::default())?;
    set_subscriptions(context, &[("one", WITHOUT_SUBSCRIPTION)])?;
    context.ask("list-after-deletion", &mut connection, 0, &ListConfigResourcesRequest::default()).map(drop)
}

pub(super) fn telemetry(context: &mut Context<'_>) -> Outcome {
    let get = |id| GetTelemetrySubscriptionsRequest::default().with_client_instance_id(Uuid::from_u128(id));
    let mut connection = first_node_as(context, "measured")?;
    let hello = ApiVersionsRequest::default().with_client_software_name(text("lib"));
    connection.call(3, &hello.with_client_software_version(text("1.2")))?;
    let assigned = connection.call(0, &get(0))?.response().ok_or("no answer")?.client_instance_id;
    context.record("gets-an-instance-id", (!assigned.is_nil()).into());
    context.ask("no-subscription", &mut connection, 0, &get(100))?;
    context.ask("asks-too-early", &mut connection, 0, &get(100))?;
    let subscriptions = [
        ("by-software", "metrics=a interval.ms=200000 match=client_software_name=lib,client_software_version=1.*"),
        ("by-address", "metrics=b interval.ms=250000 match=client_source_address=127.0.0.1"),
        ("by-id", "metrics=* match=client_id=measure"),
    ];
    set_subscriptions(context, &subscriptions)?;
    context.ask("subscriptions-changed", &mut connection, 0, &get(100))?;
    context.ask("all-metrics", &mut first_node_as(context, "measure")?, 0, &get(101))?;

    let push = PushTelemetryRequest::default().with_metrics(vec![0; 100].into());
    context.ask("push:no-instance-id", &mut connection, 0, &push)?;
    let pushes = [
        ("valid", push.clone()),
        ("terminating", push.clone().with_terminating(true)),
        ("other-subscription", push.clone().with_subscription_id(1)),
        ("unknown-compression", push.clone().with_compression_type(9)),
        ("too-large", push.with_metrics(vec![0; 101].into())),
    ];
    for (id, (step, mut push)) in (200..).zip(pushes) {
        push.client_instance_id = Uuid::from_u128(id);
        push.subscription_id ^= connection.call(0, &get(id))?.response().ok_or("no answer")?.subscription_id;
        context.ask(format!("push:{step}"), &mut connection, 0, &push)?;
        let error_code = connection.call(0, &get(id))?.response().ok_or("no answer")?.error_code;
        context.record(format!("push:{step}:then-get"), error_code.into());
        context.ask(format!("push:{step}:again"), &mut connection, 0, &push)?;
    }
    set_subscriptions(context, &subscriptions.map(|(name, _)| (name, WITHOUT_SUBSCRIPTION)))
}
