//! An unclean election of a compacted partition in a joined cluster, while the round's clients run.
//!
//! The partition has its own topic, because the election loses acknowledged records. A Milena has these records, and must
//! follow the elected replica again.

use std::time::{SystemTime, UNIX_EPOCH};

use kafka_protocol::messages::{
    BrokerId, ElectLeadersRequest,
    create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
    elect_leaders_request::TopicPartitions,
};
use rand::{Rng as _, rngs::SmallRng, seq::IteratorRandom as _};
use uuid::Uuid;

use crate::{
    Outcome,
    raw::{
        Batch,
        records::values,
        requests::{Topic, produce},
        text, topic_name,
    },
    testbed::{
        changes,
        network::NodeId,
        nodes::{Nodes, ids, others, until},
    },
};

const TOPIC: &str = "elected-uncleanly";
const UNCLEAN: i8 = 1;

/// Returns what has happened, for the story of the round.
pub(super) fn strike(nodes: &mut Nodes<'_>, random: &mut SmallRng) -> Outcome<String> {
    let ahead = ids().filter(|id| nodes.kafka_of(*id).is_none()).choose(random).ok_or("no broker runs Milena")?;
    let elected = others(ahead)[random.random_range(0..2)];
    create(nodes, [ahead, elected])?;
    write(nodes, ahead, "kept")?;

    nodes.stop(elected)?;
    write(nodes, ahead, "lost")?;
    nodes.stop(ahead)?;
    nodes.launch(elected)?;
    nodes.until_it_answers(elected)?;
    elect(nodes, elected)?;
    write(nodes, elected, "new")?;

    nodes.start_together(&[ahead])?;
    until_in_sync(nodes, elected)?;
    for id in [ahead, elected] {
        let stored = values(&nodes.stored(id, &format!("{TOPIC}-0"))?.into());
        let mut stored: Vec<_> = stored.iter().map(|(.., value)| String::from_utf8_lossy(value)).collect();
        // A write that has timed out is repeated.
        stored.dedup();
        if stored != ["kept", "new"] {
            return Err(format!("after the unclean election, node {id} has {stored:?}").into());
        }
    }
    changes::delete_topic(nodes, TOPIC)?;
    Ok(format!("{elected} is elected uncleanly over {ahead}"))
}

fn create(nodes: &Nodes<'_>, replicas: [NodeId; 2]) -> Outcome {
    let assignment =
        CreatableReplicaAssignment::default().with_broker_ids(replicas.map(|id| BrokerId(id as i32)).into());
    let configs = [("cleanup.policy", "compact"), ("min.insync.replicas", "1")]
        .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    let topic = CreatableTopic::default().with_name(topic_name(TOPIC)).with_num_partitions(-1);
    nodes.create(topic.with_replication_factor(-1).with_assignments(vec![assignment]).with_configs(configs.into()))?;
    until_in_sync(nodes, replicas[0])
}

fn until_in_sync(nodes: &Nodes<'_>, asked: NodeId) -> Outcome {
    until("both replicas are in sync", || match &nodes.partitions(asked, TOPIC)?[..] {
        [partition] if partition.isr_nodes.len() == 2 && partition.offline_replicas.is_empty() => Ok(()),
        other => Err(format!("{other:?}").into()),
    })
}

/// Each value has its own key, so compaction removes none.
fn write(nodes: &Nodes<'_>, leader: NodeId, value: &str) -> Outcome {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let batch = Batch::new(now, &[value]).keyed(value).encode();
    let request = produce(9, -1, Topic { name: TOPIC, id: Uuid::nil() }, &[(0, batch)]);
    until("a record is acknowledged", || {
        let response = nodes.ask(leader, 9, &request)?;
        match response.responses.first().and_then(|topic| topic.partition_responses.first()) {
            Some(row) if row.error_code == 0 => Ok(()),
            _ => Err(format!("{response:?}").into()),
        }
    })
}

fn elect(nodes: &Nodes<'_>, elected: NodeId) -> Outcome {
    let partitions = TopicPartitions::default().with_topic(topic_name(TOPIC)).with_partitions(vec![0]);
    let request = ElectLeadersRequest::default().with_election_type(UNCLEAN).with_timeout_ms(30_000);
    let request = request.with_topic_partitions(Some(vec![partitions]));
    until("the other replica leads", || {
        let response = nodes.ask(elected, 2, &request)?;
        let leads = nodes.partitions(elected, TOPIC)?.first().is_some_and(|it| it.leader_id.0 == elected as i32);
        if leads { Ok(()) } else { Err(format!("{response:?}").into()) }
    })
}
