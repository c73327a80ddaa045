//! The controllers that begin a dynamic quorum (KIP-853): `1@kafka1:9093:JEXY6aqzQY-32P5TStzaFg,2@kafka2:9093:…`.
//!
//! `milena storage format` stores them in `meta.properties` of the metadata log dir, while Kafka writes a first
//! snapshot. They apply until the metadata log has an entry. Source: `DynamicVoters`.

use std::collections::BTreeMap;
use std::fmt;

use milena_protocol::kafka_uuid;
use uuid::Uuid;

/// The key in `meta.properties`. Its value is empty on a node that joins a quorum.
pub const INITIAL_CONTROLLERS: &str = "initial.controllers";

/// One initial voter of a dynamic quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialController {
    pub node_id: i32,
    /// The host of its controller listener.
    pub host: String,
    pub port: u16,
    /// `directory.id` of its metadata log dir.
    pub directory_id: Uuid,
}

impl fmt::Display for InitialController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node_id, host, port, directory_id } = self;
        let directory_id = kafka_uuid::encode(*directory_id);
        if host.contains(':') {
            write!(f, "{node_id}@[{host}]:{port}:{directory_id}")
        } else {
            write!(f, "{node_id}@{host}:{port}:{directory_id}")
        }
    }
}

/// Parses a list of initial controllers, and sorts it by node id.
///
/// # Errors
/// Kafka's message.
pub fn parse_initial_controllers(text: &str) -> Result<Vec<InitialController>, String> {
    let mut controllers = BTreeMap::new();
    for entry in text.trim().split(',').filter(|entry| !entry.is_empty()) {
        let controller = parse(entry.trim())?;
        if let Some(twice) = controllers.insert(controller.node_id, controller) {
            return Err(format!("Node id {} was specified more than once.", twice.node_id));
        }
    }
    if controllers.is_empty() {
        return Err("No voters given.".to_owned());
    }
    Ok(controllers.into_values().collect())
}

fn parse(entry: &str) -> Result<InitialController, String> {
    let (id, address) = entry.split_once('@').ok_or("No @ found in dynamic voter string.")?;
    if id.is_empty() {
        return Err("Invalid @ at beginning of dynamic voter string.".to_owned());
    }
    let node_id: i32 = id.parse().map_err(|_| "Failed to parse node id in dynamic voter string.")?;
    if node_id < 0 {
        return Err(format!("Invalid negative node id {node_id} in dynamic voter string."));
    }
    if address.is_empty() {
        return Err("No hostname found after node id.".to_owned());
    }
    let (host, rest) = match address.strip_prefix('[') {
        Some(address) => {
            let (host, rest) =
                address.split_once(']').ok_or("Hostname began with left bracket, but no right bracket was found.")?;
            (host, rest.strip_prefix(':').ok_or("Port section must start with a colon.")?)
        }
        None => address.split_once(':').ok_or("No colon following hostname could be found.")?,
    };
    let (port, directory_id) = rest.split_once(':').ok_or("No colon following port could be found.")?;
    let number: i32 = port.parse().map_err(|_| "Failed to parse port in dynamic voter string.")?;
    let port = u16::try_from(number).map_err(|_| format!("Invalid port {number} in dynamic voter string."))?;
    let directory_id =
        kafka_uuid::decode(directory_id).ok_or("Failed to parse directory ID in dynamic voter string.")?;
    Ok(InitialController { node_id, host: host.to_owned(), port, directory_id })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_reads_back_as_it_is_written() {
        let text = "1@kafka1:9093:JEXY6aqzQY-32P5TStzaFg,2@[::1]:9093:MvDxzVmcRsaTz33bUuRU6A";
        let read = parse_initial_controllers(text).unwrap();
        assert_eq!((read[0].node_id, read[0].port), (1, 9093));
        assert_eq!(read[1].host, "::1");
        let written: Vec<String> = read.iter().map(ToString::to_string).collect();
        assert_eq!(written.join(","), text);
    }

    #[test]
    fn mistakes_get_kafkas_message() {
        for (text, message) in [
            ("", "No voters given."),
            ("kafka1:9093", "No @ found in dynamic voter string."),
            ("@kafka1:9093", "Invalid @ at beginning of dynamic voter string."),
            ("x@kafka1:9093", "Failed to parse node id in dynamic voter string."),
            ("-1@kafka1:9093", "Invalid negative node id -1 in dynamic voter string."),
            ("1@", "No hostname found after node id."),
            ("1@kafka1", "No colon following hostname could be found."),
            ("1@[::1:9093", "Hostname began with left bracket, but no right bracket was found."),
            ("1@[::1]9093", "Port section must start with a colon."),
            ("1@kafka1:9093", "No colon following port could be found."),
            ("1@kafka1:x:JEXY6aqzQY-32P5TStzaFg", "Failed to parse port in dynamic voter string."),
            ("1@kafka1:70000:JEXY6aqzQY-32P5TStzaFg", "Invalid port 70000 in dynamic voter string."),
            ("1@kafka1:9093:xx", "Failed to parse directory ID in dynamic voter string."),
            ("1@a:1:JEXY6aqzQY-32P5TStzaFg,1@b:2:MvDxzVmcRsaTz33bUuRU6A", "Node id 1 was specified more than once."),
        ] {
            assert_eq!(parse_initial_controllers(text), Err(message.to_owned()), "{text}");
        }
    }
}
