//! A transaction's coordinator is killed between PrepareCommit and the markers, and its successor as soon as it is elected.
//!
//! The transaction writes to one partition on each node, without other replicas. One of the nodes is down when it is committed,
//! so the coordinator cannot complete it.

use kafka_protocol::messages::{
    DescribeTransactionsRequest, FindCoordinatorRequest,
    create_topics_request::{CreatableReplicaAssignment, CreatableTopic},
};
use rand::{Rng, rngs::SmallRng};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use uuid::Uuid;

use crate::{
    Outcome,
    crash_groups::client,
    raw::{
        requests::{Topic, fetch, from_offset},
        text, topic_name,
    },
    testbed::{
        changes,
        network::NodeId,
        nodes::{Nodes, PATIENCE, ids, others, until},
    },
};

const TRANSACTION_KEY: i8 = 1;
const READ_COMMITTED: i8 = 1;

pub(super) fn kill_coordinators(nodes: &mut Nodes<'_>, random: &mut SmallRng) -> Outcome {
    // The topic and the transactional id share this name.
    let name = format!("prepared-{}", random.random::<u32>());
    let producer = begin(nodes, &name)?;
    nodes.until_whole(&["__transaction_state"])?;
    let request = FindCoordinatorRequest::default().with_key(text(&name)).with_key_type(TRANSACTION_KEY);
    let find = |nodes: &Nodes<'_>, asked| Ok(NodeId::try_from(nodes.ask(asked, 3, &request)?.node_id.0)?);
    let coordinator = until("there is a coordinator", || find(nodes, 1))?;
    let [down, successor] = others(coordinator);

    nodes.kill(down)?;
    producer.commit_transaction(PATIENCE)?;
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text(&name).into()]);
    let states = nodes.ask(coordinator, 0, &request)?.transaction_states;
    if states.first().is_none_or(|it| &*it.transaction_state != "PrepareCommit") {
        return Err(format!("the transaction does not wait for its marker: {states:?}").into());
    }
    nodes.kill(coordinator)?;
    until("the successor coordinates", || {
        if find(nodes, successor)? == successor { Ok(()) } else { Err("not yet".into()) }
    })?;
    nodes.kill(successor)?;
    nodes.start_together(&[down, coordinator, successor])?;
    ids().try_for_each(|id| until("the record is committed", || is_committed(nodes, &name, id)))?;
    // A later wipe would leave one of its partitions without a leader for good.
    changes::delete_topic(nodes, &name)
}

/// Creates the topic, and writes a record to each node in a transaction that stays open.
fn begin(nodes: &Nodes<'_>, name: &str) -> Outcome<ThreadedProducer<DefaultProducerContext>> {
    let on = |id: NodeId| {
        CreatableReplicaAssignment::default()
            .with_partition_index(id as i32 - 1)
            .with_broker_ids(vec![(id as i32).into()])
    };
    let topic = CreatableTopic::default().with_name(topic_name(name)).with_assignments(ids().map(on).collect());
    nodes.create(topic.with_num_partitions(-1).with_replication_factor(-1))?;

    let producer: ThreadedProducer<_> = client(&nodes.bootstrap()).set("transactional.id", name).create()?;
    producer.init_transactions(PATIENCE)?;
    producer.begin_transaction()?;
    for id in ids() {
        let record = BaseRecord::<(), str>::to(name).partition(id as i32 - 1).payload("committed");
        producer.send(record).map_err(|(error, _)| error)?;
    }
    producer.flush(PATIENCE)?;
    Ok(producer)
}

/// The node's partition has the record and at least one marker, and nothing in it is aborted.
fn is_committed(nodes: &Nodes<'_>, name: &str, id: NodeId) -> Outcome {
    let request = fetch(11, Topic { name, id: Uuid::nil() }, vec![from_offset(id as i32 - 1, 0)]);
    let answer = nodes.ask(id, 11, &request.with_isolation_level(READ_COMMITTED))?;
    let row = answer.responses.first().and_then(|topic| topic.partitions.first()).ok_or("no row")?;
    if row.error_code == 0 && row.last_stable_offset >= 2 && row.aborted_transactions.iter().all(Vec::is_empty) {
        return Ok(());
    }
    Err(format!("{row:?}").into())
}
