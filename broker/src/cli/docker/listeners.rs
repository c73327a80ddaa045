//! Default listeners for a container. They bind to all interfaces, because a container's loopback device is not
//! reachable from outside.

use super::setup::Setup;

const PROTOCOL_MAP: &str = "listener.security.protocol.map";

pub(super) fn complete(setup: &mut Setup) {
    // As in Apache's image, the variable also replaces the listeners of a file, unless the controller would lose its own.
    let replaces_file = setup.variable("KAFKA_ADVERTISED_LISTENERS").is_some()
        && setup.key_of_variables("listeners").or(setup.key("controller.listener.names")).is_none();
    if replaces_file || setup.key("listeners").is_none() {
        let advertised = setup.list("advertised.listeners");
        // bitnami's image keeps port 9092, whatever it advertises.
        let keeps_port = setup.is_for_bitnami() && matches!(&*advertised, [only] if only.starts_with("PLAINTEXT://"));
        if keeps_port {
            setup.set_default("listeners", "PLAINTEXT://:9092");
        } else if !advertised.is_empty() {
            let listeners: Vec<String> = advertised.into_iter().map(on_all_interfaces).collect();
            setup.set("listeners", &listeners.join(","));
        } else if setup.file.is_none() {
            setup.set("listeners", "PLAINTEXT://:9092");
            // Apache's image is meant for a published port. The older ones are reached by other containers.
            if setup.key("zookeeper.connect").is_none() && !setup.is_for_bitnami() {
                setup.set("advertised.listeners", "PLAINTEXT://localhost:9092");
                setup.extras.notes.push(
                    "The broker advertises localhost:9092 to clients. If you publish a different port, add -e \
                     KAFKA_LISTENERS=PLAINTEXT://:9092 -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:<published \
                     port>"
                        .to_owned(),
                );
            }
        }
    }
    if names(setup).any(|name| name == "PLAINTEXT_HOST") {
        // The default of confluent-local.
        setup.set_default(PROTOCOL_MAP, "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT");
    }
}

/// The names of the listeners whose security protocol has this word: `SSL` or `SASL`.
pub(super) fn with(setup: &Setup, word: &str) -> Vec<String> {
    let map = setup.list(PROTOCOL_MAP);
    let has_word = |name: &String| {
        let mapped = map.iter().filter_map(|entry| entry.split_once(':')).find(|(it, _)| it.eq_ignore_ascii_case(name));
        mapped.map_or(name.as_str(), |(_, protocol)| protocol).to_uppercase().contains(word)
    };
    // A broker connects to the controllers' listener without binding it.
    let of_controllers = setup.list("controller.listener.names").into_iter().map(str::to_uppercase);
    let all: std::collections::BTreeSet<String> = names(setup).chain(of_controllers).collect();
    all.into_iter().filter(has_word).collect()
}

fn names(setup: &Setup) -> impl Iterator<Item = String> {
    setup.list("listeners").into_iter().filter_map(|listener| Some(listener.split_once("://")?.0.to_uppercase()))
}

/// `PLAINTEXT://example.com:9092` becomes `PLAINTEXT://0.0.0.0:9092`.
fn on_all_interfaces(listener: &str) -> String {
    match (listener.split_once("://"), listener.rsplit_once(':')) {
        (Some((name, _)), Some((_, port))) => format!("{name}://0.0.0.0:{port}"),
        _ => listener.to_owned(),
    }
}
