//! Faults that aim at the choice of leaders.

use std::thread;

use kafka_protocol::messages::{DescribeTopicPartitionsRequest, describe_topic_partitions_request::TopicRequest};
use rand::{Rng, rngs::SmallRng};

use super::fault::a_while;
use crate::{
    Outcome,
    raw::{requests::list_offsets, topic_name},
    testbed::{
        changes,
        network::{Network, NodeId},
        nodes::{Nodes, others, until},
    },
};

/// The leader's answer to a follower's fetch is held up until the leader has changed twice. TCP delivers it then.
pub(super) fn late_answer(nodes: &Nodes<'_>, network: &Network, topics: &[&str], random: &mut SmallRng) -> Outcome {
    let controller = nodes.active_controller()?;
    let [deposed, follower] = others(controller);
    changes::let_lead(nodes, topics, deposed)?;
    until_acknowledging(nodes, deposed, topics[0])?;
    network.cut(deposed, follower)?;
    changes::let_lead(nodes, topics, controller)?;
    changes::let_lead(nodes, topics, if random.random() { deposed } else { follower })?;
    network.heal()
}

/// The others stop one after the other. This node then loses what it had not synced, and is back before the replica that has
/// everything.
pub(super) fn last_replica_standing(nodes: &mut Nodes<'_>, last: NodeId, random: &mut SmallRng) -> Outcome {
    let [behind, eligible] = others(last);
    nodes.stop(behind)?;
    thread::sleep(a_while(random));
    nodes.stop(eligible)?;
    nodes.node(last).freeze()?;
    nodes.disk(last)?.cut_power()?;
    nodes.kill(last)?;
    nodes.disk(last)?.power_on()?;
    [last, behind].into_iter().try_for_each(|id| nodes.launch(id))?;
    thread::sleep(a_while(random));
    nodes.start_together(&[eligible])
}

/// `min.insync.replicas` is lowered while one replica is in sync, which then acknowledges records alone. The replica that was
/// eligible lacks them, and must not lead when it is the only one that runs.
pub(super) fn min_isr_lowered(nodes: &mut Nodes<'_>, last: NodeId, topic: &str, random: &mut SmallRng) -> Outcome {
    let [behind, eligible] = others(last);
    nodes.stop(behind)?;
    nodes.stop(eligible)?;
    until_eligible(nodes, last, topic, 1)?;
    changes::set_for_brokers(nodes, last, "min.insync.replicas", "1")?;
    until_eligible(nodes, last, topic, 0)?;
    until_acknowledging(nodes, last, topic)?;
    thread::sleep(a_while(random));
    nodes.stop(last)?;
    nodes.launch(eligible)?;
    nodes.until_it_answers(eligible)?;
    if let Some(row) = nodes.partitions(eligible, topic)?.iter().find(|row| row.leader_id.0 == eligible as i32) {
        return Err(format!("a replica leads that lacks records: {row:?}").into());
    }
    nodes.start_together(&[last, behind])?;
    changes::set_for_brokers(nodes, last, "min.insync.replicas", "2")
}

/// Waits until the leader of the first partition has raised its high watermark.
fn until_acknowledging(nodes: &Nodes<'_>, leader: NodeId, topic: &str) -> Outcome {
    let mut first = None;
    until("records are acknowledged", || {
        let answer = nodes.ask(leader, 5, &list_offsets(topic, &[(0, -1)]))?;
        let row = answer.topics.first().and_then(|topic| topic.partitions.first()).ok_or("no row")?;
        if row.error_code == 0 && *first.get_or_insert(row.offset) < row.offset {
            Ok(())
        } else {
            Err(format!("{row:?}").into())
        }
    })
}

/// Waits until each partition has so many eligible leader replicas.
fn until_eligible(nodes: &Nodes<'_>, asked: NodeId, topic: &str, count: usize) -> Outcome {
    let topics = vec![TopicRequest::default().with_name(topic_name(topic))];
    let request = DescribeTopicPartitionsRequest::default().with_topics(topics);
    until(&format!("{count} replicas are eligible"), || {
        let answer = nodes.ask(asked, 0, &request)?;
        let mut rows = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let other = rows.find(|row| row.eligible_leader_replicas.iter().flatten().count() != count);
        other.map_or(Ok(()), |row| Err(format!("{row:?}").into()))
    })
}
