//! A group whose offsets only grow: what was acknowledged once is never below that again.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    ApiKey, GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::client::{Client, Coordinator};
use crate::cluster::Cluster;
use crate::produce;

const GROUP: &str = "group";
const CALM_COMMITS: u32 = 5;
const PAUSE_MS_MAX: u64 = 300;

/// Commits and fetches until the last fault is over, and a few times more.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let (brokers, history) = (cluster.world.brokers, &cluster.history);
    let mut client = produce::client(brokers);
    let (mut committed, mut left) = (0, CALM_COMMITS);
    while left > 0 {
        commit(&mut client, committed + 1).await;
        committed += 1;
        let found = fetch(&mut client).await;
        assert_eq!(found, committed, "the offset that was committed last");
        left -= u32::from(history.lock().is_calm);
        tokio::time::sleep(cluster.world.client_pause(PAUSE_MS_MAX)).await;
        // Most changes of the coordinator fall into the pause.
        assert_eq!(fetch(&mut client).await, committed, "the offset that was committed last");
    }
    tracing::info!("{committed} offsets committed");
}

/// Commits an offset of the first partition.
pub(crate) async fn commit(client: &mut Client, offset: i64) {
    let row = OffsetCommitRequestPartition::default()
        .with_partition_index(0)
        .with_committed_offset(offset)
        .with_committed_metadata(Some(StrBytes::default()));
    let topic = OffsetCommitRequestTopic::default().with_name(client.topic_name()).with_partitions(vec![row]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    loop {
        let answer = client.ask_coordinator(Coordinator::Group, GROUP, ApiKey::OffsetCommit, 8, &request).await;
        let Some(answer): Option<OffsetCommitResponse> = answer else { continue };
        let rows = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let code = rows.map(|row| row.error_code).next().expect("an answer names the partition");
        if !is_to_be_repeated(client, code).await {
            return;
        }
    }
}

/// The committed offset of the first partition, or -1.
pub(crate) async fn fetch(client: &mut Client) -> i64 {
    let topic = OffsetFetchRequestTopic::default().with_name(client.topic_name()).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default().with_group_id(group()).with_topics(Some(vec![topic]));
    loop {
        let answer = client.ask_coordinator(Coordinator::Group, GROUP, ApiKey::OffsetFetch, 7, &request).await;
        let Some(answer): Option<OffsetFetchResponse> = answer else { continue };
        let row = answer.topics.iter().flat_map(|topic| &topic.partitions).next();
        let (code, offset) = row.map_or((0, -1), |row| (row.error_code, row.committed_offset));
        let code = if answer.error_code == 0 { code } else { answer.error_code };
        if !is_to_be_repeated(client, code).await {
            return offset;
        }
    }
}

fn group() -> GroupId {
    GroupId(StrBytes::from_static_str(GROUP))
}

/// Whether a client tries again after this answer, which it then may do.
async fn is_to_be_repeated(client: &mut Client, code: i16) -> bool {
    match ResponseError::try_from_code(code) {
        None => false,
        // The topic may not have been created yet.
        Some(error) if error.is_retriable() => {
            tracing::info!("group: {error}");
            client.sent_away().await;
            true
        }
        Some(error) => panic!("a group that did nothing wrong is refused: {error}"),
    }
}
