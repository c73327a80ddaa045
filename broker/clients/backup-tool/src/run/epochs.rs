//! The end offsets of leader epochs, for the chains whose last batch compaction has removed.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::messages::offset_for_leader_epoch_response::EpochEndOffset;
use milena_backup::manifest::Manifest;
use milena_client::{Client, Error, To, TopicPartition, check};
use milena_protocol::LeaderEpoch;

use super::brokers::Brokers;
use super::topics::{Layout, Led, fail};
use crate::output::now;

/// The key of LeaderAndIsr, which only brokers with ZooKeeper support.
const LEADER_AND_ISR: i16 = 4;

type Wanted<'a> = Vec<(Led<'a>, LeaderEpoch)>;
type Ends = BTreeMap<TopicPartition, EpochEndOffset>;

/// Asks the leaders for the epochs that their partitions wait for. A partition without a result fails.
pub(super) async fn read_epoch_ends(brokers: &mut Brokers, layout: &Layout, manifest: &mut Manifest) {
    let mut by_leader: BTreeMap<i32, Wanted<'_>> = BTreeMap::new();
    for (name, topic) in &manifest.topics {
        for led in layout.led_of(name) {
            let partition = topic.partitions.get(led.index as usize);
            if let Some(epoch) = partition.and_then(|it| it.epoch_to_look_up(led.leader.epoch)) {
                by_leader.entry(led.leader.node).or_default().push((led, epoch));
            }
        }
    }

    let call = async |client: &mut Client, id, wanted: &Wanted<'_>| Box::pin(ask(client, id, wanted)).await;
    for (wanted, response) in brokers.call_each(by_leader, call).await {
        for (led, _) in wanted {
            let Some(partition) = manifest.partition_mut(led.topic, led.index) else { continue };
            let found = match &response {
                Ok(Some(ends)) => end_of(ends, led).map(|end| Some((end.leader_epoch, end.end_offset))),
                Ok(None) => Ok(None),
                Err(error) => Err(error.clone()),
            };
            match found {
                Ok(found) => partition.on_epoch_end(led.leader.epoch, found),
                Err(error) => fail(partition, "Describe", &error, now()),
            }
        }
    }
}

/// Returns `None` if the broker's epochs prove nothing. With ZooKeeper, a leader may keep its epoch when it restarts,
/// even with an older copy of its disk.
async fn ask(client: &mut Client, broker: i32, wanted: &Wanted<'_>) -> Result<Option<Ends>, Error> {
    let versions = client.api_versions(To::Node(broker)).await?;
    let supports = |key: i16| versions.api_keys.iter().any(|api| api.api_key == key);
    if supports(LEADER_AND_ISR) || !supports(ApiKey::OffsetForLeaderEpoch as i16) {
        return Ok(None);
    }

    let queries = wanted.iter().map(|(led, epoch)| (led.topic, led.index, led.leader.epoch, *epoch));
    Ok(Some(client.epoch_ends(broker, &queries.collect::<Vec<_>>()).await?))
}

fn end_of<'a>(ends: &'a Ends, led: Led<'_>) -> Result<&'a EpochEndOffset, Error> {
    let missing = || Error::new(ResponseError::OffsetNotAvailable, Some("The leader has returned no epoch"));
    let end = ends.get(&TopicPartition::new(led.topic, led.index)).ok_or_else(missing)?;
    check(end.error_code, None).map(|()| end)
}
