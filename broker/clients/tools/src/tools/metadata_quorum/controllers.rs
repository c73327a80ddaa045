//! `add-controller` and `remove-controller` (KIP-853).

use std::{collections::BTreeMap, path::Path};

use kafka_protocol::messages::add_raft_voter_request::Listener;
use milena_client::{Client, Error, ResponseError, brokers, text};
use milena_protocol::kafka_uuid;
use uuid::Uuid;

use super::end_point;
use crate::{
    options::Options,
    shell::{End, Shell},
};

/// Makes the controller whose configuration is in `--command-config` a voter.
pub(super) async fn add(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let Some(file) = options.value("command-config")? else {
        let message =
            "You must supply the configuration file of the controller you are adding when using add-controller.";
        return Err(End::failed(message));
    };
    let mut properties = shell.properties(file)?;
    shell.resolve(&mut properties)?;
    let id = node_id(&properties)?;
    let listeners = listeners(&properties)?;
    let directory = metadata_directory(&properties)?;
    let meta = shell.properties(&Path::new(&directory).join("meta.properties").to_string_lossy())?;
    let directory_id = meta.get("directory.id").and_then(|id| kafka_uuid::decode(id));
    let directory_id = directory_id.ok_or_else(|| End::failed(format!("No directory id found in {directory}")))?;
    if !options.has("dry-run") {
        brokers::add_voter(client, id, directory_id, &listeners).await.map_err(End::of_class)?;
    }
    let verb = if options.has("dry-run") { "DRY RUN of adding" } else { "Added" };
    let end_points = listeners.iter().map(|it| end_point(&it.name, &it.host, it.port)).collect::<Vec<_>>().join(", ");
    let directory_id = kafka_uuid::encode(directory_id);
    shell.say(format_args!("{verb} controller {id} with directory id {directory_id} and endpoints: {end_points}"));
    Ok(())
}

/// Removes a controller from the voters. With `--unregister`, also unregisters it.
pub(super) async fn remove(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let id: i32 =
        options.parsed("controller-id")?.ok_or_else(|| options.usage("argument --controller-id/-i is required"))?;
    if id < 0 {
        return Err(End::failed(format!("Invalid negative --controller-id: {id}")));
    }
    let directory = options.required("controller-directory-id")?;
    let directory_id: Uuid = kafka_uuid::decode(directory)
        .ok_or_else(|| End::failed(format!("Failed to parse --controller-directory-id: {directory}")))?;
    let (is_dry_run, unregisters) = (options.has("dry-run"), options.has("unregister"));
    let with_advice = |what: &str, error: &Error| {
        End::failed(format!(
            "Failed to {what} {id}: {error}. To unregister the controller from the cluster, run \
             `kafka-cluster.sh unregister-controller --id {id}`."
        ))
    };

    if !is_dry_run && let Err(error) = brokers::remove_voter(client, id, directory_id).await {
        let is_no_voter = error.is_unsupported_version() || error.is(ResponseError::VoterNotFound);
        return Err(if unregisters && is_no_voter {
            with_advice("remove KRaft voter", &error)
        } else {
            End::of_class(error)
        });
    }
    let verb = if is_dry_run { "DRY RUN of removing" } else { "Removed" };
    shell.say(format_args!("{verb} KRaft controller {id} with directory id {directory}"));

    if unregisters {
        if !is_dry_run && let Err(error) = brokers::unregister_controller(client, id).await {
            return Err(with_advice("unregister controller", &error));
        }
        let verb = if is_dry_run { "DRY RUN of unregistering" } else { "Unregistered" };
        shell.say(format_args!("{verb} KRaft controller {id}"));
    }
    Ok(())
}

fn is_controllers(why: &str) -> End {
    End::failed(format!("{why} Is this a valid controller configuration file?"))
}

fn node_id(properties: &BTreeMap<String, String>) -> Result<i32, End> {
    let id = properties.get("node.id").ok_or_else(|| is_controllers("node.id not found in configuration file."))?;
    let id: i32 = id.trim().parse().map_err(|_| End::failed(format!("For input string: \"{id}\"")))?;
    if id < 0 {
        return Err(is_controllers("node.id was negative in configuration file."));
    }
    if !properties.get("process.roles").is_some_and(|roles| roles.contains("controller")) {
        return Err(is_controllers("process.roles did not contain 'controller' in configuration file."));
    }
    Ok(id)
}

fn metadata_directory(properties: &BTreeMap<String, String>) -> Result<String, End> {
    let first = |list: &String| list.split(',').next().unwrap_or_default().trim().to_owned();
    let directory = properties.get("metadata.log.dir").cloned().or_else(|| properties.get("log.dirs").map(first));
    directory.ok_or_else(|| is_controllers("Neither metadata.log.dir nor log.dirs were found."))
}

/// Where other nodes reach the controller: its advertised listeners, else those it binds.
fn listeners(properties: &BTreeMap<String, String>) -> Result<Vec<Listener>, End> {
    let names = properties.get("controller.listener.names");
    let names = names.ok_or_else(|| is_controllers("controller.listener.names was not found."))?;
    let configured = ["advertised.listeners", "listeners"].into_iter().filter_map(|key| properties.get(key));
    let all: Vec<&str> = configured.flat_map(|list| list.split(',')).map(str::trim).collect();
    names
        .trim_end_matches(',')
        .split(',')
        .map(|name| {
            let name = name.trim().to_uppercase();
            let parts = all.iter().filter_map(|listener| listener.split_once("://"));
            let address =
                parts.filter(|(listener, _)| listener.to_uppercase() == name).map(|(_, address)| address).next();
            let parts = address.and_then(|address| address.rsplit_once(':'));
            let parts = parts.and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)));
            let missing = || End::failed(format!("Cannot find information about controller listener name: {name}"));
            let (host, port) = parts.ok_or_else(missing)?;
            let host = if host.is_empty() { "localhost" } else { host };
            Ok(Listener::default().with_name(text(&name)).with_host(text(host)).with_port(port))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_is_described_by_its_own_file() {
        let properties = |lines: &[(&str, &str)]| -> BTreeMap<String, String> {
            lines.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let file = properties(&[
            ("node.id", "3"),
            ("process.roles", "controller"),
            ("controller.listener.names", "CONTROLLER"),
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("log.dirs", "/a,/b"),
        ]);
        assert_eq!(node_id(&file), Ok(3));
        assert_eq!(metadata_directory(&file).unwrap(), "/a");
        let found = listeners(&file).unwrap();
        assert_eq!(end_point(&found[0].name, &found[0].host, found[0].port), "CONTROLLER://localhost:9093");
        assert!(node_id(&properties(&[("node.id", "3")])).is_err());
    }
}
