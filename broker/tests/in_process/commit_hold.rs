//! The hold of a backup on a real node: its permission, its rate limit and its expiry.
//!
//! The node simulator checks that a hold splits no transaction.

use std::collections::BTreeMap;
use std::time::Instant;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, EndTxnRequest, EndTxnResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, TransactionalId,
};
use milena_client::hold::{Hold, NotHeld, acquire};
use milena_client::{Servers, Settings, addresses};
use milena_coordinator::transaction::hold::{DURATION_MAX, INTERVAL_MIN, KEY, Request, Response};
use milena_test_nodes::{Nodes, Voters, until};

use crate::client::{Client, text, topic_name};
use crate::support;

/// A busy machine may pause the node for longer than a hold lasts. A restart then allows the next hold at once.
const ATTEMPTS: usize = 5;

fn admin(nodes: &Nodes) -> milena_client::Client {
    let settings = Settings::read(&BTreeMap::new()).unwrap();
    milena_client::Client::new(settings, addresses(&nodes.bootstrap()).unwrap(), Servers::Brokers, |_| {})
}

/// The error code and the body of the response.
fn call(nodes: &Nodes, body: &[u8]) -> (i16, Option<Response>) {
    let mut client = Client::connect(nodes.address(1));
    client.try_to_send_body(KEY, 0, body).unwrap();
    let frame = client.receive_bytes();
    (i16::from_be_bytes([frame[4], frame[5]]), Response::decode(&frame[6..]))
}

#[tokio::test]
async fn a_hold_needs_its_permission_and_is_rate_limited() {
    let properties = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
                      allow.everyone.if.no.acl.found=true";
    let mut nodes = support::nodes(1, Voters::Fixed, properties);
    nodes.start(1);
    let allow = |operation: &str| {
        nodes.run(&format!(
            "acls --add --allow-principal User:ANONYMOUS --operation {operation} --transactional-id milena-backup"
        ))
    };

    allow("Describe");
    assert_eq!(acquire(&mut admin(&nodes)).await.unwrap_err(), NotHeld::Denied);
    for request in [Request::Acquire, Request::Release { token: 0 }, Request::Watch, Request::Changes { token: 0 }] {
        assert_eq!(call(&nodes, &request.encode()), (ResponseError::TransactionalIdAuthorizationFailed.code(), None));
    }
    allow("Write");
    assert_eq!(call(&nodes, b"short"), (ResponseError::InvalidRequest.code(), None));

    for attempt in 1.. {
        let mut client = admin(&nodes);
        let held = async {
            let hold = acquire(&mut client).await?;
            assert_eq!(call(&nodes, &Request::Release { token: 0 }.encode()), (0, Some(Response::Expired)));
            hold.release(&mut client).await
        };
        match held.await {
            Ok(()) => break,
            Err(NotHeld::Expired(_) | NotHeld::Interrupted(_)) if attempt < ATTEMPTS => nodes.restart(1),
            Err(error) => panic!("{error}"),
        }
    }
    assert!(matches!(call(&nodes, &Request::Acquire.encode()), (0, Some(Response::TooSoon(_)))));
    let refused = acquire(&mut admin(&nodes)).await.unwrap_err();
    assert!(matches!(refused, NotHeld::TooSoon(wait) if wait <= INTERVAL_MIN), "{refused}");
}

#[tokio::test]
async fn a_hold_ends_by_itself_and_the_delayed_commit_succeeds_despite_its_timeout() {
    let properties = "transaction.state.log.num.partitions=2
                      transaction.state.log.replication.factor=1
                      transaction.state.log.min.isr=1
                      transaction.abort.timed.out.transaction.cleanup.interval.ms=50";
    let mut nodes = support::nodes(1, Voters::Fixed, properties);
    nodes.start(1);
    Client::connect(nodes.address(1)).create_topic("t", 1, &[]);

    for attempt in 1.. {
        let mut client = admin(&nodes);
        match commit_during_hold(&nodes, &mut client).await {
            Ok(hold) => {
                let error = hold.release(&mut client).await.unwrap_err();
                assert!(error.to_string().contains("reached its time limit on broker 1"), "{error}");
                break;
            }
            Err(_) if attempt < ATTEMPTS => nodes.restart(1),
            Err(error) => panic!("{error}"),
        }
    }
}

/// Begins a hold, and commits a transaction whose timeout is much shorter than the hold.
async fn commit_during_hold(nodes: &Nodes, admin: &mut milena_client::Client) -> Result<Hold, String> {
    let (mut client, id) = (Client::connect(nodes.address(1)), TransactionalId(text("transfer")));
    let find = FindCoordinatorRequest::default().with_key(id.0.clone()).with_key_type(1);
    let init =
        InitProducerIdRequest::default().with_transactional_id(Some(id.clone())).with_transaction_timeout_ms(300);
    let producer = until("the producer has its id", || {
        client.send(ApiKey::FindCoordinator, 3, &find);
        client.receive::<FindCoordinatorResponse>(ApiKey::FindCoordinator, 3);
        client.send(ApiKey::InitProducerId, 4, &init);
        Some(client.receive::<InitProducerIdResponse>(ApiKey::InitProducerId, 4)).filter(|it| it.error_code == 0)
    });
    let topic = AddPartitionsToTxnTopic::default().with_name(topic_name("t")).with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id.clone())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    let commit = EndTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(true);

    let before = Instant::now();
    let hold = acquire(admin).await.map_err(|error| error.to_string())?;
    client.send(ApiKey::AddPartitionsToTxn, 3, &add);
    client.send(ApiKey::EndTxn, 3, &commit);
    client.receive::<AddPartitionsToTxnResponse>(ApiKey::AddPartitionsToTxn, 3);
    let code = client.receive::<EndTxnResponse>(ApiKey::EndTxn, 3).error_code;
    assert!(before.elapsed() >= DURATION_MAX, "the commit has passed the hold");
    if code == 0 { Ok(hold) } else { Err(format!("the commit failed with the code {code}")) }
}
