//! A broker of the real binary with its log dirs, and a client of it.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, FetchRequest, ProduceRequest, ProduceResponse};
use milena_protocol::records::BatchBuilder;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::client::{Client, topic_name};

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

    pub(crate) fn command(&self) -> Command {
        let log_dirs: Vec<_> = self.log_dirs.iter().map(|path| path.display().to_string()).collect();
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        command
            .args(["--override", "listeners=PLAINTEXT://127.0.0.1:0"])
            .args(["--override", &format!("log.dirs={}", log_dirs.join(","))])
            .args(self.overrides.iter().flat_map(|line| ["--override", line]))
            .current_dir(self.dir.path())
            .env_clear();
        command
    }

    /// What a start says that must be refused.
    pub(crate) fn refused(&self) -> String {
        let output = self.command().output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap()
    }

    pub(crate) fn start(&self) -> Running {
        let mut child = self.command().stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let mut said = String::new();
        let address = loop {
            let before = said.len();
            assert_ne!(stdout.read_line(&mut said).unwrap(), 0, "the broker ended: {said}");
            if let Some((_, rest)) = said[before..].split_once("kcat -b ") {
                break rest.split_once(' ').unwrap().0.replace("localhost", "127.0.0.1");
            }
        };
        Running { child, stdout, said, address }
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
    child: Child,
    stdout: BufReader<ChildStdout>,
    /// What it said until it was ready.
    pub(crate) said: String,
    address: String,
}

impl Running {
    pub(crate) fn connect(&self) -> Client {
        Client::connect(&self.address)
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub(crate) fn end(mut self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
        self.ended();
    }

    /// Waits until the broker has ended; answers how and what it said meanwhile.
    pub(crate) fn ended(&mut self) -> (ExitStatus, String) {
        let mut said = String::new();
        self.stdout.read_to_string(&mut said).unwrap();
        (self.child.wait().unwrap(), said)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // A failed test leaves no broker behind; one that ended is no error.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Client {
    /// Error code and base offset.
    pub(crate) fn produce(&mut self, topic: &str, partition: i32, records: Bytes) -> (i16, i64) {
        self.send_produce(topic, partition, records);
        self.receive_produced()
    }

    pub(crate) fn send_produce(&mut self, topic: &str, partition: i32, records: Bytes) {
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(records));
        let topic = TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic]);
        self.send(ApiKey::Produce, 9, &request);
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
    let mut builder = BatchBuilder::new();
    builder.append(1_000, None, Some(&vec![b'x'; value_bytes]), []);
    builder.build().unwrap().freeze()
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}
