//! The leader checks schema ids. `compat schemas` tests that with Confluent's serializers.

use bytes::{BufMut as _, Bytes};
use kafka_protocol::ResponseError::{InvalidRecord, NotEnoughReplicas, NotLeaderOrFollower};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ApiKey, ProduceResponse};
use milena_protocol::records::BatchBuilder;
use milena_protocol::{Codec, Level};
use milena_test_nodes::{Nodes, Ran, run_line, until};

use super::{Http, nodes};
use crate::client::Client;
use crate::client::requests::produce_to;

const VALIDATION: &str = "confluent.value.schema.validation=true";

fn value(id: i64) -> Vec<u8> {
    [&[0][..], &(id as i32).to_be_bytes(), b"\0"].concat()
}

fn batch(mut builder: BatchBuilder, values: &[Option<&[u8]>]) -> Bytes {
    for value in values {
        builder.append(1_000, Some(b"key"), *value, []);
    }
    builder.build().unwrap().freeze()
}

fn one(id: i64) -> Bytes {
    batch(BatchBuilder::new(), &[Some(&value(id))])
}

/// A message set of magic 0.
fn old_message(value: &[u8]) -> Bytes {
    let body = [&[0, 0][..], &(-1_i32).to_be_bytes(), &(value.len() as i32).to_be_bytes(), value].concat();
    let crc = !body.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0xedb8_8320 * (crc & 1)))
    });
    let mut set = vec![0; 8];
    set.put_u32(body.len() as u32 + 4);
    set.put_u32(crc);
    [set, body].concat().into()
}

fn produce(client: &mut Client, topic: &str, records: Bytes) -> PartitionProduceResponse {
    client.send(ApiKey::Produce, 9, &produce_to(topic, 0, -1, records));
    client.receive::<ProduceResponse>(ApiKey::Produce, 9).responses[0].partition_responses[0].clone()
}

/// Creates a validated topic, and returns a client of its leader.
fn create(nodes: &Nodes, topic: &str, replicas: &str) -> Client {
    nodes.run(&format!("topics --create --topic {topic} --replica-assignment {replicas} --config {VALIDATION}"));
    let mut client = Client::connect(nodes.address(replicas[..1].parse().unwrap()));
    let tombstone = || batch(BatchBuilder::new(), &[None]);
    until("the topic has a leader", || (produce(&mut client, topic, tombstone()).error_code == 0).then_some(()));
    client
}

