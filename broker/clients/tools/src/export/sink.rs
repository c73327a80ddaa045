//! The file or the topic that an export writes.

use std::{
    fs::File,
    io::{BufWriter, Write},
    path::PathBuf,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use kafka_protocol::ResponseError;
use milena_client::{
    Client, Servers, Settings, addresses, check,
    configs::{Detail, describe_topics},
    producer::{self, Producer},
    properties::Properties,
    records::Record,
};
use milena_protocol::TopicPartition;
use serde_json::{Map, Value};
use tokio::sync::mpsc;

use crate::shell::{End, Shell, warn};

/// Buffered records are sent when they reach this count, or `WAITING_BYTES_MAX`.
const WAITING_MAX: usize = 1_000;
const WAITING_BYTES_MAX: usize = 8 << 20;

/// Where an export writes.
#[derive(Debug)]
pub enum Destination {
    /// A new file with one line of JSON for each record.
    File(PathBuf),
    /// A topic that exists.
    Topic { name: String, bootstrap_server: String, command_config: Option<String> },
}

pub(super) enum Sink {
    File(PathBuf, BufWriter<File>),
    Topic { producer: Box<Producer>, waiting: Vec<producer::Record>, bytes: usize, sent: usize },
}

impl Sink {
    pub(super) async fn open(destination: &Destination, shell: &Shell) -> Result<Self, End> {
        let (name, servers, file) = match destination {
            Destination::File(path) => {
                let file =
                    File::create_new(path).map_err(|error| End::failed(format!("{}: {error}", path.display())))?;
                return Ok(Self::File(path.clone(), BufWriter::new(file)));
            }
            Destination::Topic { name, bootstrap_server, command_config } => (name, bootstrap_server, command_config),
        };

        let mut properties =
            Properties(file.as_deref().map(|file| shell.properties(file)).transpose()?.unwrap_or_default());
        shell.resolve(&mut properties.0)?;
        // Leave the size check to the broker, which knows the topic's limit.
        properties.set_default("max.request.size", "104857600");
        let mut client = Client::new(Settings::read(&properties.0)?, addresses(servers)?, Servers::Brokers, warn);
        check_is_not_compacted(&mut client, name).await?;
        let producer = Box::new(Producer::new(client, name, &properties).await?);
        Ok(Self::Topic { producer, waiting: Vec::new(), bytes: 0, sent: 0 })
    }

    /// A record keeps its key, value, headers and timestamp. It keeps its partition if the topic has that partition.
    pub(super) async fn write(&mut self, partition: &TopicPartition, record: &Record<'_>) -> Result<(), End> {
        match self {
            Self::File(path, file) => writeln!(file, "{}", line(partition, record))
                .map_err(|error| End::failed(format!("{}: {error}", path.display()))),
            Self::Topic { waiting, bytes, .. } => {
                let mut copy = producer::Record::new(record.key.map(Into::into), record.value.map(Into::into));
                let headers =
                    record.headers().map(|it| (String::from_utf8_lossy(it.key).into(), it.value.map(Into::into)));
                (copy.headers, copy.partition) = (headers.collect(), usize::try_from(partition.partition).ok());
                if record.timestamp >= 0 {
                    copy.timestamp = record.timestamp;
                }
                *bytes += record.value.map_or(0, <[u8]>::len);
                waiting.push(copy);
                if waiting.len() < WAITING_MAX && *bytes < WAITING_BYTES_MAX { Ok(()) } else { self.finish().await }
            }
        }
    }

    /// Returns when all records are synced or acknowledged.
    pub(super) async fn finish(&mut self) -> Result<(), End> {
        match self {
            Self::File(path, file) => {
                let synced = file.flush().and_then(|()| file.get_ref().sync_all());
                synced.map_err(|error| End::failed(format!("{}: {error}", path.display())))
            }
            Self::Topic { producer, waiting, bytes, sent } => {
                let (sender, mut records) = mpsc::channel(WAITING_MAX);
                for record in waiting.drain(..) {
                    sender.try_send(record).expect("the channel has room for all");
                }
                drop(sender);
                *bytes = 0;
                while producer.gather(&mut records, usize::MAX).await {
                    let outcomes = Box::pin(producer.flush()).await;
                    *sent += outcomes.iter().filter(|it| it.result.is_ok()).map(|it| it.records.len()).sum::<usize>();
                    if let Some(error) = outcomes.into_iter().find_map(|outcome| outcome.result.err()) {
                        return Err(End::failed(format!("The export is incomplete after {sent} record(s): {error}")));
                    }
                }
                Ok(())
            }
        }
    }
}

async fn check_is_not_compacted(client: &mut Client, topic: &str) -> Result<(), End> {
    let attempt = async |client: &mut Client| describe_topics(client, [topic], Detail::Keys(&["cleanup.policy"])).await;
    for result in Box::pin(client.operation("describeConfigs", attempt)).await? {
        if result.error_code == ResponseError::UnknownTopicOrPartition.code() {
            return Err(End::failed(format!("The topic {topic} does not exist. Create it first.")));
        }
        check(result.error_code, None)
            .map_err(|error| End::failed(format!("The topic {topic} cannot be described: {error}")))?;
        if result.configs.iter().any(|it| {
            it.name.as_str() == "cleanup.policy" && it.value.as_deref().is_some_and(|it| it.contains("compact"))
        }) {
            return Err(End::failed(format!(
                "The topic {topic} is compacted. The exported records would replace newer values, and bring deleted \
                 keys back. Export them to another topic or to a file."
            )));
        }
    }
    Ok(())
}

/// Formats a record as JSON. Bytes that are not UTF-8 go into a field with the suffix `Base64`, as in the console's
/// downloads.
fn line(partition: &TopicPartition, record: &Record<'_>) -> Value {
    let add = |object: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>| {
        match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)).transpose() {
            Ok(text) => object.insert(name.to_owned(), text.into()),
            Err(bytes) => object.insert(format!("{name}Base64"), STANDARD.encode(bytes).into()),
        };
    };
    let pair = |key, value| {
        let mut object = Map::new();
        add(&mut object, "key", key);
        add(&mut object, "value", value);
        object
    };

    let mut object = pair(record.key, record.value);
    let headers = record.headers().map(|header| Value::Object(pair(Some(header.key), header.value)));
    let origin_fields: [(&str, Value); 5] = [
        ("topic", (*partition.topic).into()),
        ("partition", partition.partition.into()),
        ("offset", record.offset.into()),
        ("timestamp", record.timestamp.into()),
        ("headers", headers.collect()),
    ];
    object.extend(origin_fields.map(|(name, value)| (name.to_owned(), value)));
    Value::Object(object)
}
