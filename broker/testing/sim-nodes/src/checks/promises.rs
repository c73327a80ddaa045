//! The promises that the simulator of a partition takes for granted, checked on the frames between real nodes.
//!
//! * The controller ignores an AlterPartition that arrives after a newer one from the same broker (`controller`).
//! * An answer reaches only the request it belongs to. A node has one open request on a connection, except for Fetch. A follower's
//!   log moves only after a row that was read for its position (`fetch`).
//! * A broker acts on metadata only once it has reached the offset of its own registration. Its state, its heartbeats and the leader
//!   epochs of its fetches show that.

mod controller;
mod fetch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use milena_metadata::image::MetadataImage;
use parking_lot::Mutex;
use tokio::time::sleep;

pub(crate) use self::controller::on_start;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::files::CONTROLLER_PORT;
use crate::world::Kind;
use crate::{host, kafka, late_pre_votes, proxy, slow_start};

/// The metadata that nodes have shown, by site and offset.
static IMAGES: Mutex<BTreeMap<(i32, i64), Arc<MetadataImage>>> = Mutex::new(BTreeMap::new());

/// Looks at the nodes again and again.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    loop {
        sleep(LOOK_AGAIN).await;
        for machine in &cluster.machines {
            let Some(node) = machine.node() else { continue };
            let (image, epoch) = (node.image(), node.broker_epoch);
            assert!(image.offset >= epoch, "broker {} acts on metadata from before its registration", machine.host);
            // After a restore, an offset names other metadata than before.
            if !cluster.world.has(Kind::Restores) {
                IMAGES.lock().insert((host::site_of(machine.host), image.offset), image);
            }
        }
    }
}

/// The newest metadata of this site that is known and not beyond `offset`.
fn image_up_to(offset: i64) -> Option<Arc<MetadataImage>> {
    let site = host::site();
    IMAGES.lock().range((site, i64::MIN)..=(site, offset)).next_back().map(|(_, image)| Arc::clone(image))
}

/// One of the two ends of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Caller,
    Called,
}

/// How a [trap](crate::trap), the [proxy] or a [slow start](slow_start) delays bytes that a node writes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delay {
    pub(crate) time: Duration,
    /// The writer loses its connection at once, but the bytes still arrive.
    pub(crate) breaks_connection: bool,
}

/// Sees the bytes that a node reads and writes on one connection.
#[derive(Debug)]
pub(crate) struct Tap {
    read: Frames,
    written: Frames,
    /// The node has written a frame, and has not read one since.
    is_waiting: bool,
    /// Kafka's controller acts on a request however late it comes, so none is delayed.
    may_be_late: bool,
    protocol: Protocol,
}

#[derive(Debug)]
enum Protocol {
    Controller(controller::Peer),
    Broker(fetch::Follower),
}

impl Tap {
    /// `None` if there is nothing to check at this end.
    pub(crate) fn new(caller: i32, port: u16, end: End) -> Option<Self> {
        let protocol = match end {
            _ if caller == host::site_of(caller) => return None,
            _ if port == CONTROLLER_PORT => Protocol::Controller(controller::Peer::default()),
            End::Caller => Protocol::Broker(fetch::Follower::default()),
            End::Called => return None,
        };
        Some(Self {
            read: Frames::default(),
            written: Frames::default(),
            is_waiting: false,
            may_be_late: port != kafka::PORT,
            protocol,
        })
    }

    pub(crate) fn on_read(&mut self, bytes: &[u8]) {
        self.read.add(bytes);
        for frame in &mut self.read {
            self.is_waiting = false;
            match &mut self.protocol {
                Protocol::Controller(peer) => peer.on_read(&frame),
                Protocol::Broker(follower) => follower.on_response(&frame),
            }
        }
    }

    pub(crate) fn on_written(&mut self, bytes: &[u8]) -> Delay {
        let mut delay = Delay::default();
        self.written.add(bytes);
        for frame in &mut self.written {
            let api_key = match self.protocol {
                Protocol::Broker(_) => frame.clone().try_get_i16().ok(),
                Protocol::Controller(_) => controller::split_operation(&frame).map(|(api_key, _)| api_key),
            };
            let late = api_key.filter(|_| self.may_be_late).and_then(proxy::delay);
            if let Some(time) = late.or_else(|| late_pre_votes::delay(&frame)) {
                delay = Delay { time, breaks_connection: true };
            }
            delay.time += slow_start::delay(api_key);

            let was_waiting = std::mem::replace(&mut self.is_waiting, true);
            match &mut self.protocol {
                Protocol::Broker(follower) if frame.starts_with(&(ApiKey::Fetch as i16).to_be_bytes()) => {
                    follower.on_request(&frame);
                    continue;
                }
                Protocol::Broker(follower) => follower.on_other_request(),
                Protocol::Controller(peer) => delay.time += peer.on_written(&frame),
            }
            // Nodes match answers by their order. A node that gives a request up must give the connection up too.
            let (host, start) = (host::current(), &frame[..frame.len().min(16)]);
            assert!(
                !was_waiting,
                "node {host} sends {start:?} while its last request on that connection has no answer"
            );
        }
        delay
    }
}

/// Cuts bytes into frames. It leaves out the empty ones, which only report progress.
#[derive(Debug, Default)]
pub(crate) struct Frames(BytesMut);

impl Frames {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
}

impl Iterator for Frames {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        loop {
            let length = u32::from_be_bytes(*self.0.first_chunk()?) as usize;
            self.0.get(..4 + length)?;
            self.0.advance(4);
            if length > 0 {
                return Some(self.0.split_to(length).freeze());
            }
        }
    }
}
