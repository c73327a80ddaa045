//! Finds out which brokers respond to the console. Metadata alone does not tell: it lists a dead broker as running
//! until the controllers fence it, and without a majority they never do.
//!
//! Every page begins with [`Pool::check_brokers`]. The result also steers the page's requests away from a broker that
//! hangs. The check uses the user's own credentials, and only that user sees the result.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use jiff::Timestamp;
use milena_client::{Address, Client, Error, To};
use tokio::{task::spawn_local, time::timeout};

use super::{Pool, is_unanswered};

/// How long a page waits for a probe.
const PROBE_WAIT: Duration = Duration::from_secs(2);
/// How long it waits if the last probe of that address was slow, too.
const SHORT_PROBE_WAIT: Duration = Duration::from_millis(300);
/// If the last check is older, a broker may have returned and failed again since.
const CHECKS_APART_MAX_MS: i64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Up,
    /// The metadata lists the broker as running, but it does not respond to the console.
    Silent,
    /// The broker is fenced.
    Down,
}

/// A registered broker at the last check.
#[derive(Clone)]
pub(crate) struct Broker {
    pub(crate) address: Address,
    pub(crate) state: State,
    /// Since when every check has found the broker silent or down. The failure may be older.
    pub(crate) noticed_ms: i64,
}

#[derive(Default)]
pub(super) struct Presence {
    probes: RefCell<BTreeMap<Address, Rc<Probe>>>,
    brokers: RefCell<BTreeMap<i32, Broker>>,
    checked_ms: Cell<i64>,
}

/// A connection to one address, and the result of the last request on it.
struct Probe {
    pool: Pool,
    reach: Cell<Reach>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Responds,
    /// The connection fails at once.
    Fails,
    /// The request is still waiting.
    Slow,
    /// The request has timed out.
    Hangs,
}

/// The address of each registered broker, and whether the broker is fenced.
type Registered = BTreeMap<i32, (Address, bool)>;

impl Presence {
    pub(super) fn expire(&self, now: Instant) {
        self.probes.borrow().values().for_each(|probe| probe.pool.expire(now));
    }

    pub(super) fn hangs(&self, id: i32) -> bool {
        self.brokers.borrow().get(&id).is_some_and(|broker| self.reach(&broker.address) == Reach::Hangs)
    }

    fn reach(&self, address: &Address) -> Reach {
        self.probes.borrow().get(address).map_or(Reach::Responds, |probe| probe.reach.get())
    }

    fn registered(&self) -> Registered {
        self.brokers.borrow().iter().map(|(id, it)| (*id, (it.address.clone(), it.state == State::Down))).collect()
    }

    fn update(&self, registered: Registered, now_ms: i64) {
        let is_continued = now_ms - self.checked_ms.replace(now_ms) < CHECKS_APART_MAX_MS;
        let before = self.brokers.take();
        let brokers = registered.into_iter().map(|(id, (address, is_fenced))| {
            let state = match self.reach(&address) {
                _ if is_fenced => State::Down,
                Reach::Responds => State::Up,
                Reach::Fails | Reach::Slow | Reach::Hangs => State::Silent,
            };
            let earlier = before.get(&id).filter(|earlier| is_continued && earlier.state != State::Up);
            (id, Broker { address, state, noticed_ms: earlier.map_or(now_ms, |earlier| earlier.noticed_ms) })
        });
        self.brokers.replace(brokers.collect());
    }
}

impl Pool {
    /// Updates [`Self::brokers`].
    pub(crate) async fn check_brokers(&self) {
        let with_bootstrap = |registered: &Registered| -> BTreeSet<Address> {
            let running = registered.values().filter(|(_, is_fenced)| !is_fenced).map(|(address, _)| address);
            running.chain(self.bootstrap.borrow().iter()).cloned().collect()
        };
        let known = with_bootstrap(&self.presence.registered());
        join_all(known.iter().map(|address| self.probe(address))).await;

        let listed = if self.is_cut_off() { None } else { self.read(read_registered).await.ok() };
        if let Some(listed) = &listed {
            self.forget_all_but(listed);
        }
        let registered = listed.unwrap_or_else(|| self.presence.registered());
        let current = with_bootstrap(&registered);
        join_all(current.difference(&known).map(|address| self.probe(address))).await;

        self.learn(current.iter().filter(|address| self.presence.reach(address) == Reach::Responds).cloned());
        self.presence.probes.borrow_mut().retain(|address, _| current.contains(address));
        self.presence.update(registered, Timestamp::now().as_millisecond());
    }

