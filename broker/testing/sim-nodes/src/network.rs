//! The simulated network, as the broker's sockets see it: names, ports, and connections with a delay of their own.
//!
//! The connections from one host to another share the bandwidth of that link equally.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use milena_net::socket::{Accept, Connection, Later, Network};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::checks::promises::{Delay, End, Tap};
use crate::kafka::sessions::Translated;
use crate::trouble::Trouble;
use crate::wire::Wire;
use crate::world::{Capacity, Kind, World, nearly};
use crate::{files, host, kafka, process, trap};

/// Until TCP repeats an attempt to connect that got no answer.
const CONNECT_AGAIN: Duration = Duration::from_secs(1);
const EPHEMERAL_PORTS: std::ops::Range<u16> = 32_768..61_000;

/// A host and a port.
type Place = (i32, u16);
type Accepted = (Box<dyn Connection>, SocketAddr);

static LISTENERS: Mutex<BTreeMap<Place, mpsc::UnboundedSender<Accepted>>> = Mutex::new(BTreeMap::new());
/// All connections, with the port that they were made to.
static LINKS: Mutex<Vec<(Place, Weak<Link>)>> = Mutex::new(Vec::new());
/// The connections that have something under way.
static BUSY: Mutex<Vec<Arc<Link>>> = Mutex::new(Vec::new());

/// Both directions of a connection.
type Link = Mutex<[Wire; 2]>;

pub(crate) fn name(id: i32) -> String {
    format!("node-{}", host::of(id))
}

pub(crate) fn address(id: i32) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 168, 1, host::of(id) as u8))
}

/// Delivers what is due.
pub(crate) fn step() {
    let now = process::now();
    let (mut busy, mut claims) = (BUSY.lock(), Vec::new());
    for link in busy.iter() {
        claims.extend(link.lock().iter().filter_map(|wire| wire.claim(now)));
    }
    let deliver = |wire: &mut Wire, other: &mut Wire| {
        let Some(claim) = wire.claim(now) else { return Ok(()) };
        let delivered = wire.deliver(now, claims.iter().filter(|it| **it == claim).count());
        if wire.is_closed() {
            other.wake_writer();
        }
        delivered
    };
    busy.retain(|link| {
        let [there, back] = &mut *link.lock();
        if deliver(there, back).is_err() || deliver(back, there).is_err() {
            there.reset();
            back.reset();
        }
        there.is_busy() || back.is_busy()
    });
}

/// Breaks all connections that were made to a port.
pub(crate) fn reset(id: i32, port: u16) {
    let place = (host::of(id), port);
    for link in LINKS.lock().iter().filter(|(to, _)| *to == place).filter_map(|(_, link)| link.upgrade()) {
        link.lock().iter_mut().for_each(Wire::reset);
    }
}

/// The network of all sites, with the world of each.
#[derive(Debug)]
pub(crate) struct Simulated(pub(crate) BTreeMap<i32, Arc<World>>);

impl Simulated {
    /// The first host that is wanted, and its world.
    fn find(&self, is_wanted: impl Fn(i32) -> bool) -> Option<(i32, Arc<World>)> {
        self.0.iter().find_map(|(site, world)| {
            let of_kafka = kafka::CONTROLLERS.into_iter().filter(|_| world.is_joined());
            let found = (site + 1..=site + world.nodes).chain(of_kafka).find(|id| is_wanted(*id))?;
            Some((found, Arc::clone(world)))
        })
    }
}

impl Network for Simulated {
    fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn Accept>> {
        Ok(bind(host::current(), address))
    }

    fn connect(&self, host: &str, port: u16) -> Later<'static, Box<dyn Connection>> {
        let (from, wanted) = (host::current(), host.parse::<IpAddr>().ok());
        let found = self.find(|id| wanted == Some(address(id)));
        Box::pin(async move {
            let (to, world) = found.ok_or(io::ErrorKind::HostUnreachable)?;
            while !hears(from, to) || !hears(to, from) {
                sleep(CONNECT_AGAIN).await;
            }

            let (delay, capacity) =
                if from == to { (Duration::ZERO, Capacity::WIDE) } else { (world.draw_delay(), world.capacity) };
            sleep(delay).await;
            let connected = knock(&world, from, (to, port), delay, capacity);
            sleep(delay).await;
            connected
        })
    }

    fn look_up(&self, host: &str) -> Later<'static, Vec<IpAddr>> {
        let (world, from, host) = (Arc::clone(&self.0[&host::site()]), host::current(), host.to_owned());
        let found = self.find(|id| name(id) == host).map(|(id, _)| id);
        Box::pin(async move {
            if let Ok(address) = host.parse() {
                return Ok(vec![address]);
            }
            sleep(nearly(world.look_up_max)).await;
            let found = found.filter(|_| !Trouble::Nameless(from).is_present());
            found.map(|id| vec![address(id)]).ok_or_else(|| io::Error::other("failed to lookup address information"))
        })
    }
}

