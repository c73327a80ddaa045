//! Those who only look: committed offsets and states of groups, and the sink as a read_committed reader sees it.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, OffsetFetchRequest,
    offset_fetch_request::OffsetFetchRequestTopic,
};
use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    message::BorrowedMessage,
};

use super::{
    PARTITIONS, PATIENCE, SINK, SOURCE, client,
    event::{AtRest, Copied, Event, Place},
    history::History,
    log_poll_error,
    member::{Group, Protocol},
};
use crate::{
    Outcome,
    raw::{
        Connection,
        requests::list_offsets,
        route::{to_coordinator, to_leaders},
        text, topic_name,
    },
};

const NOT_COORDINATOR: i16 = 16;

/// Between two looks.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Asks again and again where the groups go on.
pub(crate) fn watch_offsets(bootstrap: &str, history: &History, groups: &[Group], stop: &AtomicBool) {
    let mut coordinators: Vec<Option<Connection>> = groups.iter().map(|_| None).collect();
    while !stop.load(Ordering::Acquire) {
        for (group, coordinator) in groups.iter().zip(&mut coordinators) {
            let asked = history.len();
            // While brokers are gone there may be no coordinator, and later another one.
            let connected = coordinator.take().map_or_else(|| to_coordinator(bootstrap, group.name), Ok);
            let Ok(mut connection) = connected else { continue };
            if let Ok(next) = committed(&mut connection, group.name) {
                history.record_all(next.into_iter().map(|next| Event::Told { group: group.name, next, asked }));
                *coordinator = Some(connection);
            }
        }
        std::thread::sleep(LOOK_AGAIN);
    }
}

/// Where a group goes on, as far as the coordinator is ready to say it. An error if this is not its coordinator.
pub(crate) fn committed(connection: &mut Connection, group: &str) -> Outcome<Vec<Place>> {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name(SOURCE))
        .with_partition_indexes((0..PARTITIONS).collect());
    let request = OffsetFetchRequest::default()
        .with_group_id(text(group).into())
        .with_topics(Some(vec![topic]))
        .with_require_stable(true);
    let response = connection.call(7, &request)?.response().ok_or("no answer to an OffsetFetch")?;
    if response.error_code == NOT_COORDINATOR {
        return Err(format!("{group} has another coordinator").into());
    }
    let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(rows
        .filter(|row| response.error_code == 0 && row.error_code == 0 && row.committed_offset >= 0)
        .map(|row| Place { partition: row.partition_index, offset: row.committed_offset })
        .collect())
}

/// An error, with what the coordinator says, unless a group is stable with so many members.
pub(crate) fn check_stable(bootstrap: &str, group: Group, members: usize) -> Outcome {
    let mut connection = to_coordinator(bootstrap, group.name)?;
    let name = text(group.name).into();
    let (state, found, description) = match group.protocol {
        Protocol::Classic => {
            let request = DescribeGroupsRequest::default().with_groups(vec![name]);
            let response = connection.call(5, &request)?.response().ok_or("no answer to a DescribeGroups")?;
            let group = response.groups.into_iter().next().ok_or("DescribeGroups answered no group")?;
            (group.group_state.clone(), group.members.len(), format!("{group:?}"))
        }
        Protocol::Consumer => {
            let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![name]);
            let response = connection.call(0, &request)?.response().ok_or("no answer to a ConsumerGroupDescribe")?;
            let group = response.groups.into_iter().next().ok_or("ConsumerGroupDescribe answered no group")?;
            (group.group_state.clone(), group.members.len(), format!("{group:?}"))
        }
    };
    if &*state == "Stable" && found == members { Ok(()) } else { Err(description.into()) }
}

