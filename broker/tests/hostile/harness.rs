//! A broker in this process, a client that behaves, and what both cost.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ProduceResponse};
use kafka_protocol::protocol::{Decodable, Encodable};
use milena_protocol::api;
use milena_protocol::compression::Codec;
use milena_protocol::record_batch::{BatchHeader, recompute_crc};
use milena_protocol::records::BatchBuilder;
use milena_storage::OsDisk;
use milena_test_nodes::Nodes;

use crate::client::requests::produce_to;
use crate::client::{Client, encoded, frame};
use crate::support::{self, InProcess};

pub(crate) const TOPIC: &str = "well-behaved";
pub(crate) const MIB: usize = 1 << 20;

static PANICS: AtomicUsize = AtomicUsize::new(0);

/// Waits until no other test of this program runs.
pub(crate) fn alone() -> MutexGuard<'static, ()> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A broker with one topic, alone in this process.
pub(crate) struct Target {
    broker: Option<InProcess>,
    pub(crate) address: SocketAddr,
    panics_before: usize,
    _files: Nodes,
    _alone: MutexGuard<'static, ()>,
}

impl Target {
    pub(crate) fn start() -> Target {
        Self::start_with("")
    }

    pub(crate) fn start_with(properties: &str) -> Target {
        static COUNT_PANICS: Once = Once::new();
        let alone = alone();
        COUNT_PANICS.call_once(|| {
            let print = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |info| {
                PANICS.fetch_add(1, Ordering::SeqCst);
                print(info);
            }));
        });
        let mut files = support::lone_node("offsets.topic.replication.factor=1\noffsets.topic.num.partitions=2");
        files.set_all(properties);
        let broker = InProcess::start(support::config(&files, 1), OsDisk, 2);
        let address = broker.addresses()[0];
        let panics_before = PANICS.load(Ordering::SeqCst);
        let target = Target { broker: Some(broker), address, panics_before, _files: files, _alone: alone };
        target.connect().create_topic(TOPIC, 1, &[]);
        target
    }

    /// One request on a connection of its own; `None` if the broker closes it instead.
    pub(crate) fn call(&self, api: ApiKey, version: i16, request: &impl Encodable) -> Option<Bytes> {
        self.ask_with(api as i16, version, &encoded(request, version))
    }

    /// As [`Target::call`] with any body; the answer is without its header.
    pub(crate) fn ask_with(&self, key: i16, version: i16, body: &[u8]) -> Option<Bytes> {
        let mut client = self.connect();
        client.offer(&frame(key, version, body));
        let mut answer = client.receive_unless_closed()?;
        let header = if api::response_header_version(key, version) >= 1 { 5 } else { 4 };
        Some(answer.split_off(header))
    }

    pub(crate) fn connect(&self) -> Client {
        let client = Client::connect(self.address);
        client.socket.set_nodelay(true).unwrap();
        client
    }

    /// A record is written and acknowledged: whoever else is connected, this client is served.
    pub(crate) fn assert_serves(&self) {
        let mut builder = BatchBuilder::new();
        builder.append(1_700_000_000_000, None, Some(b"honest"), []);
        let response = self.produce(builder.build().unwrap().freeze()).expect("a well-behaved client gets an answer");
        assert_eq!(response, 0, "a well-behaved client's record is taken");
        assert_eq!(PANICS.load(Ordering::SeqCst), self.panics_before, "no task panics");
    }

    /// Writes records to the topic with acks=1; the partition's error code.
    pub(crate) fn produce(&self, records: Bytes) -> Option<i16> {
        let mut answer = self.call(ApiKey::Produce, 9, &produce_to(TOPIC, 0, 1, records))?;
        let answer = ProduceResponse::decode(&mut answer, 9).unwrap();
        Some(answer.responses[0].partition_responses[0].error_code)
    }

    /// Whether the broker ends the connection after these bytes, without an answer.
    pub(crate) fn closes_after(&self, bytes: &[u8]) -> bool {
        let mut client = self.connect();
        client.offer(bytes);
        client.receive_unless_closed().is_none()
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some(broker) = self.broker.take() {
            broker.stop();
        }
        if !std::thread::panicking() {
            assert_eq!(PANICS.load(Ordering::SeqCst), self.panics_before, "no task panics");
        }
    }
}

/// What memory the process took at most during `work`, above what it had before.
pub(crate) fn memory_of<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let status = |field: &str| -> usize {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        line.trim_start_matches(':').trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
    };
    // Resets the peak to what there is now.
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
    let before = status("VmRSS");
    let result = work();
    (result, status("VmHWM").saturating_sub(before))
}

pub(crate) fn uvarint(mut value: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

/// SplitMix64. The seed is `MILENA_SEED`, or the test's own; it is printed.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new() -> Random {
        let seed = std::env::var("MILENA_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(20_260_711);
        eprintln_seed(seed);
        Random(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

#[expect(clippy::print_stderr, reason = "the seed of a failed test is what repeats it")]
fn eprintln_seed(seed: u64) {
    eprintln!("MILENA_SEED={seed}");
}

/// A batch whose records are what `compressed` holds, with a true checksum.
pub(crate) fn batch_around(codec: Codec, compressed: &[u8], records_count: i32) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.append(1_700_000_000_000, None, Some(b"x"), []);
    let mut batch = builder.build().unwrap();
    let header = BatchHeader::parse(&batch).unwrap();
    batch.truncate(61);
    batch.extend_from_slice(compressed);
    let header = BatchHeader {
        batch_length: batch.len() as i32 - 12,
        attributes: header.attributes.with_codec(codec),
        last_offset_delta: records_count.wrapping_sub(1),
        records_count,
        ..header
    };
    header.write(&mut batch);
    recompute_crc(&mut batch);
    batch.freeze()
}
