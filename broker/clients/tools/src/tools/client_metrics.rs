//! `kafka-client-metrics.sh` (`org.apache.kafka.tools.ClientMetricsCommand`). A subscription is a resource with three configs.

use milena_client::{Client, Error};
use milena_protocol::kafka_uuid;

use super::configs::{self, Changes, Entity, Kind};
use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
};

pub(super) const OPTIONS: [Opt; 11] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    flag(&["alter"], "Create or change a subscription."),
    flag(&["delete"], "Delete a subscription."),
    flag(&["describe"], "Show the configs of one client metrics subscription, or of all subscriptions."),
    flag(&["list"], "List the names of the subscriptions."),
    value(&["name"], "name", "The name of the subscription."),
    flag(&["generate-name"], "alter: use a random name."),
    value(
        &["interval"],
        "milliseconds",
        "The interval at which clients push their metrics. An empty value restores the default.",
    ),
    value(
        &["match"],
        "k1=v1,k2=v2",
        "Patterns that select clients by client_id, client_instance_id, client_software_name, \
         client_software_version, client_source_address or client_source_port.",
    ),
    value(&["metrics"], "m1,m2", "Prefixes of metric names, or * for all metrics."),
];

/// Options and their config keys.
const KEYS: [(&str, &str); 3] = [("interval", "interval.ms"), ("match", "match"), ("metrics", "metrics")];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to manipulate and describe client metrics configurations.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    let Some(action) = options.only_one_of(&["alter", "delete", "describe", "list"]) else {
        return Err(options.usage("Command must include exactly one action: --alter, --delete, --describe or --list."));
    };
    options.excludes("list", &["name"])?;
    if action != "alter" {
        options.excludes(action, &["generate-name", "interval", "match", "metrics"])?;
    }
    let mut client = shell.client(&options)?;
    let done = match (action, options.value("name")?, options.has("generate-name")) {
        ("alter", Some(name), false) => alter(&mut client, name, &changes(&options)?, "Altered").await,
        ("alter", None, true) => alter(&mut client, &random_name(), &changes(&options)?, "Altered").await,
        ("alter", ..) => return Err(End::failed("One of --name or --generate-name must be specified with --alter.")),
        ("delete", Some(name), _) => {
            alter(&mut client, name, &KEYS.map(|(_, key)| (key.to_owned(), None)).into(), "Deleted").await
        }
        ("delete", ..) => return Err(End::failed("A client metrics resource name must be specified with --delete.")),
        ("describe", name, _) => describe(&mut client, name).await,
        _ => names(&mut client).await.map(|names| vec![names.join("\n")]),
    };
    let failed = |error: Error| format!("Error while executing client metrics command : {}", error.message);
    for line in done.map_err(|error| End::failed_aloud(failed(error)))? {
        shell.say(line);
    }
    Ok(())
}

fn changes(options: &Options) -> Result<Changes, End> {
    if options.value("interval")?.is_some_and(|text| !text.is_empty() && text.parse::<i32>().is_err()) {
        return Err(End::failed("Invalid interval value. Enter an integer, or leave empty to reset."));
    }
    let items =
        |option| options.values(option).into_iter().flat_map(|list| list.split(',')).filter(|it| !it.is_empty());
    let value = |option| Some(items(option).collect::<Vec<_>>().join(",")).filter(|value| !value.is_empty());
    let given = KEYS.into_iter().filter(|(option, _)| options.has(option));
    Ok(given.map(|(option, key)| (key.to_owned(), value(option))).collect())
}

fn random_name() -> String {
    kafka_uuid::from_random_bytes(rand::random()).map_or_else(random_name, kafka_uuid::encode)
}

fn subscription(name: &str) -> Entity {
    Entity { kind: Kind::ClientMetrics, name: Some(name.to_owned()) }
}

async fn alter(client: &mut Client, name: &str, changes: &Changes, verb: &str) -> Result<Vec<String>, Error> {
    configs::alter(client, &subscription(name), changes).await?;
    Ok(vec![format!("{verb} client metrics config for {name}.")])
}

async fn names(client: &mut Client) -> Result<Vec<String>, Error> {
    client.operation("listConfigResources", async |client| configs::names(client, Kind::ClientMetrics).await).await
}

async fn describe(client: &mut Client, wanted: Option<&str>) -> Result<Vec<String>, Error> {
    let mut lines = Vec::new();
    for name in names(client).await?.iter().filter(|name| wanted.is_none_or(|wanted| wanted == *name)) {
        lines.push(format!("Client metrics configs for {name} are:"));
        let entity = subscription(name);
        for config in
            client.operation("describeConfigs", async |client| configs::configs(client, &entity).await).await?
        {
            lines.push(format!("  {}={}", config.name, config.value.as_deref().unwrap_or("null")));
        }
    }
    if let Some(name) = wanted.filter(|_| lines.is_empty()) {
        lines.push(format!("The client metric resource {name} doesn't exist and doesn't have dynamic config."));
    }
    Ok(lines)
}
