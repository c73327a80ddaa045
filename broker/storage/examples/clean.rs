//! How fast a log is cleaned: `cargo run --release -p milena-storage --example clean -- DIRECTORY [keys] [value bytes] [overwrites] [records a batch] [codec]`.
//!
//! Writes every key `overwrites` times in a scattered order, and cleans the log once. It reports the megabytes of
//! cleaned segments per second of the cleaning thread's CPU time.

#![expect(clippy::print_stdout, clippy::unwrap_used, reason = "a tool for those who measure")]

use std::path::Path;
use std::sync::Arc;

use milena_protocol::compression::{Codec, Level};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::TopicPartition;
use milena_storage::compaction::{Cleaner, KeyMapLimits};
use milena_storage::{AppendOrigin, CleanupPolicy, Descriptors, Log, LogConfig, OpenLog, OsDisk, Replacement};

const NOW: i64 = 1_700_000_000_000;

/// The CPU time of this thread.
fn cpu_seconds() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split(' ').next().unwrap().parse::<f64>().unwrap() / 1e9
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let dir = arguments.next().expect("the directory to write to");
    let mut number = |default: usize| arguments.next().map_or(default, |text| text.parse().expect("a number"));
    let (keys, value_bytes, overwrites, batch_records) = (number(1_000_000), number(80), number(10), number(100));
    let codec = arguments.next().map_or(Codec::None, |name| Codec::from_name(&name).expect("a codec"));
    let config = LogConfig { cleanup_policy: CleanupPolicy { delete: false, compact: true }, ..LogConfig::default() };
    let open = OpenLog {
        disk: Arc::new(OsDisk),
        descriptors: Descriptors::new(100, 1 << 26),
        dir: Path::new(&dir).join("speed-0"),
        topic_partition: TopicPartition::new("speed", 0),
        topic_id: None,
        config: Arc::new(config),
        recovery_point: 0,
        log_start_offset: 0,
        first_dirty_offset: None,
        clean_shutdown: true,
        is_foreign: false,
        now: NOW,
        producer_id_expiration_ms: 86_400_000,
    };
    let (mut log, _) = Log::open(open).unwrap();
    let value: Vec<u8> = (0..value_bytes).map(|index| b'a' + (index * 7 % 26) as u8).collect();
    let records = keys * overwrites;
    let mut next = 0_usize;
    while next < records {
        let mut builder =
            BatchBuilder::with_capacity(batch_records * (value_bytes + 30)).compression(codec, Level::DEFAULT);
        for index in next..(next + batch_records).min(records) {
            // If the prime does not divide `keys`, every key appears once before any key repeats.
            let key = format!("key-{:012}", index.wrapping_mul(982_451_653) % keys);
            builder.append(NOW, Some(key.as_bytes()), Some(&value), []);
        }
        next += batch_records;
        log.append_as_leader(builder.build().unwrap(), 0, AppendOrigin::Coordinator, NOW).unwrap();
    }
    log.roll(NOW).unwrap();
    log.flush(NOW).unwrap();

    let mut cleaner = Cleaner::new(KeyMapLimits { bytes: 128 << 20, load_factor: 0.9 }, 1 << 18, [1, 2]);
    let end = log.log_end_offset();
    loop {
        let source = log.cleanable();
        let dirtiness = source.dirtiness(end, NOW).unwrap();
        if dirtiness.cleanable_bytes == 0 {
            break;
        }
        let started = cpu_seconds();
        let mut round = cleaner.begin(source.clone(), &dirtiness, NOW, &mut |_| true).unwrap();
        let indexed = cpu_seconds();
        while let Some(cleaned) = round.next(&log.last_records(), &mut |_| true).unwrap() {
            if let Replacement::Done(deletion) = log.replace_segments(&cleaned).unwrap() {
                deletion.execute(&OsDisk).unwrap();
            }
        }
        let seconds = cpu_seconds() - started;
        let stats = round.stats();
        let megabytes = |bytes: u64| bytes as f64 / 1e6;
        println!(
            "{:.0} MB to {:.0} MB in {seconds:.2} s of processor time ({:.2} s for the keys): {:.0} MB/s; map {:.0} % full",
            megabytes(stats.bytes_read),
            megabytes(stats.bytes_written),
            indexed - started,
            megabytes(stats.bytes_read) / seconds,
            stats.buffer_utilization * 100.0
        );
        log.cleaned_up_to(&source, round.end_offset());
    }
}
