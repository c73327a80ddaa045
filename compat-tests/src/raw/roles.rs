//! Which node of a cluster is asked what, where one leads all partitions, one coordinates all groups and one all transactions
//! (`Placement::ByRole`). Scenarios that send frames of their own then need not look for leaders and coordinators.

use kafka_protocol::messages::ApiKey;

/// The index of the node that leads the partitions of scenarios; also asked for what only a node itself can say.
pub(crate) const PARTITIONS: usize = 0;
/// The index of the node that coordinates all groups.
pub(crate) const GROUPS: usize = 1;
/// The index of the node that coordinates all transactions, and the state of share groups.
pub(crate) const TRANSACTIONS: usize = 2;

/// The node that must be asked; `None` if every node has to know the answer.
pub(crate) fn node_for(key: i16) -> Option<usize> {
    use ApiKey::{
        AddOffsetsToTxn, AddPartitionsToTxn, AlterConfigs, AlterReplicaLogDirs, ConsumerGroupDescribe,
        ConsumerGroupHeartbeat, DeleteGroups, DeleteRecords, DescribeConfigs, DescribeGroups, DescribeLogDirs,
        DescribeProducers, DescribeTransactions, EndTxn, Fetch, Heartbeat, IncrementalAlterConfigs, InitProducerId,
        JoinGroup, LeaveGroup, ListGroups, ListOffsets, ListTransactions, OffsetCommit, OffsetDelete, OffsetFetch,
        OffsetForLeaderEpoch, Produce, SaslAuthenticate, SaslHandshake, SyncGroup, TxnOffsetCommit, WriteTxnMarkers,
    };
    // `ApiKey` lacks some keys of share groups and streams groups.
    match key {
        78 | 79 => return Some(PARTITIONS),
        76 | 77 | 88..=93 => return Some(GROUPS),
        83..=87 => return Some(TRANSACTIONS),
        _ => {}
    }

    match ApiKey::try_from(key).ok()? {
        Produce
        | Fetch
        | ListOffsets
        | OffsetForLeaderEpoch
        | DeleteRecords
        | DescribeProducers
        | WriteTxnMarkers
        | DescribeConfigs
        | AlterConfigs
        | IncrementalAlterConfigs
        | DescribeLogDirs
        | AlterReplicaLogDirs
        | SaslHandshake
        | SaslAuthenticate => Some(PARTITIONS),
        JoinGroup
        | SyncGroup
        | Heartbeat
        | LeaveGroup
        | DescribeGroups
        | ListGroups
        | DeleteGroups
        | OffsetCommit
        | OffsetFetch
        | OffsetDelete
        | TxnOffsetCommit
        | ConsumerGroupHeartbeat
        | ConsumerGroupDescribe => Some(GROUPS),
        InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | EndTxn | DescribeTransactions | ListTransactions => {
            Some(TRANSACTIONS)
        }
        _ => None,
    }
}
