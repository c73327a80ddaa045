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
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const GROUP_RESOURCE: i8 = 32;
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
pub(crate) fn let_lead(nodes: &Nodes<'_>, topics: &[&str], leader: NodeId) -> Outcome {
    let [second, third] = others(leader);
    assign(nodes, topics, &[leader, second, third])?;
    elect_preferred(nodes)
}

/// Returns when one node leads all partitions of a topic, and all replicas are in sync.
pub(crate) fn until_leading(nodes: &Nodes<'_>, topic: &str, leader: NodeId) -> Outcome {
    nodes.until_whole(&[topic])?;
    until("a role has moved", || {
        if nodes.partitions(leader, topic)?.iter().all(|row| row.leader_id.0 == leader as i32) {
            return Ok(());
        }
        let_lead(nodes, &[topic], leader)?;
        Err(format!("node {leader} does not lead {topic}").into())
    })
}

/// Sets a dynamic config of all brokers.
pub(crate) fn set_for_brokers(nodes: &Nodes<'_>, asked: NodeId, key: &str, value: &str) -> Outcome {
    set(nodes, asked, AlterConfigsResource::default().with_resource_type(BROKER_RESOURCE), key, value)
}

pub(crate) fn set_for_topic(nodes: &Nodes<'_>, topic: &str, key: &str, value: &str) -> Outcome {
    let resource = AlterConfigsResource::default().with_resource_type(TOPIC_RESOURCE).with_resource_name(text(topic));
    set(nodes, 1, resource, key, value)
}

/// Names the throttled replicas of these topics: all (`*`), or none.
pub(crate) fn throttle(nodes: &Nodes<'_>, topics: &[&str], replicas: &str) -> Outcome {
    for topic in topics {
        for side in ["leader", "follower"] {
            set_for_topic(nodes, topic, &format!("{side}.replication.throttled.replicas"), replicas)?;
        }
    }
    Ok(())
}

pub(crate) fn set_for_group(nodes: &Nodes<'_>, group: &str, key: &str, value: &str) -> Outcome {
    let resource = AlterConfigsResource::default().with_resource_type(GROUP_RESOURCE).with_resource_name(text(group));
    set(nodes, 1, resource, key, value)
}

fn set(nodes: &Nodes<'_>, asked: NodeId, resource: AlterConfigsResource, key: &str, value: &str) -> Outcome {
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource = resource.with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    until(&format!("{key} is set"), || match &nodes.ask(asked, 1, &request)?.responses[..] {
        [row] if row.error_code == 0 => Ok(()),
        rows => Err(format!("{rows:?}").into()),
    })
}

/// Takes one replica of each partition away, and gives a new one to the node that lost it.
pub(crate) fn move_partitions(nodes: &Nodes<'_>, topics: &[&str], random: &mut SmallRng) -> Outcome {
    let mut all: Vec<NodeId> = ids().collect();
    all.shuffle(random);
    assign(nodes, topics, &all[1..])?;
    until_assigned(nodes, topics, &all[1..])?;
    all.shuffle(random);
    assign(nodes, topics, &all)
}

/// Waits until every node sees these replicas, in sync, and no others.
pub(crate) fn until_assigned(nodes: &Nodes<'_>, topics: &[&str], replicas: &[NodeId]) -> Outcome {
    let replicas = broker_ids(replicas);
    until("partitions have moved", || {
        for (id, topic) in ids().flat_map(|id| topics.iter().map(move |topic| (id, topic))) {
            let mut partitions = nodes.partitions(id, topic)?.into_iter();
            if let Some(row) =
                partitions.find(|row| row.replica_nodes != replicas || row.isr_nodes.len() < replicas.len())
            {
                return Err(format!("node {id} sees {topic} as {row:?}").into());
            }
        }
        Ok(())
    })
}

/// Begins to move all partitions of these topics.
pub(crate) fn assign(nodes: &Nodes<'_>, topics: &[&str], replicas: &[NodeId]) -> Outcome {
    let partition =
        |index| ReassignablePartition::default().with_partition_index(index).with_replicas(Some(broker_ids(replicas)));
    let topics = topics.iter().map(|topic| {
        let count = until("a topic is known", || match nodes.partitions(1, topic)?.len() {
            0 => Err(format!("node 1 does not know {topic}").into()),
            count => Ok(count as i32),
        })?;
        Ok(ReassignableTopic::default()
            .with_name(topic_name(topic))
            .with_partitions((0..count).map(partition).collect()))
    });
    let topics = topics.collect::<Outcome<_>>()?;
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(topics);
    until("partitions are assigned", || {
        let response = nodes.ask(1, 0, &request)?;
        let mut rows = response.responses.iter().flat_map(|topic| &topic.partitions);
        if response.error_code == 0 && rows.all(|row| row.error_code == 0) {
            return Ok(());
        }
        Err(format!("{response:?}").into())
    })
}

fn broker_ids(nodes: &[NodeId]) -> Vec<BrokerId> {
    nodes.iter().map(|id| BrokerId(*id as i32)).collect()
}

pub(crate) fn elect_preferred(nodes: &Nodes<'_>) -> Outcome {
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
    delete_topic(nodes, COMES_AND_GOES)?;
    nodes.create_topic(COMES_AND_GOES, PARTITIONS)
}

/// Deletes a topic, if it exists.
pub(crate) fn delete_topic(nodes: &Nodes<'_>, name: &str) -> Outcome {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(name)]).with_timeout_ms(30_000);
    until("a topic is deleted", || {
        let response = nodes.ask(1, 5, &request)?;
        match response.responses.first().map(|row| row.error_code) {
            Some(0 | UNKNOWN_TOPIC_OR_PARTITION) => Ok(()),
            _ => Err(format!("{response:?}").into()),
        }
    })
}
