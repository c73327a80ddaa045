//! What an administrator does meanwhile: partitions move, preferred replicas lead again, a topic goes and comes back.

use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, DeleteTopicsRequest, ElectLeadersRequest,
    IncrementalAlterConfigsRequest,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use rand::{Rng, rngs::SmallRng, seq::SliceRandom as _};

use super::{
    PARTITIONS,
    network::NodeId,
    nodes::{Nodes, ids, others, until},
};
use crate::{
    Outcome,
    raw::{text, topic_name},
};

/// A topic that is deleted and created again.
const COMES_AND_GOES: &str = "comes-and-goes";
const BROKER_RESOURCE: i8 = 4;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const ELECTION_NOT_NEEDED: i16 = 84;

/// One change; what it does to replicas goes on after it was accepted. A word about it, if there was one.
pub(crate) fn make(nodes: &Nodes<'_>, topics: &[&str], random: &mut SmallRng) -> Outcome<Option<&'static str>> {
    match random.random_range(0..6) {
        0 => move_partitions(nodes, topics, random).map(|()| Some("move partitions")),
        1 => elect_preferred(nodes).map(|()| Some("elect preferred leaders")),
        2 => create_again(nodes).map(|()| Some("create a topic again")),
        _ => Ok(None),
    }
}

/// Makes one broker the leader of all partitions of these topics.
pub(super) fn let_lead(nodes: &Nodes<'_>, topics: &[&str], leader: NodeId) -> Outcome {
    let [second, third] = others(leader);
    assign(nodes, topics, &[leader, second, third].map(|id| id as i32))?;
    elect_preferred(nodes)
}

/// Sets a dynamic config of all brokers.
pub(super) fn set_for_brokers(nodes: &Nodes<'_>, asked: NodeId, key: &str, value: &str) -> Outcome {
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default().with_resource_type(BROKER_RESOURCE).with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    until(&format!("{key} is set"), || match &nodes.ask(asked, 1, &request)?.responses[..] {
        [row] if row.error_code == 0 => Ok(()),
        rows => Err(format!("{rows:?}").into()),
    })
}

/// Takes one replica of each partition away, and gives a new one to the node that lost it.
pub(super) fn move_partitions(nodes: &Nodes<'_>, topics: &[&str], random: &mut SmallRng) -> Outcome {
    let mut all: Vec<i32> = ids().map(|id| id as i32).collect();
    all.shuffle(random);
    assign(nodes, topics, &all[1..])?;
    until("a replica is gone", || {
        for topic in topics {
            let partitions = nodes.partitions(1, topic)?;
            if let Some(row) = partitions.iter().find(|row| row.replica_nodes.len() >= all.len()) {
                return Err(format!("{topic} still has {row:?}").into());
            }
        }
        Ok(())
    })?;
    all.shuffle(random);
    assign(nodes, topics, &all)
}

fn assign(nodes: &Nodes<'_>, topics: &[&str], replicas: &[i32]) -> Outcome {
    let replicas: Vec<BrokerId> = replicas.iter().map(|id| BrokerId(*id)).collect();
    let partition =
        |index| ReassignablePartition::default().with_partition_index(index).with_replicas(Some(replicas.clone()));
    let topics = topics.iter().map(|topic| {
        ReassignableTopic::default()
            .with_name(topic_name(topic))
            .with_partitions((0..PARTITIONS).map(partition).collect())
    });
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(topics.collect());
    until("partitions are assigned", || {
        let response = nodes.ask(1, 0, &request)?;
        let mut rows = response.responses.iter().flat_map(|topic| &topic.partitions);
        if response.error_code == 0 && rows.all(|row| row.error_code == 0) {
            return Ok(());
        }
        Err(format!("{response:?}").into())
    })
}

fn elect_preferred(nodes: &Nodes<'_>) -> Outcome {
    let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(30_000);
    until("preferred replicas lead", || {
        let response = nodes.ask(1, 2, &request)?;
        let mut rows = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        if response.error_code == 0 && rows.all(|row| matches!(row.error_code, 0 | ELECTION_NOT_NEEDED)) {
            return Ok(());
        }
        Err(format!("{response:?}").into())
    })
}

fn create_again(nodes: &Nodes<'_>) -> Outcome {
    let request =
        DeleteTopicsRequest::default().with_topic_names(vec![topic_name(COMES_AND_GOES)]).with_timeout_ms(30_000);
    until("a topic is deleted", || {
        let response = nodes.ask(1, 5, &request)?;
        match response.responses.first().map(|row| row.error_code) {
            Some(0 | UNKNOWN_TOPIC_OR_PARTITION) => Ok(()),
            _ => Err(format!("{response:?}").into()),
        }
    })?;
    nodes.create_topic(COMES_AND_GOES, PARTITIONS)
}
