//! Each client serializes an order in all formats. All clients and the console consumer must read it.
//!
//! A client's program runs in `compat-tests/schemas`, where each `order` refers to a `customer`. `descriptors.json` has the
//! two `.proto` files as generated code would. The arguments are the registry's URL, and tasks. Each task prints one line:
//!
//! | task | what it prints |
//! |---|---|
//! | `register FORMAT TOPIC JSON` | the value in hex, with automatic registration |
//! | `lookup FORMAT TOPIC JSON` | the same without registration |
//! | `STRATEGY,PLACE FORMAT TOPIC JSON` | the value in hex; if the id's place is `header` and not `payload`, also that header (only Confluent's clients) |
//! | `read FORMAT TOPIC HEX` | the value as JSON |

use std::process::Command;

use serde_json::{Value, json};

use super::registry::{Registry, append};
use crate::{
    Outcome,
    cluster::SOURCES,
    mirroring::{program::Running, topics},
    moving::site::Site,
    zookeeper::setup::require,
};

/// The extensions of the schemas' files.
pub(super) const FORMATS: [&str; 3] = ["avsc", "proto", "json"];
/// The Python that has the serializers, among the tools.
pub(crate) const PYTHON: &str = "confluent-kafka-schemas-2.16.2/bin/python";
pub(super) const ORDER: &str = r#"{"id":7,"customer":{"name":"Ada"}}"#;
/// The hex digits of byte 0 and of the id.
const PREFIX_DIGITS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Library {
    Python,
    ConfluentNode,
    Kafkajs,
    FranzGo,
}

/// A serialized order.
struct Written {
    writer: Library,
    format: &'static str,
    topic: String,
    hex: String,
}

impl Library {
    pub(super) const ALL: [Self; 4] = [Self::Python, Self::ConfluentNode, Self::Kafkajs, Self::FranzGo];

    /// Returns a line for each task.
    pub(super) fn perform(self, site: &Site, registry: &Registry, tasks: &[String]) -> Outcome<Vec<String>> {
        let tools = site.tools.dir.canonicalize()?;
        let (program, arguments) = match self {
            Self::Python => (tools.join(PYTHON), vec!["../python/schemas.py"]),
            Self::ConfluentNode => ("node".into(), vec!["../javascript/schemas.js", "confluent"]),
            Self::Kafkajs => ("node".into(), vec!["../javascript/schemas.js", "kafkajs"]),
            Self::FranzGo => (tools.join("franz-go/schemas"), Vec::new()),
        };
        let mut command = Command::new(program);
        command.args(arguments).arg(registry.url()).args(tasks).current_dir(format!("{SOURCES}/compat-tests/schemas"));
        command.env("NODE_PATH", tools.join("schema-clients/node_modules")).env("no_proxy", "127.0.0.1");

        let output = Running::start(&mut command)?.succeeds()?;
        let lines: Vec<String> = output.lines().map(str::to_owned).collect();
        require(lines.len() == tasks.len(), &format!("{self:?} prints a line for each of {tasks:#?}:\n{output}"))?;
        Ok(lines)
    }
}

impl Written {
    /// The client of KafkaJS writes Protobuf without the indexes of the message, so no other client can read that.
    fn is_standard(&self) -> bool {
        (self.writer, self.format) != (Library::Kafkajs, "proto")
    }

    fn require_order(&self, reader: &str, text: &str) -> Outcome {
        let is_order = serde_json::from_str::<Value>(text).ok() == Some(serde_json::from_str::<Value>(ORDER)?);
        let Self { writer, format, hex, .. } = self;
        require(is_order, &format!("{reader} reads {ORDER} in the {format} of {writer:?}, {hex}, not {text}"))
    }
}

pub(super) fn run(site: &Site, registry: &Registry, libraries: &[Library]) -> Outcome {
    let mut written = Vec::new();
    for &writer in libraries {
        // The lookup must find what the first client has registered.
        let actions = [("register", writer), ("lookup", libraries[0])];
        let plan = actions.map(|(action, owner)| FORMATS.map(|format| (action, format, format!("{owner:?}-{format}"))));
        let tasks: Vec<_> =
            plan.iter().flatten().map(|(action, format, topic)| format!("{action} {format} {topic} {ORDER}")).collect();
        let lines = writer.perform(site, registry, &tasks)?;
        let pairs = plan.into_iter().flatten().zip(lines);
        written.extend(pairs.map(|((_, format, topic), hex)| Written { writer, format, topic, hex }));
    }

    for Written { writer, format, topic, hex } in &written {
        let id = registry.get(&format!("/subjects/{:?}-{format}-value/versions/1", libraries[0]))?["id"].as_i64();
        let used = hex.get(..PREFIX_DIGITS).and_then(|prefix| i64::from_str_radix(prefix, 16).ok());
        require(used == id, &format!("each spelling of order.{format} has the id {id:?}, but {writer:?} wrote {hex}"))?;
        registry.require(&format!("/subjects/{topic}-value/versions"), &json!([1]))?;
    }

    for &reader in libraries {
        let readable: Vec<_> = written.iter().filter(|it| it.is_standard() || it.writer == reader).collect();
        let tasks: Vec<_> = readable.iter().map(|it| format!("read {} {} {}", it.format, it.topic, it.hex)).collect();
        for (value, line) in readable.iter().zip(reader.perform(site, registry, &tasks)?) {
            value.require_order(&format!("{reader:?}"), &line)?;
        }
    }

    read_with_console_consumer(site, registry, &written)
}

/// Each order is the key and the value of a record. The first record has a plain key, and a value with an unknown id.
fn read_with_console_consumer(site: &Site, registry: &Registry, written: &[Written]) -> Outcome {
    let mut records = vec![(b"plain".to_vec(), Some(b"\0\0\x0F\0\0x".to_vec()))];
    for Written { hex, .. } in written {
        let bytes = hex::decode(hex)?;
        records.push((bytes.clone(), Some(bytes)));
    }
    let count = records.len();
    topics::create(site, "orders", 1, &[])?;
    append(site, "orders", records)?;

    let words = format!(
        "console-consumer --topic orders --partition 0 --offset earliest --max-messages {count} \
         --formatter io.confluent.kafka.formatter.AvroMessageFormatter --formatter-property print.key=true \
         --formatter-property schema.registry.url={}",
        registry.url()
    );
    let (output, warnings) = Running::milena(&site.tools, &site.bootstrap(), &words)?.ends_with(0)?;
    let lines: Vec<_> = output.lines().filter_map(|line| line.split_once('\t')).collect();
    let is_complete = lines.len() == count && lines[0] == ("plain", r"\x00\x00\x0F\x00\x00x");
    let is_warned =
        warnings.matches("Cannot decode").count() == 1 && warnings.contains("value at offset 0 of orders-0");
    require(is_complete && is_warned, &format!("{count} records and one warning, not:\n{output}{warnings}"))?;
    for (order, (key, value)) in written.iter().zip(&lines[1..]) {
        order.require_order("console-consumer, as a key,", key)?;
        order.require_order("console-consumer", value)?;
    }
    Ok(())
}
