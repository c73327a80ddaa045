//! Share groups (KIP-932), a file per idea: raw frames of every version first, then the clients.

pub(crate) mod clients;
pub(crate) mod dead_letters;
pub(crate) mod delivery;
pub(crate) mod members;
pub(crate) mod offsets;
pub(crate) mod sessions;
pub(crate) mod state;

use bytes::Bytes;
use kafka_protocol::messages::{
    CreateTopicsRequest, ShareGroupHeartbeatResponse, create_topics_request::CreatableTopic,
};
use milena_protocol::messages::share_fetch::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    groups::{settings::configure_group, until_coordinated},
    produce::run_time,
};
use crate::{
    Outcome,
    cluster::{Config, Placement},
    context::{Context, kafka_text},
    debug_json::to_json,
    raw::{
        Batch, Connection,
        groups::coordinator_of,
        records,
        requests::{Topic, assigned_to, produce},
        roles,
        share::{
            Ranges, SharePartitions, acknowledged, share_acknowledge, share_fetch, share_heartbeat, share_join,
            share_offsets,
        },
        topic_name,
    },
};

/// The config of a group that reads the records from before its start, too.
pub(crate) const FROM_THE_START: Config = &[("share.auto.offset.reset", "earliest")];

/// A share group and the topic that it reads.
pub(crate) struct ShareQueue {
    pub(crate) group: String,
    /// The name and the id of the topic.
    pub(crate) name: String,
    pub(crate) id: Uuid,
    partitions: i32,
}

impl ShareQueue {
    /// Creates the topic, and waits for the coordinators of a group with the same name.
    pub(crate) fn new(context: &Context<'_>, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Outcome<Self> {
        let id = context.create_topic(name, partitions, &[])?;
        let queue = Self { group: name.to_owned(), name: name.to_owned(), id, partitions };
        queue.prepare(context, configs)?;
        Ok(queue)
    }

    /// As `new`, with one member that has all partitions. Its id is "member".
    pub(crate) fn joined(context: &Context<'_>, name: &str, partitions: i32, configs: Config) -> Outcome<Self> {
        let queue = Self::new(context, name, partitions, configs)?;
        queue.join(context)?;
        Ok(queue)
    }

    /// Another group with one member on the same topic.
    fn read_by(&self, context: &Context<'_>, group: &str, configs: &[(&str, &str)]) -> Outcome<Self> {
        let queue = Self { group: group.to_owned(), name: self.name.clone(), ..*self };
        queue.prepare(context, configs)?;
        queue.join(context)?;
        Ok(queue)
    }

    fn prepare(&self, context: &Context<'_>, configs: &[(&str, &str)]) -> Outcome {
        if context.cluster.placement() == Placement::ByRole {
            // The answer does not matter: an earlier scenario may have created it.
            let topic = CreatableTopic::default().with_name(topic_name("__share_group_state"));
            let topics = vec![assigned_to(topic, roles::TRANSACTIONS, 3)];
            context.demand(7, &CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(30_000))?;
        }
        until_coordinated(context, &self.group)?;
        configure_group(context, &self.group, configs)?;

        (0..self.partitions).try_for_each(|partition| {
            let (find, summary) = (coordinator_of(6, &self.key(partition), 2), self.state(&[partition]).summary());
            context.until("a share coordinator", |context| {
                let is_ready = context.demand(6, &find)?.coordinators[0].error_code == 0
                    && context.demand(1, &summary)?.results[0].partitions[0].error_code == 0;
                Ok(is_ready.then_some(()))
            })
        })
    }

    pub(crate) fn join(&self, context: &Context<'_>) -> Outcome {
        let joined = context.demand(1, &share_join(&self.group, "member", &[&self.name]))?;
        if assigned_count(&joined) < self.partitions as usize {
            self.until_assigned(context, "member", joined.member_epoch, self.partitions as usize)?;
        }
        Ok(())
    }

