//! `kafka-replica-verification.sh` (`org.apache.kafka.tools.ReplicaVerificationTool`): reads the committed batches of every
//! replica, and compares their offsets and checksums. It runs until a signal or until offsets differ.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use jiff::Zoned;
use kafka_protocol::messages::fetch_response::PartitionData;
use milena_client::{
    Client, Error, Isolation, TopicPartition, check,
    fetch::{Batches, DEBUGGING_REPLICA, Fetch, Position},
    timestamp,
};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{
    group_tools::reset::{Offsets, list_offsets},
    options::{COMMAND_CONFIG, Opt, Options, value},
    shell::{End, Shell},
    signals::interruption,
    topic_filter::TopicFilter,
};

pub(super) const OPTIONS: &[Opt] = &[
    value(
        &["bootstrap-server", "broker-list"],
        "host:port,…",
        "Brokers to connect to; one reachable broker is enough.",
    ),
    COMMAND_CONFIG,
    value(&["topics-include", "topic-white-list"], "regex", "The topics to compare; all by default."),
    value(&["time"], "time", "Where to start: -1 (latest, the default), -2 (earliest), or milliseconds since 1970."),
    value(&["fetch-size"], "bytes", "The maximum bytes per partition in a fetch; 1048576 by default."),
    value(&["max-wait-ms"], "ms", "How long a broker waits for new records; 1000 by default."),
    value(&["report-interval-ms"], "ms", "How often the largest lag is printed; 30000 by default."),
];

/// The pause after a round without progress: brokers respond at once while one replica is ahead.
const PAUSE: Duration = Duration::from_millis(100);

/// The Fetch response of each replica of a partition, by broker. A replica that failed is missing.
type Copies = BTreeMap<i32, PartitionData>;

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let options =
        Options::parse("Validate that all replicas for a set of topics have the same data.", OPTIONS, arguments)?;
    if !options.has("bootstrap-server") {
        return Err(options.usage("Missing required argument \"[broker-list]\""));
    }
    let interval = Duration::from_millis(options.parsed("report-interval-ms")?.unwrap_or(30_000));
    let mut verification = Box::pin(Verification::new(&options, shell)).await?;
    let interrupted = interruption()?;
    say(shell, "verification process is started");

    tokio::select! {
        end = Box::pin(verification.run(interval, shell)) => Err(end),
        end = interrupted => Err(end),
    }
}

fn say(shell: &mut Shell, line: &str) {
    shell.say(format_args!("{}: {line}", Zoned::now().strftime("%Y-%m-%d %H:%M:%S,%3f")));
    shell.flush();
}

struct Verification {
    /// A client for each broker, so that all of them wait for records at the same time.
    clients: BTreeMap<i32, Client>,
    wanted: Wanted,
}

struct Wanted {
    topic_ids: BTreeMap<String, Uuid>,
    replicas: BTreeMap<TopicPartition, Vec<i32>>,
    /// The first offset that was not compared yet.
    positions: Offsets,
    request: Fetch,
}

impl Verification {
    async fn new(options: &Options, shell: &Shell) -> Result<Self, End> {
        let filter = TopicFilter::new(options.value("topics-include")?.unwrap_or(".*"))?;
        let request = Fetch::new(options.parsed("fetch-size")?.unwrap_or(1 << 20), Isolation::Uncommitted);
        let max_wait_ms = options.parsed("max-wait-ms")?.unwrap_or(1000);
        let request = Fetch { max_wait_ms, min_bytes: 1, replica_id: DEBUGGING_REPLICA, ..request };
        let time = options.parsed("time")?.unwrap_or(timestamp::LATEST);

        let mut client = shell.client(options)?;
        let (mut topic_ids, mut replicas) = (BTreeMap::new(), BTreeMap::<_, Vec<i32>>::new());
        for topic in client.operation("listTopics", async |client| client.metadata(None).await).await?.topics {
            let Some(name) = topic.name.filter(|name| filter.allows(name)) else { continue };
            for partition in &topic.partitions {
                replicas.insert(
                    TopicPartition::new(&name, partition.partition_index),
                    partition.replica_nodes.iter().map(|id| id.0).collect(),
                );
            }
            topic_ids.insert(name.to_string(), topic.topic_id);
        }
        if replicas.is_empty() {
            return Err(End::failed(
                "ERROR No topics found. [topics-include] if specified, is either filtering out all topics or there is no topic.",
            ));
        }

        let mut positions = list_offsets(&mut client, &replicas.keys().cloned().collect(), time).await?;
        let late =
            positions.iter().filter(|(_, offset)| **offset < 0).map(|(partition, _)| partition.clone()).collect();
        positions.extend(list_offsets(&mut client, &late, timestamp::LATEST).await?);

        let brokers: BTreeSet<i32> = replicas.values().flatten().copied().collect();
        let clients = brokers.into_iter().map(|id| Ok((id, shell.client(options)?))).collect::<Result<_, End>>()?;
        Ok(Self { clients, wanted: Wanted { topic_ids, replicas, positions, request } })
    }

