//! One Fetch request, and the records of its response that a consumer may see.

use std::{cmp::Reverse, collections::BTreeSet, ops::ControlFlow};

use kafka_protocol::messages::{
    FetchRequest, FetchResponse,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::PartitionData,
};
use milena_protocol::control_record::ControlRecordType;

use super::config::Config;
use crate::{
    client::{Error, Link, TopicPartition, check, topic_name},
    groups::{Committed, Positions},
    records::{Batch, Record, corrupt},
};

/// The last version with names of topics, and the first in which a leader reports a diverging log.
const VERSION_MAX: i16 = 12;

/// A partition to fetch.
pub(super) struct Wanted {
    pub(super) partition: TopicPartition,
    pub(super) position: Committed,
    pub(super) leader_epoch: i32,
}

/// A finished request.
pub(super) struct Fetched {
    pub(super) node: i32,
    pub(super) link: Link,
    pub(super) requested: Positions,
    pub(super) response: Result<FetchResponse, Error>,
}

pub(super) async fn fetch(node: i32, mut link: Link, wanted: Vec<Wanted>, config: Config) -> Fetched {
    let request = |version| {
        let fetch_partition = |it: &Wanted| {
            FetchPartition::default()
                .with_partition(it.partition.partition)
                .with_current_leader_epoch(it.leader_epoch)
                .with_fetch_offset(it.position.offset)
                .with_last_fetched_epoch(it.position.leader_epoch.filter(|_| version == VERSION_MAX).unwrap_or(-1))
                .with_partition_max_bytes(config.partition_bytes_max)
        };
        let topics = wanted.chunk_by(|one, next| one.partition.topic == next.partition.topic).map(|partitions| {
            FetchTopic::default()
                .with_topic(topic_name(&partitions[0].partition.topic))
                .with_partitions(partitions.iter().map(fetch_partition).collect())
        });
        FetchRequest::default()
            .with_max_wait_ms(config.fetch_wait.as_millis() as i32)
            .with_min_bytes(config.fetch_bytes_min)
            .with_max_bytes(config.fetch_bytes_max)
            .with_isolation_level(config.reads_committed.into())
            .with_topics(topics.collect())
    };
    let response = link.call(VERSION_MAX, config.fetch_wait, request).await;
    let response = response.and_then(|response| check(response.error_code, None).map(|()| response));
    Fetched { node, link, requested: wanted.into_iter().map(|it| (it.partition, it.position)).collect(), response }
}

/// Passes the records from `position` on to `take`, without control records and aborted transactions. Advances
/// `position` past each record.
pub(super) fn read(
    partition_response: &PartitionData,
    position: &mut Committed,
    config: &Config,
    mut take: impl FnMut(&Record<'_>) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, Error> {
    let mut aborts_ahead: Vec<_> =
        partition_response.aborted_transactions.iter().flatten().filter(|_| config.reads_committed).collect();
    aborts_ahead.sort_by_key(|aborted| Reverse(aborted.first_offset));
    let mut aborted_producers = BTreeSet::new();
    let (mut bytes, mut scratch) = (partition_response.records.as_deref().unwrap_or_default(), Vec::new());
    while let Some(batch) = Batch::parse(bytes)? {
        let header = batch.header();
        bytes = &bytes[header.size_in_bytes()..];
        if config.checks_crcs && !batch.crc_is_valid() {
            return Err(corrupt(format!("Record batch at offset {} has a wrong checksum", header.base_offset)));
        }
        while let Some(aborted) = aborts_ahead.pop_if(|aborted| aborted.first_offset <= header.last_offset()) {
            aborted_producers.insert(aborted.producer_id.0);
        }
        let leader_epoch = Some(header.leader_epoch).filter(|epoch| *epoch >= 0);
        if header.attributes.is_control() {
            let marker = batch.records(&mut scratch)?.next().transpose()?;
            if marker.and_then(|marker| ControlRecordType::parse(marker.key?)) == Some(ControlRecordType::Abort) {
                aborted_producers.remove(&header.producer_id);
            }
        } else if !(header.attributes.is_transactional() && aborted_producers.contains(&header.producer_id)) {
            for record in batch.records(&mut scratch)? {
                let record = record?;
                if record.offset >= position.offset {
                    *position = Committed { offset: record.offset.saturating_add(1), leader_epoch };
                    if take(&record).is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
            }
        }
        if header.next_offset() > position.offset {
            *position = Committed { offset: header.next_offset(), leader_epoch };
        }
    }
    Ok(ControlFlow::Continue(()))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::AbortedTransaction;
    use milena_protocol::{
        control_record::{EndTransactionMarker, TransactionResult},
        record_batch::set_base_offset,
        records::BatchBuilder,
    };

    use super::*;
    use crate::properties::Properties;

    #[test]
    fn read_committed_skips_an_aborted_transaction_and_not_the_next_one() {
        let data =
            |id| BatchBuilder::new().producer(id, 0, 0).transactional(true).append(0, None, None, []).build().unwrap();
        let marker = |result| EndTransactionMarker { result, coordinator_epoch: 0 }.batch(7, 0, 0);
        let mut log =
            [data(7), data(8), marker(TransactionResult::Abort), data(7), marker(TransactionResult::Commit), data(8)];
        (0..).zip(&mut log).for_each(|(offset, batch)| set_base_offset(batch, offset));
        log[5].truncate(30);
        let partition_response = PartitionData::default()
            .with_records(Some(log.concat().into()))
            .with_aborted_transactions(Some(vec![AbortedTransaction::default().with_producer_id(7.into())]));
        for (level, expected) in
            [("isolation.level=read_committed", &[1, 3][..]), ("isolation.level=read_uncommitted", &[0, 1, 3])]
        {
            let (mut position, mut offsets) = (Committed::at(0), Vec::new());
            let flow =
                read(&partition_response, &mut position, &Config::read(&Properties::of(&[level])).unwrap(), |record| {
                    offsets.push(record.offset);
                    ControlFlow::Continue(())
                });
            assert_eq!((flow, &offsets[..], position.offset), (Ok(ControlFlow::Continue(())), expected, 5));
        }
    }
}
