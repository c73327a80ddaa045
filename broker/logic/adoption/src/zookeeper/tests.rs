//! The two dumps are the znodes of real clusters of three brokers, which were stopped in the order 2, 1, 3. A line has the path,
//! `czxid`, the version and the data.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use kafka_protocol::messages::broker_registration_request::Feature;
use kafka_protocol::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use milena_metadata::decide::LogReports;
use milena_metadata::image::{MILENA_VERSION, MILENA_VERSION_MAX, registered_features};
use milena_metadata::scram::{ScramCredential, ScramMechanism};
use milena_metadata::{ConfigResource, Context, Operation, UNASSIGNED_DIRECTORY, decide};
use milena_protocol::{kafka_uuid, principal::Principal};
use milena_storage::checkpoint::encode_partition_metadata;
use milena_storage::{Descriptors, Disk, LogDir, SimDisk};
use milena_zookeeper::KafkaZnode;
use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

const KAFKA_2_8: &str = include_str!("kafka-2.8.2.znodes");
const KAFKA_3_9: &str = include_str!("kafka-3.9.1.znodes");
/// A user whose name needs encoding.
const ZOE: &str = "CN=Zoë *,O=a/b+c";
const ORDERS: &str = "/brokers/topics/orders";
const STATE: &str = "/brokers/topics/orders/partitions/0/state";
const WITHOUT_ID: &str = r#"{"version":1,"partitions":{"1":[2,3,1],"0":[1,2,3]}}"#;

fn dumped(dump: &str) -> KafkaCluster {
    let znode = |line: &str| {
        let mut fields = line.split('\t');
        let mut next = || fields.next().unwrap_or_default().to_owned();
        (next(), KafkaZnode { created: next().parse().unwrap(), version: next().parse().unwrap(), data: next().into() })
    };
    KafkaCluster { living_brokers: BTreeSet::new(), znodes: dump.lines().map(znode).collect() }
}

/// The cluster of Kafka 3.9 with other data in some znodes.
fn changed(changes: &[(&str, &str)]) -> KafkaCluster {
    let mut kafka = dumped(KAFKA_3_9);
    for (path, data) in changes {
        kafka.znodes.entry((*path).to_owned()).or_default().data = (*data).into();
    }
    kafka
}

fn imported(kafka: &KafkaCluster) -> MetadataImage {
    image(kafka, &BTreeMap::new()).unwrap()
}

fn reasons(kafka: &KafkaCluster) -> Vec<String> {
    image(kafka, &BTreeMap::new()).unwrap_err().into_iter().map(|refusal| refusal.reason).collect()
}

