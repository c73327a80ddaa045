//! What a scenario works with: a running cluster, and a place to write down what it saw.

use std::{
    borrow::Cow,
    cell::RefCell,
    io::Write,
    path::Path,
    process::{Command, Stdio},
    sync::LazyLock,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use kafka_protocol::{
    messages::{
        CreateTopicsRequest,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
    },
    protocol::Request,
};
use milena_test_nodes::try_until;
use regex::{Captures, Regex};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::{
    Outcome, as_one_node,
    cluster::{Cluster, Placement, Tools},
    java::{Printed, SharedJvm},
    raw::{
        Answer, Connection,
        fields::{self, Body},
        records,
        requests::{Topic, assigned_to, fetch, from_offset, list_offsets, metadata},
        roles, text, topic_name,
    },
    scenarios::produce::{RUN_TIME_SPAN, run_time},
};

/// How long something may take that comes about by itself. Long, because a busy machine must not fail a test.
const PATIENCE: Duration = Duration::from_mins(1);

/// Kafka's tools, which `milena run-class` runs with `--own-tools`.
const OWN_TOOLS: &[&str] = &[
    "org.apache.kafka.tools.ConfigCommand",
    "org.apache.kafka.tools.ClientMetricsCommand",
    "org.apache.kafka.tools.DelegationTokenCommand",
    "org.apache.kafka.tools.TransactionsCommand",
    "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "org.apache.kafka.tools.TopicCommand",
    "org.apache.kafka.tools.ConsoleProducer",
    "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "org.apache.kafka.tools.ProducerPerformance",
    "org.apache.kafka.tools.ConsumerPerformance",
    "org.apache.kafka.tools.DumpLogSegments",
    "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "org.apache.kafka.tools.GetOffsetShell",
    "org.apache.kafka.tools.GroupsCommand",
    "org.apache.kafka.tools.AclCommand",
    "org.apache.kafka.tools.ClusterTool",
    "org.apache.kafka.tools.FeatureCommand",
    "org.apache.kafka.tools.MetadataQuorumCommand",
    "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "org.apache.kafka.tools.LogDirsCommand",
    "org.apache.kafka.tools.LeaderElectionCommand",
    "org.apache.kafka.tools.DeleteRecordsCommand",
    "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
    "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "org.apache.kafka.tools.streams.StreamsGroupCommand",
    "org.apache.kafka.tools.StreamsResetter",
    "org.apache.kafka.tools.EndToEndLatency",
    "org.apache.kafka.tools.ReplicaVerificationTool",
];

/// One scenario's view of one of the two clusters.
pub(crate) struct Context<'a> {
    pub(crate) cluster: &'a mut dyn Cluster,
    pub(crate) tools: &'a Tools,
    /// A JVM for Kafka's command line tools and Java clients; it goes on to the next scenario.
    pub(crate) jvm: &'a mut Option<SharedJvm>,
    /// Texts that a broker chose at random (ids of topics, ids of members), with names for them: which topic or member
    /// one means is not random.
    names: RefCell<Vec<(String, String)>>,
    /// Producer ids, which count what else has asked for one, with names for them.
    producers: RefCell<Vec<(i64, String)>>,
    /// Milena's tools take the place of Kafka's, as far as there are any.
    pub(crate) own_tools: bool,
    seen: Map<String, Value>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(cluster: &'a mut dyn Cluster, tools: &'a Tools, jvm: &'a mut Option<SharedJvm>) -> Self {
        let names = RefCell::new(disk_size(&cluster.data_dir()).into_iter().collect());
        Self { cluster, tools, jvm, names, producers: RefCell::default(), own_tools: false, seen: Map::new() }
    }

    /// Everything that was recorded.
    pub(crate) fn into_seen(self) -> Value {
        Value::Object(self.seen)
    }

    /// A new connection to the broker, or to all nodes of the cluster.
    pub(crate) fn connect(&self) -> Outcome<Connection> {
        Ok(Connection::open_all(&self.cluster.addresses())?)
    }

    /// Records what was seen at a step. What two clusters recorded under one name is compared.
    pub(crate) fn record(&mut self, step: impl Into<String>, mut value: Value) {
        records::describe_fields(&mut value);
        self.name_what_was_chosen(&mut value);
        if self.cluster.placement() != Placement::OneNode {
            as_one_node::show(&mut value);
        }
        let step = step.into();
        assert!(!step.contains(['.', ' ']), "the step {step} could not be named in the file of deviations");
        let previous = self.seen.insert(step.clone(), value);
        assert!(previous.is_none(), "the step {step} was recorded twice");
    }

    /// Whether the cluster is Milena, and not Apache Kafka.
    pub(crate) fn is_milena(&self) -> bool {
        matches!(self.cluster.program(), crate::cluster::Program::Milena(_))
    }

    /// Records a value in which Milena differs from Kafka on purpose. A line in `deviations` allows any value, so this checks Milena's.
    pub(crate) fn record_deviation<T: Into<Value>>(&mut self, step: &str, seen: T, in_milena: T) -> Outcome {
        let (seen, in_milena) = (seen.into(), in_milena.into());
        if self.is_milena() && seen != in_milena {
            return Err(format!("{step} is {seen}, not {in_milena}").into());
        }
        self.record(step, seen);
        Ok(())
    }

    /// Records printed text, line by line.
    pub(crate) fn record_text(&mut self, step: impl Into<String>, text: &str) {
        self.record(step, text.lines().map(str::trim_end).collect());
    }

    /// Sends a request, records the answer whatever it is, and hands back the response if there was one.
    /// A connection that the broker closed is replaced.
    pub(crate) fn ask<R: Request>(
        &mut self,
        step: impl Into<String>,
        connection: &mut Connection,
        version: i16,
        request: &R,
    ) -> Outcome<Option<R::Response>>
    where
        R::Response: std::fmt::Debug,
    {
        let answer = connection.call(version, request)?;
        self.record(step, answer.to_json());
        let response = answer.response();
        if response.is_none() {
            *connection = self.connect()?;
        }
        Ok(response)
    }

    /// Records the answer to a request that was sent before, whatever it is, and hands back the response.
    pub(crate) fn hear<R: Request>(
        &mut self,
        step: impl Into<String>,
        connection: &mut Connection,
        version: i16,
    ) -> Outcome<Option<R::Response>>
    where
        R::Response: std::fmt::Debug,
    {
        let answer = connection.receive::<R>(version)?;
        self.record(step, answer.to_json());
        Ok(answer.response())
    }

    /// Runs one of Kafka's command line tools with this standard input; records how it ended and what it printed.
    pub(crate) fn tool(&mut self, step: &str, class: &str, arguments: &[&str], input: &str) -> Outcome<String> {
        let printed = self.run_tool(class, arguments, input)?;
        let lines = |text: &str| text.lines().map(str::trim_end).collect::<Value>();
        let (stdout, stderr) = (lines(&printed.stdout), lines(&printed.stderr));
        self.record(step, json!({"exit": printed.exit_code, "stdout": stdout, "stderr": stderr}));
        Ok(printed.stdout)
    }

    /// Runs one of Kafka's command line tools and records nothing.
    pub(crate) fn run_tool(&mut self, class: &str, arguments: &[&str], input: &str) -> Outcome<Printed> {
        if self.own_tools && OWN_TOOLS.contains(&class) {
            let mut command = Command::new(&self.tools.milena);
            let (exit_code, stdout, stderr) =
                run_with_input(command.args(["run-class", class]).args(arguments), input)?;
            // Kafka's tools write such lines to their log, which is off here.
            let is_logged = |line: &str| line.starts_with("WARN ") || line.starts_with("ERROR ");
            let stderr = stderr.split_inclusive('\n').filter(|line| !is_logged(line)).collect();
            return Ok(Printed { exit_code, stdout, stderr });
        }
        self.jvm()?.tool(class, arguments, input)
    }

    /// Runs the first of these programs of `compat-tests/java`, which needs the others, with a release of Kafka's Java client;
    /// records how it ended and what it printed.
    pub(crate) fn java_client(&mut self, version: &str, programs: &[&str], arguments: &[&str]) -> Outcome {
        let jars = self.tools.client_jars(version);
        let printed = self.jvm()?.client(&jars, programs, arguments)?;
        self.record_ended("printed", printed.exit_code, &printed.stdout, &printed.stderr);
        Ok(())
    }

    fn jvm(&mut self) -> Outcome<&mut SharedJvm> {
        if self.jvm.is_none() {
            *self.jvm = Some(SharedJvm::start(self.tools)?);
        }
        Ok(self.jvm.as_mut().expect("it was started above"))
    }

    /// Runs a program with this standard input; records how it ended and its standard output.
    pub(crate) fn program(&mut self, step: &str, command: &mut Command, input: &str) -> Outcome<String> {
        let (code, stdout, stderr) = run_with_input(command, input)?;
        self.record_ended(step, code, &stdout, &stderr);
        Ok(stdout)
    }

    /// Records how a program ended and its standard output; its standard error only if it failed.
    fn record_ended(&mut self, step: &str, code: i32, stdout: &str, stderr: &str) {
        let lines = stdout.lines().map(str::trim_end).collect::<Value>();
        let mut seen = json!({"exit": code, "stdout": lines});
        if code != 0 {
            seen["stderr"] = stderr.lines().collect();
        }
        self.record(step, seen);
    }

    /// Sends a request that must be answered, recording nothing.
    pub(crate) fn demand<R>(&self, version: i16, request: &R) -> Outcome<R::Response>
    where
        R: Request + std::fmt::Debug,
        R::Response: std::fmt::Debug,
    {
        let mut connection = self.connect()?;
        connection.set_answer_timeout(PATIENCE)?;
        let answer = connection.call(version, request)?;
        let shown = answer.to_json();
        answer.response().ok_or_else(|| format!("{shown} to {request:?}").into())
    }

    /// As `ask`, for a version that the message structs do not know: the answer is read by its layout.
    pub(crate) fn ask_by_hand(
        &mut self,
        step: impl Into<String>,
        connection: &mut Connection,
        (key, version): (i16, i16),
        body: Body,
        layout: &str,
    ) -> Outcome<Value> {
        let (seen, stays) = call_by_hand(connection, (key, version), &body, layout)?;
        self.record(step, seen.clone());
        if !stays {
            *connection = self.connect()?;
        }
        Ok(seen)
    }

    /// Waits until `found` finds something.
    pub(crate) fn until<T>(&self, what: &str, mut found: impl FnMut(&Self) -> Outcome<Option<T>>) -> Outcome<T> {
        let look = || found(self).transpose().ok_or(());
        try_until(PATIENCE, Duration::from_millis(10), look).map_err(|()| format!("waited in vain: {what}"))?
    }

    /// A topic that is ready for use.
    pub(crate) fn create_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Outcome<Uuid> {
        let configs = configs
            .iter()
            .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_configs(configs.collect());
        let topic = match self.cluster.placement() {
            Placement::OneNode => topic.with_replication_factor(1),
            Placement::ByRole => assigned_to(topic, roles::PARTITIONS, partitions),
            Placement::Spread => topic.with_replication_factor(3),
        };
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let response = self.demand(7, &request)?;
        let row = response.topics.first().ok_or("CreateTopics answered no row")?;
        if row.error_code != 0 {
            return Err(format!("CreateTopics of {name}: {row:?}").into());
        }
        self.until_led(Topic { name, id: row.topic_id }, partitions)?;
        self.name_id(row.topic_id, name);
        Ok(row.topic_id)
    }

    /// Shows this id as that of `name` from now on.
    pub(crate) fn name_id(&self, id: Uuid, name: &str) {
        self.name_text(&id.to_string(), &format!("id of {name}"));
        self.name_text(&kafka_text(id), &format!("id of {name}"));
    }

    /// Shows this text, which the broker made up, as `(name)` from now on.
    pub(crate) fn name_text(&self, text: &str, name: &str) {
        if !text.is_empty() {
            self.names.borrow_mut().push((text.to_owned(), format!("({name})")));
        }
    }

    /// Shows this producer id as `(name)` from now on, where a field of an answer is called so.
    pub(crate) fn name_producer(&self, id: i64, name: &str) {
        if id >= 0 {
            self.producers.borrow_mut().push((id, format!("({name})")));
        }
    }

    /// Ports, directories and ids that differ because nobody could make them equal.
    fn name_what_was_chosen(&self, value: &mut Value) {
        match value {
            Value::Object(fields) => {
                for (field, value) in fields {
                    if let Some(rows) = value.as_array_mut().filter(|_| field == "active_producers") {
                        // Kafka lists them as a hash map does: by ids that depend on how many were given out before.
                        rows.sort_by_key(|row| row["producer_id"].as_i64());
                    }
                    let producers = self.producers.borrow();
                    let named = value.as_i64().and_then(|id| producers.iter().rfind(|(known, _)| *known == id));
                    match named {
                        Some((_, name)) if field == "producer_id" => *value = name.as_str().into(),
                        _ if field == "port" && self.is_port(value) => *value = "(port)".into(),
                        _ => self.name_what_was_chosen(value),
                    }
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.name_what_was_chosen(item)),
            Value::Number(number) => {
                let text = number.to_string();
                let chosen =
                    self.names.borrow().iter().find(|(chosen, _)| *chosen == text).map(|(_, name)| name.clone());
                if let Some(name) = chosen.or_else(|| number.as_i64().and_then(name_of_time)) {
                    *value = name.into();
                }
            }
            Value::String(text) => {
                name_times(text);
                for (chosen, name) in self.names.borrow().iter() {
                    *text = text.replace(chosen, name);
                }
                *text = text.replace(&*self.cluster.data_dir().to_string_lossy(), "(data)");
                for address in self.cluster.addresses() {
                    *text = text.replace(&address, "(host:port)");
                }
            }
            _ => {}
        }
    }

    fn is_port(&self, value: &Value) -> bool {
        let text = format!(":{value}");
        self.cluster.addresses().iter().any(|address| address.ends_with(&text))
    }

    /// Waits until every partition of this very topic has a leader that acts as one, and not of one that had its name.
    fn until_led(&self, topic: Topic<'_>, partitions: i32) -> Outcome {
        (0..partitions).try_for_each(|partition| {
            let request = fetch(13, topic, vec![from_offset(partition, 0)]);
            self.until(&format!("{} is led", topic.name), |context| {
                let response = context.demand(13, &request)?;
                let mut rows = response.responses.iter().flat_map(|topic| &topic.partitions);
                Ok(rows.any(|row| row.error_code == 0).then_some(()))
            })
        })
    }

    /// Waits until no broker knows such a topic: Kafka's learns of a deletion a moment after the controller's answer.
    pub(crate) fn until_gone(&self, topic: &str) -> Outcome {
        self.until(&format!("{topic} is gone"), |context| {
            let mut connection = context.connect()?;
            for _ in context.cluster.addresses() {
                let response = connection.call(9, &metadata(&[topic]))?.response().ok_or("no Metadata")?;
                if response.topics[0].error_code != 3 {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
    }

    /// Waits until every partition has a leader that acts as one.
    pub(crate) fn until_ready(&self, topic: &str, partitions: i32) -> Outcome {
        (0..partitions).try_for_each(|partition| {
            let request = list_offsets(topic, &[(partition, -1)]);
            self.until(&format!("{topic} is ready"), |context| {
                let response = context.demand(4, &request)?;
                let ready = response.topics.iter().flat_map(|topic| &topic.partitions).all(|row| row.error_code == 0);
                Ok(ready.then_some(()))
            })
        })
    }
}

/// The size of the disk that holds this directory, and its name.
fn disk_size(dir: &Path) -> Option<(String, String)> {
    let disk = rustix::fs::statvfs(dir).ok()?;
    Some(((disk.f_blocks * disk.f_frsize).to_string(), "(size of the disk)".to_owned()))
}

/// A time that follows from `run_time`, by its distance from it.
fn name_of_time(time: i64) -> Option<String> {
    let since = time - run_time();
    (0..RUN_TIME_SPAN).contains(&since).then(|| format!("(run time + {since})"))
}

/// Names such times wherever they stand in a text.
fn name_times(text: &mut String) {
    static TIME: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b[0-9]{13}\b").expect("a valid pattern"));
    let named = TIME.replace_all(text, |found: &Captures<'_>| {
        found[0].parse().ok().and_then(name_of_time).unwrap_or_else(|| found[0].to_owned())
    });
    if let Cow::Owned(named) = named {
        *text = named;
    }
}

/// Sends a body and reads the answer by its layout. Also tells whether the connection can be used further.
pub(crate) fn call_by_hand(
    connection: &mut Connection,
    (key, version): (i16, i16),
    body: &Body,
    layout: &str,
) -> Outcome<(Value, bool)> {
    let flexible = layout.ends_with(":end");
    connection.send_body(key, version, if flexible { 2 } else { 1 }, &body.0)?;
    Ok(match connection.receive_frame()? {
        Answer::Response(frame, _) => (read_answer(*frame, if flexible { 5 } else { 4 }, layout), true),
        other => (other.to_json(), false),
    })
}

/// The body of a response after a header of this many bytes.
fn read_answer(frame: Bytes, header: usize, layout: &str) -> Value {
    let mut body = frame.slice(header.min(frame.len())..);
    match fields::read(layout, &mut body) {
        Some(value) if body.is_empty() => value,
        Some(value) => json!({"response": value, "trailing bytes": body.len()}),
        None => json!({"undecodable": format!("{frame:?}")}),
    }
}

/// Runs a program to its end: exit code, standard output, standard error.
pub(crate) fn run_with_input(command: &mut Command, input: &str) -> Outcome<(i32, String, String)> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("{}: {error}", command.get_program().display()))?;
    let mut stdin = child.stdin.take().ok_or("no standard input")?;
    let input = input.to_owned();
    let writer = std::thread::spawn(move || stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    // A program may end before it has read everything.
    let _ = writer.join();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let stderr = text(&output.stderr);
    Ok((exit_code(output.status.code(), &stderr), text(&output.stdout), stderr))
}

/// The exit code of a program, or -1 if a signal ended it.
///
/// After a fatal error kcat calls `exit(1)` while its threads still use OpenSSL. OpenSSL's exit handler frees what they use, so
/// now and then kcat crashes on its way out, against any server. Its last words say what it had decided.
fn exit_code(code: Option<i32>, stderr: &str) -> i32 {
    let kcat_gave_up = stderr.lines().any(|line| line.starts_with("% ERROR: ") && line.ends_with(": terminating"));
    code.unwrap_or(if kcat_gave_up { 1 } else { -1 })
}

/// An id as Kafka prints it.
pub(crate) fn kafka_text(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id.as_bytes())
}
