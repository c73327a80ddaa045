//! Requests and responses as handlers see them.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use tokio::sync::mpsc;

/// Maximum chunks of a streamed body that are queued for the peer.
const QUEUED_CHUNKS_MAX: usize = 2;

/// A request with its whole body.
#[derive(Debug, Clone)]
pub struct Request {
    /// The method, such as `GET`. The server omits the body of the response to `HEAD`.
    pub method: String,
    /// The path, without percent-decoding.
    pub path: String,
    /// The text after `?`, without percent-decoding. Empty if there is none.
    pub query: String,
    /// The headers, with their names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body. Its size is at most [`Limits::body_bytes`](crate::Limits::body_bytes).
    pub body: Bytes,
    /// The address of the peer.
    pub peer: SocketAddr,
}

impl Request {
    /// Returns the value of the first header with this name, which must be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(candidate, _)| candidate == name).map(|(_, value)| value.as_str())
    }

    /// Returns the decoded value of the first query parameter with this name.
    pub fn parameter(&self, name: &str) -> Option<String> {
        form_urlencoded::parse(self.query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    }
}

/// A response with a whole or a streamed body.
#[derive(Debug)]
pub struct Response {
    /// The status code, such as 200.
    pub status: u16,
    /// The headers. If one is not valid HTTP, the server sends status 500 instead.
    pub headers: Vec<(&'static str, String)>,
    pub(crate) content: Content,
}

#[derive(Debug)]
pub(crate) enum Content {
    Whole(Bytes),
    Streamed(mpsc::Receiver<io::Result<Bytes>>),
}

impl Response {
    /// Creates a response with a complete body.
    pub fn new(status: u16, content_type: &str, body: impl Into<Bytes>) -> Self {
        Self { status, headers: vec![("content-type", content_type.to_owned())], content: Content::Whole(body.into()) }
    }

    /// Creates a plain text response.
    pub fn text(status: u16, text: impl Into<String>) -> Self {
        Self::new(status, "text/plain; charset=utf-8", text.into())
    }

    /// Creates a response with status 200 and a streamed body. The body ends when the [`Chunks`] are dropped.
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

/// The error returned when the connection of a streamed body has closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gone;

impl Chunks {
    /// Queues a chunk, and waits if the queue is full.
    pub async fn send(&self, chunk: impl Into<Bytes>) -> Result<(), Gone> {
        self.0.send(Ok(chunk.into())).await.map_err(|_| Gone)
    }

    /// Like [`send`](Self::send), but blocks. Call it only on a thread that runs no async tasks.
    pub fn blocking_send(&self, chunk: impl Into<Bytes>) -> Result<(), Gone> {
        self.0.blocking_send(Ok(chunk.into())).map_err(|_| Gone)
    }

    /// Breaks the connection, so that the peer knows that the body is incomplete.
    pub async fn fail(self) {
        _ = self.0.send(Err(io::ErrorKind::Interrupted.into())).await;
    }
}
