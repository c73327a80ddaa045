//! Tries the addresses of a server one after the other, and remembers which one worked.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// After a refused connection, an address of the other IP family gets this timeout, plus twice the time that the
/// refusal took.
///
/// The server is probably restarting, and a firewall may drop the other family's packets. Kafka never tries that family.
const TIMEOUT_AFTER_REFUSAL: Duration = Duration::from_millis(500);

/// The address that last accepted a connection of this process, for each server with several addresses.
static LAST_WORKED: Mutex<BTreeMap<(String, u16), IpAddr>> = Mutex::new(BTreeMap::new());

/// Connects to the first address that accepts within `time`. The address that last worked is tried first.
///
/// Returns the error of the first address, because a refusal by an address that was never used does not show that the
/// server is down.
pub(crate) async fn connect_to_first<T, F: Future<Output = io::Result<T>>>(
    (host, port): (&str, u16),
    mut addresses: Vec<IpAddr>,
    time: Duration,
    connect: impl Fn(IpAddr) -> F,
) -> io::Result<T> {
    let server = (host.to_owned(), port);
    let last_worked = LAST_WORKED.lock().get(&server).copied();
    addresses.sort_by_key(|address| Some(*address) != last_worked);

    let mut failure = None;
    let mut refusal: Option<(IpAddr, Duration)> = None;
    for &address in &addresses {
        let time = match refusal {
            Some((refused, took)) if refused.is_ipv4() != address.is_ipv4() => {
                time.min(TIMEOUT_AFTER_REFUSAL + 2 * took)
            }
            _ => time,
        };
        let began = Instant::now();
        match timeout(time, connect(address)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(connection) => {
                if addresses.len() > 1 {
                    LAST_WORKED.lock().insert(server, address);
                }
                return Ok(connection);
            }
            Err(error) => {
                if error.kind() == io::ErrorKind::ConnectionRefused {
                    refusal.get_or_insert((address, began.elapsed()));
                }
                failure.get_or_insert(error);
            }
        }
    }
    Err(failure.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::io::ErrorKind::{ConnectionRefused, TimedOut};

    use super::*;

    const TIME: Duration = Duration::from_secs(10);

    #[derive(Clone, Copy)]
    enum Port {
        Open,
        Closed,
        Silent,
    }

    /// Connects to a host with two IPv4 addresses and one IPv6 address. Returns the index of the address, and the simulated time.
    async fn connect(host: &str, ports: [Port; 3]) -> (Result<usize, io::ErrorKind>, Duration) {
        let addresses = ["192.0.2.1", "192.0.2.2", "2001:db8::1"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let connect = |address| async move {
            let index = addresses.iter().position(|it| *it == address).unwrap();
            match ports[index] {
                Port::Open => Ok(index),
                Port::Closed => Err(ConnectionRefused.into()),
                Port::Silent => pending().await,
            }
        };
        let began = Instant::now();
        let connected = connect_to_first((host, 9092), addresses.into(), TIME, connect).await;
        (connected.map_err(|error| error.kind()), began.elapsed())
    }

    /// Every connection waited for the timeout of the same silent address.
    #[tokio::test(start_paused = true)]
    async fn the_address_that_last_worked_is_tried_first() {
        use Port::{Closed, Open, Silent};
        assert_eq!(connect("a", [Silent, Open, Open]).await, (Ok(1), TIME));
        assert_eq!(connect("a", [Silent, Open, Open]).await, (Ok(1), Duration::ZERO));
        assert_eq!(connect("a", [Closed, Silent, Closed]).await, (Err(TimedOut), TIME), "the server may be running");
        assert_eq!(connect("a", [Closed, Closed, Open]).await, (Ok(2), Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_family_delays_the_next_attempt_to_reach_a_stopped_server_only_briefly() {
        use Port::{Closed, Silent};
        assert_eq!(connect("b", [Closed, Closed, Silent]).await, (Err(ConnectionRefused), TIMEOUT_AFTER_REFUSAL));
        assert_eq!(connect("b", [Closed, Silent, Closed]).await, (Err(ConnectionRefused), TIME));
    }
}
