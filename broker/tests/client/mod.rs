//! The client of all test programs: a raw socket, so that a test chooses the bytes and the order of its requests.
//!
//! This file sends and receives frames. `requests` has common requests, and a test file may add its own.

pub(crate) mod requests;

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ResponseHeader, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena_protocol::api;
pub(crate) use milena_test_nodes::PATIENCE;

pub(crate) struct Client {
    pub(crate) socket: TcpStream,
    /// The correlation id of the last request.
    pub(crate) correlation_id: i32,
}

impl Client {
    pub(crate) fn connect(address: impl ToSocketAddrs) -> Self {
        Self::try_to_connect(address).unwrap()
    }

    /// To a broker that may be gone.
    pub(crate) fn try_to_connect(address: impl ToSocketAddrs) -> io::Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        Ok(Self { socket, correlation_id: 0 })
    }

    pub(crate) fn send<T: Encodable>(&mut self, key: ApiKey, version: i16, request: &T) {
        self.try_to_send(key, version, request).unwrap();
    }

    /// To a broker that may be gone.
    pub(crate) fn try_to_send<T: Encodable>(&mut self, key: ApiKey, version: i16, request: &T) -> io::Result<()> {
        self.try_to_send_body(key as i16, version, &encoded(request, version))
    }

    /// Sends a header and any bytes after it.
    pub(crate) fn try_to_send_body(&mut self, key: i16, version: i16, body: &[u8]) -> io::Result<()> {
        self.correlation_id += 1;
        self.socket.write_all(&numbered_frame(key, version, self.correlation_id, body))
    }

    /// Sends any bytes. The broker may close the connection before it has read them all.
    pub(crate) fn offer(&mut self, bytes: &[u8]) {
        unless_closed(self.socket.write_all(bytes));
    }

    pub(crate) fn receive<T: Decodable>(&mut self, key: ApiKey, version: i16) -> T {
        self.try_to_receive(key, version).unwrap()
    }

    /// For an answer of a broker that may be gone.
    pub(crate) fn try_to_receive<T: Decodable>(&mut self, key: ApiKey, version: i16) -> io::Result<T> {
        let mut frame = self.try_to_receive_bytes()?;
        ResponseHeader::decode(&mut frame, key.response_header_version(version)).unwrap();
        Ok(T::decode(&mut frame, version).unwrap())
    }

    /// The next answer with its header.
    pub(crate) fn receive_bytes(&mut self) -> Bytes {
        self.try_to_receive_bytes().unwrap()
    }

    /// The next answer with its header; `None` if the broker closes the connection. A timeout fails the test.
    pub(crate) fn receive_unless_closed(&mut self) -> Option<Bytes> {
        unless_closed(self.try_to_receive_bytes())
    }

    /// Waits for a byte or the end of the connection, and returns whether it was the end.
    pub(crate) fn is_closed(&mut self) -> bool {
        match self.socket.peek(&mut [0; 1]) {
            Ok(bytes) => bytes == 0,
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::ConnectionReset, "neither a word nor the end: {error}");
                true
            }
        }
    }

    pub(crate) fn try_to_receive_bytes(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.socket.read_exact(&mut frame)?;
        Ok(frame.into())
    }
}

/// A whole request with the correlation id 7.
pub(crate) fn frame(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    numbered_frame(key, version, 7, body)
}

pub(crate) fn encoded(request: &impl Encodable, version: i16) -> Bytes {
    let mut body = BytesMut::new();
    request.encode(&mut body, version).unwrap();
    body.freeze()
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The header is written by hand, because tests also send keys and versions that do not exist.
fn numbered_frame(key: i16, version: i16, correlation_id: i32, body: &[u8]) -> Vec<u8> {
    let mut frame = vec![0; 4];
    frame.extend(key.to_be_bytes());
    frame.extend(version.to_be_bytes());
    frame.extend(correlation_id.to_be_bytes());
    frame.extend([0, 1, b't']);
    if api::request_header_version(key, version) >= 2 {
        frame.push(0);
    }
    frame.extend(body);

    let length = u32::try_from(frame.len() - 4).unwrap();
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}

fn unless_closed<T>(result: io::Result<T>) -> Option<T> {
    let closed = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    result.inspect_err(|error| assert!(closed.contains(&error.kind()), "neither an answer nor the end: {error}")).ok()
}
