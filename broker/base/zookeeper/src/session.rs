//! One session with one server of an ensemble. Only [`Session::read_each`] has several requests in flight.
//!
//! Requests keep the session alive. A session whose connection broke is not resumed; the caller opens a new one.

use std::{collections::VecDeque, io, time::Duration};

use bytes::Bytes;
use milena_net::PeerStream;
use tokio::time::{Instant, timeout};

use crate::{
    ensemble::Address,
    error::Error,
    wire::{self, Lifetime, Request, Znode},
};

/// The session timeout that is requested from the server. The id of a killed node stays taken for this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a server or a controller may take to accept a connection: Kafka's `socket.connection.setup.timeout.ms`.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Twice the `jute.maxbuffer` of Kafka's client. The list of all topics is one response.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// Half of the `globalOutstandingLimit` at which a server throttles all its clients.
const IN_FLIGHT_REQUESTS_MAX: usize = 500;

// `KeeperException.Code`
const CONNECTION_LOSS: i32 = -4;
const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
const BAD_VERSION: i32 = -103;
const NODE_EXISTS: i32 = -110;
const SESSION_EXPIRED: i32 = -112;
const AUTH_REQUIRED: i32 = -124;

/// An open session. No call is cancel-safe: after a call is dropped, the next call fails.
#[derive(Debug)]
pub(crate) struct Session {
    stream: PeerStream,
    xid: i32,
    pub(crate) id: i64,
    pub(crate) server: Address,
    /// The server ends the session after this time without a request.
    pub(crate) timeout: Duration,
    /// The shortest round-trip time so far.
    pub(crate) round_trip: Duration,
}

impl Session {
    pub(crate) async fn open(server: &Address) -> io::Result<Self> {
        let mut stream = PeerStream::connect(&server.host, server.port, CONNECT_TIMEOUT).await?;
        let sent = Instant::now();
        let response = exchange(&mut stream, &wire::connect_request(SESSION_TIMEOUT)).await?;
        let (id, timeout) = require_valid(wire::connect_response(response))?;
        Ok(Self { stream, xid: 0, id, server: server.clone(), timeout, round_trip: sent.elapsed() })
    }

    /// `None` if there is no such znode.
    pub(crate) async fn get(&mut self, path: &str) -> Result<Option<Znode>, Error> {
        let body = self.call(path, Request::GetData).await?;
        Ok(body.map(|body| require_valid(wire::znode(body))).transpose()?.map(|described| described.znode))
    }

    /// The names of the children in their order; none if there is no such znode.
    pub(crate) async fn children(&mut self, path: &str) -> Result<Vec<String>, Error> {
        let Some(body) = self.call(path, Request::GetChildren).await? else { return Ok(Vec::new()) };
        let mut names = require_valid(wire::children(body))?;
        names.sort();
        Ok(names)
    }

    /// Sends `request` for each path below `chroot`, without waiting for responses in between. `take` gets the path and
    /// the body for each znode that exists.
    pub(crate) async fn read_each(
        &mut self,
        request: Request<'_>,
        chroot: &str,
        paths: &[String],
        mut take: impl FnMut(&str, Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (mut unsent, mut in_flight) = (paths.iter(), VecDeque::new());
        loop {
            for path in unsent.by_ref().take(IN_FLIGHT_REQUESTS_MAX - in_flight.len()) {
                let xid = self.next_xid();
                let frame = request.encode(xid, &format!("{chroot}{path}"));
                timeout(SESSION_TIMEOUT, self.stream.send(&frame)).await.map_err(io::Error::from)??;
                in_flight.push_back((xid, path));
            }

            let Some((xid, path)) = in_flight.pop_front() else { return Ok(()) };
            let frame = self.stream.receive_unless_silent(RESPONSE_BYTES_MAX, SESSION_TIMEOUT).await?;
            let frame = frame.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
            if let Some(body) = body_of(frame, xid, &format!("{chroot}{path}"))? {
                take(path, body)?;
            }
        }
    }

    /// Creates a znode and its missing parents. Returns false if the znode exists.
    pub(crate) async fn create(&mut self, path: &str, data: &[u8], lifetime: Lifetime) -> Result<bool, Error> {
        for (end, _) in path.match_indices('/').skip(1) {
            // An ACL may forbid to create a znode above the chroot, even one that exists.
            if self.get(&path[..end]).await?.is_none() {
                self.call(&path[..end], Request::Create { data: &[], lifetime: Lifetime::Persistent }).await?;
            }
        }
        Ok(self.call(path, Request::Create { data, lifetime }).await?.is_some())
    }

    /// Writes a znode if it still has `version`, or is still absent if that is `None`. Returns whether it did.
    pub(crate) async fn compare_and_set(
        &mut self,
        path: &str,
        version: Option<i32>,
        data: &[u8],
    ) -> Result<bool, Error> {
        match version {
            Some(version) => Ok(self.call(path, Request::SetData { data, version }).await?.is_some()),
            None => self.create(path, data, Lifetime::Persistent).await,
        }
    }

    pub(crate) async fn delete(&mut self, path: &str) -> Result<(), Error> {
        self.call(path, Request::Delete).await.map(drop)
    }

    /// Ends the session, and with it its ephemeral znodes.
    pub(crate) async fn close(mut self) {
        // If this fails, the session expires.
        let _ = self.call("", Request::CloseSession).await;
    }

    async fn call(&mut self, path: &str, request: Request<'_>) -> Result<Option<Bytes>, Error> {
        let (xid, sent) = (self.next_xid(), Instant::now());
        let frame = exchange(&mut self.stream, &request.encode(xid, path)).await?;
        self.round_trip = self.round_trip.min(sent.elapsed());
        body_of(frame, xid, path)
    }

    fn next_xid(&mut self) -> i32 {
        // Negative numbers are reserved.
        self.xid = self.xid % i32::MAX + 1;
        self.xid
    }
}

/// The body of a response; `None` if the znode unexpectedly is missing, exists, or has another version.
fn body_of(frame: Bytes, xid: i32, path: &str) -> Result<Option<Bytes>, Error> {
    let (code, body) = require_valid(wire::reply(frame, xid))?;
    let reason = match code {
        0 => return Ok(Some(body)),
        NO_NODE | NODE_EXISTS | BAD_VERSION => return Ok(None),
        CONNECTION_LOSS | SESSION_EXPIRED => return Err(io::Error::other("the session has ended").into()),
        NO_AUTH | AUTH_REQUIRED => "it requires authentication, which Milena does not support for ZooKeeper".to_owned(),
        code => format!("error {code}"),
    };
    Err(Error::Refused { path: path.to_owned(), reason })
}

async fn exchange(stream: &mut PeerStream, request: &[u8]) -> io::Result<Bytes> {
    let response = async {
        stream.send(request).await?;
        stream.receive(RESPONSE_BYTES_MAX).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    };
    timeout(SESSION_TIMEOUT, response).await?
}

pub(crate) fn require_valid<T>(decoded: Option<T>) -> io::Result<T> {
    decoded.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the response is not a valid ZooKeeper response"))
}

/// `localhost` may also mean `::1` on a machine without IPv6.
pub(crate) fn is_connection_refused(error: &io::Error) -> bool {
    use io::ErrorKind::{AddrNotAvailable, ConnectionRefused, NetworkUnreachable};
    matches!(error.kind(), ConnectionRefused | AddrNotAvailable | NetworkUnreachable)
}
