//! Requests that only the leader of a partition serves.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use kafka_protocol::messages::{
    ListOffsetsRequest, MetadataResponse, OffsetForLeaderEpochRequest, TopicName,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
    offset_for_leader_epoch_response::EpochEndOffset,
};

use super::{Client, Error, ResponseError, To, check, leader, topic_name};

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
}

impl TopicPartition {
    pub fn new(topic: &str, partition: i32) -> Self {
        Self { topic: topic.to_owned(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.topic, self.partition)
    }
}

/// Groups partitions by topic, as requests list them.
pub fn by_topic<'a, T>(
    partitions: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> BTreeMap<&'a str, Vec<(i32, T)>> {
    let mut topics: BTreeMap<&str, Vec<(i32, T)>> = BTreeMap::new();
    for (partition, value) in partitions {
        topics.entry(&partition.topic).or_default().push((partition.partition, value));
    }
    topics
}

/// The indexes of these partitions, by topic.
pub(crate) fn indexes_by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> impl Iterator<Item = (TopicName, Vec<i32>)> {
    let topics = by_topic(partitions.into_iter().map(|partition| (partition, ()))).into_iter();
    topics.map(|(name, entries)| (topic_name(name), entries.into_iter().map(|(index, ())| index).collect()))
}

/// Where a partition ends for a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// At the high watermark.
    Uncommitted = 0,
    /// At the last stable offset. A Fetch response then lists the aborted transactions.
    Committed = 1,
}

/// The special timestamps of ListOffsets.
pub mod timestamp {
    /// The end of the partition.
    pub const LATEST: i64 = -1;
    /// The first offset.
    pub const EARLIEST: i64 = -2;
    /// The first offset on the leader's disk.
    pub const EARLIEST_LOCAL: i64 = -4;
}

/// The result of ListOffsets for one partition: the offset, or -1 if there is none.
pub type ListedOffset = Result<i64, Error>;

/// A leader's result for each partition.
pub(crate) type Offsets = BTreeMap<TopicPartition, ListedOffset>;

/// One partition of a ListOffsets request.
#[derive(Debug, Clone, Copy)]
pub struct OffsetQuery<'a> {
    pub topic: &'a str,
    pub partition: i32,
    /// A leader of another epoch refuses the query. With -1 it does not check.
    pub leader_epoch: i32,
    /// Milliseconds since 1970, or a special [`timestamp`].
    pub time: i64,
}

impl<'a> OffsetQuery<'a> {
    /// A query for a leader of any epoch.
    pub fn new(partition: &'a TopicPartition, time: i64) -> Self {
        Self { topic: &partition.topic, partition: partition.partition, leader_epoch: -1, time }
    }
}

impl Client {
    /// Asks a leader where leader epochs end. Each query has a topic, a partition, its current epoch, and the wanted one.
    pub async fn epoch_ends(
        &mut self,
        leader: i32,
        queries: &[(&str, i32, i32, i32)],
    ) -> Result<BTreeMap<TopicPartition, EpochEndOffset>, Error> {
        let topics = queries.chunk_by(|one, next| one.0 == next.0).map(|of_topic| {
            let partitions = of_topic.iter().map(|&(_, partition, current, wanted)| {
                OffsetForLeaderPartition::default()
                    .with_partition(partition)
                    .with_current_leader_epoch(current)
                    .with_leader_epoch(wanted)
            });
            OffsetForLeaderTopic::default().with_topic(topic_name(of_topic[0].0)).with_partitions(partitions.collect())
        });
        let request = OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(topics.collect());

        let mut ends = BTreeMap::new();
        for topic in self.call(To::Node(leader), |_| request).await?.topics {
            for end in topic.partitions {
                ends.insert(TopicPartition::new(&topic.topic, end.partition), end);
            }
        }
        Ok(ends)
    }

