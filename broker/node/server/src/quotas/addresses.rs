//! `connection_creation_rate` by IP address. An entity may name a host, which is resolved whenever quotas change.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, Weak};

use milena_metadata::image::ClientQuotasImage;
use milena_metadata::quota::{EntityName, QuotaKind, QuotaValue};
use milena_net::hosts::addresses_of;
use milena_replica::env::{Threads, spawn_blocking};
use parking_lot::Mutex;

/// The number of connections that each address may open per second.
#[derive(Debug, Default)]
pub(super) struct AddressLimits {
    default: Option<f64>,
    by_address: Mutex<BTreeMap<IpAddr, f64>>,
}

impl AddressLimits {
    /// Reads the limits in `image`. A background task adds the limits of host names, so that a slow name server does
    /// not delay metadata updates.
    pub(super) fn of(image: &ClientQuotasImage) -> Arc<Self> {
        let (mut limits, mut hosts) = (Self::default(), Vec::new());
        for (entity, quotas) in image.iter() {
            let Some(&QuotaValue(limit)) = quotas.get(&QuotaKind::ConnectionRate) else { continue };
            match &entity.ip {
                Some(EntityName::Named(name)) => match literal(name) {
                    Some(address) => _ = limits.by_address.get_mut().insert(address, limit),
                    None => hosts.push((Arc::clone(name), limit)),
                },
                _ => limits.default = Some(limit),
            }
        }
        let limits = Arc::new(limits);
        if !hosts.is_empty() {
            tokio::spawn(add_hosts(Arc::downgrade(&limits), hosts));
        }
        limits
    }

    pub(super) fn limit(&self, address: IpAddr) -> Option<f64> {
        self.by_address.lock().get(&address).copied().or(self.default)
    }
}

/// Ends early when newer limits have replaced these.
async fn add_hosts(limits: Weak<AddressLimits>, hosts: Vec<(Arc<str>, f64)>) {
    for (host, limit) in hosts {
        let addresses = resolve(&host).await;
        let Some(limits) = limits.upgrade() else { return };
        if addresses.is_empty() {
            tracing::warn!(
                target: "kafka.network.ConnectionQuotas",
                "The connection_creation_rate quota of the host {host:?} is not applied, because the name cannot be \
                 resolved to an IP address"
            );
        }
        for address in addresses {
            limits.by_address.lock().entry(address).or_insert(limit);
        }
    }
}

/// Resolves the name of a quota entity. Returns no address if that fails.
pub(crate) async fn resolve(name: &str) -> Vec<IpAddr> {
    static RESOLVERS: LazyLock<Threads> = LazyLock::new(|| Threads::new(8));
    match literal(name) {
        Some(address) => vec![address],
        None if name.contains(':') => Vec::new(),
        None => {
            let host = name.to_owned();
            spawn_blocking(RESOLVERS.permit().await, move || addresses_of(&host).unwrap_or_default())
                .await
                .unwrap_or_default()
        }
    }
}

fn literal(name: &str) -> Option<IpAddr> {
    let bare = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(name);
    bare.parse().ok().as_ref().map(IpAddr::to_canonical)
}
