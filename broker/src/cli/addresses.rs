//! The last log lines of startup: the addresses for clients and for a browser.
//!
//! They follow the lines that other programs wait for ([`lifecycle::started`](milena_server::logging::lifecycle::started)).
//! A dedicated controller has neither address, and logs nothing here.

use std::net::IpAddr;

use milena_client::Address;
use milena_config::{Advertised, Bind, Listener};
use milena_server::node::Node;

/// Logs the bootstrap server of each client listener, and then the console's URL.
pub(super) fn log(node: &Node, console_url: Option<&str>) {
    let image = node.image();
    let listeners = &node.config.listeners;
    for listener in listeners {
        // The registration has the advertised address, with the bound port in place of port 0.
        let registered = image.brokers.get(node.id).and_then(|broker| broker.end_point(&listener.name));
        let Some(registered) = registered else { continue };

        let address = Address { host: host(listener, &registered.host).to_owned(), port: registered.port };
        let name = if listeners.len() > 1 { format!(" for the listener {}", listener.name) } else { String::new() };
        tracing::info!(target: "milena", "Bootstrap server{name}: {address}");
    }

    if let Some(url) = console_url {
        tracing::info!(target: "milena", "Console: {url}");
    }
}

/// A listener without an advertised host registers the machine's name, which may not resolve. Its bound address works.
fn host<'a>(listener: &'a Listener, registered_host: &'a str) -> &'a str {
    match (&listener.advertised, &listener.bind) {
        (Advertised::Endpoint(_), _) => registered_host,
        (Advertised::AsReached, Bind::Host(host)) if !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) => host,
        (Advertised::AsReached, _) => "localhost",
    }
}
