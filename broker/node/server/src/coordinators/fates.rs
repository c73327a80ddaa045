//! TransactionFates, a request of our own: a leader asks what has become of transactions that are open in its logs.
//!
//! A log does not know the transactional id, so the request goes to every coordinator. Its body is JSON: the offset
//! of the sender's metadata, and the producer id, producer epoch, topic and partition of each transaction. The response
//! has one byte for each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf as _;
use futures_util::future::{join, join_all};
use kafka_protocol::ResponseError;
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::TransactionShard;
use milena_coordinator::transaction::request::{Fate, OpenTransaction, TransactionReply, TransactionRequest};
use milena_metadata::record::NO_LEADER;
use milena_protocol::control_record::TransactionResult;
use milena_protocol::{ProducerEpoch, ProducerId};
use milena_replica::brokers::{Brokers, TRANSACTION_FATES};
use milena_replica::replica::Replicas;
use tokio::time::timeout;

use super::TRANSACTIONS_TOPIC;
use super::runtime::Runtime;

/// A broker that takes longer is left out, so that it does not delay the responses of the others.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a broker waits for the sender's metadata, before it responds that it knows nothing.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);

/// A byte of the response is a position in this list.
const FATES: [Option<Fate>; 6] = [
    None,
    Some(Fate::InProgress),
    Some(Fate::MayBeInProgress),
    Some(Fate::Completed(TransactionResult::Commit)),
    Some(Fate::Completed(TransactionResult::Abort)),
    Some(Fate::Unknown),
];

/// The producer id, producer epoch, topic and partition of a transaction in a request.
type Row = (ProducerId, ProducerEpoch, String, i32);

/// Sends and serves TransactionFates.
pub(crate) struct Fates {
    pub(super) replicas: Arc<Replicas>,
    pub(super) transactions: Arc<Runtime<TransactionShard>>,
    pub(super) brokers: Arc<Brokers>,
}

impl Fates {
    /// The fate of each transaction. It is `None` if no coordinator that has responded knows the producer.
    pub(super) async fn find(&self, open: &[OpenTransaction]) -> Vec<Option<Fate>> {
        let metadata_offset = self.replicas.image().offset;
        let body = encode_request(metadata_offset, open);
        let remote = self.other_coordinators().into_iter().map(|broker| self.find_remote(broker, &body));
        let local = timeout(RESPONSE_TIMEOUT, self.find_local(metadata_offset, open.into()));
        let (local, remote) = join(local, join_all(remote)).await;

        let mut fates = local.unwrap_or_else(|_| vec![None; open.len()]);
        for response in remote {
            for (fate, found) in fates.iter_mut().zip(response) {
                *fate = fate.or(found);
            }
        }
        fates
    }

    /// Handles the body of a request, and returns the body of the response.
    pub(crate) async fn serve(&self, body: &[u8]) -> Result<Vec<u8>, ResponseError> {
        let (metadata_offset, open) = decode_request(body).ok_or(ResponseError::InvalidRequest)?;
        let code = |fate: Option<Fate>| FATES.iter().position(|known| *known == fate).unwrap_or(0) as u8;
        Ok(self.find_local(metadata_offset, open).await.into_iter().map(code).collect())
    }

    fn other_coordinators(&self) -> BTreeSet<i32> {
        let image = self.replicas.image();
        let Some(topic) = image.topics.by_name(TRANSACTIONS_TOPIC) else { return BTreeSet::new() };
        let leaders = topic.partitions.values().map(|partition| partition.leader);
        leaders.filter(|leader| ![NO_LEADER, self.brokers.id].contains(leader)).collect()
    }

    async fn find_local(&self, metadata_offset: i64, open: Arc<[OpenTransaction]>) -> Vec<Option<Fate>> {
        let mut fates = vec![None; open.len()];
        // A coordinator that an election has replaced may still have its lease. It would report a transaction of its
        // successor as over, and the leader would hold it for the operator.
        if timeout(METADATA_TIMEOUT, self.replicas.applied(metadata_offset)).await.is_err() {
            return fates;
        }

        for reply in self.transactions.call_all(|| TransactionRequest::FindFates(Arc::clone(&open))).await {
            if let Ok(TransactionReply::Fates(found)) = reply {
                for (index, fate) in found {
                    fates[index] = Some(fate);
                }
            }
        }
        fates
    }

    /// Returns nothing if the request fails.
    async fn find_remote(&self, broker: i32, body: &[u8]) -> Vec<Option<Fate>> {
        let call = Box::pin(self.brokers.call(broker, TRANSACTION_FATES, 0, body));
        let Ok(Ok(mut response)) = timeout(RESPONSE_TIMEOUT, call).await else { return Vec::new() };
        if response.try_get_i16() != Ok(0) {
            return Vec::new();
        }
        response.iter().map(|code| FATES.get(usize::from(*code)).copied().flatten()).collect()
    }
}

fn encode_request(metadata_offset: i64, open: &[OpenTransaction]) -> Vec<u8> {
    let rows = open.iter().map(|it| (it.producer.producer_id, it.producer.producer_epoch, &*it.topic, it.partition));
    serde_json::to_vec(&(metadata_offset, rows.collect::<Vec<_>>())).expect("JSON can encode numbers and strings")
}

fn decode_request(body: &[u8]) -> Option<(i64, Arc<[OpenTransaction]>)> {
    let (metadata_offset, rows): (i64, Vec<Row>) = serde_json::from_slice(body).ok()?;
    let open = rows.into_iter().map(|(producer_id, producer_epoch, topic, partition)| OpenTransaction {
        producer: ProducerIdAndEpoch { producer_id, producer_epoch },
        topic: topic.into(),
        partition,
    });
    Some((metadata_offset, open.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_read_again_unless_it_is_cut_off() {
        let producer = ProducerIdAndEpoch { producer_id: 7, producer_epoch: 3 };
        let open = [OpenTransaction { producer, topic: "t".into(), partition: 5 }];
        let body = encode_request(90, &open);
        assert_eq!(body, br#"[90,[[7,3,"t",5]]]"#);
        let (metadata_offset, decoded) = decode_request(&body).unwrap();
        assert_eq!(metadata_offset, 90);
        assert_eq!(*decoded, open);
        assert!((0..body.len()).all(|length| decode_request(&body[..length]).is_none()));
    }
}
