//! Every kind of finding. An id never changes: scripts and alerts rely on it.
//!
//! A cause is listed before its effects, and the report keeps this order.

use crate::report::{
    Kind,
    Severity::{Error, Note, Warning},
};

/// Declares a constant for each kind, and a list of all kinds.
macro_rules! kinds {
    ($($name:ident $id:literal $severity:ident { $($field:ident: $text:literal,)* })*) => {
        $(pub(crate) const $name: Kind = Kind { id: $id, severity: $severity, $($field: $text,)* };)*

        pub(super) const ALL: &[Kind] = &[$($name),*];
    };
}

pub(crate) mod mirrors;
pub(crate) mod schemas;
pub(crate) mod scrubbing;
pub(crate) mod startup;
pub(crate) mod symptoms;

/// Returns the index of a kind in the list.
pub(crate) fn rank(id: &str) -> Option<usize> {
    all().position(|kind| kind.id == id)
}

fn all() -> impl Iterator<Item = &'static Kind> {
    [startup::ALL, ALL, symptoms::ALL, scrubbing::ALL, mirrors::ALL, schemas::ALL].into_iter().flatten()
}

kinds! {
    // The client's connection
    NAME_UNKNOWN "name-unknown" Error {
        title: "The host name of a bootstrap server does not resolve",
        consequence: "Clients cannot use this server.",
        cure: "Correct the host name in bootstrap.servers, or add it to DNS. The name of a container resolves only \
            inside the container's network.",
    }
    PORT_UNREACHABLE "port-unreachable" Error {
        title: "A bootstrap server does not accept connections",
        consequence: "Clients cannot use this server.",
        cure: "If the connection is refused, start the broker, and check the host and port in its listeners. If \
            it times out, check firewalls and routes.",
    }
    NOT_KAFKA "not-kafka" Error {
        title: "The port does not respond as a Kafka broker",
        consequence: "Clients time out or are disconnected.",
        cure: "Use a port from the broker's listeners. If the port is right, read the broker's log: the broker may be \
            at its connection limit.",
    }
    CONTROLLER_PORT "controller-port" Error {
        title: "The port belongs to a controller",
        consequence: "Producers and consumers cannot use a controller.",
        cure: "Use the port of a listener that is not in controller.listener.names.",
    }
    TLS_REQUIRED "tls-required" Error {
        title: "The port expects TLS, but the client sends plain text",
        consequence: "The broker closes every connection.",
        cure: "Set security.protocol=SSL or SASL_SSL in the client, with a truststore.",
    }
    TLS_NOT_OFFERED "tls-not-offered" Error {
        title: "The client uses TLS, but the port does not",
        consequence: "The TLS handshake fails.",
        cure: "Use the port of a listener with TLS, or set security.protocol=PLAINTEXT or SASL_PLAINTEXT in the \
            client.",
    }
    TLS_UNTRUSTED "tls-untrusted" Error {
        title: "The client does not trust the broker's certificate",
        consequence: "The TLS handshake fails.",
        cure: "Add the CA certificate that signed the broker's certificate to the client's truststore \
            (ssl.truststore.location).",
    }
    TLS_WRONG_NAME "tls-wrong-name" Error {
        title: "The broker's certificate is not valid for this host name",
        consequence: "The TLS handshake fails.",
        cure: "Use a host name from the certificate in bootstrap.servers and advertised.listeners, or issue a \
            certificate with this host in its subjectAltName.",
    }
    TLS_EXPIRED "tls-expired" Error {
        title: "The broker's certificate has expired or is not valid yet",
        consequence: "The TLS handshake fails.",
        cure: "Renew the certificate in the broker's keystore. If the certificate's dates are right, correct the \
            client's clock.",
    }
    TLS_REFUSED "tls-refused" Error {
        title: "The TLS handshake fails",
        consequence: "The client cannot connect.",
        cure: "If the error above is a TLS alert about a certificate, give the client a certificate \
            (ssl.keystore.location) that the broker trusts. Otherwise compare the ssl.* settings of the client and the \
            broker.",
    }
    SASL_REQUIRED "sasl-required" Error {
        title: "The port expects SASL, but the client does not authenticate",
        consequence: "The broker closes every connection.",
        cure: "Set security.protocol=SASL_SSL or SASL_PLAINTEXT in the client, with sasl.mechanism and \
            sasl.jaas.config.",
    }
    SASL_NOT_OFFERED "sasl-not-offered" Error {
        title: "The client uses SASL, but the port does not",
        consequence: "Authentication fails.",
        cure: "Use the port of a listener with SASL, or set security.protocol=SSL or PLAINTEXT in the client.",
    }
    SASL_WRONG_MECHANISM "sasl-wrong-mechanism" Error {
        title: "The port does not offer the client's SASL mechanism",
        consequence: "Authentication fails.",
        cure: "Set sasl.mechanism in the client to one of the enabled mechanisms.",
    }
    SASL_REFUSED "sasl-refused" Error {
        title: "The client's credentials are rejected",
        consequence: "Authentication fails.",
        cure: "Correct sasl.jaas.config in the client. A SCRAM user needs a password for the mechanism that the client \
            uses. The broker's log has the reason.",
    }
    ADVERTISED_NAME_UNKNOWN "advertised-name-unknown" Error {
        title: "A broker advertises a host name that does not resolve on this machine",
        consequence: "Clients can bootstrap, but cannot produce or consume.",
        cure: "Put a host name that clients can resolve into advertised.listeners, and restart the broker. Clients \
            inside and outside a container network need separate listeners.",
    }
    ADVERTISED_UNREACHABLE "advertised-unreachable" Error {
        title: "A broker advertises an address that does not accept connections",
        consequence: "Clients can bootstrap, but cannot produce or consume.",
        cure: "If the broker is down, start it. Otherwise put the host and port that clients use into \
            advertised.listeners, and restart the broker. For a container, use the published port.",
    }
    ADVERTISED_LOCALHOST "advertised-localhost" Warning {
        title: "A broker advertises a loopback address",
        consequence: "Clients on other machines or in other containers connect to themselves instead of this broker.",
        cure: "Put the host name of the broker's machine into advertised.listeners, and restart the broker.",
    }
    ADVERTISED_TWICE "advertised-twice" Error {
        title: "Several brokers advertise the same address",
        consequence: "Requests reach the wrong broker, and fail with NOT_LEADER_OR_FOLLOWER.",
        cure: "Give each broker its own host or port in advertised.listeners. Use a shared load balancer address only \
            in bootstrap.servers.",
    }
    ADVERTISED_WRONG_BROKER "advertised-wrong-broker" Error {
        title: "The address of a broker leads to another broker",
        consequence: "Requests reach the wrong broker, and producers and consumers time out.",
        cure: "Correct the port mapping, the DNS entry or the load balancer's rule, or the broker's \
            advertised.listeners.",
    }
    TWO_CLUSTERS "two-clusters" Error {
        title: "The addresses lead to different clusters",
        consequence: "Clients see different topics and offsets from one connection to the next.",
        cure: "Remove the other cluster's address from bootstrap.servers or advertised.listeners. If all these brokers \
            should form one cluster, compare their controller.quorum.* settings.",
    }

    // The client's permissions
    TOPIC_UNKNOWN "topic-unknown" Error {
        title: "The topic does not exist",
        consequence: "Consumers get no records. Producers fail, unless the broker creates the topic automatically.",
        cure: "Correct the topic name, or create the topic.",
    }
    TOPIC_DENIED "topic-denied" Error {
        title: "This client is not authorized to read or write the topic",
        consequence: "The client's requests fail with TOPIC_AUTHORIZATION_FAILED.",
        cure: "As an administrator, add the ACLs that the client needs. Also list the topic's ACLs, because a DENY \
            overrides an ALLOW. Check the client's principal too, because the broker's principal mapping rules may \
            change the name.",
    }
    TOPIC_NOT_READABLE "topic-not-readable" Warning {
        title: "This client is not authorized to read the topic",
        consequence: "A consumer fails with TOPIC_AUTHORIZATION_FAILED.",
        cure: "If the client consumes, ask an administrator to allow Read on the topic.",
    }
    TOPIC_NOT_WRITABLE "topic-not-writable" Warning {
        title: "This client is not authorized to write to the topic",
        consequence: "A producer fails with TOPIC_AUTHORIZATION_FAILED.",
        cure: "If the client produces, ask an administrator to allow Write on the topic.",
    }
    GROUP_DENIED "group-denied" Error {
        title: "This client is not authorized to use the group",
        consequence: "A consumer fails with GROUP_AUTHORIZATION_FAILED.",
        cure: "As an administrator, allow Read on the group. To match all groups, use the group name * with the \
            pattern type LITERAL. With PREFIXED, * matches only names that begin with an asterisk.",
    }
    TRANSACTIONAL_ID_DENIED "transactional-id-denied" Error {
        title: "This client is not authorized to use its transactional id",
        consequence: "The producer fails with TRANSACTIONAL_ID_AUTHORIZATION_FAILED.",
        cure: "As an administrator, allow Write on the transactional id.",
    }
    CLUSTER_DENIED "cluster-denied" Note {
        title: "This client is not authorized to describe the cluster",
        consequence: "Admin tools fail with CLUSTER_AUTHORIZATION_FAILED, and the doctor cannot check the cluster.",
        cure: "If the client is an admin tool, ask an administrator to allow the operations shown above. For a \
            producer or a consumer, run the doctor with --topic and --group.",
    }
    AUTO_CREATION_OFF "auto-creation-off" Note {
        title: "The brokers do not create topics automatically",
        consequence: "A missing topic is not created, even if the client sets allow.auto.create.topics=true.",
        cure: "Create the topic.",
    }
    SESSION_TIMEOUT_REFUSED "session-timeout-refused" Error {
        title: "The brokers reject the client's session timeout",
        consequence: "The consumer fails to join its group with INVALID_SESSION_TIMEOUT.",
        cure: "Set session.timeout.ms within the brokers' limits.",
    }
    TRANSACTION_TIMEOUT_REFUSED "transaction-timeout-refused" Error {
        title: "The brokers reject the client's transaction timeout",
        consequence: "The producer fails at startup with INVALID_TRANSACTION_TIMEOUT.",
        cure: "Lower transaction.timeout.ms in the client, or raise transaction.max.timeout.ms and restart the \
            brokers.",
    }
    COORDINATOR_OFFLINE "coordinator-offline" Error {
        title: "The group has no coordinator, because its partition of __consumer_offsets has no leader",
        consequence: "The group's consumers cannot join or commit offsets, even if their topics have leaders.",
        cure: "Start a broker that has a replica of the group's __consumer_offsets partition. Then give \
            __consumer_offsets three replicas, if it has fewer.",
    }
    BATCHES_TOO_LARGE "batches-too-large" Warning {
        title: "The client may send larger batches than the topic accepts",
        consequence: "Batches above the topic's limit fail with MESSAGE_TOO_LARGE, even if each record is small.",
        cure: "Lower the client's size limit, or raise the topic's max.message.bytes.",
    }
    ASSIGNOR_DIFFERS "assignor-differs" Warning {
        title: "The client is not configured with the assignor that the group uses",
        consequence: "The client fails with INCONSISTENT_GROUP_PROTOCOL, unless it has an assignor that all members of \
            the group support.",
        cure: "Add the group's assignor to partition.assignment.strategy, or stop all members before you start members \
            with the new assignor.",
    }
    SUBSCRIPTIONS_DIFFER "subscriptions-differ" Note {
        title: "The members of the group subscribe to different topics",
        consequence: "With some client libraries, only the topics that the group leader subscribes to are assigned.",
        cure: "Give each application its own group.id.",
    }
    MEMBERS_IDLE "members-idle" Note {
        title: "Some members of the group have no assigned partitions",
        consequence: "These members receive no records while the other members are running.",
        cure: "If a client shown above belongs to another application, change its group.id. To give the idle members \
            work, add partitions to the topic.",
    }
    GROUP_STARTS_AT_END "group-starts-at-end" Note {
        title: "The group will start reading at the end of the topic",
        consequence: "The group's consumers skip the records that are already in the topic.",
        cure: "To read the topic's existing records, set auto.offset.reset=earliest in the client, or reset the \
            group's offsets.",
    }
    OFFSETS_EXPIRE_FIRST "offsets-expire-first" Note {
        title: "Committed offsets expire sooner than the records of the topic",
        consequence: "A group that is inactive for longer than offsets.retention.minutes loses its offsets, and then \
            follows auto.offset.reset.",
        cure: "If the group had committed offsets before and has lost them, raise offsets.retention.minutes and \
            restart the brokers.",
    }
    KEYS_REQUIRED "keys-required" Note {
        title: "The topic is compacted, and accepts only records with a key",
        consequence: "Records without a key fail with INVALID_RECORD.",
        cure: "Give each record a key.",
    }

    // The cluster
    QUORUM_LOST "quorum-lost" Error {
        title: "The controllers have no working majority",
        consequence: "Topics cannot be changed, and partitions cannot get new leaders. If the followers of a partition \
            are down too, its leader rejects requests for committed offsets and end offsets, unless it runs Apache \
            Kafka or has unconfirmed.leader.reads.enable=true.",
        cure: "Start the controllers that are down. If they are running, check the network between them. If they \
            cannot be started again, follow docs/recovery.md. --bootstrap-controller shows the state of each voter.",
    }
    VOTER_DOWN "voter-down" Warning {
        title: "A controller has lost contact with the quorum leader",
        consequence: "Until this controller is back, the quorum can survive fewer controller failures.",
        cure: "Start this controller. If it is running, read its log, and check the network path to its controller \
            port. If its metadata disk was replaced and it is listed as an observer, make it a voter again. To do so, \
            run milena metadata-quorum remove-controller, and then milena metadata-quorum add-controller.",
    }
    TOO_FEW_VOTERS "too-few-voters" Warning {
        title: "The cluster has fewer than three controllers",
        consequence: "If one controller fails, all metadata changes and leader elections stop.",
        cure: "Run three controllers, and make them all voters.",
    }
    LISTENER_MISSING "listener-missing" Error {
        title: "A broker does not have the listener that this client uses",
        consequence: "The client cannot reach the partitions and the groups of this broker.",
        cure: "Add the missing listener to this broker's listeners and advertised.listeners, and restart the broker. \
            Use the same listener name as on the other brokers.",
    }
    LOG_DIR_HANGING "log-dir-hanging" Error {
        title: "A broker's disk does not respond",
        consequence: "The broker stops serving the partitions on this disk. Partitions without another replica are \
            unavailable.",
        cure: "Check the disk, and the network if the disk is remote. The broker resumes automatically when the disk \
            responds.",
    }
    CLOCK_JUMPED "clock-jumped" Error {
        title: "A broker's clock has jumped ahead, or was ahead of the controller's at startup",
        consequence: "For one hour, the broker deletes records and group offsets by the old time. Then it goes by the \
            new time, and deletes all that has expired by that time.",
        cure: "If the new time is wrong, correct the clock or stop the broker within that hour. If it is right, do \
            nothing.",
    }
    LEADER_UNREACHABLE "leader-unreachable" Error {
        title: "A broker cannot connect to another broker",
        consequence: "Follower replicas cannot fetch from the leaders on the unreachable broker, and fall behind.",
        cure: "Correct the address that the unreachable broker advertises for inter.broker.listener.name, or check the \
            network and the credentials between the two brokers.",
    }
    BROKER_DOWN "broker-down" Error {
        title: "A broker is down or fenced",
        consequence: "The broker leads no partitions and serves no clients.",
        cure: "Start the broker with the same node.id and log dirs: with another id, the cluster treats it as a new \
            broker. If the broker is already running, read its log: its disk may be full, or it may be unable to reach \
            the controllers. If the broker is gone for good, remove it with milena decommission.",
    }
    READS_REFUSED "reads-refused" Error {
        title: "A broker rejects reads, because it cannot confirm that it is still the leader of its partitions",
        consequence: "Consumers cannot get committed offsets or end offsets from this broker. They can still read from \
            the beginning, or from a given offset.",
        cure: "Start the nodes that are down, or repair the network. Do not restart this broker: it cannot start \
            without a quorum. To keep serving offsets in a future outage, as Apache Kafka does, set \
            unconfirmed.leader.reads.enable=true. With that setting, an isolated broker may return stale offsets, and \
            consumers may process records twice.",
    }
    ELECTION_WAITING "election-waiting" Error {
        title: "Partitions have no leader, because the election waits for an offline replica",
        consequence: "These partitions are unavailable. The offline replica may hold the only copy of records that \
            were acknowledged to producers.",
        cure: "If a broker above is down, start it with all its disks. If you cannot, or if it is already running, run \
            the command below. It shows the way out that loses least, and changes nothing without --yes. If the \
            replica returns later, its broker quarantines the lost records: \"milena storage aside\" lists them.",
    }
    LOG_DIR_MISSING "log-dir-missing" Error {
        title: "Partitions have no leader, and their log dir is missing on a broker",
        consequence: "The partitions stay offline until the missing disk returns, because that disk may have the last \
            copy of their records.",
        cure: "Stop the broker, mount the disk, and start the broker again. If the disk is permanently lost, start all \
            other brokers that have a replica, and run the command below. It shows what the running replicas still \
            have, and changes nothing without --yes.",
    }
    REPLICA_NOT_OPENED "replica-not-opened" Error {
        title: "A running broker cannot open or create replicas",
        consequence: "These replicas are offline. A partition without another replica is unavailable.",
        cure: "If the volume is full, free disk space, inodes (df -i) or quota, for example by deleting a topic. The \
            broker retries every second. After any other error, fix its cause and restart the broker.",
    }
    PARTITIONS_OFFLINE "partitions-offline" Error {
        title: "Partitions have no leader",
        consequence: "Clients cannot produce to or consume from these partitions.",
        cure: "If a broker with a replica is down, start it. If it is running, the other findings or its log say why \
            the replica is offline. As a last resort, milena recover-partitions shows the way out that loses least. \
            See docs/recovery.md.",
    }
    PARTITIONS_UNDER_MIN_ISR "partitions-under-min-isr" Error {
        title: "Partitions have too few in-sync replicas",
        consequence: "Producers with acks=all fail with NOT_ENOUGH_REPLICAS.",
        cure: "Start the brokers that are down. If all brokers are running, check the disks and the network of those \
            with out-of-sync replicas.",
    }
    PARTITIONS_UNDER_REPLICATED "partitions-under-replicated" Warning {
        title: "Partitions have replicas that are not in sync",
        consequence: "These partitions tolerate fewer broker failures.",
        cure: "If a broker is down, start it: its replicas catch up automatically. If all brokers are running, read \
            the log of the broker that is behind.",
    }
    INTERNAL_TOPIC_ONE_REPLICA "internal-topic-one-replica" Warning {
        title: "An internal topic has only one replica",
        consequence: "While one broker is down, some groups or transactions are unavailable. If that broker's disk is \
            lost, their state is lost too.",
        cure: "Add replicas.",
    }
    INTERNAL_TOPIC_TWO_REPLICAS "internal-topic-two-replicas" Note {
        title: "An internal topic has two replicas, although there are enough brokers for three",
        consequence: "While one broker is down, some groups or transactions depend on a single disk.",
        cure: "Add replicas.",
    }
    TOPIC_ONE_REPLICA "topic-one-replica" Note {
        title: "Topics have only one replica",
        consequence: "A partition is offline while its broker is down. If that broker's disk is lost, the records are \
            lost too.",
        cure: "Add replicas, unless you can afford to lose the records.",
    }
    TOPICS_IMPOSSIBLE "topics-impossible" Warning {
        title: "The cluster has too few brokers for the default replication factor",
        consequence: "Creating a topic fails with INVALID_REPLICATION_FACTOR, unless the request specifies a lower \
            replication factor.",
        cure: "Start more brokers, or lower default.replication.factor and restart the broker.",
    }
    GROUPS_IMPOSSIBLE "groups-impossible" Error {
        title: "The cluster has too few brokers to create __consumer_offsets",
        consequence: "Consumers that use a group get COORDINATOR_NOT_AVAILABLE, and wait forever.",
        cure: "Start more brokers, or lower offsets.topic.replication.factor and restart the broker.",
    }
    TRANSACTIONS_IMPOSSIBLE "transactions-impossible" Warning {
        title: "The cluster has too few brokers to create __transaction_state",
        consequence: "Transactional producers get COORDINATOR_NOT_AVAILABLE, and wait forever.",
        cure: "Start more brokers, or lower transaction.state.log.replication.factor and \
            transaction.state.log.min.isr and restart the broker.",
    }
    SHARE_GROUPS_IMPOSSIBLE "share-groups-impossible" Error {
        title: "The cluster has too few brokers to create __share_group_state",
        consequence: "Share consumers join their group, but are assigned no partitions.",
        cure: "Start more brokers, or lower share.coordinator.state.topic.replication.factor and \
            share.coordinator.state.topic.min.isr and restart the broker.",
    }
    MIN_ISR_ONE "min-isr-one" Warning {
        title: "Topics accept writes with only one replica in sync",
        consequence: "A record that was acknowledged with acks=all can be lost if one disk fails.",
        cure: "Set min.insync.replicas to 2.",
    }
    MIN_ISR_ALL "min-isr-all" Warning {
        title: "Topics accept writes only while all their replicas are in sync",
        consequence: "Producers with acks=all fail whenever one broker restarts.",
        cure: "Use three or more replicas, and set min.insync.replicas to the replication factor minus one.",
    }
    REPLICAS_IN_ONE_RACK "replicas-in-one-rack" Warning {
        title: "Partitions have all their replicas in one rack",
        consequence: "If that rack fails, these partitions go offline.",
        cure: "Spread the replicas over the racks. The command below shows its plan first.",
    }
    LOG_DIR_OFFLINE "log-dir-offline" Error {
        title: "A log dir is offline",
        consequence: "The broker does not serve the replicas in this log dir.",
        cure: "Repair or replace the disk, and restart the broker. The broker's log has the error.",
    }
    RETENTION_PAUSED "retention-paused" Warning {
        title: "Retention and compaction are paused, because the cluster metadata may have been restored from a backup",
        consequence: "The disks fill up, and a lower retention frees no space.",
        cure: "Check the retention and the cleanup.policy of each topic, and repeat the changes that were made after \
            the backup. Then resume with the command below. The brokers then remove records as these settings say.",
    }
    TOPIC_RETENTION_PAUSED "topic-retention-paused" Warning {
        title: "A broker has paused the retention and compaction of topics whose settings changed with its metadata",
        consequence: "These topics keep growing on that broker.",
        cure: "Correct the settings: the broker's log has their previous values. Or, to accept them, remove the file \
            milena-retention.paused from the broker's metadata log dir, and restart the broker.",
    }
    DISK_FULL "disk-full" Error {
        title: "A disk is full",
        consequence: "Producers fail with KAFKA_STORAGE_ERROR, or will soon. A broker that runs Apache Kafka also \
            takes the log dir offline.",
        cure: "Enlarge the disk, or remove files that do not belong to the broker. If topics fill the disk, you can \
            lower their retention, which permanently deletes their oldest records. Never delete segment files.",
    }
    DISK_NEARLY_FULL "disk-nearly-full" Warning {
        title: "A disk is nearly full",
        consequence: "Producers will fail when the disk is full.",
        cure: "Enlarge the disk, or remove files that do not belong to the broker. If topics fill the disk, you can \
            lower their retention, which permanently deletes their oldest records. Never delete segment files.",
    }
    RECORDS_QUARANTINED "records-aside" Note {
        title: "A log dir has quarantined records",
        consequence: "The broker took these records out of a partition's log, and keeps them in separate files. The \
            records use disk space, and consumers cannot read them. There may be no other copy of them.",
        cure: "On the broker shown above, run milena storage aside --config FILE to list the quarantined records. The \
            same command can also print or remove them.",
    }
    THROTTLE_FORGOTTEN "throttle-forgotten" Warning {
        title: "Replication is throttled, but no reassignment is running",
        consequence: "A replica that falls behind catches up slowly, or never.",
        cure: "Remove the throttle.",
    }
    TRANSACTION_HANGING "transaction-hanging" Error {
        title: "A transaction is hanging: it is open in a partition, but unknown to the transaction coordinators",
        consequence: "Consumers with isolation.level=read_committed cannot read past the transaction's first offset. \
            Log compaction also stops at that offset.",
        cure: "Run the doctor again as a user with Describe on all transactional ids. Without that permission, a \
            healthy transaction can appear to be hanging. If the doctor still reports the transaction, abort it.",
    }
    OFFSETS_DELETED "offsets-deleted" Warning {
        title: "Records were deleted before a group had read them",
        consequence: "The group has missed the deleted records. Its consumers follow auto.offset.reset: if that is \
            latest, they also skip the records that are still in the partition.",
        cure: "Stop the consumers and reset the offsets, or delete the group if it is unused. Raise the topic's \
            retention if the group often lags this much.",
    }
    OFFSETS_AHEAD "offsets-ahead" Warning {
        title: "A group's committed offset is beyond the end of a partition",
        consequence: "The group's consumers get OFFSET_OUT_OF_RANGE. If the partition grows past the committed offset \
            before they fetch, they skip records instead.",
        cure: "Stop the consumers and reset the offsets. The topic was probably recreated, or has lost records.",
    }
    STATE_TOPIC_NOT_COMPACTED "state-topic-not-compacted" Warning {
        title: "Retention deletes records from a state topic of Schema Registry or Kafka Connect",
        consequence: "Schema Registry or Kafka Connect may refuse to start, or lose their schemas, connectors and \
            offsets.",
        cure: "If the topic belongs to Schema Registry or Kafka Connect, set cleanup.policy=compact.",
    }
    DEFAULT_PASSWORD "default-password" Warning {
        title: "A user has the default password of the Bitnami image",
        consequence: "Anyone can log in as this user.",
        cure: "Set KAFKA_CLIENT_PASSWORDS, KAFKA_INTER_BROKER_PASSWORD and KAFKA_CONTROLLER_PASSWORD. Change the \
            password of a SCRAM user with milena configs.",
    }
    CERTIFICATE_EXPIRING "certificate-expiring" Warning {
        title: "A broker's certificate expires soon",
        consequence: "After the certificate expires, clients cannot connect to this listener.",
        cure: "Renew the certificate in the keystore. New connections use the changed file without a restart.",
    }
    CERTIFICATE_EXPIRED "certificate-expired" Error {
        title: "A broker's certificate has expired",
        consequence: "Clients cannot connect to this listener.",
        cure: "Renew the certificate in the keystore. New connections use the changed file without a restart.",
    }
    CLIENTS_REFUSED "clients-refused" Note {
        title: "Brokers have rejected connections or requests",
        consequence: "The clients shown above could not connect, or their requests failed.",
        cure: "Run the doctor on the client's machine. Pass the client's properties file with --command-config, and \
            its topic and group with --topic and --group.",
    }
    STORE_NOT_CONFIGURED "store-not-configured" Warning {
        title: "Remote storage is configured on only some brokers",
        consequence: "The brokers without this configuration cannot upload segments or read records from remote \
            storage.",
        cure: "Set remote.log.storage.system.enable=true and the same rsm.config.* settings on the brokers without \
            remote storage, and restart them.",
    }
    STORE_DENIED "store-denied" Error {
        title: "Remote storage denies access to a broker",
        consequence: "Records in remote storage cannot be read, and new segments fill the local disks.",
        cure: "Correct the credentials in the rsm.config.storage.* settings or in the environment, and restart the \
            broker. The credentials need permission to put, get, delete and list objects. If remote storage is a \
            directory, check its owner.",
    }
    STORE_BUCKET_MISSING "store-bucket-missing" Error {
        title: "The bucket or directory for remote storage is missing, or is the wrong one",
        consequence: "Records in remote storage cannot be read, and new segments fill the local disks.",
        cure: "If remote storage is a directory, check that it is mounted. If the location in rsm.config.* is wrong, \
            correct it and restart the broker. If nothing has been uploaded yet, create the bucket. If the location is \
            right and only the marker object named above is missing, create that object with any content: brokers use \
            it to recognize their remote storage.",
    }
    STORE_UNREACHABLE "store-unreachable" Error {
        title: "Remote storage does not respond",
        consequence: "Records in remote storage cannot be read, and new segments fill the local disks.",
        cure: "Check the object store, the network between the broker and the object store, and \
            rsm.config.storage.*.endpoint.url. The broker resumes automatically when the object store responds.",
    }
    STORE_FAILING "store-failing" Error {
        title: "Remote storage returns errors",
        consequence: "Records in remote storage may be unreadable, and new segments fill the local disks.",
        cure: "Correct the error shown above, such as a wrong region or a full object store. The broker keeps \
            retrying.",
    }
    STORE_REMOVAL_PAUSED "store-removal-paused" Warning {
        title: "Deletion from remote storage is paused, because the cluster metadata was recovered from a copy that \
            may be outdated",
        consequence: "Remote storage keeps growing, because expired and deleted records stay there.",
        cure: "Check that no tiered topic is missing records, and that no other cluster with this cluster id uses the \
            same remote storage. Then resume deletion with the command below.",
    }
    DEAD_LETTER_TOPIC_MISSING "dead-letter-topic-missing" Error {
        title: "The dead-letter topic of a share group does not exist",
        consequence: "Records that were rejected or reached the delivery limit cannot be moved to the dead-letter \
            topic. Such a record blocks its partition: delivery to the group stops after at most \
            share.partition.max.record.locks further records.",
        cure: "Create the topic, or correct the group's errors.deadletterqueue.topic.name. The broker keeps retrying.",
    }
    DEAD_LETTER_TOPIC_FORBIDDEN "dead-letter-topic-forbidden" Error {
        title: "A share group is not allowed to write to its dead-letter topic",
        consequence: "Records that were rejected or reached the delivery limit cannot be moved to the dead-letter \
            topic. Such a record blocks its partition: delivery to the group stops after at most \
            share.partition.max.record.locks further records.",
        cure: "Check that the group is configured with the right topic. The topic's name must begin with the value of \
            errors.deadletterqueue.topic.name.prefix. The topic needs errors.deadletterqueue.group.enable=true. The \
            brokers' principal needs Write on the topic.",
    }
    DEAD_LETTER_TOPIC_UNWRITABLE "dead-letter-topic-unwritable" Error {
        title: "Writes to the dead-letter topic of a share group fail",
        consequence: "Records that were rejected or reached the delivery limit cannot be moved to the dead-letter \
            topic. Such a record blocks its partition: delivery to the group stops after at most \
            share.partition.max.record.locks further records.",
        cure: "Correct the error shown above. Depending on the error, start the dead-letter topic's brokers, free disk \
            space on them, or raise that topic's max.message.bytes. A compacted topic rejects records without a key. \
            The broker keeps retrying.",
    }
    CLUSTER_JOINED "cluster-joined" Note {
        title: "Milena brokers have joined an Apache Kafka cluster",
        consequence: "The cluster has only Apache Kafka's guarantees. These features are off: scrubbing, automatic \
            repairs, milena verify, the check before a reassigned log is deleted, tombstones that wait for all \
            replicas, the election of the best log, fast failover, mirrors and tiered storage.",
        cure: "While you try Milena, keep a replica of every partition on an Apache Kafka broker. To turn the features \
            on, finish the move as docs/joining.md describes.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_kinds_have_the_same_id() {
        for (index, kind) in all().enumerate() {
            assert_eq!(rank(kind.id), Some(index), "{}", kind.id);
        }
    }
}
