//! What connections may take of a broker: places, descriptors, memory. The real binary under real limits.

mod bursts;
mod markers;
mod memory;
mod places;
mod threads;
mod unread;

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest};
use milena_test_nodes::command_of;

use crate::client::{Client, PATIENCE, encoded, frame, text};
use crate::data_path::node::{Node, Running};
use crate::support::MILENA;

/// What shows that no answer comes.
const A_WHILE: Duration = Duration::from_millis(300);

/// A running broker; ends with the value.
struct Broker {
    running: Running,
    _node: Node,
}

impl Broker {
    /// Starts it in a shell that has run `limits` before, such as `ulimit -n 256`.
    fn start(limits: &str, overrides: &[&'static str]) -> Self {
        let node = Node { overrides: overrides.to_vec(), ..Node::new(1) };
        let mut shell = command_of("/bin/sh");
        shell.args(["-c", &format!("{limits}\nexec \"$0\" \"$@\""), MILENA]);
        Self { running: node.start_as(shell), _node: node }
    }

    fn connect(&self) -> Client {
        self.running.connect()
    }

    /// Kills it and returns what it has said.
    fn end(mut self) -> String {
        assert!(self.running.process.is_running(), "the broker still runs");
        self.running.process.end("KILL");
        self.running.process.stdout()
    }

    /// A size in `/proc/<pid>/status`, in bytes.
    fn status(&self, name: &str) -> usize {
        status_of(self.running.process.pid(), name) * 1024
    }

    fn threads(&self) -> usize {
        status_of(self.running.process.pid(), "Threads")
    }
}

/// A number in `/proc/<pid>/status`.
fn status_of(pid: u32, name: &str) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with(name)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// A small question with a large answer: all configs of the broker with their documentation, many times.
fn large_question(times: usize) -> Vec<u8> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text("1"))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource; times])
        .with_include_synonyms(true)
        .with_include_documentation(true);
    frame(ApiKey::DescribeConfigs as i16, 4, &encoded(&request, 4))
}

/// What is ended when the attack is over.
type Flag = Arc<std::sync::atomic::AtomicBool>;
