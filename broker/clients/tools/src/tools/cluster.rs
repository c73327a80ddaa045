//! `kafka-cluster.sh` (`org.apache.kafka.tools.ClusterTool`).

use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use milena_client::{
    Servers,
    brokers::{unregister, unregister_controller},
};

use super::broker_api_versions;
use crate::{
    options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Deprecation, Opt, Options, flag, value},
    shell::{End, Shell},
};

pub(super) const OPTIONS: [Opt; 6] = [
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    value(&["config"], "file", "Deprecated: use --command-config."),
    value(&["id", "i"], "number", "unregister, unregister-controller: the id of the node."),
    flag(&["include-fenced-brokers"], "list-endpoints: show fenced brokers, too."),
];

pub(super) const COMMANDS: [&str; 5] =
    ["cluster-id", "unregister", "unregister-controller", "list-endpoints", "api-versions"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = format!("The Kafka cluster tool. Commands: {}", COMMANDS.join(", "));
    let mut options = Options::parse_with_commands(&purpose, &OPTIONS, arguments)?;
    shell.rename(&mut options, &[("config", "command-config")], Deprecation::USUAL)?;
    let command = options.command(&COMMANDS)?;
    let mut client = shell.client_of_either(&options)?;
    match command {
        "cluster-id" => {
            let id = client.operation("describeCluster", async |client| Ok(client.cluster().await?.id.clone())).await?;
            shell.say(id.map_or_else(
                || "No cluster ID found. The Kafka version is probably too old.".to_owned(),
                |id| format!("Cluster ID: {id}"),
            ));
        }
        "unregister" | "unregister-controller" => {
            let id: i32 = options.parsed("id")?.ok_or_else(|| options.usage("argument --id/-i is required"))?;
            let (kind, done) = if command == "unregister" {
                ("Broker", unregister(&mut client, id).await)
            } else {
                ("Controller", unregister_controller(&mut client, id).await)
            };
            if done.as_ref().is_err_and(milena_client::Error::is_unsupported_version) {
                let kind = kind.to_lowercase();
                shell.say(format_args!("The target cluster does not support the {kind} unregistration API."));
            }
            done.map_err(End::of_class)?;
            shell.say(format_args!("{kind} {id} is no longer registered."));
        }
        "api-versions" => broker_api_versions::show(&mut client, shell).await?,
        _ => {
            let fenced = options.has("include-fenced-brokers");
            let is_of_controllers = client.servers() == Servers::Controllers;
            if fenced && is_of_controllers {
                let message = "The option --include-fenced-brokers is only supported with --bootstrap-server option";
                return Err(End::failed(message));
            }
            let nodes = client.operation("describeCluster", async |client| client.describe_cluster(fenced).await);
            shell.say(endpoints(&nodes.await?.brokers, is_of_controllers));
        }
    }
    Ok(())
}

fn endpoints(nodes: &[DescribeClusterBroker], are_controllers: bool) -> String {
    let host = nodes.iter().map(|node| node.host.len()).max().unwrap_or(100);
    let rack = nodes.iter().filter_map(|node| node.rack.as_ref()).map(|rack| rack.len()).max().unwrap_or(10);
    let line = |id: &str, name: &str, port: &str, at: &str, state: &str, kind: &str| {
        let state = if are_controllers { String::new() } else { format!("{state:<10} ") };
        format!("{id:<10} {name:<host$} {port:<10} {at:<rack$} {state}{kind:<15}")
    };
    let mut lines = vec![line("ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE")];
    let kind = if are_controllers { "controller" } else { "broker" };
    lines.extend(nodes.iter().map(|node| {
        let (id, port) = (node.broker_id.0.to_string(), node.port.to_string());
        let state = if node.is_fenced { "fenced" } else { "unfenced" };
        line(&id, &node.host, &port, node.rack.as_deref().unwrap_or("null"), state, kind)
    }));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_client::text;

    #[test]
    fn endpoints_stand_in_columns() {
        let node = DescribeClusterBroker::default().with_broker_id(1.into()).with_host(text("kafka1")).with_port(9092);
        assert_eq!(
            endpoints(std::slice::from_ref(&node), false),
            "ID         HOST   PORT       RACK       STATE      ENDPOINT_TYPE  \n\
             1          kafka1 9092       null       unfenced   broker         "
        );
        assert_eq!(
            endpoints(&[node], true),
            "ID         HOST   PORT       RACK       ENDPOINT_TYPE  \n\
             1          kafka1 9092       null       controller     "
        );
    }
}