    /// Sends heartbeats until an answer assigns this many partitions.
    fn until_assigned(
        &self,
        context: &Context<'_>,
        member: &str,
        mut epoch: i32,
        count: usize,
    ) -> Outcome<ShareGroupHeartbeatResponse> {
        context.until(&format!("{member} has {count} partitions"), |context| {
            let response = context.demand(1, &share_heartbeat(&self.group, member, epoch))?;
            if response.error_code != 0 {
                return Err(format!("a heartbeat was answered {response:?}").into());
            }
            epoch = response.member_epoch;
            Ok((response.assignment.is_some() && assigned_count(&response) == count).then_some(response))
        })
    }

    pub(crate) fn leave(&self, context: &Context<'_>) -> Outcome {
        context.demand(1, &share_heartbeat(&self.group, "member", -1)).map(drop)
    }

    pub(crate) fn topic(&self) -> Topic<'_> {
        Topic { name: &self.name, id: self.id }
    }

    /// The key by which FindCoordinator finds the share coordinator.
    pub(crate) fn key(&self, partition: i32) -> String {
        format!("{}:{}:{partition}", self.group, kafka_text(self.id))
    }

    pub(crate) fn state<'a>(&'a self, partitions: &'a [i32]) -> SharePartitions<'a> {
        SharePartitions { group: &self.group, topic_id: self.id, partitions }
    }

    /// Appends batches with these numbers of records to partition 0.
    pub(crate) fn append(&self, context: &Context<'_>, sizes: &[usize]) -> Outcome {
        sizes.iter().try_for_each(|&size| self.append_to(context, 0, run_time(), size))
    }

    fn append_to(&self, context: &Context<'_>, partition: i32, time: i64, size: usize) -> Outcome {
        self.append_batch(context, partition, Batch::new(time, &vec!["job"; size]).encode())
    }

    fn append_batch(&self, context: &Context<'_>, partition: i32, batch: Bytes) -> Outcome {
        let response = context.demand(9, &produce(9, -1, self.topic(), &[(partition, batch)]))?;
        match response.responses[0].partition_responses[0].error_code {
            0 => Ok(()),
            code => Err(format!("Produce to {}: error {code}", self.name).into()),
        }
    }

    /// Records the start offsets and lags of the group.
    fn record_offsets(&self, context: &mut Context<'_>, step: &str) -> Outcome {
        let response = context.demand(1, &share_offsets(&self.group, None))?;
        context.record(step, to_json(&response.groups));
        Ok(())
    }

    /// A share session that its first fetch opens.
    pub(crate) fn session(&self, context: &Context<'_>, member: &'static str, version: i16) -> Outcome<ShareSession> {
        let (connection, group) = (context.connect()?, self.group.clone());
        Ok(ShareSession { connection, group, member, topic_id: self.id, partition: 0, epoch: 0, version })
    }
}

fn assigned_count(response: &ShareGroupHeartbeatResponse) -> usize {
    response.assignment.iter().flat_map(|all| &all.topic_partitions).map(|row| row.partitions.len()).sum()
}

/// A member's connection to the leader. Its requests are about partition 0, unless a step changes them.
pub(crate) struct ShareSession {
    connection: Connection,
    group: String,
    member: &'static str,
    topic_id: Uuid,
    partition: i32,
    /// The epoch of the next request.
    epoch: i32,
    version: i16,
}

impl ShareSession {
    pub(crate) fn fetching(&self, ranges: Ranges<'_>) -> ShareFetchRequest {
        share_fetch(&self.group, self.member, self.epoch, vec![acknowledged(self.topic_id, self.partition, ranges)])
    }

    /// A fetch that the broker answers at once, without records.
    pub(crate) fn fetching_none(&self, ranges: Ranges<'_>) -> ShareFetchRequest {
        ShareFetchRequest { max_wait_ms: 0, min_bytes: 0, max_bytes: 0, max_records: 0, ..self.fetching(ranges) }
    }

