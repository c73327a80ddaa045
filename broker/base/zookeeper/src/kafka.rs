//! The brokers of an Apache Kafka in ZooKeeper: each holds an ephemeral znode under `/brokers/ids`. Source: `BrokerIdZNode`.

use serde::Deserialize;

use crate::{ensemble::Address, error::Error, store::Store};

/// A broker that has a session.
pub(crate) struct KafkaBroker {
    pub(crate) id: String,
    /// `host:port` of its listeners, a plaintext one first.
    pub(crate) addresses: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Registration {
    /// Of the first plaintext listener; null and -1 without one.
    host: Option<String>,
    port: i32,
    endpoints: Vec<String>,
}

pub(crate) async fn living_brokers(store: &mut Store, chroot: &str) -> Result<Vec<KafkaBroker>, Error> {
    let ids = format!("{chroot}/brokers/ids");
    let mut brokers = Vec::new();
    for id in store.children(&ids).await? {
        if let Some(znode) = store.get(&format!("{ids}/{id}")).await?.filter(|znode| znode.owner.is_some()) {
            brokers.push(KafkaBroker { id, addresses: addresses(&znode.data) });
        }
    }
    Ok(brokers)
}

fn addresses(json: &[u8]) -> Vec<String> {
    let Registration { host, port, endpoints } = serde_json::from_slice(json).unwrap_or_default();
    let plain = host.zip(u16::try_from(port).ok()).map(|(host, port)| Address { host, port }.to_string());
    let all = endpoints.iter().filter_map(|endpoint| Some(endpoint.split_once("://")?.1.to_owned()));
    plain.iter().cloned().chain(all.filter(|address| Some(address) != plain.as_ref())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_registrations_of_old_and_new_brokers() {
        assert_eq!(addresses(br#"{"version":1,"host":"a","port":1}"#), ["a:1"]);
        assert_eq!(addresses(br#"{"host":"a","port":1,"endpoints":["SSL://a:2","IN://a:1"]}"#), ["a:1", "a:2"]);
        assert_eq!(addresses(br#"{"host":null,"port":-1,"endpoints":["SSL://[::1]:2"]}"#), ["[::1]:2"]);
        assert!(addresses(b"no JSON").is_empty());
    }
}
