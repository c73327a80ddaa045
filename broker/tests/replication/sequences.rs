//! The batches of idempotent producers stay in order when the leader changes. Each batch has one record: its producer and sequence.

use kafka_protocol::ResponseError::{NotEnoughReplicas, OutOfOrderSequenceNumber};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::*;

const PREFERRED: i8 = 0;

impl Cluster {
    /// Sends a batch on a new connection. It needs no second replica, so NOT_ENOUGH_REPLICAS can only
    /// be about its sequence.
    fn send_batch(&self, broker: i32, producer: i64, sequence: i32) -> Result<(), ResponseError> {
        let mut batch = BatchBuilder::new().producer(producer, 0, sequence);
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        batch.append(now, None, Some(format!("{producer}:{sequence}").as_bytes()), []);
        let request = produce_to(TOPIC, 0, 1, batch.build().unwrap().freeze());
        until("the broker leads", || {
            let answer: ProduceResponse = self.call(broker, ApiKey::Produce, 9, &request)?;
            match ResponseError::try_from_code(answer.responses[0].partition_responses[0].error_code) {
                Some(ResponseError::NotLeaderOrFollower | ResponseError::UnknownTopicOrPartition) => None,
                error => Some(error.map_or(Ok(()), Err)),
            }
        })
    }

    fn until_preferred_leads(&self, preferred: i32) {
        let topics = vec![TopicPartitions::default().with_topic(topic_name(TOPIC)).with_partitions(vec![0])];
        let request = ElectLeadersRequest::default().with_election_type(PREFERRED).with_topic_partitions(Some(topics));
        until("the preferred replica leads", || {
            let _: ElectLeadersResponse = self.call(preferred, ApiKey::ElectLeaders, 2, &request)?;
            (self.partition()?.leader_id == preferred).then_some(())
        });
    }

    /// All values, without the record that commits them.
    fn committed_values(&self) -> Vec<String> {
        self.produce("end");
        self.read_all().into_values().filter(|value| value != "end").collect()
    }
}

/// Producer 7 has a replicated batch, producer 8 has none. The next batch of each is lost with the leadership, and the one
/// after it arrives when the leadership is back. Producer 7 got OUT_OF_ORDER_SEQUENCE_NUMBER, after which librdkafka writes
/// the replicated batch again. The batch of producer 8 was accepted, after which librdkafka reports the lost one as
/// delivered.
#[test]
fn a_late_batch_waits_for_the_one_that_two_changes_of_the_leader_have_lost() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    cluster.send_batch(1, 7, 0).unwrap();
    assert_eq!(cluster.committed_values(), ["7:0"]);

    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    assert_eq!([cluster.send_batch(1, 7, 1), cluster.send_batch(1, 8, 0)], [Ok(()); 2]);
    cluster.stop(1);
    cluster.launch(2);
    assert_eq!(cluster.until_in_sync(&[2]).leader_id, 2);
    // This leader has never seen the lost batches.
    assert_eq!([cluster.send_batch(2, 7, 2), cluster.send_batch(2, 8, 1)], [Err(NotEnoughReplicas); 2]);

    cluster.launch(1);
    cluster.until_in_sync(&[1, 2]);
    cluster.until_preferred_leads(1);
    assert_eq!([cluster.send_batch(1, 7, 2), cluster.send_batch(1, 8, 1)], [Err(NotEnoughReplicas); 2]);
    for (producer, sequence) in [(7, 0), (7, 1), (7, 2), (8, 0), (8, 1)] {
        cluster.send_batch(1, producer, sequence).unwrap();
    }
    assert_eq!(cluster.committed_values(), ["7:0", "7:1", "7:2", "8:0", "8:1"]);
}

/// Producers continue their sequences in the new topic. OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal to librdkafka.
#[test]
fn producers_go_on_in_a_topic_that_is_created_again() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    assert_eq!([cluster.send_batch(1, 7, 0), cluster.send_batch(1, 8, 0)], [Ok(()); 2]);
    assert_eq!(Client::connect(cluster.address(1)).delete_topic(TOPIC), 0);
    // Another broker leads the new topic, so no batch can reach the old one.
    cluster.create_topic(&[2, 3, 1]);
    assert_eq!([cluster.send_batch(2, 7, 2), cluster.send_batch(2, 7, 1)], [Err(NotEnoughReplicas), Ok(())]);
    assert_eq!(cluster.send_batch(2, 7, 4).or_else(|_| cluster.send_batch(2, 7, 4)), Err(OutOfOrderSequenceNumber));
    assert_eq!(cluster.committed_values(), ["7:1"]);

    cluster.stop(2);
    let leader = cluster.until_in_sync(&[1, 3]).leader_id.0;
    assert_eq!([cluster.send_batch(leader, 8, 1), cluster.send_batch(leader, 8, 1)], [Err(NotEnoughReplicas), Ok(())]);
    assert_eq!([cluster.send_batch(leader, 8, 2), cluster.send_batch(leader, 7, 2)], [Ok(()); 2]);
    assert_eq!(cluster.committed_values(), ["7:1", "8:1", "8:2", "7:2"]);
}

#[test]
fn the_only_replica_answers_as_kafka_after_a_restart() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1]);
    cluster.send_batch(1, 7, 0).unwrap();
    cluster.restart(1);
    assert_eq!([cluster.send_batch(1, 7, 2), cluster.send_batch(1, 8, 5)], [Err(OutOfOrderSequenceNumber), Ok(())]);
}

/// Kafka with ZooKeeper did this work for a client that does not wait.
#[test]
fn a_reassignment_and_an_election_with_a_timeout_of_zero_are_carried_out() {
    let cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);

    let partition = ReassignablePartition::default().with_replicas(Some(vec![BrokerId(2), BrokerId(1)]));
    let topic = ReassignableTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(0).with_topics(vec![topic]);
    let moved: AlterPartitionReassignmentsResponse =
        cluster.call(1, ApiKey::AlterPartitionReassignments, 0, &request).unwrap();
    let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(0);
    let elected: ElectLeadersResponse = cluster.call(1, ApiKey::ElectLeaders, 2, &request).unwrap();

    assert_eq!([moved.error_code, elected.error_code], [ResponseError::RequestTimedOut.code(); 2]);
    until("the new preferred replica leads", || (cluster.partition()?.leader_id == 2).then_some(()));
}