    /// Keeps only the partitions that have a leader.
    ///
    /// # Errors
    /// No server responds.
    pub async fn led(&mut self, partitions: BTreeSet<TopicPartition>) -> Result<BTreeSet<TopicPartition>, Error> {
        let topics: BTreeSet<&str> = partitions.iter().map(|partition| &*partition.topic).collect();
        let topics: Vec<&str> = topics.into_iter().collect();
        if topics.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut led = BTreeSet::new();
        for topic in self.metadata(Some(&topics)).await?.topics {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            let with_leader = topic.partitions.iter().filter(|partition| partition.leader_id.0 >= 0);
            led.extend(with_leader.map(|partition| TopicPartition::new(&name, partition.partition_index)));
        }
        Ok(partitions.intersection(&led).cloned().collect())
    }

    /// Groups partitions by their leader.
    ///
    /// # Errors
    /// A partition does not exist or has no leader at the moment.
    pub async fn leaders<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<BTreeMap<i32, Vec<&'a TopicPartition>>, Error> {
        let (leaders, without) = self.find_leaders(partitions).await?;
        without.map_or(Ok(leaders), Err)
    }

    /// Groups partitions by their leader. If some have no leader, also returns the error of one of them.
    ///
    /// # Errors
    /// No server responds.
    pub async fn find_leaders<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<(BTreeMap<i32, Vec<&'a TopicPartition>>, Option<Error>), Error> {
        let partitions: Vec<&TopicPartition> = partitions.into_iter().collect();
        let mut topics: Vec<&str> = partitions.iter().map(|partition| &*partition.topic).collect();
        topics.sort_unstable();
        topics.dedup();
        let mut leaders: BTreeMap<i32, Vec<&TopicPartition>> = BTreeMap::new();
        if topics.is_empty() {
            return Ok((leaders, None));
        }
        let response = self.metadata(Some(&topics)).await?;
        let mut without = None;
        for partition in partitions {
            match leader_in(&response, partition) {
                Ok(leader) => leaders.entry(leader).or_default().push(partition),
                Err(error) => without = Some(error),
            }
        }
        Ok((leaders, without))
    }

    /// Looks up the offset for a timestamp in each partition. A retriable error fails the whole call.
    ///
    /// # Errors
    /// A leader cannot be found, or the request to it fails.
    pub async fn offsets(
        &mut self,
        times: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, ListedOffset>, Error> {
        let (mut left, mut offsets) = (times.clone(), BTreeMap::new());
        self.take_offsets_for_tools(&mut left, &mut offsets).await?;
        Ok(offsets)
    }

    /// Like [`Client::offsets`], but with retries. A partition without a leader does not fail the other partitions.
    ///
    /// # Errors
    /// No partition has a result.
    pub async fn list_offsets(
        &mut self,
        times: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, ListedOffset>, Error> {
        let (mut left, mut offsets) = (times.clone(), BTreeMap::new());
        let listed = self
            .operation("listOffsets", async |client| client.take_offsets_for_tools(&mut left, &mut offsets).await)
            .await;
        match listed {
            Err(error) if offsets.is_empty() => Err(error),
            Err(error) => {
                offsets.extend(left.into_keys().map(|partition| (partition, Err(error.clone()))));
                Ok(offsets)
            }
            Ok(()) => Ok(offsets),
        }
    }

    /// Sends ListOffsets to one leader. The queries of a topic must be adjacent. `timeout_ms` limits a lookup in remote
    /// storage; with 0 the broker uses its own limit.
    pub async fn offsets_on(
        &mut self,
        leader: i32,
        queries: &[OffsetQuery<'_>],
        isolation: Isolation,
        timeout_ms: i32,
    ) -> Result<BTreeMap<TopicPartition, ListedOffset>, Error> {
        let topics = queries.chunk_by(|one, next| one.topic == next.topic).map(|queries| {
            let partitions = queries.iter().map(|query| {
                ListOffsetsPartition::default()
                    .with_partition_index(query.partition)
                    .with_current_leader_epoch(query.leader_epoch)
                    .with_timestamp(query.time)
            });
            ListOffsetsTopic::default().with_name(topic_name(queries[0].topic)).with_partitions(partitions.collect())
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level(isolation as i8)
            .with_timeout_ms(timeout_ms)
            .with_topics(topics.collect());

        let mut offsets = Offsets::new();
        for topic in self.call(To::Node(leader), |_| request).await?.topics {
            for entry in &topic.partitions {
                let offset = check(entry.error_code, None).map(|()| entry.offset);
                offsets.insert(TopicPartition::new(&topic.name, entry.partition_index), offset);
            }
        }
        Ok(offsets)
    }

    /// As [`Client::take_offsets`], but the error for an unfinished restore is final. A tool must not wait for hours.
    async fn take_offsets_for_tools(
        &mut self,
        left: &mut BTreeMap<TopicPartition, i64>,
        offsets: &mut BTreeMap<TopicPartition, ListedOffset>,
    ) -> Result<(), Error> {
        let error = match self.take_offsets(Isolation::Uncommitted, left, offsets).await {
            Err(error) if error.is(ResponseError::OffsetNotAvailable) => error,
            outcome => return outcome,
        };
        let restoring = Box::pin(self.unfinished_restores()).await?;
        for (partition, _) in left.extract_if(.., |partition, _| restoring.contains(&partition.topic)) {
            let message = format!("The topic {} has no offsets until its restore has finished.", partition.topic);
            offsets.insert(partition, Err(Error::new(ResponseError::OffsetNotAvailable, Some(&message)).at_once()));
        }
        if left.is_empty() { Ok(()) } else { Err(error) }
    }

    /// Sends ListOffsets, and moves each partition that gets a final result from `left` to `offsets`.
    pub(crate) async fn take_offsets(
        &mut self,
        isolation: Isolation,
        left: &mut BTreeMap<TopicPartition, i64>,
        offsets: &mut BTreeMap<TopicPartition, ListedOffset>,
    ) -> Result<(), Error> {
        let times = left.clone();
        let (leaders, mut retriable_error) = self.find_leaders(times.keys()).await?;
        for (leader, partitions) in leaders {
            let queries: Vec<_> = partitions.into_iter().map(|it| OffsetQuery::new(it, times[it])).collect();
            let response = self.offsets_on(leader, &queries, isolation, 0).await;
            retriable_error = settle(response, left, offsets)?.or(retriable_error);
        }
        retriable_error.map_or(Ok(()), Err)
    }
}

/// Moves each partition with a final result in a leader's response from `left` to `done`. Returns the last retriable
/// error as a value, so that the caller can continue with the other leaders.
pub(crate) fn settle(
    response: Result<Offsets, Error>,
    left: &mut BTreeMap<TopicPartition, i64>,
    done: &mut Offsets,
) -> Result<Option<Error>, Error> {
    let outcomes = match response {
        Err(error) if error.is_retriable => return Ok(Some(error)),
        response => response?,
    };
    let mut retriable_error = None;
    for (partition, outcome) in outcomes {
        match outcome {
            Err(error) if error.is_retriable => retriable_error = Some(error),
            outcome => {
                left.remove(&partition);
                done.insert(partition, outcome);
            }
        }
    }
    Ok(retriable_error)
}

fn leader_in(metadata: &MetadataResponse, partition: &TopicPartition) -> Result<i32, Error> {
    let topic =
        metadata.topics.iter().find(|entry| entry.name.as_ref().is_some_and(|name| ***name == *partition.topic));
    check(topic.map_or(ResponseError::UnknownTopicOrPartition.code(), |topic| topic.error_code), None)?;
    let mut entries = topic.into_iter().flat_map(|topic| &topic.partitions);
    let entry = entries.find(|entry| entry.partition_index == partition.partition);
    leader(entry.ok_or_else(|| Error::new(ResponseError::UnknownTopicOrPartition, None))?)
}
