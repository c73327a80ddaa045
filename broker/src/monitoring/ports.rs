//! Finds the ports to open from Milena's own keys, the JMX exporter's option, and the keys of Strimzi's reporter.
//!
//! An invalid value of Milena's own keys fails the start. An error in the other two only logs a warning, so that
//! existing deployments keep starting.

use std::fs;

use milena_config::{STRIMZIS_REPORTER, ServerConfig, environment};
use milena_http::Address;
use milena_metrics::{Allowlist, Dialect, Rules};
use milena_server::startup::Binding;

use super::console::ConsolePort;
use crate::port_keys::{Defaults, choice, flag, invalid, tls, value};
use crate::registry::RegistryPort;

const METRICS_LISTENER: &str = "metrics.listener";
const DEFAULT_METRICS_LISTENER: &str = "http://127.0.0.1:9404";
/// The port for the probes and the hooks of the Helm chart.
pub(crate) const POD_PORT: u16 = 9403;

/// The ports to open.
pub(crate) struct Ports {
    pub(super) metrics: Vec<MetricsPort>,
    pub(super) console: Option<ConsolePort>,
    pub(super) registry: Option<RegistryPort>,
}

/// One port with metrics and health checks.
pub(super) struct MetricsPort {
    pub(super) address: Address,
    pub(super) origin: Origin,
    pub(super) dialect: Dialect,
    pub(super) detail: Detail,
}

/// The setting that requested a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    OwnKey,
    Default,
    /// The option of the JMX exporter, or the keys of Strimzi's reporter.
    Java,
    /// `milena kubernetes start`. This port serves no metrics, and names no topic.
    Pod,
}

/// Which series a port serves.
#[derive(Debug, Clone, Copy)]
pub(super) struct Detail {
    pub(super) partitions: Partitions,
    /// Whether the port also serves the series of `kafka_exporter`.
    pub(super) has_exporter: bool,
}

/// The value of `metrics.partitions`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Partitions {
    None,
    Dashboard,
    All,
}

impl Ports {
    /// Reads the keys and the rules files, and logs a warning for each setting that it cannot honour.
    ///
    /// # Errors
    /// Fails if one of Milena's own keys is invalid.
    pub(crate) fn read(
        config: &ServerConfig,
        variables: &[(String, String)],
        defaults: Defaults,
    ) -> Result<Self, String> {
        let partitions = [("none", Partitions::None), ("dashboard", Partitions::Dashboard), ("all", Partitions::All)];
        let partitions = choice(config, "metrics.partitions", &partitions)?;
        let has_exporter = flag(config, "metrics.exporter.enable")?;
        let port = |address, origin, dialect| {
            let is_java = origin == Origin::Java;
            let partitions = partitions.unwrap_or(if is_java { Partitions::All } else { Partitions::Dashboard });
            let detail = Detail { partitions, has_exporter: has_exporter.unwrap_or(!is_java) };
            MetricsPort { address, origin, dialect, detail }
        };

        let mut metrics = Vec::new();
        let default = (defaults == Defaults::Loopback).then_some((DEFAULT_METRICS_LISTENER, Origin::Default));
        if let Some((text, origin)) = value(config, METRICS_LISTENER).map(|text| (text, Origin::OwnKey)).or(default) {
            let address = text.parse().map_err(|reason: String| invalid(METRICS_LISTENER, text, &reason))?;
            tls(config, &address, METRICS_LISTENER)?;
            metrics.push(port(address, origin, Dialect::Default));
        }
        for of_java in config.jvm.agents().map(agent).chain(reporter(config)) {
            match of_java {
                Ok((address, dialect)) => metrics.push(port(address, Origin::Java, dialect)),
                Err(reason) => tracing::warn!(target: "milena", "{reason}"),
            }
        }

        let jmx = ["JMX_PORT", "KAFKA_JMX_PORT"].into_iter().find(|name| environment::value(variables, name).is_some());
        if let Some(name) = jmx.filter(|_| metrics.is_empty()) {
            tracing::warn!(
                target: "milena",
                "{name} has no effect: this broker has no JMX; set {METRICS_LISTENER} to serve metrics"
            );
        }
        if defaults == Defaults::Pod {
            let address = Address { secure: false, host: String::new(), port: POD_PORT };
            metrics.push(port(address, Origin::Pod, Dialect::Default));
        }
        Ok(Self { metrics, console: ConsolePort::read(config, defaults)?, registry: RegistryPort::read(config)? })
    }

