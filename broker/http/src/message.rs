//! Requests and responses as handlers see them.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use tokio::sync::mpsc;

/// Chunks of a streamed body that may wait for the peer.
const QUEUED_CHUNKS_MAX: usize = 2;

/// A request with its whole body.
#[derive(Debug, Clone)]
pub struct Request {
    /// Such as `GET`. The server leaves out the body of the response to `HEAD`.
    pub method: String,
    /// The path as it was sent, with its percent signs.
    pub path: String,
    /// The text after `?` as it was sent, or nothing.
    pub query: String,
    /// Names are in lower case.
    pub headers: Vec<(String, String)>,
    /// At most [`Limits::body_bytes`](crate::Limits::body_bytes).
    pub body: Bytes,
    /// The other end of the connection.
    pub peer: SocketAddr,
}

impl Request {
    /// The first header with this name, which must be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(candidate, _)| candidate == name).map(|(_, value)| value.as_str())
    }

    /// The first parameter of the query with this name, decoded.
    pub fn parameter(&self, name: &str) -> Option<String> {
        form_urlencoded::parse(self.query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    }
}

/// A response with a whole or a streamed body.
#[derive(Debug)]
pub struct Response {
    /// Such as 200.
    pub status: u16,
    /// A header that HTTP does not allow turns the response into a 500.
    pub headers: Vec<(&'static str, String)>,
    pub(crate) content: Content,
}

#[derive(Debug)]
pub(crate) enum Content {
    Whole(Bytes),
    Streamed(mpsc::Receiver<io::Result<Bytes>>),
}

impl Response {
    /// A response with a whole body.
    pub fn new(status: u16, content_type: &str, body: impl Into<Bytes>) -> Self {
        Self { status, headers: vec![("content-type", content_type.to_owned())], content: Content::Whole(body.into()) }
    }

    /// A response of plain text.
    pub fn text(status: u16, text: impl Into<String>) -> Self {
        Self::new(status, "text/plain; charset=utf-8", text.into())
    }

    /// A response with status 200 whose body ends when the [`Chunks`] are dropped.
    pub fn streamed(content_type: &str) -> (Self, Chunks) {
        let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let response = Self { content: Content::Streamed(receiver), ..Self::new(200, content_type, Bytes::new()) };
        (response, Chunks(sender))
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }
}

/// Writes a streamed body, from any thread.
#[derive(Debug)]
pub struct Chunks(mpsc::Sender<io::Result<Bytes>>);

/// The connection of a streamed body has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gone;

impl Chunks {
    /// Waits until the peer has room for the chunk.
    pub async fn send(&self, chunk: impl Into<Bytes>) -> Result<(), Gone> {
        self.0.send(Ok(chunk.into())).await.map_err(|_| Gone)
    }

    /// As [`send`](Self::send), for a thread that runs no async tasks.
    pub fn blocking_send(&self, chunk: impl Into<Bytes>) -> Result<(), Gone> {
        self.0.blocking_send(Ok(chunk.into())).map_err(|_| Gone)
    }

    /// Waits until the connection has ended. Cancel-safe.
    pub async fn gone(&self) {
        self.0.closed().await;
    }

    /// Breaks the connection, so that the peer knows that the body is incomplete.
    pub async fn fail(self) {
        _ = self.0.send(Err(io::ErrorKind::Interrupted.into())).await;
    }
}
