//! With the kind `kafka-sessions`, each broker takes the others for Kafkas, and replicates by Kafka's rules.
//!
//! Each end of a connection between brokers reads only what a Kafka would have sent: no tag or feature of Milena, no offsets with
//! OFFSET_OUT_OF_RANGE, and no partition whose position has not changed since the session's last request.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::LeaderIdAndEpoch;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, FetchRequest, FetchResponse, ResponseHeader};
use milena_net::socket::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use uuid::Uuid;

use super::server::{Head, decode, encode};
use crate::checks::promises::{End, Frames};
use crate::world::{Kind, World};

/// The highest versions of Kafka 3.9, for the requests between nodes that have newer ones.
const OLD_VERSIONS: [(ApiKey, i16); 3] =
    [(ApiKey::Fetch, 17), (ApiKey::WriteTxnMarkers, 1), (ApiKey::BrokerHeartbeat, 1)];

/// One end of a connection between two brokers.
#[derive(Debug)]
pub(crate) struct Translated {
    inner: Box<dyn Connection>,
    world: Arc<World>,
    end: End,
    read: Frames,
    /// Whole frames that the broker has not read yet.
    ready: BytesMut,
    written: Frames,
    /// At the caller: the requests without a response.
    asked: VecDeque<Bytes>,
    /// At the leader: what the follower has last said of each partition in its session.
    named: BTreeMap<(Uuid, i32), FetchPartition>,
}

pub(super) fn limit_versions(world: &World, response: &mut ApiVersionsResponse) {
    for (key, version) in OLD_VERSIONS.into_iter().filter(|_| world.has(Kind::OldKafka)) {
        response.api_keys.iter_mut().filter(|it| it.api_key == key as i16).for_each(|it| it.max_version = version);
    }
}

impl Translated {
    pub(crate) fn new(inner: Box<dyn Connection>, world: Arc<World>, end: End) -> Self {
        let (read, written, ready) = Default::default();
        Self { inner, world, end, read, ready, written, asked: VecDeque::new(), named: BTreeMap::new() }
    }

    fn request(&mut self, frame: Bytes) -> Bytes {
        let mut body = frame.clone();
        let head = Head::take(&mut body).expect("a Kafka closes the connection at a request that only Milena has");
        if head.key != ApiKey::Fetch {
            return frame;
        }

        let mut request: FetchRequest = decode(&mut body, head.version);
        request.unknown_tagged_fields.clear();
        if request.session_epoch == 0 {
            self.named.clear();
        }
        for topic in &mut request.topics {
            topic.partitions.retain_mut(|asked| {
                asked.unknown_tagged_fields.clear();
                // Kafka's followers do not say which high watermark they know.
                asked.high_watermark = i64::MAX;
                self.named.insert((topic.topic_id, asked.partition), asked.clone()).as_ref() != Some(asked)
            });
        }
        for topic in &request.forgotten_topics_data {
            self.named.retain(|(topic_id, index), _| *topic_id != topic.topic_id || !topic.partitions.contains(index));
        }
        encode((&head.header, head.key.request_header_version(head.version)), (&request, head.version))
    }

    fn response(&mut self, frame: Bytes) -> Bytes {
        let head =
            Head::take(&mut self.asked.pop_front().expect("each response has a request")).expect("it is Kafka's");
        let mut body = frame.clone();
        let _: ResponseHeader = decode(&mut body, head.key.response_header_version(head.version));
        match head.key {
            ApiKey::ApiVersions => {
                let mut response: ApiVersionsResponse = decode(&mut body, head.version);
                response.supported_features.retain(|feature| !feature.name.starts_with("milena."));
                limit_versions(&self.world, &mut response);
                head.respond(&response)
            }
            ApiKey::Fetch => {
                let mut response: FetchResponse = decode(&mut body, head.version);
                for row in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    row.unknown_tagged_fields.clear();
                    row.current_leader = LeaderIdAndEpoch::default();
                    if row.error_code != 0 {
                        (row.log_start_offset, row.high_watermark) = (-1, -1);
                    }
                }
                head.respond(&response)
            }
            _ => frame,
        }
    }

    /// Reads until a whole frame is translated, or the connection has ended.
    fn poll_fill(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.ready.is_empty() {
            let mut bytes = [0; 4_096];
            let mut buffer = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut self.inner).poll_read(task, &mut buffer))?;
            if buffer.filled().is_empty() {
                break;
            }

            self.read.add(buffer.filled());
            while let Some(frame) = self.read.next() {
                let frame = if self.end == End::Called { self.request(frame) } else { self.response(frame) };
                self.ready.put_u32(frame.len() as u32);
                self.ready.extend_from_slice(&frame);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Connection for Translated {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.inner.local_address()
    }

    fn poll_peek(&mut self, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        ready!(self.poll_fill(task))?;
        let count = self.ready.len().min(buffer.remaining());
        buffer.put_slice(&self.ready[..count]);
        Poll::Ready(Ok(count))
    }
}

impl AsyncRead for Translated {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll_peek(task, buffer).map_ok(|count| self.ready.advance(count))
    }
}

impl AsyncWrite for Translated {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let count = ready!(Pin::new(&mut this.inner).poll_write(task, bytes))?;
        if this.end == End::Caller {
            this.written.add(&bytes[..count]);
            this.asked.extend(&mut this.written);
        }
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(task)
    }
}
