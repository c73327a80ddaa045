//! Logs that Apache Kafka's own cleaner has cleaned, step by step: ours leaves the same batches, byte for byte but for what a codec makes of them.
//!
//! `src/compaction/golden/Cleanings.java` writes the file and says what its lines mean.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use bytes::BytesMut;
use milena_protocol::compression::{Codec, Level, decompress};
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::{BatchHeader, batches};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{NO_PRODUCER_ID, ProducerId, Timestamp};
use milena_storage::compaction::KeyMapLimits;
use milena_storage::transaction_index;
use milena_storage::{AppendOrigin, CleanupPolicy, Log, LogConfig, SimDisk, TimestampType};

use crate::support::compaction::clean_with;
use crate::support::{NOW, Opener};

const GOLDEN: &str = include_str!("../src/compaction/golden/cleanings.txt");

struct Case {
    disk: SimDisk,
    log: Log,
    config: LogConfig,
    now: Timestamp,
    /// Epoch and next sequence.
    producers: BTreeMap<ProducerId, (i16, i32)>,
}

impl Case {
    fn new(configs: &[&str]) -> Case {
        let mut config = LogConfig::default();
        for text in configs {
            match text.split_once('=').unwrap() {
                ("delete.retention.ms", value) => config.delete_retention_ms = value.parse().unwrap(),
                ("internal.segment.bytes", value) => config.segment_bytes = value.parse().unwrap(),
                ("message.timestamp.type", "LogAppendTime") => {
                    config.message_timestamp_type = TimestampType::LogAppendTime;
                }
                _ => panic!("{text} is no configuration of these cases"),
            }
        }
        let disk = SimDisk::new(1);
        let opener = Opener { config: config.clone(), ..Opener::sim(&disk) };
        Case { log: opener.open(), disk, config, now: NOW, producers: BTreeMap::new() }
    }

    fn append(&mut self, batch: BytesMut, origin: AppendOrigin) {
        self.log.append_as_leader(batch, 0, origin, self.now).unwrap();
        self.log.on_high_watermark(self.log.log_end_offset());
    }

    /// Answers what a cleaning left.
    fn run(&mut self, line: &str) -> Option<String> {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["batch", producer, kind, codec, ref records @ ..] => {
                let codec = Codec::from_name(codec).unwrap();
                let mut builder = BatchBuilder::new().compression(codec, Level::DEFAULT).transactional(kind == "txn");
                if let Ok(producer) = producer.parse() {
                    let (epoch, sequence) = self.producers.entry(producer).or_default();
                    builder = builder.producer(producer, *epoch, *sequence);
                    *sequence += records.len() as i32;
                }
                for (index, record) in records.iter().enumerate() {
                    let (key, value) = record.split_once('=').unwrap();
                    let [key, value] = [key, value].map(|text| (text != "~").then_some(text.as_bytes()));
                    builder.append(self.now - index as i64, key, value, []);
                }
                self.append(builder.build().unwrap(), AppendOrigin::Client);
            }
            [how @ ("commit" | "abort"), producer] => {
                let result = if how == "commit" { TransactionResult::Commit } else { TransactionResult::Abort };
                let producer = producer.parse().unwrap();
                let epoch = self.producers.get(&producer).map_or(0, |(epoch, _)| *epoch);
                let marker = EndTransactionMarker { result, coordinator_epoch: 0 };
                self.append(marker.batch(producer, epoch, self.now), AppendOrigin::Coordinator);
            }
            ["bump", producer] => {
                let entry = self.producers.entry(producer.parse().unwrap()).or_default();
                *entry = (entry.0 + 1, 0);
            }
            ["roll"] => self.log.roll(self.now).unwrap(),
            ["time", more] => self.now += more.parse::<i64>().unwrap(),
            ["clean", keys] => return Some(self.clean(keys.parse().unwrap())),
            _ => panic!("unknown line {line}"),
        }
        None
    }

    fn clean(&mut self, keys: usize) -> String {
        let config = |compact| {
            let cleanup_policy = CleanupPolicy { compact, delete: !compact };
            Arc::new(LogConfig { cleanup_policy, ..self.config.clone() })
        };
        // Records without a key are appended while the policy is another one.
        self.log.set_config(config(true));
        self.log.flush(self.now).unwrap();
        let load_factor = (keys as f64 + 0.5) / (keys as f64 + 1.0);
        clean_with(&mut self.log, &self.disk, self.now, KeyMapLimits { bytes: (keys + 1) * 24, load_factor }).unwrap();
        self.log.set_config(config(false));
        self.describe()
    }

    fn describe(&self) -> String {
        let mut text = format!("= end {}\n", self.log.reader().first_dirty_offset().unwrap_or(0));
        let files = self.disk.files();
        let mut logs: Vec<_> = files.iter().filter(|(path, _)| path.extension().unwrap_or_default() == "log").collect();
        logs.pop();
        for (path, bytes) in logs {
            let base: i64 = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
            writeln!(text, "= segment {base}").unwrap();
            let index = files.get(&path.with_extension("txnindex")).map(Vec::as_slice).unwrap_or_default();
            for aborted in transaction_index::entries(index) {
                let (producer, first, last) = (aborted.producer_id, aborted.first_offset, aborted.last_offset);
                writeln!(text, "= aborted {producer} {first} {last}").unwrap();
            }
            for batch in batches(bytes).map(Result::unwrap) {
                assert!(batch.crc_is_valid());
                let plain = decompress(batch.header().attributes.codec().unwrap(), batch.record_bytes(), 1 << 20);
                writeln!(text, "= {} {:08x}", describe(batch.header()), crc32c::crc32c(&plain.unwrap())).unwrap();
            }
        }
        text
    }
}

fn describe(header: &BatchHeader) -> String {
    let time = |at: Timestamp| if at < 0 { "~".to_owned() } else { (at - NOW).to_string() };
    let BatchHeader { records_count, attributes, producer_id, producer_epoch, base_sequence, leader_epoch, .. } =
        *header;
    assert!(producer_id >= NO_PRODUCER_ID);
    format!(
        "{}-{} n={records_count} a={} t={}..{} p={producer_id}/{producer_epoch}/{base_sequence} e={leader_epoch}",
        header.base_offset,
        header.last_offset(),
        attributes.0,
        time(header.base_timestamp),
        time(header.max_timestamp)
    )
}

#[test]
fn leaves_what_kafkas_cleaner_leaves() {
    let mut case = None;
    let mut name = "";
    let mut lines = GOLDEN.lines().filter(|line| !line.starts_with('#')).enumerate().peekable();
    while let Some((number, line)) = lines.next() {
        if let Some(rest) = line.strip_prefix("case ") {
            let words: Vec<&str> = rest.split(' ').collect();
            name = words[0];
            case = Some(Case::new(&words[1..]));
            continue;
        }
        if let Some(found) = case.as_mut().unwrap().run(line) {
            let mut expected = String::new();
            while let Some((_, line)) = lines.next_if(|(_, line)| line.starts_with('=')) {
                expected.push_str(line);
                expected.push('\n');
            }
            assert!(found == expected, "{name}, line {}: found\n{found}where Kafka has\n{expected}", number + 2);
        }
    }
}
