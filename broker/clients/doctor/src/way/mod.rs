//! Checks the client's connection to each bootstrap server and each advertised address: DNS, TCP, TLS, SASL and
//! Metadata.
//!
//! `walk` makes the connections. The rules in this file turn their results into findings.

mod walk;

use std::{collections::BTreeMap, net::IpAddr};

use futures_util::{StreamExt as _, stream};
use milena_client::{Address, Error, Settings};

use crate::{
    kinds,
    report::{Finding, Kind, Observations, Report, list, word},
};
use walk::{Stop, Walk, identify, walk};

/// Maximum addresses that are tried concurrently.
const WALKS_AT_ONCE: usize = 64;

/// The result of connecting to each address.
#[derive(Debug)]
pub(crate) struct Way {
    bootstrap: Vec<Walk>,
    /// The results for the addresses that the first usable bootstrap server advertises, by broker id.
    advertised: BTreeMap<i32, Walk>,
    /// The id of the broker that responds at each broker's address. Empty if the cluster has only one broker.
    responding: BTreeMap<i32, Result<i32, Error>>,
}

impl Way {
    pub(crate) async fn gather(settings: &Settings, bootstrap: &[Address]) -> Self {
        let bootstrap = walk_all(settings, bootstrap.iter()).await;

        let cluster = bootstrap.iter().find_map(|walk| walk.end.as_ref().ok());
        let nodes = cluster.map(|cluster| cluster.nodes.clone()).unwrap_or_default();
        let advertised = walk_all(settings, nodes.values().map(|node| &node.address)).await;
        let advertised: BTreeMap<i32, Walk> = nodes.into_keys().zip(advertised).collect();

        let usable = advertised.iter().filter(|(_, walk)| walk.end.is_ok() && advertised.len() > 1);
        let probes = usable.map(|(id, walk)| Box::pin(async { (*id, identify(settings, &walk.address, *id).await) }));
        let responding = stream::iter(probes).buffered(WALKS_AT_ONCE).collect().await;
        Self { bootstrap, advertised, responding }
    }

    pub(crate) fn report(&self, report: &mut Report) {
        report.add("connection", self.findings(), Vec::new());
        if self.entrance().is_none() || self.clusters().len() > 1 || self.shared_addresses().next().is_some() {
            return;
        }

        let (mut seen, mut gaps) = (Observations::default(), Vec::new());
        for (id, responding) in &self.responding {
            let address = &self.advertised[id].address;
            match responding {
                Ok(other) if other == id => {}
                Ok(other) => {
                    let evidence =
                        format!("broker {id} advertises {address}, but broker {other} responds at that address");
                    seen.add(&kinds::ADVERTISED_WRONG_BROKER, evidence, []);
                }
                Err(error) => gaps.push(format!("cannot identify the broker at {address}: {error}")),
            }
        }
        report.add("addresses", seen.findings(), gaps);
    }

    /// Returns the first bootstrap server that responds to Metadata.
    pub(crate) fn entrance(&self) -> Option<&Address> {
        self.first_usable().map(|walk| &walk.address)
    }

    /// Returns a reason if the advertised addresses may lead to the wrong brokers.
    pub(crate) fn confusion(&self) -> Option<&'static str> {
        if self.clusters().len() > 1 {
            return Some("the addresses lead to different clusters");
        }
        if self.shared_addresses().next().is_some() {
            return Some("several brokers advertise the same address");
        }
        let is_wrong =
            self.responding.iter().any(|(id, responding)| responding.as_ref().is_ok_and(|other| other != id));
        is_wrong.then_some("an advertised address leads to another broker")
    }

    /// Returns the ids of the brokers that the client cannot use.
    pub(crate) fn unusable_brokers(&self) -> Vec<i32> {
        self.advertised.iter().filter(|(_, walk)| walk.end.is_err()).map(|(id, _)| *id).collect()
    }

    fn findings(&self) -> Vec<Finding> {
        let mut seen = Observations::default();
        for walk in &self.bootstrap {
            if let Err(stop) = &walk.end {
                seen.add(kind_of(stop), format!("{}: {stop}", walk.address), command(stop, &walk.address));
            }
        }

        let is_remote = self.first_usable().is_some_and(|walk| !is_loopback(&walk.resolved));
        for (id, walk) in &self.advertised {
            let advertises = format!("broker {id} advertises {}", walk.address);
            if let Err(stop) = &walk.end {
                let kind = match stop {
                    Stop::Name(_) => &kinds::ADVERTISED_NAME_UNKNOWN,
                    Stop::Tcp(_) => &kinds::ADVERTISED_UNREACHABLE,
                    other => kind_of(other),
                };
                seen.add(kind, format!("{advertises}: {stop}"), command(stop, &walk.address));
            }
            if is_remote && is_loopback(&walk.resolved) {
                seen.add(&kinds::ADVERTISED_LOCALHOST, advertises, []);
            }
        }

        for (address, ids) in self.shared_addresses() {
            seen.add(&kinds::ADVERTISED_TWICE, format!("brokers {} advertise {address}", list(ids)), []);
        }
        let clusters = self.clusters();
        for (id, addresses) in clusters.iter().filter(|_| clusters.len() > 1) {
            seen.add(&kinds::TWO_CLUSTERS, format!("cluster {id} responds at {}", list(addresses)), []);
        }
        seen.findings()
    }

    fn first_usable(&self) -> Option<&Walk> {
        self.bootstrap.iter().find(|walk| walk.end.is_ok())
    }

    /// Returns the addresses that have responded, by cluster id.
    fn clusters(&self) -> BTreeMap<&str, Vec<&Address>> {
        let mut clusters: BTreeMap<&str, Vec<&Address>> = BTreeMap::new();
        for walk in self.bootstrap.iter().chain(self.advertised.values()) {
            let Some(id) = walk.end.as_ref().ok().and_then(|cluster| cluster.id.as_deref()) else { continue };
            let addresses = clusters.entry(id).or_default();
            if !addresses.contains(&&walk.address) {
                addresses.push(&walk.address);
            }
        }
        clusters
    }

    fn shared_addresses(&self) -> impl Iterator<Item = (&Address, Vec<i32>)> {
        let mut brokers: BTreeMap<&Address, Vec<i32>> = BTreeMap::new();
        for (id, walk) in &self.advertised {
            brokers.entry(&walk.address).or_default().push(*id);
        }
        brokers.into_iter().filter(|(_, ids)| ids.len() > 1)
    }
}

