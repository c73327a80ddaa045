//! The address of a broker leads to another broker for a while, as when two pods swap addresses and DNS lags.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;

use super::*;

/// The follower kept its connection to the wrong broker, which refused each fetch, and so left the ISR for good.
#[test]
fn a_follower_finds_its_leader_once_the_address_is_right_again() {
    let mut cluster = Cluster::configure("replica.lag.time.max.ms=600000\n");
    let target = Arc::new(AtomicU16::new(cluster.port(3)));
    cluster.set(1, &format!("advertised.listeners=PLAINTEXT://127.0.0.1:{}", forward(Arc::clone(&target))));
    cluster.start_all();
    cluster.create_topic(&[1, 2]);
    cluster.until_printed(2, "a different broker responds at its address");

    target.store(cluster.port(1), Ordering::Relaxed);
    cluster.produce("replicated");
}

/// Returns a port that forwards each connection to the port that `target` has when the connection opens.
fn forward(target: Arc<AtomicU16>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(("127.0.0.1", target.load(Ordering::Relaxed))) else { continue };
            for (mut from, mut to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                thread::spawn(move || {
                    _ = io::copy(&mut from, &mut to);
                    _ = to.shutdown(Shutdown::Both);
                });
            }
        }
    });
    port
}
