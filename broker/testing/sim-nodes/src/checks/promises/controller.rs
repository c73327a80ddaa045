//! The operations that brokers send to the active controller, and its answers (`controller/src/peers/message.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{AlterPartitionRequest, BrokerHeartbeatRequest};
use kafka_protocol::protocol::Request;
use parking_lot::Mutex;

use crate::{host, trap};

/// The first byte of an operation, and of its answer.
const SUBMIT: u8 = 7;
/// How the answer to an operation begins if it was decided.
const DECIDED: [u8; 2] = [SUBMIT, 0];
/// The tag of the number of an AlterPartition.
const NUMBER: i32 = 0x4D4C;

/// A broker's host and its broker epoch.
type Sender = (i32, i64);

/// The highest number of an AlterPartition that any controller has decided.
static NEWEST: Mutex<BTreeMap<Sender, u64>> = Mutex::new(BTreeMap::new());

/// A process starts on this host. After a restore, it may get the broker epoch of an earlier one.
pub(crate) fn on_start(host: i32) {
    NEWEST.lock().retain(|(sender, _), _| *sender != host);
}

/// One end of a connection. Either end may ask.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The AlterPartition that this end has read, and not answered yet.
    unanswered: Option<Change>,
}

#[derive(Debug)]
struct Change {
    sender: Sender,
    number: u64,
    /// A newer one, or a copy with the same number, was decided before it arrived.
    is_overtaken: bool,
}

impl Peer {
    pub(super) fn on_read(&mut self, frame: &Bytes) {
        let Some((sender, number)) = change_of_in_sync(frame) else { return };
        let is_overtaken = NEWEST.lock().get(&sender).is_some_and(|newest| *newest >= number);
        self.unanswered = Some(Change { sender, number, is_overtaken });
    }

    /// Returns how long a trap delays the frame.
    pub(super) fn on_written(&mut self, frame: &Bytes) -> Duration {
        if let Some(change) = self.unanswered.take() {
            change.on_response(frame.starts_with(&DECIDED));
        } else if let Some(heartbeat) = operation::<BrokerHeartbeatRequest>(frame) {
            let (offset, epoch, broker) = (heartbeat.current_metadata_offset, heartbeat.broker_epoch, host::current());
            assert!(
                offset >= epoch,
                "broker {broker} acts on metadata of offset {offset}, before its registration at {epoch}"
            );
        } else if change_of_in_sync(frame).is_some() {
            return trap::on_alter_partition();
        }
        Duration::ZERO
    }
}

impl Change {
    fn on_response(self, is_decided: bool) {
        let (broker, number) = (self.sender.0, self.number);
        if self.is_overtaken {
            assert!(!is_decided, "the controller decides AlterPartition {number} of broker {broker} after a newer one");
            tracing::info!("PROMISE kept: the overtaken AlterPartition {number} of broker {broker} is ignored");
        }
        if is_decided {
            NEWEST.lock().entry(self.sender).and_modify(|newest| *newest = number.max(*newest)).or_insert(number);
        }
    }
}

/// The sender and the number of an AlterPartition. A new leader's report has no number, because it leaves the ISR as it is.
fn change_of_in_sync(frame: &Bytes) -> Option<(Sender, u64)> {
    let request = operation::<AlterPartitionRequest>(frame)?;
    let number = request.unknown_tagged_fields.get(&NUMBER)?.clone().get_u64();
    Some(((host::of(request.broker_id.0), request.broker_epoch), number))
}

/// The API key and the rest of a frame, if the frame is an operation.
pub(super) fn split_operation(frame: &Bytes) -> Option<(i16, Bytes)> {
    let mut rest = frame.clone();
    rest.try_get_u8().ok().filter(|kind| *kind == SUBMIT)?;
    let (_timeout_ms, length) = (rest.try_get_u32().ok()?, rest.try_get_u32().ok()?);
    if length as usize != rest.len() {
        return None;
    }
    Some((rest.try_get_i16().ok()?, rest))
}

/// The request in a frame, if the frame is an operation of this kind.
fn operation<T: Request>(frame: &Bytes) -> Option<T> {
    let (_, mut rest) = split_operation(frame).filter(|(api_key, _)| *api_key == T::KEY)?;
    let (_asked_version, version) = (rest.get_i16(), rest.get_i16());
    Some(T::decode(&mut rest, version).expect("a node has encoded it"))
}
