//! The fetches of a follower on one connection, and the rows that it has read there.
//!
//! The next fetch shows where a follower's log ends. Within a leader epoch only a row or a rebuild changes that. So if the end has moved, the
//! follower must have read a row for the end before.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_protocol::fetch_request::FetchRequest;
use milena_protocol::fetch_response::READ_FOR;
use milena_protocol::wire::{Encoding, Reader, WireError};
use uuid::Uuid;

use super::image_up_to;
use crate::{host, trace};

/// The tag of a row's leader and leader epoch.
const CURRENT_LEADER: u32 = 1;

/// A topic's id, and the index of a partition.
type Place = (Uuid, i32);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    leader_epoch: i32,
    fetch_offset: i64,
}

/// The end of a connection to a broker. It stays empty unless a follower fetches on it.
#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The newest fetch of each partition.
    asked: BTreeMap<Place, Position>,
    /// What the rows were read for.
    answered: BTreeSet<(Place, Position)>,
    /// The next response is not that of a fetch.
    awaits_other: bool,
}

impl Follower {
    pub(super) fn on_request(&mut self, frame: &Bytes) {
        let Some(request) = followers_fetch(frame).expect("a node has encoded it") else { return };
        let broker = host::current();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let place = (topic.id, partition.index);
                let now =
                    Position { leader_epoch: partition.current_leader_epoch, fetch_offset: partition.fetch_offset };
                match self.asked.insert(place, now) {
                    Some(before) if before.leader_epoch == now.leader_epoch => assert!(
                        before == now || self.answered.contains(&(place, before)) || is_rebuilt(place),
                        "broker {broker} moves {place:?} from {before:?} to {now:?} with a row that was read for another position"
                    ),
                    _ => check_epoch(place, now.leader_epoch, request.replica.epoch),
                }
            }
        }
    }

    pub(super) fn on_other_request(&mut self) {
        self.awaits_other = true;
    }

    pub(super) fn on_response(&mut self, frame: &Bytes) {
        if !std::mem::take(&mut self.awaits_other) && !self.asked.is_empty() {
            self.read_rows(&mut Reader::new(frame, Encoding::Flexible)).expect("a node has encoded it");
        }
    }

    fn read_rows(&mut self, body: &mut Reader<'_>) -> Result<(), WireError> {
        let (_correlation_id, (), _throttle_time_ms) = (body.int32()?, body.skip_tagged_fields()?, body.int32()?);
        let (_error_code, _session_id) = (body.int16()?, body.int32()?);
        body.array(1, |body| {
            let topic_id = body.uuid()?;
            body.array(1, |body| {
                let (index, position) = row(body)?;
                self.answered.extend(position.map(|position| ((topic_id, index), position)));
                Ok(())
            })?;
            body.skip_tagged_fields()
        })?;
        Ok(())
    }
}

/// A rebuild moves the end of a log once, without a row.
fn is_rebuilt((topic_id, index): Place) -> bool {
    let name = image_up_to(i64::MAX).and_then(|image| Some(format!("{}-{index}", image.topics.by_id(topic_id)?.name)));
    name.is_some_and(|name| trace::take_rebuild(host::current(), name))
}

/// A broker follows in no leader epoch that was over at its registration.
fn check_epoch((topic_id, index): Place, leader_epoch: i32, broker_epoch: i64) {
    let known = image_up_to(broker_epoch).and_then(|it| Some(it.topics.partition_by_id(topic_id, index)?.leader_epoch));
    assert!(
        known.is_none_or(|known| known <= leader_epoch),
        "broker {} fetches {topic_id}-{index} in leader epoch {leader_epoch}, and it was {known:?} before its registration",
        host::current()
    );
}

/// `None` for the Fetch of a mirror, which reads as a consumer.
fn followers_fetch(frame: &[u8]) -> Result<Option<FetchRequest>, WireError> {
    let header = &mut Reader::new(frame, Encoding::Plain);
    let (_key, version, _correlation_id) = (header.int16()?, header.int16()?, header.int32()?);
    if version < FetchRequest::FOLLOWERS_VERSION - 1 {
        return Ok(None);
    }
    let (_client_id, _no_tags) = (header.nullable_str()?, header.int8()?);
    let request = FetchRequest::decode(header.take(header.remaining())?, version)?;
    Ok((request.replica.id >= 0).then_some(request))
}

/// The partition's index, and the position that the row was read for.
fn row(body: &mut Reader<'_>) -> Result<(i32, Option<Position>), WireError> {
    let (index, _error_code_and_three_offsets) = (body.int32()?, body.take(26)?);
    let _aborted = body.nullable_array(1, |body| body.take(16).and_then(|_| body.skip_tagged_fields()))?;
    let (_preferred_replica, record_bytes) = (body.int32()?, body.unsigned_varint()?.saturating_sub(1));
    body.take(record_bytes as usize)?;

    let (mut leader_epoch, mut fetch_offset) = (-1, None);
    body.tagged_fields(|tag, field| {
        match tag {
            CURRENT_LEADER => (_, leader_epoch) = (field.int32()?, field.int32()?),
            READ_FOR => (_, fetch_offset) = (field.int32()?, Some(field.int64()?)),
            _ => {}
        }
        Ok(())
    })?;
    Ok((index, fetch_offset.map(|fetch_offset| Position { leader_epoch, fetch_offset })))
}
