//! Dead letters wait until their topic takes them. Kafka archives their records without them.

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, IncrementalAlterConfigsResponse};
use milena_metadata::image::ConfigResourceType;
use milena_metrics::activity::{self, Activity, Obstacle};
use milena_protocol::BatchView;
use milena_protocol::records::{Header, records};

use super::*;
use crate::client::requests::config_change;
use crate::client::topic_name;
use crate::support::until_equal;

const TOPIC: &str = "dlq.jobs";
const NAME: &str = "errors.deadletterqueue.topic.name";
const CONSENT: &str = "errors.deadletterqueue.group.enable";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// The group names `TOPIC` and wants copies. Its member holds three records.
fn holding(address: SocketAddr) -> (Client, Member) {
    let mut client = Client::connect(address);
    let topic_id = prepare(&mut client);
    initialize(&mut client, topic_id, 1, 2, 0);
    set_of_group(&mut client, NAME, TOPIC);
    set_of_group(&mut client, "errors.deadletterqueue.copy.record.enable", "true");
    assert_eq!([b"a", b"b", b"c"].map(|value| client.append("jobs", value)), [0, 1, 2]);
    let mut member = Member::connect(address, "first", topic_id);
    assert_eq!(member.fetch(1), [(0, 2, 1)]);
    (client, member)
}

fn set_of_group(client: &mut Client, key: &str, value: &str) {
    set(client, ConfigResourceType::Group, "workers", key, value);
}

fn set(client: &mut Client, kind: ConfigResourceType, name: &str, key: &str, value: &str) {
    client.send(ApiKey::IncrementalAlterConfigs, 1, &config_change(kind, name, key, Some(value)));
    let response: IncrementalAlterConfigsResponse = client.receive(ApiKey::IncrementalAlterConfigs, 1);
    assert_eq!(response.responses[0].error_code, 0);
}

/// Allows all users an operation on `TOPIC`.
fn allow(client: &mut Client, operation: i8) {
    let topic = AclCreation::default().with_resource_type(2).with_resource_name(text(TOPIC));
    let acl = topic.with_resource_pattern_type(3).with_principal(text("User:*")).with_host(text("*"));
    let creations = vec![acl.with_operation(operation).with_permission_type(3)];
    client.send(ApiKey::CreateAcls, 3, &CreateAclsRequest::default().with_creations(creations));
    assert_eq!(client.receive::<CreateAclsResponse>(ApiKey::CreateAcls, 3).results[0].error_code, 0);
}

/// Acknowledges the first offsets with one type each. Returns what the same fetch acquires.
fn acknowledge(member: &mut Member, types: &[i8]) -> Vec<(i64, i64, i16)> {
    let last_offset = types.len() as i64 - 1;
    let batch = AcknowledgementBatch { first_offset: 0, last_offset, acknowledge_types: types.to_vec() };
    member.request.topics[0].partitions[0].acknowledgement_batches = vec![batch];
    let acquired = member.fetch(0);
    member.request.topics[0].partitions[0].acknowledgement_batches.clear();
    acquired
}

/// What the doctor hears.
fn obstacles(client: &mut Client) -> Vec<Obstacle> {
    client.try_to_send_body(activity::KEY, 0, &[]).unwrap();
    let activity: Activity = serde_json::from_slice(&client.receive_bytes()[6..]).unwrap();
    activity.blocked_letters.iter().map(|blocked| blocked.obstacle).collect()
}