#[test]
fn every_leader_accepts_a_new_schema_at_once_and_refuses_all_else() {
    let mut nodes = nodes(3);
    let registries = [1, 2].map(|id| Http::of(&mut nodes, id));
    nodes.start_all();
    let foreign = registries[0].id("other-value");

    // Node 3 has no registry.
    for (topic, replicas) in [("a", "2:3:1"), ("b", "3:1:2")] {
        let (mut client, subject) = (create(&nodes, topic, replicas), format!("{topic}-value"));
        assert_eq!(registries[0].call(&format!("PUT /config/{subject}"), r#"{"compatibility":"NONE"}"#).0, 200);
        let register = |number: i32| {
            let body = format!(r#"{{"schema":"{{\"type\":\"fixed\",\"name\":\"{topic}\",\"size\":{number}}}"}}"#);
            registries[0].call(&format!("POST /subjects/{subject}/versions"), &body).1["id"].as_i64().unwrap()
        };
        for number in 1..10 {
            assert_eq!(produce(&mut client, topic, one(register(number))).error_code, 0);
        }

        let id = register(10);
        let [good, of_other, unknown] = [id, foreign, 9_999].map(value);
        let values = [Some(&good[..]), Some(b"plain text"), None, Some(&of_other), Some(&unknown)];
        for codec in [Codec::None, Codec::Zstd] {
            let response =
                produce(&mut client, topic, batch(BatchBuilder::new().compression(codec, Level::DEFAULT), &values));
            assert_eq!(response.error_code, InvalidRecord.code());
            let expected = [
                (1, "does not begin with a schema id".to_owned()),
                (3, format!("the schema {foreign} is not registered under the subject {subject}")),
                (4, "has no schema 9999".to_owned()),
            ];
            assert_eq!(response.record_errors.len(), expected.len());
            for (error, (index, words)) in response.record_errors.iter().zip(expected) {
                let message = error.batch_index_error_message.as_deref().unwrap();
                assert!(error.batch_index == index && message.contains(&words), "{error:?}");
            }
        }
        assert_eq!(produce(&mut client, topic, one(id)).base_offset, 10);

        for (value, code) in [(&good, 0), (&unknown, InvalidRecord.code())] {
            let (set, mut body) = (old_message(value), b"\0\x01\0\0\x75\x30\0\0\0\x01\0\x01".to_vec());
            body.extend([topic.as_bytes(), b"\0\0\0\x01\0\0\0\0", &(set.len() as u32).to_be_bytes(), &set].concat());
            client.try_to_send_body(ApiKey::Produce as i16, 0, &body).unwrap();
            let response = client.receive_bytes();
            assert_eq!(response[response.len() - 10..][..2], i16::to_be_bytes(code));
        }

        assert_eq!(registries[1].status(&format!("DELETE /subjects/{subject}")), 200);
        until("the deleted schema is refused", || {
            produce(&mut client, topic, one(id)).error_message.filter(|message| message.contains("was deleted from"))
        });
    }
}

#[test]
fn a_producer_retries_in_order_while_the_schemas_cannot_be_read() {
    let mut nodes = nodes(3);
    let registry = Http::of(&mut nodes, 3);
    nodes.start_all();
    nodes.run("topics --create --topic _schemas --replica-assignment 3 --config min.insync.replicas=1");
    let (known, later) = (registry.id("a-value"), registry.id("b-value"));
    let (mut with_copy, mut without_copy) = (create(&nodes, "a", "1:2"), create(&nodes, "b", "2:1"));
    assert_eq!(produce(&mut with_copy, "a", one(known)).error_code, 0);

    nodes.kill(3);
    assert_eq!(produce(&mut with_copy, "a", one(known)).error_code, 0);
    assert_eq!(produce(&mut with_copy, "a", one(9_999)).error_code, NotEnoughReplicas.code());
    assert_eq!(produce(&mut without_copy, "a", one(9_999)).error_code, NotLeaderOrFollower.code());
    let numbered = |sequence, value| batch(BatchBuilder::new().producer(7, 0, sequence), &[value]);
    let later = value(later);
    // The tombstone needs no schema, but must not overtake the batch before it.
    for records in [numbered(0, Some(&later)), numbered(1, None)] {
        without_copy.send(ApiKey::Produce, 9, &produce_to("b", 0, -1, records));
    }
    for _ in 0..2 {
        let response: ProduceResponse = without_copy.receive(ApiKey::Produce, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, NotEnoughReplicas.code());
    }

    nodes.start(3);
    let accepted = until("the retry succeeds", || {
        let response = produce(&mut without_copy, "b", numbered(0, Some(&later)));
        assert_ne!(response.error_code, InvalidRecord.code());
        (response.error_code == 0).then_some(response)
    });
    assert_eq!(accepted.base_offset, 1);
}

#[test]
fn an_unknown_id_is_retried_while_a_mirror_copies_the_schemas() {
    let (mut source, mut target) = (nodes(1), nodes(1));
    let registry = Http::of(&mut source, 1);
    target.set(1, "schema.registry.topic=_schemas");
    source.start_all();
    target.start_all();
    registry.id("other-value");
    let file = target.dir().join("mirror.properties");
    std::fs::write(&file, format!("bootstrap.servers={}\nmirror.topics.include=_schemas", source.bootstrap())).unwrap();
    target.run(&format!("cluster-mirrors --create --mirror old --mirror-config {}", file.display()));
    until("the topic is copied", || target.run("topics --list").contains("_schemas").then_some(()));
    target.run("cluster-mirrors --pause --mirror old --topics _schemas");

    let mut client = create(&target, "orders", "1");
    until("the schemas are read", || {
        let response = produce(&mut client, "orders", one(2));
        assert_eq!(response.error_code, NotEnoughReplicas.code());
        response.error_message.filter(|message| message.contains("may still bring it"))
    });
    assert_eq!(registry.id("orders-value"), 2);
    target.run("cluster-mirrors --resume --mirror old --topics _schemas");
    until("the schema has arrived", || (produce(&mut client, "orders", one(2)).error_code == 0).then_some(()));
}

#[test]
fn the_key_needs_a_registry_and_a_rollback_names_its_topics() {
    let mut nodes = nodes(1);
    nodes.start_all();
    let refuses = |nodes: &Nodes, topic: &str, config: &str, words: &str| {
        let ran = nodes.try_run(&format!("topics --create --topic {topic} --config {config}"));
        assert!(
            ran.code == Some(1) && (ran.stdout.clone() + &ran.stderr).contains(words),
            "{}{}",
            ran.stdout,
            ran.stderr
        );
    };
    refuses(&nodes, "orders", VALIDATION, "needs a schema registry");

    let registry = Http::of(&mut nodes, 1);
    nodes.restart(1);
    refuses(&nodes, "_schemas", VALIDATION, "for the topic of the schema registry");
    refuses(&nodes, "orders", "confluent.value.subject.name.strategy=shop.Own", "TopicRecordNameStrategy");
    let for_letters = format!("{VALIDATION} --config errors.deadletterqueue.group.enable=true");
    refuses(&nodes, "dlq.orders", &for_letters, "would block its share group");
    let mut client = create(&nodes, "orders", "1");
    assert_eq!(produce(&mut client, "orders", one(1)).error_code, InvalidRecord.code());
    nodes.run("topics --create --topic plain");
    assert!(nodes.run("configs --describe --topic orders").contains(VALIDATION));
    assert!(!nodes.run("configs --describe --all --topic plain").contains("confluent"));
    let id = registry.id("orders-value");

    // Without a registry nothing passes unchecked, and other configs can still change.
    nodes.set(1, "schema.registry.listener=");
    nodes.restart(1);
    let response = produce(&mut Client::connect(nodes.address(1)), "orders", one(id));
    assert!(
        response.error_code == NotEnoughReplicas.code() && response.error_message.unwrap().contains("no broker has")
    );
    nodes.run("configs --alter --topic orders --add-config retention.ms=1000000");

    nodes.stop(1);
    let released = run_line(&format!("milena storage release --config {}", nodes.properties_file(1).display()));
    assert!(
        released.code == Some(0) && released.stdout.contains("lose their confluent.* configs: orders"),
        "{}",
        released.stderr
    );
    nodes.start(1);
    assert!(!nodes.run("configs --describe --topic orders").contains("confluent"));
}

/// A source whose topic `orders` validates its values, and the id of their schema.
fn validating_source() -> (Nodes, i64) {
    let mut source = nodes(1);
    let registry = Http::of(&mut source, 1);
    source.start_all();
    let id = registry.id("orders-value");
    assert_eq!(produce(&mut create(&source, "orders", "1"), "orders", one(id)).error_code, 0);
    (source, id)
}

/// The error code for these records, once it is not retriable.
fn verdict(nodes: &Nodes, topic: &str, records: &Bytes) -> i16 {
    let mut client = Client::connect(nodes.address(1));
    until("the topic decides", || {
        Some(produce(&mut client, topic, records.clone()).error_code)
            .filter(|it| [0, InvalidRecord.code()].contains(it))
    })
}

fn plain_text() -> Bytes {
    batch(BatchBuilder::new(), &[Some(b"plain text")])
}

#[track_caller]
fn is_refused(ran: &Ran, words: &str) {
    assert!(ran.code == Some(1) && (ran.stdout.clone() + &ran.stderr).contains(words), "{ran:?}");
}

/// `--verify` found no difference, `--stop` succeeded, and the topic then accepted plain text.
#[test]
fn a_cutover_keeps_the_validation_unless_a_key_gives_it_up() {
    let ((mut source, id), mut target) = (validating_source(), nodes(1));
    target.start_all();
    source.run("topics --create --topic payments");
    let file = target.dir().join("mirror.properties");
    let keys = format!(
        "bootstrap.servers={}\nmirror.metadata.refresh.interval.ms=100\nmirror.topics.include=orders,payments,_schemas",
        source.bootstrap()
    );
    let configure = |target: &Nodes, action: &str, more: &str| {
        std::fs::write(&file, format!("{keys}\n{more}")).unwrap();
        target.run(&format!("cluster-mirrors {action} --mirror old --mirror-config {}", file.display()));
    };
    let stop =
        |target: &Nodes, options: &str| target.try_run(&format!("cluster-mirrors --stop --mirror old {options}"));

    // Without a registry, the mirror still copies records and configs, also those that change later.
    configure(&target, "--create", "");
    until("the topics exist", || target.run("topics --list").contains("payments").then_some(()));
    source.run(&format!("configs --alter --topic payments --add-config {VALIDATION},retention.ms=-1"));
    until("all is copied", || {
        let configs = target.run("configs --describe --topic payments");
        let offsets = target.try_run("get-offsets --topic orders|_schemas").stdout;
        let has_records =
            offsets.contains("orders:0:2") && offsets.contains("_schemas:0:") && !offsets.contains("_schemas:0:0");
        (configs.contains(VALIDATION) && configs.contains("retention.ms=-1") && has_records).then_some(())
    });
    is_refused(&stop(&target, "--topics orders"), "needs a schema registry");

    // The refusal needs neither the source nor a broker's memory, and neither do the two ways on.
    source.kill(1);
    target.restart(1);
    is_refused(&stop(&target, "--topics payments --force"), "mirror.schema.validation.force=true");
    configure(&target, "--alter", "mirror.schema.validation.force=true");
    assert_eq!(stop(&target, "--topics payments --force").code, Some(0));
    assert_eq!(verdict(&target, "payments", &plain_text()), 0);

    Http::of(&mut target, 1);
    target.restart(1);
    assert_eq!(stop(&target, "--topics orders|_schemas --force").code, Some(0));
    assert_eq!([plain_text(), one(id)].map(|it| verdict(&target, "orders", &it)), [InvalidRecord.code(), 0]);
}

/// The restore only warned, and the topic then accepted plain text.
#[test]
fn a_restore_keeps_the_validation_unless_an_option_gives_it_up() {
    let ((source, id), mut target) = (validating_source(), nodes(1));
    target.start_all();
    let store = source.dir().join("store.properties");
    std::fs::write(&store, format!("rsm.config.dir={}", source.dir().join("store").display())).unwrap();
    let backup = |nodes: &Nodes, words: &str| {
        run_line(&format!("milena backup --store {} {words} --bootstrap-server {}", store.display(), nodes.bootstrap()))
    };
    assert_eq!(backup(&source, "run").code, Some(0));

    let refused = backup(&target, "restore --schemas");
    is_refused(&refused, "Set schema.registry.listener");
    is_refused(&refused, "add --allow-unvalidated");
    assert!(!target.run("topics --list").contains("orders"));
    assert_eq!(backup(&target, "restore --topics orders --as plain --allow-unvalidated").code, Some(0));
    assert_eq!(verdict(&target, "plain", &plain_text()), 0);

    Http::of(&mut target, 1);
    target.restart(1);
    assert_eq!(backup(&target, "restore --schemas").code, Some(0));
    assert_eq!([plain_text(), one(id)].map(|it| verdict(&target, "orders", &it)), [InvalidRecord.code(), 0]);
}
