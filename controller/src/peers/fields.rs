//! Encodes the fields of messages between nodes. A `get_` function returns `None` for invalid bytes.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

use crate::{
    log::frame::{Entry, Payload, get_id, put_id},
    node::NodeId,
    past::older_copy::Start,
};

pub(crate) fn put_bytes(buffer: &mut BytesMut, bytes: &[u8]) {
    buffer.put_u32(bytes.len() as u32);
    buffer.put_slice(bytes);
}

pub(crate) fn get_bytes(body: &mut Bytes) -> Option<Bytes> {
    let length = body.try_get_u32().ok()? as usize;
    (length <= body.len()).then(|| body.split_to(length))
}

pub(crate) fn put_text(buffer: &mut BytesMut, text: &str) {
    put_bytes(buffer, text.as_bytes());
}

pub(crate) fn get_text(body: &mut Bytes) -> Option<String> {
    String::from_utf8(get_bytes(body)?.into()).ok()
}

pub(crate) fn put_uuid(buffer: &mut BytesMut, id: Uuid) {
    buffer.put_slice(id.as_bytes());
}

pub(crate) fn get_uuid(body: &mut Bytes) -> Option<Uuid> {
    let mut id = [0; 16];
    body.try_copy_to_slice(&mut id).ok()?;
    Some(Uuid::from_bytes(id))
}

pub(crate) fn put_node(buffer: &mut BytesMut, node: NodeId) {
    buffer.put_i32(node.id);
    put_uuid(buffer, node.directory_id);
}

pub(crate) fn get_node(body: &mut Bytes) -> Option<NodeId> {
    Some(NodeId { id: body.try_get_i32().ok()?, directory_id: get_uuid(body)? })
}

pub(crate) fn put_start(buffer: &mut BytesMut, start: &Start) {
    buffer.put_u32(start.life);
    buffer.put_u64(start.number);
    put_uuid(buffer, start.id);
}

pub(crate) fn get_start(body: &mut Bytes) -> Option<Start> {
    Some(Start { life: body.try_get_u32().ok()?, number: body.try_get_u64().ok()?, id: get_uuid(body)? })
}

/// The trailing fields of a greeting. A missing option reads as `None`, and a missing flag as false. Releases with
/// level 9 omit the last two fields. Older ones omit more, and must still get the reason for their refusal.
pub(crate) fn rest(body: &mut Bytes) -> &mut Bytes {
    if body.is_empty() {
        *body = Bytes::from_static(&[0]);
    }
    body
}

pub(crate) fn put_flag(buffer: &mut BytesMut, flag: bool) {
    buffer.put_u8(u8::from(flag));
}

pub(crate) fn get_flag(body: &mut Bytes) -> Option<bool> {
    match body.try_get_u8().ok()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

pub(crate) fn put_entry(buffer: &mut BytesMut, entry: &Entry) {
    put_id(buffer, &entry.id);
    match &entry.payload {
        Payload::Blank => buffer.put_u8(0),
        Payload::Records(bytes) => {
            buffer.put_u8(1);
            put_bytes(buffer, bytes);
        }
        Payload::Membership(bytes) => {
            buffer.put_u8(2);
            put_bytes(buffer, bytes);
        }
    }
}

pub(crate) fn get_entry(body: &mut Bytes) -> Option<Entry> {
    let id = get_id(body)?;
    let payload = match body.try_get_u8().ok()? {
        0 => Payload::Blank,
        1 => Payload::Records(get_bytes(body)?),
        2 => Payload::Membership(get_bytes(body)?),
        _ => return None,
    };
    Some(Entry { id, payload })
}
