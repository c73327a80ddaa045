//! One Fetch request, and the records of its response that a consumer may see.

use std::ops::ControlFlow;

use kafka_protocol::messages::{FetchResponse, fetch_response::PartitionData};
use uuid::Uuid;

use super::config::Config;
use crate::{
    client::{Error, Link, TopicPartition, check},
    fetch::{Batches, Fetch, NAMES_VERSION, Position},
    groups::{Committed, Positions},
    records::{Record, corrupt},
};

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
    let fetch = Fetch {
        max_bytes: config.fetch_bytes_max,
        min_bytes: config.fetch_bytes_min,
        max_wait_ms: config.fetch_wait.as_millis() as i32,
        ..Fetch::new(config.partition_bytes_max, config.isolation())
    };
    let positions = wanted.iter().map(|Wanted { partition, position, leader_epoch }| Position {
        leader_epoch: *leader_epoch,
        last_fetched_epoch: position.leader_epoch.unwrap_or(-1),
        ..Position::new(&partition.topic, Uuid::nil(), partition.partition, position.offset)
    });
    let positions: Vec<_> = positions.collect();
    let response = link.call(NAMES_VERSION, config.fetch_wait, |version| fetch.request(&positions, version)).await;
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
    let mut batches = Batches::new(partition_response);
    let mut scratch = Vec::new();
    while let Some(fetched) = batches.next_batch()? {
        let (header, batch) = (fetched.header, fetched.view());
        if config.checks_crcs && !batch.crc_is_valid() {
            return Err(corrupt(format!("Record batch at offset {} has a wrong checksum", header.base_offset)));
        }
        let leader_epoch = Some(header.leader_epoch).filter(|epoch| *epoch >= 0);
        if header.attributes.is_control() {
            batch.marker()?;
        } else if !(fetched.is_aborted && config.reads_committed) {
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