    /// The addresses of the JMX exporter's ports.
    pub(crate) fn of_jmx_exporter(&self) -> impl Iterator<Item = Binding> {
        let ports = self.metrics.iter().filter(|port| port.is_jmx_exporter());
        ports.filter_map(|port| Binding::of_jmx_exporter(&port.address.host, port.address.port))
    }
}

impl MetricsPort {
    pub(super) fn is_jmx_exporter(&self) -> bool {
        matches!(self.dialect, Dialect::Rules(_))
    }
}

/// Reads the port and the rules from the arguments of the JMX exporter's agent: `[HOST:]PORT:FILE`.
fn agent((jar, arguments): (&str, &str)) -> Result<(Address, Dialect), String> {
    let path = jar.to_lowercase();
    if !(path.contains("jmx") && ["prometheus", "exporter"].iter().any(|word| path.contains(word))) {
        return Err(format!(
            "-javaagent:{jar} has no effect: this broker has no JVM; set {METRICS_LISTENER} to serve metrics"
        ));
    }

    let closed = |reason: String| format!("cannot serve metrics on the port of the JMX exporter: {reason}");
    let (address, file) = agent_address(arguments)
        .ok_or_else(|| closed(format!("{arguments} does not have the form [HOST:]PORT:FILE")))?;
    let text = fs::read(file).map_err(|error| closed(format!("{file}: {error}")))?;
    let rules = Rules::parse(&String::from_utf8_lossy(&text)).map_err(|reason| closed(format!("{file}: {reason}")))?;
    Ok((address, Dialect::Rules(rules)))
}

fn agent_address(arguments: &str) -> Option<(Address, &str)> {
    let (host, rest) = match arguments.strip_prefix('[') {
        Some(rest) => rest.split_once("]:")?,
        None => arguments
            .split_once(':')
            .filter(|(first, _)| first.parse::<u16>().is_err())
            .unwrap_or(("0.0.0.0", arguments)),
    };
    let (port, file) = rest.split_once(':')?;
    Some((Address { secure: false, host: host.to_owned(), port: port.parse().ok()? }, file))
}

/// Reads the port of Strimzi's Metrics Reporter, if `metric.reporters` names it.
fn reporter(config: &ServerConfig) -> Option<Result<(Address, Dialect), String>> {
    let own = |key: &str| value(config, &format!("prometheus.metrics.reporter.{key}"));
    let is_named = value(config, "metric.reporters")?.contains(STRIMZIS_REPORTER);
    let is_enabled = own("listener.enable").is_none_or(|it| it.eq_ignore_ascii_case("true"));
    let read = || {
        let address = own("listener").unwrap_or("http://:8080").parse()?;
        Ok((address, Dialect::Reporter(Allowlist::new(own("allowlist").unwrap_or(".*"))?)))
    };
    let closed = |reason: String| format!("cannot serve metrics on the port of Strimzi's Metrics Reporter: {reason}");
    (is_named && is_enabled).then(|| read().map_err(closed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_takes_a_port_with_or_without_a_host() {
        for (arguments, expected) in [
            ("7071:/etc/a:b.yml", Some("http://0.0.0.0:7071 /etc/a:b.yml")),
            ("10.0.0.1:7071:a.yml", Some("http://10.0.0.1:7071 a.yml")),
            ("[::1]:7071:a.yml", Some("http://[::1]:7071 a.yml")),
            ("70710:a.yml", None),
            ("a.yml", None),
            ("", None),
        ] {
            let found = agent_address(arguments).map(|(address, file)| format!("{address} {file}"));
            assert_eq!(found.as_deref(), expected, "{arguments}");
        }
    }
}
