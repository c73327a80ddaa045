//! `kafka-broker-api-versions.sh` (`org.apache.kafka.tools.BrokerApiVersionsCommand`).

use std::collections::BTreeMap;

use kafka_protocol::messages::{ApiVersionsResponse, api_versions_response::ApiVersion};
use milena_client::{Client, Node, To};
use milena_protocol::api::{APIS, Api, find};

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options},
    shell::{End, Shell},
};

pub(super) const OPTIONS: [Opt; 2] = [BOOTSTRAP_SERVER, COMMAND_CONFIG];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let options = Options::parse("This tool helps to retrieve broker version information.", &OPTIONS, arguments)?;
    let mut client = shell.client(&options)?;
    show(&mut client, shell).await
}

/// Prints the versions that each node serves. `kafka-cluster.sh api-versions` prints the same.
pub(super) async fn show(client: &mut Client, shell: &mut Shell) -> Result<(), End> {
    let nodes = client.operation("listNodes", async |client| {
        Ok(client.cluster().await?.nodes.values().cloned().collect::<Vec<Node>>())
    });
    for node in nodes.await? {
        let (id, address) = (node.id, &node.address);
        let versions = match client.api_versions(To::Node(id)).await {
            Ok(response) => described(&response),
            Err(error) => format!("ERROR: {}", error.with_class()),
        };
        let rack = node.rack.as_deref().unwrap_or("null");
        shell.say(format_args!("{address} (id: {id} rack: {rack} isFenced: false) -> {versions}"));
    }
    Ok(())
}

/// A line for each API that the broker or Kafka 4.4.0's clients know.
fn described(response: &ApiVersionsResponse) -> String {
    let mut lines: BTreeMap<i16, String> =
        APIS.iter().map(|api| (api.key, format!("{}({}): UNSUPPORTED", api.name, api.key))).collect();
    lines.extend(response.api_keys.iter().map(|served| (served.api_key, line(served, find(served.api_key)))));
    format!("(\n\t{}\n)", lines.into_values().collect::<Vec<_>>().join(",\n\t"))
}

fn line(served: &ApiVersion, known: Option<&Api>) -> String {
    let (key, min, max) = (served.api_key, served.min_version, served.max_version);
    let versions = if min == max { min.to_string() } else { format!("{min} to {max}") };
    let Some(known) = known else { return format!("UNKNOWN({key}): {versions}") };
    let usable = if known.max < min {
        "unusable: node too new".to_owned()
    } else if max < known.min {
        "unusable: node too old".to_owned()
    } else {
        format!("usable: {}", known.max.min(max))
    };
    format!("{}({key}): {versions} [{usable}]", known.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_which_version_both_sides_speak() {
        let line = |key, min, max| {
            line(&ApiVersion::default().with_api_key(key).with_min_version(min).with_max_version(max), find(key))
        };
        assert_eq!(line(3, 0, 99), "Metadata(3): 0 to 99 [usable: 13]");
        assert_eq!(line(3, 99, 99), "Metadata(3): 99 [unusable: node too new]");
        assert_eq!(line(1, 0, 2), "Fetch(1): 0 to 2 [unusable: node too old]");
        assert_eq!(line(9999, 0, 1), "UNKNOWN(9999): 0 to 1");
        assert!(described(&ApiVersionsResponse::default()).starts_with("(\n\tProduce(0): UNSUPPORTED,\n\t"));
    }
}