    /// Drops the learned addresses of brokers that no longer run. Another server may get such an address, and must not
    /// get the user's password.
    fn forget_all_but(&self, registered: &Registered) {
        let runs = |address: &Address| registered.values().any(|(it, is_fenced)| it == address && !is_fenced);
        self.bootstrap.borrow_mut().retain(|address| self.configured.contains(address) || runs(address));
    }

    /// Returns the registered brokers. Before Kafka 4.0, brokers do not list the fenced ones.
    pub(crate) fn brokers(&self) -> BTreeMap<i32, Broker> {
        self.presence.brokers.borrow().clone()
    }

    /// Returns the brokers that are silent or down.
    pub(crate) fn absent(&self) -> BTreeMap<i32, State> {
        let brokers = self.presence.brokers.borrow();
        brokers.iter().map(|(id, broker)| (*id, broker.state)).filter(|(_, state)| *state != State::Up).collect()
    }

    /// Whether no address has responded to the last check.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.presence.probes.borrow().values().all(|probe| probe.reach.get() != Reach::Responds)
    }

    /// Returns the bootstrap addresses for a new client. A client tries them in turn, so those that hang are left out.
    pub(super) fn addresses(&self) -> Vec<Address> {
        let all = self.bootstrap.borrow();
        let quick: Vec<_> = all.iter().filter(|address| self.presence.reach(address) < Reach::Slow).cloned().collect();
        if quick.is_empty() { all.clone() } else { quick }
    }

    /// Sends ApiVersions, which needs no ACL. A slow request continues in the background.
    async fn probe(&self, address: &Address) {
        let pool = || Self::new(vec![address.clone()], self.settings.clone());
        let new = || Rc::new(Probe { pool: pool(), reach: Cell::new(Reach::Responds) });
        let probe = Rc::clone(self.presence.probes.borrow_mut().entry(address.clone()).or_insert_with(new));
        let was_slow = probe.reach.get() >= Reach::Slow;

        let running = Rc::clone(&probe);
        let request = spawn_local(async move {
            running.reach.set(match running.pool.read(async |client| client.api_versions(To::Any).await).await {
                Err(error) if error.class.ends_with("TimeoutException") => Reach::Hangs,
                Err(error) if is_unanswered(&error) => Reach::Fails,
                _ => Reach::Responds,
            });
        });
        if timeout(if was_slow { SHORT_PROBE_WAIT } else { PROBE_WAIT }, request).await.is_err() && !was_slow {
            probe.reach.set(Reach::Slow);
            // An idle client may be connected to this address, and would send its next request there.
            self.idle.borrow_mut().clear();
        }
    }
}

async fn read_registered(client: &mut Client) -> Result<Registered, Error> {
    let address = |host: &str, port: i32| Address { host: host.to_owned(), port: port.try_into().unwrap_or_default() };
    match client.describe_cluster(true).await {
        Ok(response) => {
            Ok(response.brokers.iter().map(|it| (it.broker_id.0, (address(&it.host, it.port), it.is_fenced))).collect())
        }
        Err(error) if error.is_unsupported_version() => {
            let brokers = client.metadata(Some(&[])).await?.brokers;
            Ok(brokers.iter().map(|it| (it.node_id.0, (address(&it.host, it.port), false))).collect())
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use milena_client::Settings;

    use super::*;

    #[test]
    fn only_given_addresses_and_those_of_running_brokers_are_kept() {
        let address = |port| Address { host: "a".to_owned(), port };
        let first = Pool::new(vec![address(1)], Settings::read(&BTreeMap::new()).unwrap());
        first.learn([2, 3, 4].map(address).into_iter());

        let pool = first.twin();
        pool.forget_all_but(&[(2, (address(2), false)), (3, (address(3), true))].into());
        assert_eq!(pool.addresses(), [address(1), address(2)]);
    }

    #[test]
    fn a_failure_keeps_its_time_while_the_checks_follow_each_other() {
        let presence = Presence::default();
        let check = |is_fenced, now_ms| {
            presence.update([(1, (Address { host: "a".to_owned(), port: 1 }, is_fenced))].into(), now_ms);
            presence.brokers.borrow()[&1].noticed_ms
        };

        check(false, 1000);
        assert_eq!([check(true, 6000), check(true, 11_000)], [6000, 6000]);
        assert_eq!(check(true, 100_000), 100_000, "the broker may have run in between");
        check(false, 105_000);
        assert_eq!(check(true, 110_000), 110_000);
    }
}