    async fn run(&mut self, interval: Duration, shell: &mut Shell) -> End {
        let (mut reported, mut warnings) = (Instant::now(), BTreeSet::new());
        loop {
            let mut copies = self
                .fetch(|warning| {
                    if warnings.insert(warning.clone()) {
                        shell.complain(warning);
                    }
                })
                .await;

            let (mut has_moved, mut largest) = (false, None);
            for (partition, position) in &mut self.wanted.positions {
                let (copies, before) = (copies.remove(partition).unwrap_or_default(), *position);
                if self.wanted.replicas.get(partition).is_some_and(|replicas| replicas.len() == copies.len())
                    && let Err(line) = compare(partition, &copies, position, |line| say(shell, &line))
                {
                    say(shell, &line);
                    return End::failed("");
                }

                has_moved |= *position > before;
                let lag = copies.values().map(|copy| copy.high_watermark.saturating_sub(*position)).max();
                largest = largest.max(lag.map(|lag| (lag, partition.clone(), *position)));
            }

            if let Some((lag, partition, offset)) = largest.filter(|_| reported.elapsed() > interval) {
                let count = self.wanted.positions.len();
                say(
                    shell,
                    &format!("max lag is {lag} for partition {partition} at offset {offset} among {count} partitions"),
                );
                reported = Instant::now();
            }
            if !has_moved {
                sleep(PAUSE).await;
            }
        }
    }

    /// Fetches from all brokers concurrently.
    async fn fetch(&mut self, mut warn: impl FnMut(String)) -> BTreeMap<TopicPartition, Copies> {
        let wanted = &self.wanted;
        let fetches = self
            .clients
            .iter_mut()
            .map(async |(broker, client)| (*broker, Box::pin(wanted.fetch(client, *broker)).await));

        let mut copies: BTreeMap<TopicPartition, Copies> = BTreeMap::new();
        for (broker, partition_responses) in join_all(fetches).await {
            let partition_responses = partition_responses
                .inspect_err(|error| warn(format!("WARN The replicas on broker {broker} cannot be read: {error}")));
            for (partition, partition_response) in partition_responses.unwrap_or_default() {
                match check(partition_response.error_code, None) {
                    Ok(()) => _ = copies.entry(partition).or_default().insert(broker, partition_response),
                    Err(error) => warn(format!("WARN Replica {broker} of {partition} cannot be read: {error}")),
                }
            }
        }
        copies
    }
}