/// The ends of a topic's partitions for readers of this isolation level.
pub(crate) fn ends(bootstrap: &str, topic: &str, isolation_level: i8) -> Outcome<Vec<i64>> {
    let ends = (0..).zip(to_leaders(bootstrap, topic)?).map(|(partition, mut leader)| {
        let request = list_offsets(topic, &[(partition, -1)]).with_isolation_level(isolation_level);
        let response = leader.call(4, &request)?.response().ok_or("no answer to a ListOffsets")?;
        let row = response.topics.first().and_then(|topic| topic.partitions.first()).ok_or("ListOffsets has no row")?;
        match row.error_code {
            0 => Ok(row.offset),
            code => Err(format!("ListOffsets of {topic}-{partition} answered {code}").into()),
        }
    });
    ends.collect()
}

/// Follows the sink, read_committed.
pub(crate) fn watch_sink(bootstrap: &str, history: &History, stop: &AtomicBool) -> Outcome {
    let consumer = reader(bootstrap, SINK, "read_committed")?;
    while !stop.load(Ordering::Acquire) {
        match consumer.poll(LOOK_AGAIN) {
            Some(Ok(message)) => history.record(Event::Visible { at: place(&message), copied: copied(&message)? }),
            Some(Err(KafkaError::PartitionEOF(_))) | None => {}
            Some(Err(error)) => log_poll_error(SINK, &error),
        }
    }
    Ok(())
}

/// Reads both topics from their starts to their ends.
pub(crate) fn read_at_rest(bootstrap: &str) -> Outcome<AtRest> {
    let mut found = AtRest::default();
    read_whole(bootstrap, SOURCE, "read_uncommitted", |message| {
        found.source.push((place(message), std::str::from_utf8(message.payload().unwrap_or_default())?.parse()?));
        Ok(())
    })?;
    read_whole(bootstrap, SINK, "read_committed", |message| {
        found.sink.push((place(message), copied(message)?));
        Ok(())
    })?;
    Ok(found)
}

/// Hands each record of a topic to `take`, up to the end of each partition.
pub(crate) fn read_whole(
    bootstrap: &str,
    topic: &str,
    isolation: &str,
    mut take: impl FnMut(&BorrowedMessage<'_>) -> Outcome,
) -> Outcome {
    let consumer = reader(bootstrap, topic, isolation)?;
    let mut ended = BTreeSet::new();
    let give_up = Instant::now() + PATIENCE;
    while ended.len() < PARTITIONS as usize {
        match consumer.poll(LOOK_AGAIN) {
            Some(Ok(message)) => take(&message)?,
            Some(Err(KafkaError::PartitionEOF(partition))) => _ = ended.insert(partition),
            Some(Err(_)) | None if Instant::now() > give_up => {
                return Err(format!("{topic} could not be read to its end in {PATIENCE:?}").into());
            }
            Some(Err(error)) => log_poll_error(topic, &error),
            None => {}
        }
    }
    Ok(())
}

/// A consumer at the start of all partitions of a topic, without a group.
pub(crate) fn reader(bootstrap: &str, topic: &str, isolation: &str) -> Outcome<BaseConsumer> {
    let consumer: BaseConsumer = client(bootstrap)
        .set("group.id", "never-joined")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("isolation.level", isolation)
        .set("fetch.wait.max.ms", "50")
        .create()?;
    let mut partitions = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        partitions.add_partition_offset(topic, partition, Offset::Beginning)?;
    }
    consumer.assign(&partitions)?;
    Ok(consumer)
}

fn place(message: &BorrowedMessage<'_>) -> Place {
    Place { partition: message.partition(), offset: message.offset() }
}

/// From `<transaction>:<partition>:<offset>`.
fn copied(message: &BorrowedMessage<'_>) -> Outcome<Copied> {
    let text = std::str::from_utf8(message.payload().unwrap_or_default())?;
    let wrong = || format!("the sink holds {text:?} at {}", place(message));
    let mut parts = text.split(':');
    let mut next = || parts.next().ok_or_else(wrong);
    Ok(Copied { transaction: next()?.parse()?, of: Place { partition: next()?.parse()?, offset: next()?.parse()? } })
}