/// Returns the finding and its evidence if the client cannot use the port of a controller.
pub(crate) async fn check_controller_port(settings: &Settings, address: &Address) -> Option<(&'static Kind, String)> {
    match Box::pin(walk(settings, address)).await.end {
        Ok(_) | Err(Stop::Controller) => None,
        Err(stop) => Some((kind_of(&stop), format!("{address}: {stop}"))),
    }
}

async fn walk_all(settings: &Settings, addresses: impl Iterator<Item = &Address>) -> Vec<Walk> {
    stream::iter(addresses).map(|address| Box::pin(walk(settings, address))).buffered(WALKS_AT_ONCE).collect().await
}

fn is_loopback(resolved: &[IpAddr]) -> bool {
    !resolved.is_empty() && resolved.iter().all(IpAddr::is_loopback)
}

fn kind_of(stop: &Stop) -> &'static Kind {
    match stop {
        Stop::Name(_) => &kinds::NAME_UNKNOWN,
        Stop::Tcp(_) => &kinds::PORT_UNREACHABLE,
        Stop::NotKafka(_) => &kinds::NOT_KAFKA,
        Stop::NoResponse => &kinds::startup::NO_RESPONSE,
        Stop::Controller => &kinds::CONTROLLER_PORT,
        Stop::OnlyTls => &kinds::TLS_REQUIRED,
        Stop::OnlyPlainText => &kinds::TLS_NOT_OFFERED,
        // `milena-tls` reports errors only as text, so these arms match its messages.
        Stop::Tls(reason) if reason.contains("no authority in the truststore") => &kinds::TLS_UNTRUSTED,
        Stop::Tls(reason) if reason.contains("No name matching") => &kinds::TLS_WRONG_NAME,
        Stop::Tls(reason) if reason.contains("has expired or is not valid yet") => &kinds::TLS_EXPIRED,
        Stop::Tls(_) => &kinds::TLS_REFUSED,
        Stop::OnlySasl(_) => &kinds::SASL_REQUIRED,
        Stop::NoSasl => &kinds::SASL_NOT_OFFERED,
        Stop::Mechanism(_) => &kinds::SASL_WRONG_MECHANISM,
        Stop::Credentials(_) => &kinds::SASL_REFUSED,
    }
}

/// Returns a command that shows details of the failed step.
fn command(stop: &Stop, address: &Address) -> Option<String> {
    if matches!(stop, Stop::NoResponse) {
        return Some("milena doctor --bootstrap-controller CONTROLLERS".to_owned());
    }
    let connect = format!("openssl s_client -connect {} </dev/null", word(&address.to_string()));
    matches!(stop, Stop::Tls(_)).then(|| format!("{connect} | openssl x509 -noout -issuer -dates -ext subjectAltName"))
}

#[cfg(test)]
mod tests {
    use milena_client::Cluster;

    use super::*;
    use crate::report::ids;

    fn reached(host: &str) -> Walk {
        let cluster = Cluster { id: Some("one".to_owned()), ..Cluster::default() };
        let address = Address { host: host.to_owned(), port: 9092 };
        Walk { address, resolved: vec![host.parse().unwrap()], end: Ok(cluster) }
    }

    fn check(bootstrap: Walk, advertised: Walk, expected: &[&str]) {
        let way = Way {
            bootstrap: vec![bootstrap],
            advertised: BTreeMap::from([(1, advertised)]),
            responding: BTreeMap::new(),
        };
        assert_eq!(ids(&way.findings()), expected);
    }

    #[test]
    fn loopback_is_wrong_only_for_a_client_that_comes_from_elsewhere() {
        check(reached("127.0.0.1"), reached("::1"), &[]);
        check(reached("192.0.2.1"), reached("192.0.2.2"), &[]);
        check(reached("192.0.2.1"), reached("127.0.0.1"), &["advertised-localhost"]);

        let refused = Walk { end: Err(Stop::Tcp("refused".to_owned())), ..reached("127.0.0.1") };
        check(reached("192.0.2.1"), refused, &["advertised-unreachable", "advertised-localhost"]);
    }
}