    pub(crate) fn acknowledging(&self, ranges: Ranges<'_>) -> ShareAcknowledgeRequest {
        share_acknowledge(
            &self.group,
            self.member,
            self.epoch,
            vec![acknowledged(self.topic_id, self.partition, ranges)],
        )
    }

    /// Sends a ShareFetch and records the answer.
    pub(crate) fn ask(&mut self, context: &mut Context<'_>, step: &str, request: &ShareFetchRequest) -> Outcome {
        self.send(request)?;
        self.hear(context, step)
    }

    fn send(&mut self, request: &ShareFetchRequest) -> Outcome {
        self.connection.send(self.version, request)
    }

    fn hear(&mut self, context: &mut Context<'_>, step: &str) -> Outcome {
        let response = self.receive()?;
        context.record(step, with_short_batches(&response));
        Ok(())
    }

    fn receive(&mut self) -> Outcome<ShareFetchResponse> {
        let answer = self.connection.receive::<ShareFetchRequest>(self.version)?;
        let shown = answer.to_json();
        let response =
            answer.response().ok_or_else(|| format!("ShareFetch {} of {}: {shown}", self.epoch, self.member))?;
        self.epoch += i32::from(response.error_code == 0);
        Ok(response)
    }

    /// Fetches until records or an error come, and records that answer. The waits are short: Kafka wakes no fetch after a
    /// release.
    fn fetch(&mut self, context: &mut Context<'_>, step: &str) -> Outcome<ShareFetchResponse> {
        let response = context.until(step, |_| {
            self.send(&ShareFetchRequest { max_wait_ms: 200, ..self.fetching(&[]) })?;
            let response = self.receive()?;
            let mut rows = response.responses.iter().flat_map(|topic| &topic.partitions);
            let has_news = rows.any(|row| row.error_code != 0 || !row.acquired_records.is_empty());
            Ok((has_news || response.error_code != 0).then_some(response))
        })?;
        context.record(step, with_short_batches(&response));
        Ok(response)
    }

    /// Records what a short wait acquires.
    fn fetch_briefly(&mut self, context: &mut Context<'_>, step: &str) -> Outcome {
        self.send(&ShareFetchRequest { max_wait_ms: 50, ..self.fetching(&[]) })?;
        let response = self.receive()?;
        context.record(step, json!({"error_code": response.error_code, "acquired": acquired_ranges(&response)}));
        Ok(())
    }

    fn acknowledge(&mut self, context: &mut Context<'_>, step: &str, ranges: Ranges<'_>) -> Outcome {
        self.tell(context, step, &self.acknowledging(ranges))
    }

    /// Sends a ShareAcknowledge and records the answer.
    pub(crate) fn tell(&mut self, context: &mut Context<'_>, step: &str, request: &ShareAcknowledgeRequest) -> Outcome {
        let response = context.ask(step, &mut self.connection, self.version, request)?;
        self.epoch += i32::from(response.is_some_and(|response| response.error_code == 0));
        Ok(())
    }
}

/// The first and the last offset of each acquired range.
fn acquired_ranges(response: &ShareFetchResponse) -> Vec<(i64, i64)> {
    let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
    rows.flat_map(|row| &row.acquired_records).map(|range| (range.first_offset, range.last_offset)).collect()
}

/// The answer with only the offsets of its record batches.
fn with_short_batches(response: &ShareFetchResponse) -> Value {
    let mut answer = to_json(response);
    records::describe_fields(&mut answer);
    let topics = answer["responses"].as_array_mut().into_iter().flatten();
    for row in topics.filter_map(|topic| topic["partitions"].as_array_mut()).flatten() {
        for batch in row["records"].as_array_mut().into_iter().flatten() {
            *batch = json!(format!("{} from {}", batch["count"], batch["base_offset"]));
        }
    }
    answer
}
