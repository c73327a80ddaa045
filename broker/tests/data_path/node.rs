//! A broker of the real binary with its log dirs, and a client of it.

use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, ProduceResponse};
use milena_test_nodes::Process;
use tempfile::TempDir;

use crate::client::requests::{one_record, produce_to};
use crate::client::{Client, topic_name};
use crate::support::milena;

/// A broker with its log dirs, which outlive it.
pub(crate) struct Node {
    pub(crate) dir: TempDir,
    pub(crate) log_dirs: Vec<PathBuf>,
    pub(crate) overrides: Vec<&'static str>,
}

impl Node {
    pub(crate) fn new(log_dirs: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log_dirs = (0..log_dirs).map(|index| dir.path().join(format!("logs-{index}"))).collect();
        Self { dir, log_dirs, overrides: Vec::new() }
    }

    /// `command` runs the binary with the arguments after its own.
    fn spawn(&self, mut command: Command) -> Process {
        let log_dirs: Vec<_> = self.log_dirs.iter().map(|path| path.display().to_string()).collect();
        command
            .args(["--override", "listeners=PLAINTEXT://127.0.0.1:0"])
            .args(["--override", &format!("log.dirs={}", log_dirs.join(","))])
            .args(self.overrides.iter().flat_map(|line| ["--override", line]))
            .current_dir(self.dir.path());
        Process::spawn("the broker", &mut command)
    }

    /// What a start says that must be refused.
    pub(crate) fn refused(&self) -> String {
        let mut process = self.spawn(milena());
        assert_eq!(process.until_ended(), Some(1));
        process.stderr()
    }

    pub(crate) fn start(&self) -> Running {
        self.start_as(milena())
    }

    pub(crate) fn start_as(&self, command: Command) -> Running {
        let mut process = self.spawn(command);
        let address = process.until_ready();
        Running { said: process.stdout(), process, address }
    }

    /// Directories of a partition, whole names, in all log dirs.
    pub(crate) fn directories(&self, prefix: &str) -> Vec<PathBuf> {
        let entries = self.log_dirs.iter().flat_map(|dir| std::fs::read_dir(dir).unwrap());
        let mut found: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        found.retain(|path| path.file_name().unwrap().to_string_lossy().starts_with(prefix));
        found.sort();
        found
    }
}

pub(crate) struct Running {
    pub(crate) process: Process,
    /// What it said until it was ready.
    pub(crate) said: String,
    pub(crate) address: String,
}

impl Running {
    pub(crate) fn connect(&self) -> Client {
        Client::connect(&self.address)
    }

    pub(crate) fn end(mut self, signal: &str) {
        assert!(self.process.is_running(), "the broker has ended by itself");
        self.process.end(signal);
    }
}

impl Client {
    /// Error code and base offset.
    pub(crate) fn produce(&mut self, topic: &str, partition: i32, records: Bytes) -> (i16, i64) {
        self.send_produce(topic, partition, records);
        self.receive_produced()
    }

    pub(crate) fn send_produce(&mut self, topic: &str, partition: i32, records: Bytes) {
        self.send(ApiKey::Produce, 9, &produce_to(topic, partition, -1, records));
    }

    /// Asks for the first partition, and waits for a byte.
    pub(crate) fn send_fetch(&mut self, topic: &str, max_wait_ms: i32) {
        let partition = FetchPartition::default().with_partition_max_bytes(1_000);
        let topic = FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_max_wait_ms(max_wait_ms).with_min_bytes(1).with_max_bytes(1_000);
        self.send(ApiKey::Fetch, 12, &request.with_topics(vec![topic]));
    }

    pub(crate) fn receive_produced(&mut self) -> (i16, i64) {
        let response: ProduceResponse = self.receive(ApiKey::Produce, 9);
        let row = &response.responses[0].partition_responses[0];
        (row.error_code, row.base_offset)
    }
}

pub(crate) fn batch(value_bytes: usize) -> Bytes {
    one_record(&vec![b'x'; value_bytes])
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}
