//! A port of the loopback device that passes connections on to another one, as late as a distant network would.

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

/// Maximum reads under way in one direction of a connection.
const WINDOW: usize = 1024;

/// Listens until this process ends, and returns the address.
pub(crate) fn start(target: String, round_trip: Duration) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let target = target.clone();
            thread::spawn(move || connect(client, &target, round_trip));
        }
    });
    Ok(address)
}

/// Connects a client to the target. Threads carry the bytes until one side closes.
pub(crate) fn connect(client: TcpStream, target: &str, round_trip: Duration) -> io::Result<()> {
    // The handshake of TCP.
    thread::sleep(round_trip);
    let server = TcpStream::connect(target)?;
    carry(client.try_clone()?, server.try_clone()?, round_trip / 2)?;
    carry(server, client, round_trip / 2)
}

/// Carries bytes in one direction, and then the end of the connection.
fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (under_way, arriving) = mpsc::sync_channel(WINDOW);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let count = from.read(&mut buffer).unwrap_or(0);
            if under_way.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() || count == 0 {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in arriving {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
