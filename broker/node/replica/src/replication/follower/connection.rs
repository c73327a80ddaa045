//! A fetcher's connection to the leader, with its fetch session and its pending fetches.
//!
//! The leader is a Milena broker or, in a joined cluster, possibly a Kafka broker. `in_flight` and `window` have the
//! rules for each.

use std::io;
use std::time::Duration;

use milena_net::PeerStream;
use milena_partition_core::FetchOutcome;
use milena_protocol::fetch_request::{Lane, Replica};
use milena_protocol::{LeaderEpoch, TopicPartition};
use tokio::time::{Instant, timeout};

use super::in_flight::InFlightFetches;
use super::messages::{self, Limits, PartitionRequest, PartitionResponse, PartitionResult, Session};
use super::window::Window;
use crate::brokers::{Brokers, Peer, log_bounds};
use crate::fetch::session::{INITIAL_EPOCH, NO_SESSION, next_epoch};
use crate::node::ReplicaNode;

/// An idle leader responds this many times within `replica.socket.timeout.ms`, to show that it is alive.
const IDLE_RESPONSES: i32 = 6;
/// Maximum partitions in each of several requests in flight. The requests then fit into the socket buffers, so the two
/// brokers cannot both block on a write.
const PARTITIONS_MAX: usize = 1_000;
/// The leader sends at least one batch, however large it is.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// An open connection.
pub(super) struct Connection {
    pub(super) stream: PeerStream,
    pub(super) window: Window,
    /// The partitions for which the leader has not responded yet.
    pub(super) in_flight: InFlightFetches,
    pub(super) is_kafka: bool,
    session: Session,
    limits: Limits,
    /// Whether the last response was empty.
    is_idle: bool,
    /// When a partition was last removed from the session with a Kafka leader.
    forgot_at: Option<Instant>,
    /// How long the leader may be silent while a request is in flight.
    response_timeout: Duration,
}

impl Connection {
    pub(super) async fn open(node: &ReplicaNode, brokers: &Brokers, leader: i32, lane: Lane) -> io::Result<Self> {
        let settings = std::sync::Arc::clone(&node.settings());
        let wait_ms = settings.replica_fetch_wait_max_ms.max(1);
        let Peer { stream, program } = brokers.connect(leader, settings.replica_socket_receive_buffer_bytes).await?;

        let replica = Replica {
            id: node.id,
            epoch: node.broker_epoch,
            incarnation_id: Some(node.controller.incarnation_id().unwrap_or_default()),
            serves_consumers: true,
            keeps_waiting: true,
            lane,
            ..Replica::NONE
        };

        let response_bytes = settings.replica_fetch_response_max_bytes.max(1);
        let partition_bytes = settings.replica_fetch_max_bytes;
        let idle_wait_ms = settings.replica_socket_timeout_ms / IDLE_RESPONSES;
        let is_kafka = program.is_kafka();
        let window = if is_kafka {
            Window::single(response_bytes as usize)
        } else {
            Window::new(response_bytes as usize, partition_bytes.max(0) as usize)
        };

        let mut connection = Self {
            stream,
            window,
            in_flight: if is_kafka { InFlightFetches::to_kafka() } else { InFlightFetches::default() },
            is_kafka,
            session: Session::new(replica, &program)?,
            limits: Limits { wait_ms, idle_wait_ms, response_bytes, partition_bytes },
            is_idle: false,
            forgot_at: None,
            response_timeout: Duration::from_millis(wait_ms as u64 + settings.replica_socket_timeout_ms.max(1) as u64),
        };
        if !is_kafka {
            connection.open_session().await?;
        }
        Ok(connection)
    }

    /// Sends an empty request, to which a Milena leader responds at once with the session id.
    async fn open_session(&mut self) -> io::Result<()> {
        self.send(&[], self.next_limits()).await?;
        self.receive().await?;
        self.window.on_response(0, false, Instant::now());
        if self.has_session() { Ok(()) } else { Err(io::Error::other("the leader does not know this broker yet")) }
    }

    /// Kafka creates no session if its cache is full, and ends a session with its last partition. The next request then
    /// requests a new one.
    pub(super) fn has_session(&self) -> bool {
        self.session.id != NO_SESSION
    }

    /// Maximum partitions in the next request.
    pub(super) fn partitions_max(&self) -> usize {
        if self.is_kafka { usize::MAX } else { self.window.share(PARTITIONS_MAX) }
    }

    pub(super) fn next_limits(&self) -> Limits {
        let idle_wait_ms = if self.is_idle { self.limits.idle_wait_ms } else { 0 };
        Limits { idle_wait_ms, response_bytes: self.window.next_response_bytes() as i32, ..self.limits }
    }

    /// Sends empty requests until enough requests wait at the leader for the pending fetches.
    pub(super) async fn send_empty_requests(&mut self) -> io::Result<()> {
        while !self.in_flight.is_empty() && (self.window.in_flight() == 0 || self.window.needs_empty_request()) {
            self.send(&[], self.next_limits()).await?;
        }
        Ok(())
    }

    pub(super) async fn send(&mut self, partitions: &[PartitionRequest], mut limits: Limits) -> io::Result<()> {
        let forgotten = self.in_flight.take_forgotten();
        let now = Instant::now();
        if !forgotten.is_empty() {
            self.forgot_at = Some(now);
        }
        if let Some(forgot_at) = self.forgot_at {
            // A partition that waits for a sync or a pause can return only with the next request. This at most doubles its wait.
            let held_ms = i32::try_from((now - forgot_at).as_millis()).unwrap_or(i32::MAX);
            limits.wait_ms = limits.wait_ms.min(held_ms.max(1));
        }

        let request = messages::encode_request(&self.session, limits, partitions, &forgotten);
        self.session.epoch = next_epoch(self.session.epoch);
        self.window.on_request(now);
        timeout(self.response_timeout, self.stream.send(&request)).await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Receives the next response, and returns its partitions. Cancel-safe.
    pub(super) async fn next_response(&mut self) -> io::Result<Vec<PartitionResponse>> {
        let responses = self.receive().await?;
        self.is_idle = responses.is_empty();
        Ok(responses)
    }

    async fn receive(&mut self) -> io::Result<Vec<PartitionResponse>> {
        let frame = self.stream.receive_unless_silent(RESPONSE_BYTES_MAX, self.response_timeout).await?;
        let frame = frame.ok_or(io::ErrorKind::UnexpectedEof)?;
        let (session_id, responses) = messages::decode_response(&frame)?;

        if self.is_kafka || !self.has_session() {
            self.session.id = session_id;
        }
        if !self.has_session() {
            self.session.epoch = INITIAL_EPOCH;
        }
        Ok(responses)
    }

    /// Requests the bounds of a Kafka leader's log, which its OFFSET_OUT_OF_RANGE does not include.
    pub(super) async fn query_log_bounds(
        &mut self,
        follower: i32,
        name: &TopicPartition,
        leader_epoch: LeaderEpoch,
    ) -> io::Result<PartitionResult> {
        if !self.is_kafka {
            return Ok(PartitionResult::OutOfRange);
        }

        match log_bounds(&mut self.stream, follower, name, leader_epoch).await? {
            Ok([log_start_offset, log_end_offset]) => {
                Ok(PartitionResult::Other(FetchOutcome::OutOfRange { log_start_offset, log_end_offset }))
            }
            Err(error) => Ok(PartitionResult::Refused(error)),
        }
    }
}