impl Wanted {
    async fn fetch(&self, client: &mut Client, broker: i32) -> Result<Vec<(TopicPartition, PartitionData)>, Error> {
        let here =
            self.positions.iter().filter(|(it, _)| self.replicas.get(it).is_some_and(|ids| ids.contains(&broker)));
        let positions = here.map(|(TopicPartition { topic, partition }, offset)| {
            Position::new(topic, self.topic_ids.get(topic).copied().unwrap_or_default(), *partition, *offset)
        });
        let positions: Vec<_> = positions.collect();

        // This refreshes the addresses, so that a broker is found after its restart.
        client.topics(Some(&[]), false).await?;
        let response = self.request.send(client, broker, &positions).await?;

        let mut partition_responses = Vec::new();
        for topic in response.responses {
            let by_id = self.topic_ids.iter().find(|(_, id)| topic.topic.is_empty() && **id == topic.topic_id);
            let name = by_id.map_or(topic.topic.as_str(), |(name, _)| name);
            partition_responses.extend(topic.partitions.into_iter().map(|partition_response| {
                (TopicPartition::new(name, partition_response.partition_index), partition_response)
            }));
        }
        Ok(partition_responses)
    }
}

/// Moves `position` over the committed batches that all replicas have sent, and reports checksums that differ.
/// `Err` is the last line of the tool: the batches end at different offsets, or cannot be read.
fn compare(
    partition: &TopicPartition,
    copies: &Copies,
    position: &mut i64,
    mut report: impl FnMut(String),
) -> Result<(), String> {
    let mut unread: Vec<_> = copies.iter().map(|(id, copy)| (*id, copy.high_watermark, Batches::new(copy))).collect();
    loop {
        let mut headers = Vec::new();
        for (id, high_watermark, batches) in &mut unread {
            let batch = batches.next_batch().map_err(|error| {
                format!("Error in processing replica {id} in partition {partition} at offset {position}: {error}")
            })?;
            let header = batch.map(|batch| batch.header).filter(|header| header.last_offset() < *high_watermark);
            let Some(header) = header else { return Ok(()) };
            headers.push((*id, header));
        }

        let Some(((first_id, first), others)) = headers.split_first() else { return Ok(()) };
        let offset = first.last_offset();
        for (id, other) in others {
            if other.last_offset() != offset {
                return Err(format!(
                    "partition {partition}: replica {first_id}'s offset {offset} doesn't match replica {id}'s offset {}",
                    other.last_offset()
                ));
            }
            if other.crc != first.crc {
                report(format!(
                    "partition {partition} has unmatched checksum at offset {offset}; replica {first_id}'s checksum {}; \
                     replica {id}'s checksum {}",
                    first.crc, other.crc
                ));
            }
        }
        *position = first.next_offset();
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::records::BatchBuilder;

    use super::*;

    /// Each word of a log is a batch, and each letter a record. Returns the position, the reports and the last line.
    fn compared(logs: [(&str, i64); 2]) -> (i64, Vec<String>, Result<(), String>) {
        let copy = |(log, high_watermark): (&str, i64)| {
            let (mut bytes, mut offset) = (Vec::new(), 0);
            for word in log.split(' ') {
                let mut batch = BatchBuilder::new().base_offset(offset);
                for letter in word.bytes() {
                    batch.append(0, None, Some(&[letter]), []);
                    offset += 1;
                }
                bytes.extend(batch.build().unwrap());
            }
            PartitionData::default().with_high_watermark(high_watermark).with_records(Some(bytes.into()))
        };

        let (mut position, mut reports) = (0, Vec::new());
        let ended =
            compare(&TopicPartition::new("t", 0), &(1..).zip(logs.map(copy)).collect(), &mut position, |line| {
                reports.push(line);
            });
        (position, reports, ended)
    }

    #[test]
    fn only_batches_that_all_replicas_have_committed_are_compared() {
        assert_eq!(compared([("ab c d", 4), ("ab c", 3)]), (3, vec![], Ok(())));
        assert_eq!(compared([("ab c", 3), ("ab x", 2)]), (2, vec![], Ok(())));
    }

    #[test]
    fn another_checksum_is_reported_and_other_offsets_end_the_tool() {
        let (position, reports, ended) = compared([("a b cd", 4), ("a x c d", 4)]);
        assert!(
            matches!(&reports[..], [line] if line.starts_with("partition t-0 has unmatched checksum at offset 1; "))
        );
        let line = "partition t-0: replica 1's offset 3 doesn't match replica 2's offset 2";
        assert_eq!((position, ended), (2, Err(line.to_owned())));
    }
}
