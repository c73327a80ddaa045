//! Kafka Connect with its file connectors: lines of a file through a topic into another file, by a standalone worker and
//! by two distributed ones, with a restart or the loss of a worker in the middle.

use std::{
    fmt::Write as _,
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
};

use kafka_protocol::messages::{
    DescribeConfigsRequest, DescribeGroupsRequest, describe_configs_request::DescribeConfigsResource,
};
use serde_json::{Value, json};

use super::{Scenario, alone};
use crate::{
    Outcome,
    cluster::free_port,
    context::Context,
    daemon::Daemon,
    java::{self, SHORT_LIVED_JVM},
    raw::text,
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    alone("connect/standalone", &[], standalone).with_clients(),
    alone("connect/distributed", &[], distributed).with_clients(),
];

const LINES: usize = 50;

/// A file that grows, and the one that is to become equal to it.
struct Files {
    dir: PathBuf,
    lines: usize,
}

impl Files {
    fn new(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf(), lines: 0 }
    }

    fn source(&self) -> PathBuf {
        self.dir.join("source.txt")
    }

    fn sink(&self) -> PathBuf {
        self.dir.join("sink.txt")
    }

    fn grow(&mut self) -> Outcome {
        let mut text = String::new();
        for number in self.lines..self.lines + LINES {
            writeln!(text, "line {number}")?;
        }
        self.lines += LINES;
        let mut file = fs::File::options().create(true).append(true).open(self.source())?;
        Ok(file.write_all(text.as_bytes())?)
    }

    /// Waits until as many lines have come through as went in.
    fn until_through(&self, worker: &mut Daemon) -> Outcome {
        let come = || fs::read_to_string(self.sink()).unwrap_or_default().lines().count();
        worker.until(&format!("{} lines", self.lines), |_| Ok((come() >= self.lines).then_some(())))
    }

    fn are_equal(&self) -> Outcome<Value> {
        Ok(json!(fs::read(self.source())? == fs::read(self.sink())?))
    }

    /// The settings of both connectors.
    fn connectors(&self) -> [(&'static str, Value); 2] {
        let source = json!({"connector.class": "FileStreamSource", "file": self.source(), "topic": "lines"});
        let sink = json!({"connector.class": "FileStreamSink", "file": self.sink(), "topics": "lines"});
        [("source", source), ("sink", sink)]
    }
}

/// Settings of every worker. What one has not written down when its time to stop is over comes again.
fn worker_properties(context: &Context<'_>, port: u16) -> String {
    format!(
        "bootstrap.servers={}\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\n\
         offset.flush.interval.ms=500\n\
         offset.flush.timeout.ms=60000\n\
         task.shutdown.graceful.timeout.ms=60000\n\
         plugin.discovery=service_load\n\
         listeners=http://127.0.0.1:{port}\n",
        context.cluster.bootstrap()
    )
}

fn worker(context: &Context<'_>, class: &str, files: &[PathBuf]) -> Outcome<Daemon> {
    let (jars, classes) = (context.tools.apps_class_path(), context.cluster.scratch_dir().join("classes"));
    if !classes.exists() {
        java::compile("AppInfoParser", &jars, &classes)?;
        java::compile("ConnectWorker", &jars, &classes)?;
    }
    let mut java = Command::new("java");
    java.args(SHORT_LIVED_JVM).arg("-Dlog4j2.level=ERROR");
    java.args(["-cp", &format!("{jars}:{}", classes.display()), "ConnectWorker"]);
    Daemon::start(java.arg(format!("org.apache.kafka.connect.cli.{class}")).args(files))
}

fn standalone(context: &mut Context<'_>) -> Outcome {
    let dir = context.cluster.scratch_dir().to_path_buf();
    let mut files = Files::new(&dir);
    let mut paths = vec![dir.join("worker.properties")];
    let offsets = dir.join("offsets");
    let settings = worker_properties(context, free_port()?);
    fs::write(&paths[0], format!("{settings}offset.storage.file.filename={}\n", offsets.display()))?;
    for (name, settings) in files.connectors() {
        let mut text = format!("name={name}\ntasks.max=1\n");
        for (key, value) in settings.as_object().into_iter().flatten() {
            writeln!(text, "{key}={}", value.as_str().unwrap_or_default())?;
        }
        paths.push(dir.join(format!("{name}.properties")));
        fs::write(&paths[paths.len() - 1], text)?;
    }
    for _ in 0..2 {
        files.grow()?;
        let mut worker = worker(context, "ConnectStandalone", &paths)?;
        files.until_through(&mut worker)?;
        worker.stop()?;
    }
    context.record("the-files-are-equal", files.are_equal()?);
    Ok(())
}

fn distributed(context: &mut Context<'_>) -> Outcome {
    let dir = context.cluster.scratch_dir().to_path_buf();
    let mut files = Files::new(&dir);
    let mut workers = Vec::new();
    for index in 0..2 {
        let port = free_port()?;
        let path = dir.join(format!("worker-{index}.properties"));
        let mut settings = worker_properties(context, port);
        settings.push_str("group.id=connect\nscheduled.rebalance.max.delay.ms=0\noffset.storage.partitions=5\n");
        for storage in ["config", "offset", "status"] {
            writeln!(settings, "{storage}.storage.topic=connect-{storage}\n{storage}.storage.replication.factor=-1")?;
        }
        fs::write(&path, settings)?;
        workers.push((port, worker(context, "ConnectDistributed", &[path])?));
    }
    for (port, worker) in &mut workers {
        worker.until("its REST interface", |_| Ok((http(*port, "GET", "/connectors", "")?.0 == 200).then_some(())))?;
    }
    // Each connector by the REST interface of another worker: one of them forwards to the group's leader.
    files.grow()?;
    for ((port, worker), (name, settings)) in workers.iter_mut().zip(files.connectors()) {
        let path = format!("/connectors/{name}/config");
        worker.until(&format!("the connector {name}"), |_| {
            // 409 while the group rebalances.
            Ok((http(*port, "PUT", &path, &settings.to_string())?.0 == 201).then_some(()))
        })?;
    }
    files.until_through(&mut workers[0].1)?;
    let request = DescribeGroupsRequest::default().with_groups(vec![text("connect").into()]);
    let group = context.until("a stable group", |context| {
        let group = context.demand(5, &request)?.groups.remove(0);
        Ok((&*group.group_state == "Stable").then_some(group))
    })?;
    context.record("group", json!([&*group.protocol_type, &*group.protocol_data, group.members.len()]));
    for storage in ["config", "offset", "status"] {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(&format!("connect-{storage}")))
            .with_configuration_keys(Some(vec![text("cleanup.policy")]));
        let response = context.demand(4, &DescribeConfigsRequest::default().with_resources(vec![resource]))?;
        let policy = response.results[0].configs.first().and_then(|config| config.value.as_deref());
        context.record(format!("cleanup-policy:{storage}"), json!(policy));
    }

    // What one worker did, the other takes over.
    let (_, first) = workers.remove(0);
    first.stop()?;
    files.grow()?;
    files.until_through(&mut workers[0].1)?;
    workers.remove(0).1.stop()?;
    context.record("the-files-are-equal", files.are_equal()?);
    Ok(())
}

/// One request to a worker's REST interface: status and body. Status 0 as long as nobody listens.
fn http(port: u16, method: &str, path: &str, body: &str) -> Outcome<(u16, String)> {
    let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) else { return Ok((0, String::new())) };
    write!(
        stream,
        "{method} {path} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or("no HTTP status")?;
    Ok((status, answer))
}