fn config(key: &str, value: &str) -> String {
    format!(r#"{{"version":1,"config":{{"{key}":"{value}"}}}}"#)
}

fn state(isr: &str) -> String {
    format!(r#"{{"controller_epoch":1,"leader":1,"version":1,"leader_epoch":4,"isr":[{isr}]}}"#)
}

#[test]
fn takes_topics_with_their_ids_and_the_last_isr() {
    for (dump, topic_id) in [(KAFKA_2_8, "KLNmQFdJQy2ssFTQ9WW-4w"), (KAFKA_3_9, "uDTzKXIVRbei83ccHSVV-Q")] {
        let kafka = dumped(dump);
        let image = imported(&kafka);
        assert_eq!(kafka_uuid::encode(image.topics.by_name("orders").unwrap().id), topic_id);

        let mut partitions = Vec::new();
        for topic in image.topics.iter() {
            for (index, it) in &topic.partitions {
                assert_eq!((it.leader, &it.directories), (-1, &vec![UNASSIGNED_DIRECTORY; it.replicas.len()]));
                partitions.push(format!("{}-{index} {:?} {:?}", topic.name, it.replicas, it.isr));
            }
        }
        assert_eq!(partitions, ["old.keys-0 [2] [2]", "orders-0 [1, 2, 3] [3]", "orders-1 [2, 3, 1] [3]"]);
        assert_eq!(in_sync_brokers(&kafka), [2, 3].into());
    }
}

#[test]
fn begins_without_features_and_after_the_last_producer_id() {
    for (dump, next_producer_id) in [(KAFKA_2_8, 3000), (KAFKA_3_9, 2000)] {
        let image = imported(&dumped(dump));
        assert_eq!(image.producer_ids.next_producer_id, next_producer_id);
        let features = image.features.iter().map(|(name, level)| (&**name, level));
        assert_eq!(features.collect::<Vec<_>>(), [(METADATA_VERSION, 30), (MILENA_VERSION, MILENA_VERSION_MAX)]);
        assert!(image.is_guarded && image.adopted.is_some() && image.cluster.is_none());
    }
    assert_eq!(imported(&changed(&[(PRODUCER_ID_BLOCK, "")])).producer_ids.next_producer_id, 0);
}

#[test]
fn takes_configs_and_quotas() {
    for image in [KAFKA_2_8, KAFKA_3_9].map(|dump| imported(&dumped(dump))) {
        let keys =
            |resource| image.configs.get(&resource).iter().map(|it| format!("{}={}", it.0, it.1)).collect::<Vec<_>>();
        assert_eq!(keys(ConfigResource::topic("orders")), ["cleanup.policy=compact,delete", "retention.ms=1000000"]);
        let old_keys =
            ["message.timestamp.after.max.ms=5000", "message.timestamp.before.max.ms=5000", "segment.bytes=1024"];
        assert_eq!(keys(ConfigResource::topic("old.keys")), old_keys);
        assert_eq!(keys(ConfigResource::default_broker()), ["log.retention.ms=2000000"]);
        assert_eq!(keys(ConfigResource::broker(1)), ["log.cleaner.threads=2"]);

        let mut quotas = BTreeSet::new();
        for (entity, limits) in image.client_quotas.iter() {
            let parts = entity.parts().map(|(kind, name)| format!("{kind}={}", name.unwrap_or("default")));
            let entity = parts.collect::<Vec<_>>().join(" ");
            quotas.extend(limits.iter().map(|(kind, limit)| format!("{entity}: {} {}", kind.key(), limit.0)));
        }
        let expected = [
            "client-id=a%b: producer_byte_rate 6000",
            "client-id=default user=bob: request_percentage 12.5",
            "client-id=default: producer_byte_rate 5000",
            "client-id=my app user=default: controller_mutation_rate 4",
            "ip=10.0.0.1: connection_creation_rate 80",
            "ip=default: connection_creation_rate 70",
            "user=CN=Zoë *,O=a/b+c: producer_byte_rate 1000",
            "user=default: consumer_byte_rate 2000",
        ];
        assert_eq!(Vec::from_iter(quotas), expected);
    }
}

#[test]
fn takes_acls() {
    for image in [KAFKA_2_8, KAFKA_3_9].map(|dump| imported(&dumped(dump))) {
        let acls = image.acls.iter().map(|acl| {
            let resource = format!("{} {} {}", acl.pattern_type, acl.resource_type, acl.resource_name);
            format!("{resource}: {} {} {} from {}", acl.permission, acl.operation, acl.principal, acl.host)
        });
        let expected = [
            "LITERAL TOPIC *: ALLOW DESCRIBE_CONFIGS User:* from *",
            "LITERAL TOPIC *: DENY ALL User:CN=Zoë *,O=a/b+c from 10.0.0.1",
            "PREFIXED GROUP my group%20: ALLOW READ User:alice from *",
            "LITERAL CLUSTER kafka-cluster: ALLOW IDEMPOTENT_WRITE User:alice from *",
            "PREFIXED TRANSACTIONAL_ID tx-: ALLOW WRITE User:alice from *",
        ];
        assert_eq!(acls.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn passwords_and_tokens_stay_valid() {
    for (dump, hmac) in [
        (KAFKA_2_8, "Jj37SwrdpBwc+wuTE+tkRXQ1OVji0GJhKTe3gjWBmhkdfyZ4NaUNQPsjM3CUqz+TZgryYQnDj8L4a+ygF8mcKw=="),
        (KAFKA_3_9, "8TNVi59tb4md/y1AdDDvOr/xXLkjIgI6QSE0+DBEcZfu5Cj8H37Td/TS7Rp5YhWs3Keef26BQOBOVOFUo92b0Q=="),
    ] {
        let image = imported(&dumped(dump));
        for (user, mechanism, password, iterations) in
            [(ZOE, ScramMechanism::Sha256, b"one", 4096), ("alice", ScramMechanism::Sha512, b"two", 8192)]
        {
            let stored = image.scram.get(user, mechanism).unwrap();
            let salted = mechanism.salted_password(password, &stored.salt, iterations);
            assert_eq!(*stored, ScramCredential::new(mechanism, &stored.salt, &salted, iterations));
        }

        let token = image.delegation_tokens.iter().next().unwrap();
        assert_eq!(STANDARD.encode(token.hmac("secret")), hmac);
        assert_eq!([&token.owner, &token.requester, &token.renewers[0]].map(Principal::name), ["admin", "admin", ZOE]);
        let days = [token.expiry_timestamp, token.max_timestamp].map(|end| (end - token.issue_timestamp) / 86_400_000);
        assert_eq!(days, [1, 7]);
    }
}

#[test]
fn only_the_broker_that_stopped_last_is_elected() {
    let mut image = imported(&dumped(KAFKA_3_9));
    let epoch_before = image.topics.by_name("orders").unwrap().partitions[&0].leader_epoch;
    let mut run = |operation| {
        let context = Context {
            image: &image,
            now: 0,
            next_offset: image.offset + 1,
            node_id: 1,
            controllers: &[1],
            voters: &[1],
            static_config: &BTreeMap::new(),
            seed: 0,
            log_reports: &LogReports::default(),
            kraft_version: 1,
            kraft_refusal: None,
            controller_versions: &[],
        };
        image = image.apply(&decide(&context, operation).records, image.offset + 1, 1).0;
        image.clone()
    };

    let features = registered_features().map(|(name, min, max)| {
        Feature::default().with_name((*name).into()).with_min_supported_version(*min).with_max_supported_version(*max)
    });
    let request = BrokerRegistrationRequest::default().with_features(features.collect());
    for (id, leader, epoch) in [(1, -1, epoch_before), (2, -1, epoch_before), (3, 3, epoch_before + 1)] {
        let request = request.clone().with_broker_id(id.into()).with_log_dirs(vec![Uuid::from_u128(100 + id as u128)]);
        let broker_epoch = run(Operation::RegisterBroker { version: 4, request }).brokers.get(id).unwrap().epoch;
        let request = BrokerHeartbeatRequest::default().with_broker_id(id.into()).with_broker_epoch(broker_epoch);
        let request = request.with_current_metadata_offset(broker_epoch);
        let image = run(Operation::BrokerHeartbeat { version: 1, request });

        let partition = &image.topics.by_name("orders").unwrap().partitions[&0];
        assert!(image.brokers.is_unfenced(id));
        assert_eq!((partition.leader, partition.leader_epoch), (leader, epoch));
    }
}

#[test]
fn epochs_rise_and_only_replicas_are_in_sync() {
    let check = |kafka: &KafkaCluster| {
        let partition = Arc::clone(&imported(kafka).topics.by_name("orders").unwrap().partitions[&0]);
        (partition.isr.clone(), partition.leader_epoch, partition.partition_epoch)
    };
    let mut kafka = changed(&[(STATE, &state("3,9,1,3,-1"))]);
    kafka.znodes.get_mut(STATE).unwrap().version = 8;
    assert_eq!(check(&kafka), (vec![3, 1], 5, 9));
    assert_eq!(in_sync_brokers(&kafka), [1, 2, 3].into());

    kafka.znodes.remove(STATE);
    assert_eq!(check(&kafka), (vec![], 0, 0));
}

#[test]
fn a_missing_topic_id_is_derived_from_the_znode() {
    let id = |kafka: &KafkaCluster| imported(kafka).topics.by_name("orders").unwrap().id;
    let kafka = changed(&[(ORDERS, WITHOUT_ID)]);
    assert_eq!(imported(&kafka), imported(&kafka));
    assert!(kafka_uuid::is_usable(id(&kafka)));

    let mut recreated = kafka.clone();
    recreated.znodes.get_mut(ORDERS).unwrap().created += 1;
    assert_ne!(id(&kafka), id(&recreated));
    assert_ne!(id(&kafka), id(&changed(&[(ORDERS, WITHOUT_ID), ("/cluster/id", r#"{"id":"another"}"#)])));
}

#[test]
fn the_topic_id_of_the_disks_wins_if_they_agree() {
    let check = |kafka: &KafkaCluster, disks: &[(i32, u128)]| {
        let disks = disks.iter().map(|(node, id)| (*node, [("orders".to_owned(), Uuid::from_u128(*id))].into()));
        let outcome = image(kafka, &disks.collect()).map_err(|refusals| refusals[0].reason.clone());
        outcome.map(|image| image.topics.by_name("orders").unwrap().id.as_u128())
    };
    let kafka = changed(&[(STATE, &state("2,3"))]);
    assert_eq!(check(&kafka, &[(2, 500), (3, 500)]), Ok(500));
    assert_eq!(check(&changed(&[(ORDERS, WITHOUT_ID)]), &[(3, 500)]), Ok(500));
    assert_eq!(check(&kafka, &[(1, 600), (3, 500)]), Ok(500), "broker 1 is not in sync");
    assert_eq!(check(&kafka, &[(1, 600)]), Ok(600), "it may have the last copy");
    assert_eq!(check(&kafka, &[(4, 600)]), check(&kafka, &[]), "broker 4 is no replica");

    let reason = "The brokers' disks have different ids for a topic: orders (brokers 3 and 2)";
    assert_eq!(check(&kafka, &[(2, 600), (3, 500)]), Err(reason.to_owned()));
}

#[test]
fn a_node_has_one_id_for_each_topic() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let dirs = ["/a", "/b"].map(|path| LogDir::open(Arc::clone(&disk), Descriptors::new(9, 9), path.as_ref()).unwrap());
    let write = |dir: &str, id: u128| {
        disk.create_dir_all(dir.as_ref()).unwrap();
        let metadata = encode_partition_metadata(Uuid::from_u128(id));
        disk.replace(&Path::new(dir).join("partition.metadata"), &metadata).unwrap();
    };
    write("/a/t-0", 500);
    write("/b/t-1", 500);
    write("/b/t-0.0123456789abcdef0123456789abcdef-delete", 600);
    disk.create_dir_all("/b/old-0".as_ref()).unwrap();
    assert_eq!(local_topic_ids(&dirs), Ok([("t".to_owned(), Uuid::from_u128(500))].into()));

    write("/b/t-2", 600);
    assert_eq!(local_topic_ids(&dirs).unwrap_err().reason, "/a/t-0 and /b/t-2 have different topic ids");
}

#[test]
fn refuses_what_it_cannot_take_over() {
    let check = |path: &str, data: &str, expected: &str| {
        let reasons = reasons(&changed(&[(path, data)]));
        assert!(matches!(&reasons[..], [only] if only.contains(expected)), "{path}: {reasons:?}");
        assert!(!reasons[0].contains("hidden"), "{reasons:?}");
    };
    check("/cluster/id", "", "no cluster id");
    check("/migration", "{}", "migration to KRaft");
    check("/admin/delete_topics/orders", "", "marked for deletion: orders");
    check("/admin/reassign_partitions", "{}", "being reassigned");
    check(ORDERS, r#"{"version":2,"partitions":{"0":[1,2]},"adding_replicas":{"0":[2]}}"#, "being reassigned: orders");
    check(ORDERS, r#"{"version":2,"partitions":{"0":[1,2]},"removing_replicas":{"0":[2]}}"#, "being reassigned");
    check("/config/topics/orders", &config("remote.storage.enable", "true"), "tiered storage");
    check("/config/topics/orders", &config("vendor.key", "hidden"), "vendor.key in /config/topics/orders");
    check(
        "/config/brokers/1",
        &config("listener.name.a.ssl.key.password", "hidden"),
        "encrypted in ZooKeeper: listener",
    );
    check("/config/users/a", &config("SCRAM-SHA-256", "salt=hidden"), "SCRAM-SHA-256 in /config/users/a");
    check("/config/clients/a", &config("producer_byte_rate", "0"), "invalid value");
    check("/config/clients/a", &config("connection_creation_rate", "1"), "unknown key");

    let acl = |operation: &str| {
        let entry = format!(r#""principal":"User:a","permissionType":"Deny","operation":"{operation}","host":"*""#);
        format!(r#"{{"version":1,"acls":[{{{entry}}}]}}"#)
    };
    let same_id = String::from_utf8(dumped(KAFKA_3_9).znodes[ORDERS].data.clone()).unwrap();
    for (path, data) in [
        (ORDERS, r#"{"version":4,"partitions":{"0":[1]}}"#),
        (ORDERS, r#"{"version":1,"partitions":{"1":[1]}}"#),
        (ORDERS, r#"{"version":1,"partitions":{"0":[]}}"#),
        (ORDERS, r#"{"version":1,"partitions":{"0":[1,1]}}"#),
        (ORDERS, r#"{"version":3,"partitions":{"0":[1]},"topic_id":"short"}"#),
        ("/brokers/topics/twin", &same_id),
        ("/brokers/topics/a b", WITHOUT_ID),
        (STATE, ""),
        (STATE, r#"{"version":1,"leader_epoch":2147483647,"isr":[1]}"#),
        ("/config/users/a", "hidden"),
        ("/config/users/%f", &config("producer_byte_rate", "1")),
        ("/kafka-acl/Topic/t", &acl("Any")),
        ("/kafka-acl/Link/t", &acl("Read")),
        ("/kafka-acl-extended/regex/Topic/t", &acl("Read")),
        ("/delegation_token/tokens/t", "{}"),
        (PRODUCER_ID_BLOCK, r#"{"broker":1,"block_end":"9223372036854775807"}"#),
    ] {
        check(path, data, "unknown format: ");
        check(path, data, path);
    }
}

#[test]
fn ignores_what_a_deleted_topic_has_left() {
    let left = changed(&[("/config/topics/gone", &config("retention.ms", "1")), ("/admin/delete_topics/gone", "")]);
    assert_eq!(imported(&left), imported(&changed(&[])));
}

#[test]
fn a_refusal_names_a_few_cases_and_counts_the_others() {
    let mut kafka = changed(&[]);
    kafka.znodes.extend((100..200).map(|name| (format!("/brokers/topics/{name}"), KafkaZnode::default())));
    assert!(reasons(&kafka)[0].ends_with(", /brokers/topics/104 and 95 more"));
}

proptest! {
    #[test]
    fn garbage_is_refused_or_gives_a_sound_image(
        corruptions in prop::collection::vec((any::<Index>(), any::<Index>(), "[-%/\"0-9,é]{0,12}", 0..3_usize), 1..3),
    ) {
        let mut kafka = dumped(KAFKA_3_9);
        for (which, position, text, cut) in corruptions {
            let mut path = kafka.znodes.keys().nth(which.index(kafka.znodes.len())).unwrap().clone();
            let mut znode = kafka.znodes[&path].clone();
            let position = position.index(znode.data.len() + 1);
            if cut == 0 {
                path += &text;
            } else {
                znode.data.splice(position..znode.data.len().min(position + cut), text.bytes());
            }
            kafka.znodes.insert(path, znode);
        }

        in_sync_brokers(&kafka);
        if let Ok(image) = image(&kafka, &BTreeMap::new()) {
            prop_assert_eq!(&MetadataImage::from_records(&image.records(), image.offset, image.epoch), &image);
        }
    }
}
