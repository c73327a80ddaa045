//! Serves one connection: the TLS handshake, and then one request at a time within the limits.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use milena_tls::Tls;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::message::{Content, Request, Response};
use crate::socket::{Socket, Stream};

/// A body of this size is always read.
const SMALL_BODY_BYTES: usize = 16 << 10;

/// Limits on the resources that peers can use.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Maximum open connections. At the limit, a new connection replaces the oldest one that is waiting for a request.
    /// If none is waiting, the new connection is refused.
    pub connections: usize,
    /// Maximum size of the request line and the headers.
    pub header_bytes: usize,
    /// Maximum size of a request's body.
    pub body_bytes: usize,
    /// Maximum memory for the bodies of all requests that are being read or handled. Above it, a request that is not
    /// small gets status 503.
    pub all_bodies_bytes: usize,
    /// Time limit for each of these steps: the TLS handshake, the headers including the idle time before them, and the
    /// body.
    pub read_time: Duration,
    /// How long a write may wait for a peer that does not read.
    pub write_time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        let (read_time, write_time) = (Duration::from_secs(20), Duration::from_secs(30));
        Self {
            connections: 64,
            header_bytes: 32 * 1024,
            body_bytes: 0,
            all_bodies_bytes: 32 << 20,
            read_time,
            write_time,
        }
    }
}

pub(crate) type Handler = dyn Fn(Request) -> Pin<Box<dyn Future<Output = Response>>>;

pub(crate) struct Connection {
    pub(crate) peer: SocketAddr,
    pub(crate) limits: Limits,
    pub(crate) handler: Rc<Handler>,
    /// The memory of the bodies of all connections.
    bodies: Rc<Cell<usize>>,
    /// A clone of this exists from the end of a request to the end of its response, which marks the connection as busy.
    busy: Rc<()>,
}

impl Connection {
    pub(crate) fn new(peer: SocketAddr, limits: Limits, handler: Rc<Handler>, bodies: Rc<Cell<usize>>) -> Self {
        Self { peer, limits, handler, bodies, busy: Rc::default() }
    }

    pub(crate) fn waits_for_request(&self) -> bool {
        Rc::strong_count(&self.busy) == 1
    }

    pub(crate) async fn run(self: Rc<Self>, stream: TcpStream, tls: Option<Arc<Tls>>) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match tls {
            None => Box::new(stream),
            Some(tls) => {
                let acceptor = TlsAcceptor::from(Arc::clone(&tls.current().await.map_err(io::Error::other)?.server));
                Box::new(timeout(self.limits.read_time, acceptor.accept(stream)).await??)
            }
        };

        let limits = self.limits;
        let service = service_fn(move |request| Rc::clone(&self).respond(request));
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(limits.read_time)
            .max_header_size(limits.header_bytes)
            .max_buf_size(limits.header_bytes.max(64 * 1024))
            .serve_connection(TokioIo::new(Socket::new(stream, limits.write_time)), service);
        connection.await.map_err(io::Error::other)
    }

    async fn respond(
        self: Rc<Self>,
        request: hyper::Request<Incoming>,
    ) -> Result<hyper::Response<Outgoing>, Infallible> {
        let (head, body) = request.into_parts();
        let mut reservation = BodyReservation { bodies: &self.bodies, bytes: 0 };
        let body = timeout(self.limits.read_time, read_body(body, self.limits, &mut reservation)).await;
        let busy = Rc::clone(&self.busy);

        let response = match body.unwrap_or_else(|_| Err(Response::text(408, "The request took too long.\n"))) {
            Err(refusal) => refusal.with_header("connection", "close"),
            Ok(body) => {
                let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
                let request = Request {
                    method: head.method.as_str().to_owned(),
                    path: head.uri.path().to_owned(),
                    query: head.uri.query().unwrap_or_default().to_owned(),
                    headers: head.headers.iter().map(|(name, value)| (name.as_str().to_owned(), text(value))).collect(),
                    body,
                    peer: self.peer,
                };
                (self.handler)(request).await
            }
        };
        Ok(encode(response, busy))
    }
}

/// The memory that one request body has reserved, out of the total for all bodies.
struct BodyReservation<'a> {
    bodies: &'a Cell<usize>,
    bytes: usize,
}

impl BodyReservation<'_> {
    fn resize(&mut self, bytes: usize) {
        self.bodies.set(self.bodies.get() - self.bytes + bytes);
        self.bytes = bytes;
    }
}

impl Drop for BodyReservation<'_> {
    fn drop(&mut self) {
        self.resize(0);
    }
}

async fn read_body(
    mut body: Incoming,
    limits: Limits,
    reservation: &mut BodyReservation<'_>,
) -> Result<Bytes, Response> {
    let too_large = || Response::text(413, format!("The request is larger than {} bytes.\n", limits.body_bytes));
    if body.size_hint().lower() > limits.body_bytes as u64 {
        return Err(too_large());
    }

    // A body that exceeds the memory limit is still read to its end, because its client reads the error response only
    // then.
    let (mut whole, mut length) = (Some(Vec::new()), 0);
    while let Some(frame) = poll_fn(|task| Pin::new(&mut body).poll_frame(task)).await {
        let frame = frame.map_err(|_| Response::text(400, "The body of the request is malformed.\n"))?;
        let Some(data) = frame.data_ref() else { continue };
        length += data.len();
        if length > limits.body_bytes {
            return Err(too_large());
        }
        whole.take_if(|_| length > SMALL_BODY_BYTES && reservation.bodies.get() + data.len() > limits.all_bodies_bytes);
        if let Some(whole) = &mut whole {
            whole.extend_from_slice(data);
        }
        reservation.resize(whole.as_ref().map_or(0, Vec::capacity));
    }
    whole.map(Bytes::from).ok_or_else(|| Response::text(503, "Too many large requests are in progress.\n"))
}

fn encode(response: Response, busy: Rc<()>) -> hyper::Response<Outgoing> {
    let header = |(name, value): &(&str, String)| {
        Some((HeaderName::from_bytes(name.as_bytes()).ok()?, HeaderValue::from_str(value).ok()?))
    };
    let headers: Option<HeaderMap> = response.headers.iter().map(header).collect();
    let (status, headers, content) = match (StatusCode::from_u16(response.status), headers) {
        (Ok(status), Some(headers)) => (status, headers, response.content),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, HeaderMap::new(), Content::Whole(Bytes::new())),
    };

    let mut encoded = hyper::Response::new(Outgoing { content, _busy: busy });
    (*encoded.status_mut(), *encoded.headers_mut()) = (status, headers);
    encoded
}

/// The body of a response.
struct Outgoing {
    content: Content,
    _busy: Rc<()>,
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match &mut self.content {
            Content::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            // hyper copies each frame, and polls for the next one only when its buffer has space.
            Content::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(bytes.split_to(bytes.len().min(64 * 1024)))))),
            Content::Streamed(chunks) => chunks.poll_recv(task).map_ok(Frame::data),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Content::Streamed(_) => SizeHint::default(),
        }
    }
}
