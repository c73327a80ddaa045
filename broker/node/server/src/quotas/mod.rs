//! Client quotas on this broker: the usage of each quota entity, and the throttle time of its clients. `now` is
//! monotonic time.
//!
//! Source: `ClientQuotaManager`, `ClientRequestQuotaManager`, `ConnectionQuotas`. The active controller enforces
//! `controller_mutation_rate`. While no quota is set, a request costs one atomic load here.

mod addresses;
pub(crate) mod rate;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use milena_metadata::image::ClientQuotasImage;
use milena_metadata::quota::{Quota, QuotaEntity, QuotaKind};
use milena_metadata::recently_used::RecentlyUsed;
use parking_lot::Mutex;

use addresses::AddressLimits;
pub(crate) use addresses::resolve;
use rate::{Rate, Windows};

/// Maximum rates that are kept for clients. The same limit applies separately to addresses.
const ACCOUNTS: usize = 10_000;

/// The rates of all accounts that have a quota.
#[derive(Debug)]
pub(crate) struct ClientQuotas {
    windows: Windows,
    limits_requests: AtomicBool,
    clients: Mutex<RecentlyUsed<(QuotaKind, QuotaEntity), Rate>>,
    address_limits: ArcSwap<AddressLimits>,
    /// Separate from `clients`, so that unauthenticated peers cannot displace the accounts of users.
    addresses: Mutex<RecentlyUsed<IpAddr, Rate>>,
}

impl ClientQuotas {
    pub(crate) fn new(windows: Windows, image: &ClientQuotasImage) -> Self {
        let quotas = Self {
            windows,
            limits_requests: AtomicBool::new(false),
            clients: Mutex::new(RecentlyUsed::new(ACCOUNTS)),
            address_limits: ArcSwap::new(Arc::default()),
            addresses: Mutex::new(RecentlyUsed::new(ACCOUNTS)),
        };
        quotas.configure(image);
        quotas
    }

    /// Applies changed quotas. The measured rates stay.
    pub(crate) fn configure(&self, image: &ClientQuotasImage) {
        self.limits_requests.store(image.iter().any(|(entity, _)| entity.ip.is_none()), Ordering::Relaxed);
        self.address_limits.store(AddressLimits::of(image));
    }

    /// Whether any user or client id has a quota.
    pub(crate) fn limits_requests(&self) -> bool {
        self.limits_requests.load(Ordering::Relaxed)
    }

    /// Counts a Produce request and returns its throttle time.
    pub(crate) fn produced(&self, quota: Quota, bytes: usize, now: Duration) -> Duration {
        self.with_rate(QuotaKind::Produce, quota.account, |rate| rate.add(now, bytes as f64, quota.limit))
    }

    /// Returns the throttle time of a Fetch response. The bytes count only if that time is zero, because a throttled
    /// response is sent empty.
    pub(crate) fn fetched(&self, quota: Quota, bytes: usize, now: Duration) -> Duration {
        self.with_rate(QuotaKind::Fetch, quota.account, |rate| rate.add_if_within(now, bytes as f64, quota.limit))
    }

    /// The maximum size of a Fetch response that is not throttled.
    pub(crate) fn fetch_bytes_max(&self, quota: &Quota) -> i32 {
        (quota.limit * self.windows.size.as_secs_f64() * (self.windows.number - 1) as f64) as i32
    }

    /// Counts the time that a thread spent on a request. Returns the throttle time, which is one window at most.
    pub(crate) fn worked(&self, quota: Quota, time: Duration, now: Duration) -> Duration {
        let percent = time.as_secs_f64() * 100.0;
        let wait = self.with_rate(QuotaKind::Request, quota.account, |rate| rate.add(now, percent, quota.limit));
        wait.min(self.windows.size)
    }

    /// Counts a new connection. If its address exceeds its quota, returns how long to hold the connection before closing it.
    pub(crate) fn connected(&self, address: IpAddr, now: Duration) -> Option<Duration> {
        let address = address.to_canonical();
        let limit = self.address_limits.load().limit(address)?;
        let wait = self.addresses.lock().entry(address, || Rate::new(self.windows)).add_if_within(now, 1.0, limit);
        (!wait.is_zero()).then(|| wait.min(self.windows.size))
    }

    fn with_rate(&self, kind: QuotaKind, account: QuotaEntity, count: impl FnOnce(&mut Rate) -> Duration) -> Duration {
        count(self.clients.lock().entry((kind, account), || Rate::new(self.windows)))
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::quota::{EntityName, QuotaValue};
    use milena_metadata::record::ClientQuotaRecord;
    use milena_metadata::{MetadataImage, Record};

    use super::*;

    const NOW: Duration = Duration::from_secs(100);
    const SECOND: Duration = Duration::from_secs(1);

    fn quotas(records: &[Record]) -> ClientQuotas {
        let image = MetadataImage::from_records(records, 0, 0);
        ClientQuotas::new(Windows { number: 11, size: SECOND }, &image.client_quotas)
    }

    fn quota(user: &str, limit: f64) -> Quota {
        Quota { limit, account: QuotaEntity { user: Some(EntityName::new(Some(user))), ..QuotaEntity::default() } }
    }

    #[test]
    fn a_producer_waits_until_its_own_rate_is_within_the_quota() {
        let quotas = quotas(&[]);
        assert_eq!(quotas.produced(quota("alice", 1000.0), 10_000, NOW), Duration::ZERO);
        assert_eq!(quotas.produced(quota("alice", 1000.0), 30_000, NOW), 30 * SECOND);
        assert_eq!(quotas.produced(quota("bob", 1000.0), 10_000, NOW), Duration::ZERO);
    }

    #[test]
    fn a_throttled_fetch_does_not_count() {
        let quotas = quotas(&[]);
        assert_eq!(quotas.fetch_bytes_max(&quota("alice", 1000.0)), 10_000);
        assert_eq!(quotas.fetched(quota("alice", 1000.0), 10_500, NOW), SECOND / 2);
        assert_eq!(quotas.fetched(quota("alice", 1000.0), 10_500, NOW + SECOND / 2), Duration::ZERO);
    }

    #[test]
    fn request_time_throttles_for_one_window_at_most() {
        let quotas = quotas(&[]);
        assert_eq!(quotas.worked(quota("alice", 10.0), Duration::from_millis(1050), NOW), SECOND / 2);
        assert_eq!(quotas.worked(quota("alice", 10.0), SECOND, NOW), SECOND);
    }

    #[test]
    fn each_address_has_its_own_quota_or_the_default() {
        let quotas = quotas(&[(None, 1.0), (Some("127.0.0.2"), 2.0)].map(|(ip, limit)| {
            let entity = QuotaEntity { ip: Some(EntityName::new(ip)), ..QuotaEntity::default() };
            let (kind, value) = (QuotaKind::ConnectionRate, Some(QuotaValue(limit)));
            Record::ClientQuota(ClientQuotaRecord { entity, kind, value })
        }));
        let accepted = |ip: &str| (0..100).filter(|_| quotas.connected(ip.parse().unwrap(), NOW).is_none()).count();
        assert_eq!(["127.0.0.1", "::ffff:127.0.0.2", "::1"].map(accepted), [10, 20, 10]);
        assert!(!quotas.limits_requests());
    }
}