/// Each letter as its offset header, its value and its message.
fn letters(client: &mut Client) -> String {
    let shown = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"null")).into_owned();
    let mut letters = Vec::new();
    for (_, bytes) in client.batches(TOPIC, 0) {
        let batch = BatchView::parse(&bytes).unwrap();
        for letter in records(batch.record_bytes(), batch.header().records_count).flatten() {
            let headers: Vec<_> = letter.headers.map(|header| shown(header.value)).collect();
            letters.push(format!("{}={}: {}", headers[2], shown(letter.value), headers[5]));
        }
    }
    letters.join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_letter_waits_through_each_obstacle_while_the_delivery_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let (mut client, mut member) = holding(address);
        acknowledge(&mut member, &[ACCEPT, REJECT, ACCEPT]);
        until_equal(&vec![Obstacle::Missing], || obstacles(&mut client));
        client.append("jobs", b"d");
        assert_eq!(member.fetch(1), [(3, 3, 1)]);

        client.create_topic(TOPIC, 1, &[]);
        until_equal(&vec![Obstacle::NotEnabled], || obstacles(&mut client));
        // Read and AlterConfigs are allowed, but not Write.
        for operation in [3, 11] {
            allow(&mut client, operation);
        }
        set(&mut client, ConfigResourceType::Topic, TOPIC, CONSENT, "true");
        until_equal(&vec![Obstacle::Denied], || obstacles(&mut client));

        set(&mut client, ConfigResourceType::Topic, TOPIC, "max.message.bytes", "100");
        allow(&mut client, 4);
        until_equal(&vec![Obstacle::Failing], || obstacles(&mut client));
        assert_eq!(letters(&mut client), "");

        // The last session ends first.
        drop(member);
        set(&mut client, ConfigResourceType::Topic, TOPIC, "max.message.bytes", "1000");
        until_equal(&"1=b: Offset rejected by client.".to_owned(), || letters(&mut client));
        until_equal(&Vec::new(), || obstacles(&mut client));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_writes_the_letters_also_of_deleted_records() {
    let dir = tempfile::tempdir().unwrap();
    let topic_id = with_broker(dir.path(), |address| {
        let (mut client, mut member) = holding(address);
        acknowledge(&mut member, &[REJECT, ACCEPT, REJECT]);
        let partitions = vec![DeleteRecordsPartition::default().with_offset(2)];
        let topics = vec![DeleteRecordsTopic::default().with_name(topic_name("jobs")).with_partitions(partitions)];
        let request = DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(60_000);
        client.send(ApiKey::DeleteRecords, 2, &request);
        let deleted: DeleteRecordsResponse = client.receive(ApiKey::DeleteRecords, 2);
        assert_eq!(deleted.topics[0].partitions[0].low_watermark, 2);
        assert_eq!(member.fetch(0), []);
        member.request.topics[0].topic_id
    })
    .await;

    with_keys(dir.path(), "errors.deadletterqueue.auto.create.topics.enable=true", move |address| {
        let (mut client, mut member) = (Client::connect(address), Member::connect(address, "second", topic_id));
        assert_eq!(member.fetch(0), []);
        until("the topic is created", || {
            client.send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(None));
            let response: MetadataResponse = client.receive(ApiKey::Metadata, 12);
            response.topics.iter().any(|topic| topic.name == Some(topic_name(TOPIC))).then_some(())
        });
        let expected = "0=null: Offset rejected by client. 2=c: Offset rejected by client.";
        until_equal(&expected.to_owned(), || letters(&mut client));
    })
    .await;
}

/// The letter with the record's header fits the topic only until the topic compresses it.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_header_does_not_block_the_letters_of_a_compressed_topic() {
    const MESSAGE_BYTES_MAX: usize = 1_048_588;
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let (mut client, mut member) = holding(address);
        client.create_topic(TOPIC, 1, &[(CONSENT, "true"), ("compression.type", "snappy")]);
        let mut noise = vec![0_u8; MESSAGE_BYTES_MAX - 280];
        rand::fill(&mut noise[..]);
        let header = Header { key: b"h", value: Some(&noise) };
        let batch = BatchBuilder::new().append(1_000, None, Some(b"d"), [header]).build().unwrap();
        client.append_batch("jobs", batch.freeze());
        assert_eq!(member.fetch(1), [(3, 3, 1)]);

        acknowledge(&mut member, &[ACCEPT, ACCEPT, ACCEPT, REJECT]);
        until_equal(&1, || client.batches(TOPIC, 0).len());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_at_the_delivery_limit_gets_a_letter_after_the_last_session() {
    let dir = tempfile::tempdir().unwrap();
    with_keys(dir.path(), "group.share.delivery.count.limit=2", |address| {
        let (mut client, mut member) = holding(address);
        client.create_topic(TOPIC, 1, &[(CONSENT, "true")]);
        if acknowledge(&mut member, &[RELEASE, ACCEPT, ACCEPT]).is_empty() {
            assert_eq!(member.fetch(1), [(0, 0, 2)]);
        }
        drop(member);
        until_equal(&"0=a: Offset delivery count exceeded the threshold.".to_owned(), || letters(&mut client));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_is_served_while_letters_wait_and_they_end_with_the_groups_config() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let (mut client, mut member) = holding(address);
        acknowledge(&mut member, &[REJECT, ACCEPT, ACCEPT]);
        member.request.share_session_epoch = -1;
        member.send(0);
        assert_eq!(member.client.receive::<ShareFetchResponse>(ApiKey::ShareFetch, 2).error_code, 0);

        client.append("jobs", b"d");
        let mut next = Member::connect(address, "next", member.request.topics[0].topic_id);
        assert_eq!(next.fetch(1), [(3, 3, 1)]);
        until_equal(&vec![Obstacle::Missing], || obstacles(&mut client));
        set_of_group(&mut client, NAME, "");
        until_equal(&Vec::new(), || obstacles(&mut client));
    })
    .await;
}
