//! The few messages of ZooKeeper's client protocol that Milena needs, as bytes.
//!
//! Numbers are big-endian. Texts, buffers and lists begin with a 32-bit length, which is -1 for null. Source: `zookeeper.jute`, `ZooDefs`.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};

const PASSWORD_BYTES: usize = 16;
const ALL_PERMISSIONS: i32 = 31;
const ANY_VERSION: i32 = -1;
const NO_WATCH: u8 = 0;

/// How long a znode exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lifetime {
    Persistent = 0,
    /// Until the session of its creator ends.
    Ephemeral = 1,
}

/// A request about one path.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Request<'a> {
    Create { data: &'a [u8], lifetime: Lifetime },
    Delete,
    GetData,
    SetData { data: &'a [u8], version: i32 },
    GetChildren,
    CloseSession,
}

impl Request<'_> {
    pub(crate) fn encode(self, xid: i32, path: &str) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_i32(xid);
        out.put_i32(self.op_code());
        if !matches!(self, Self::CloseSession) {
            put_buffer(&mut out, path.as_bytes());
        }
        match self {
            Self::Create { data, lifetime } => {
                put_buffer(&mut out, data);
                // A list of one ACL, the one that Kafka sets by default.
                out.put_i32(1);
                out.put_i32(ALL_PERMISSIONS);
                put_buffer(&mut out, b"world");
                put_buffer(&mut out, b"anyone");
                out.put_i32(lifetime as i32);
            }
            Self::Delete => out.put_i32(ANY_VERSION),
            Self::GetData | Self::GetChildren => out.put_u8(NO_WATCH),
            Self::SetData { data, version } => {
                put_buffer(&mut out, data);
                out.put_i32(version);
            }
            Self::CloseSession => {}
        }
        out
    }

    fn op_code(self) -> i32 {
        match self {
            Self::Create { .. } => 1,
            Self::Delete => 2,
            Self::GetData => 4,
            Self::SetData { .. } => 5,
            Self::GetChildren => 8,
            Self::CloseSession => -11,
        }
    }
}

/// The fields of a znode that Milena needs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Znode {
    pub(crate) data: Bytes,
    pub(crate) version: i32,
    /// The session of an ephemeral znode.
    pub(crate) owner: Option<i64>,
}

/// The response to [`Request::GetData`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct GetDataResponse {
    pub(crate) znode: Znode,
    /// `czxid`: the transaction that created the znode.
    pub(crate) created: i64,
    pub(crate) has_children: bool,
}

/// Encodes the request for a new session.
pub(crate) fn connect_request(timeout: Duration) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_i32(0); // protocolVersion
    out.put_i64(0); // lastZxidSeen
    out.put_i32(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX));
    out.put_i64(0); // sessionId
    put_buffer(&mut out, &[0; PASSWORD_BYTES]);
    out.put_u8(0); // readOnly
    out
}

/// The id of the new session, and the timeout that the server chose.
pub(crate) fn connect_response(mut body: Bytes) -> Option<(i64, Duration)> {
    take(&mut body, 4)?; // protocolVersion
    let timeout_ms = u64::try_from(body.try_get_i32().ok()?).ok().filter(|timeout| *timeout > 0)?;
    Some((body.try_get_i64().ok()?, Duration::from_millis(timeout_ms)))
}

/// The error code and the body of the response to request `xid`.
pub(crate) fn reply(mut frame: Bytes, xid: i32) -> Option<(i32, Bytes)> {
    frame.try_get_i32().ok().filter(|response_xid| *response_xid == xid)?;
    take(&mut frame, 8)?; // zxid
    Some((frame.try_get_i32().ok()?, frame))
}

pub(crate) fn znode(mut body: Bytes) -> Option<GetDataResponse> {
    let data = get_buffer(&mut body)?;
    let created = body.try_get_i64().ok()?;
    take(&mut body, 24)?; // mzxid, ctime, mtime
    let version = body.try_get_i32().ok()?;
    take(&mut body, 8)?; // cversion, aversion
    let owner = Some(body.try_get_i64().ok()?).filter(|owner| *owner != 0);
    take(&mut body, 4)?; // dataLength
    Some(GetDataResponse { znode: Znode { data, version, owner }, created, has_children: body.try_get_i32().ok()? > 0 })
}

pub(crate) fn children(mut body: Bytes) -> Option<Vec<String>> {
    let count = body.try_get_i32().ok()?;
    (0..count).map(|_| String::from_utf8(get_buffer(&mut body)?.into()).ok()).collect()
}

fn put_buffer(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_i32(bytes.len() as i32);
    out.put_slice(bytes);
}

fn get_buffer(body: &mut Bytes) -> Option<Bytes> {
    let length = body.try_get_i32().ok()?;
    take(body, length.max(0) as usize)
}

fn take(body: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= body.len()).then(|| body.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_znode_that_is_cut_anywhere_is_not_read() {
        let (created, version, owner) = (5_i64.to_be_bytes(), 7_i32.to_be_bytes(), 9_i64.to_be_bytes());
        let parts: [&[u8]; 8] = [b"\0\0\0\x02hi", &created, &[1; 24], &version, &[1; 8], &owner, &[1; 4], &[0; 4]];
        let whole = Bytes::from(parts.concat());
        let expected = Znode { data: "hi".into(), version: 7, owner: Some(9) };
        assert_eq!(znode(whole.clone()), Some(GetDataResponse { znode: expected, created: 5, has_children: false }));
        assert!((0..whole.len()).all(|length| znode(whole.slice(..length)).is_none()));
    }

    #[test]
    fn false_lengths_and_foreign_answers_are_not_read() {
        assert_eq!(children(Bytes::from_static(b"\0\0\0\x01\0\0\0\x01a")), Some(vec!["a".to_owned()]));
        assert_eq!(children(Bytes::from_static(b"\x7f\xff\xff\xff\0\0\0\x01a")), None);
        assert_eq!(children(Bytes::from_static(b"\0\0\0\x01\x7f\xff\xff\xffa")), None);
        assert_eq!(reply(Bytes::from_static(&[0; 16]), 1), None);
        assert_eq!(connect_response(Bytes::from_static(&[0; 36])), None, "a session that has expired");
    }
}