/// Listens on a port of a host that has no process of its own.
pub(crate) fn listen(id: i32, port: u16) -> Box<dyn Accept> {
    bind(id, SocketAddr::new(address(id), port))
}

fn bind(host: i32, address: SocketAddr) -> Box<dyn Accept> {
    let (sender, backlog) = mpsc::unbounded_channel();
    let before = LISTENERS.lock().insert((host, address.port()), sender);
    assert!(before.is_none_or(|before| before.is_closed()), "{address} is bound twice");
    Box::new(Listening { address, backlog: Mutex::new(backlog) })
}

fn hears(from: i32, to: i32) -> bool {
    ![Trouble::Off(to), Trouble::Held(from, to), Trouble::Lost(from, to)].into_iter().any(Trouble::is_present)
}

/// Gives the listener its end of a new connection, and returns the other end.
fn knock(
    world: &Arc<World>,
    from: i32,
    (to, port): Place,
    delay: Duration,
    capacity: Capacity,
) -> io::Result<Box<dyn Connection>> {
    let is_open =
        |listener: &mpsc::UnboundedSender<_>| !listener.is_closed() && !Trouble::Refusing(to, port).is_present();
    let listener =
        LISTENERS.lock().get(&(to, port)).cloned().filter(is_open).ok_or(io::ErrorKind::ConnectionRefused)?;

    let link = Arc::new(Mutex::new([Wire::new(from, to, delay, capacity), Wire::new(to, from, delay, capacity)]));
    let mut links = LINKS.lock();
    links.retain(|(_, link)| link.strong_count() > 0);
    links.push(((to, port), Arc::downgrade(&link)));

    let caller = SocketAddr::new(address(from), rand::random_range(EPHEMERAL_PORTS));
    let connected = |end, side, address| -> Box<dyn Connection> {
        let plain = Box::new(Connected { link: Arc::clone(&link), side, address, tap: Tap::new(from, port, end) });
        let is_translated = world.has(Kind::KafkaSessions) && from != host::CLIENTS && port == files::PORT;
        if is_translated { Box::new(Translated::new(plain, Arc::clone(world), end)) } else { plain }
    };
    let called = connected(End::Called, 1, SocketAddr::new(address(to), port));
    listener.send((called, caller)).map_err(|_| io::ErrorKind::ConnectionRefused)?;
    Ok(connected(End::Caller, 0, caller))
}

#[derive(Debug)]
struct Listening {
    address: SocketAddr,
    backlog: Mutex<mpsc::UnboundedReceiver<Accepted>>,
}

impl Accept for Listening {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn accept(&self) -> Later<'_, Accepted> {
        let closed = || io::ErrorKind::NotConnected.into();
        Box::pin(std::future::poll_fn(move |task| self.backlog.lock().poll_recv(task).map(|it| it.ok_or_else(closed))))
    }
}

/// One end of a connection.
#[derive(Debug)]
struct Connected {
    link: Arc<Link>,
    /// Index of the wire that it writes to.
    side: usize,
    address: SocketAddr,
    tap: Option<Tap>,
}

impl Connected {
    fn write<T>(&self, write: impl FnOnce(&mut Wire) -> T) -> T {
        let mut wires = self.link.lock();
        if !wires[0].is_busy() && !wires[1].is_busy() {
            BUSY.lock().push(Arc::clone(&self.link));
        }
        write(&mut wires[self.side])
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.link.lock()[1 - self.side].drop_reader();
        self.write(Wire::close);
    }
}

impl Connection for Connected {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn poll_peek(&mut self, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        self.link.lock()[1 - self.side].poll_peek(task, buffer)
    }
}

impl AsyncRead for Connected {
    fn poll_read(self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let count = {
            let wire = &mut this.link.lock()[1 - this.side];
            let count = ready!(wire.poll_peek(task, buffer))?;
            wire.consume(count);
            count
        };
        if let Some(tap) = &mut this.tap {
            tap.on_read(&buffer.filled()[buffer.filled().len() - count..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connected {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if trap::has_killed() {
            return Poll::Pending;
        }
        let this = self.get_mut();
        let room = {
            let [there, back] = &mut *this.link.lock();
            ready!(if this.side == 0 { there.poll_room(task, back) } else { back.poll_room(task, there) })?
        };
        let bytes = &bytes[..room.min(bytes.len())];
        let Delay { time, breaks_connection } = this.tap.as_mut().map(|tap| tap.on_written(bytes)).unwrap_or_default();
        this.write(|wire| wire.send(bytes, time));
        if breaks_connection {
            this.link.lock()[1 - this.side].reset();
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write(Wire::close);
        Poll::Ready(Ok(()))
    }
}
