//! Host names and their addresses.
//!
//! This module sets no timeout for a look-up: the resolver has its own. Every new connection looks its host up, because
//! a node may come back at another address. If the name server is slow or down, the addresses of the last successful
//! look-up are used.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::hosts;
use crate::socket::{Later, simulated};

/// How long a connection waits for a look-up if addresses of the host are known.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(100);

/// The addresses of a host, in the order in which they are tried.
pub fn look_up(host: &str) -> Later<'static, Vec<IpAddr>> {
    if let Some(network) = simulated() {
        return network.look_up(host);
    }
    let host = host.to_owned();
    Box::pin(async move { Ok(hosts::to_try(lookup_host((host, 0)).await?).iter().map(SocketAddr::ip).collect()) })
}

/// The look-ups of one node. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Names(Arc<Mutex<BTreeMap<String, watch::Sender<Name>>>>);

#[derive(Debug, Default)]
struct Name {
    /// The result of the last successful look-up.
    addresses: Vec<IpAddr>,
    /// Why the last look-up failed.
    failure: String,
    is_lookup_running: bool,
}

impl Names {
    /// The addresses of `host`. Only one `look_up` runs for a host at a time, and it continues if this future is
    /// dropped.
    pub(crate) async fn addresses(
        &self,
        host: &str,
        look_up: impl FnOnce(&str) -> Later<'static, Vec<IpAddr>>,
    ) -> io::Result<Vec<IpAddr>> {
        let name = self.0.lock().entry(host.to_owned()).or_default().clone();
        if name.send_if_modified(|name| !std::mem::replace(&mut name.is_lookup_running, true)) {
            let (lookup, running) = (look_up(host), RunningLookup(name.clone()));
            tokio::spawn(async move { running.end(lookup.await) });
        }

        let wait_max = if name.borrow().addresses.is_empty() { Duration::MAX } else { REFRESH_TIMEOUT };
        _ = timeout(wait_max, name.subscribe().wait_for(|name| !name.is_lookup_running)).await;

        let name = name.borrow();
        if name.addresses.is_empty() { Err(io::Error::other(name.failure.clone())) } else { Ok(name.addresses.clone()) }
    }
}

/// A look-up in progress. It also ends if its runtime stops.
struct RunningLookup(watch::Sender<Name>);

impl RunningLookup {
    fn end(self, result: io::Result<Vec<IpAddr>>) {
        self.0.send_modify(|name| match result {
            Ok(addresses) => name.addresses = addresses,
            Err(error) => name.failure = error.to_string(),
        });
    }
}

impl Drop for RunningLookup {
    fn drop(&mut self) {
        self.0.send_modify(|name| name.is_lookup_running = false);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::time::{Instant, sleep};

    use super::*;

    const OLD: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
    const NEW: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

    /// Resolves a host whose name server responds, or fails, after `seconds`.
    async fn resolve(names: &Names, seconds: u64, result: Option<IpAddr>) -> Result<Vec<IpAddr>, String> {
        let server = async move {
            sleep(Duration::from_secs(seconds)).await;
            result.map(|address| vec![address]).ok_or_else(|| io::Error::other("no name server"))
        };
        names.addresses("kafka1", |_| Box::pin(server)).await.map_err(|error| error.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_look_up_may_take_any_time() {
        let names = Names::default();
        assert_eq!(resolve(&names, 40, None).await, Err("no name server".to_owned()));
        assert_eq!(resolve(&names, 40, Some(OLD)).await, Ok(vec![OLD]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_answer_counts_while_the_name_server_is_slow_or_down() {
        let (names, start) = (Names::default(), Instant::now());
        assert_eq!(resolve(&names, 0, Some(OLD)).await, Ok(vec![OLD]));
        assert_eq!(resolve(&names, 0, None).await, Ok(vec![OLD]));
        assert_eq!(resolve(&names, 5, Some(NEW)).await, Ok(vec![OLD]));
        assert_eq!(start.elapsed(), REFRESH_TIMEOUT);

        sleep(Duration::from_secs(5)).await;
        assert_eq!(resolve(&names, 0, None).await, Ok(vec![NEW]), "the slow answer has come");
        assert_eq!(resolve(&names, 0, Some(OLD)).await, Ok(vec![OLD]), "a prompt answer counts at once");
    }

    #[tokio::test(start_paused = true)]
    async fn a_look_up_outlives_the_connection_that_began_it() {
        let names = Names::default();
        assert!(timeout(Duration::from_secs(1), resolve(&names, 2, Some(OLD))).await.is_err());
        assert_eq!(resolve(&names, 0, Some(NEW)).await, Ok(vec![OLD]), "no second look-up began");
    }
}
