//! Every kind of finding. An id never changes: scripts and alerts rely on it.
//! `docs/doctor-reference.md` has a row for each one.
//!
//! A cause stands before its effects, and the report keeps this order.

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
pub(crate) mod symptoms;

/// Returns the place of a kind in the list.
pub(crate) fn rank(id: &str) -> Option<usize> {
    all().position(|kind| kind.id == id)
}

fn all() -> impl Iterator<Item = &'static Kind> {
    [ALL, symptoms::ALL, scrubbing::ALL, mirrors::ALL, schemas::ALL].into_iter().flatten()
}

kinds! {
    // The client's connection
    NAME_UNKNOWN "name-unknown" Error {
        title: "The name of a bootstrap server does not resolve",
        consequence: "Clients cannot use this server.",
        cure: "Correct the name in bootstrap.servers, or add it to DNS. The name of a container resolves only \
            inside its network.",
    }
    PORT_UNREACHABLE "port-unreachable" Error {
        title: "A bootstrap server accepts no connection",
        consequence: "Clients cannot use this server.",
        cure: "If the connection is refused, start the broker, and check the host and port in its listeners. If \
            it times out, check firewalls and routes.",
    }
    NOT_KAFKA "not-kafka" Error {
        title: "The port does not answer as a broker",
        consequence: "Clients time out or are disconnected.",
        cure: "Use a port of the broker's listeners. If this is one, the broker may be starting, stuck, or at \
            its limit of connections: read its log.",
    }
    CONTROLLER_PORT "controller-port" Error {
        title: "The port belongs to a controller",
        consequence: "A controller serves no producers and no consumers.",
        cure: "Use the port of a listener that is not in controller.listener.names.",
    }
    TLS_REQUIRED "tls-required" Error {
        title: "The port expects TLS, and the client sends plain text",
        consequence: "The broker closes every connection.",
        cure: "Set security.protocol=SSL or SASL_SSL in the client, with a truststore.",
    }
    TLS_NOT_OFFERED "tls-not-offered" Error {
        title: "The client uses TLS, and the port does not",
        consequence: "The handshake fails.",
        cure: "Use the port of a listener with TLS, or set security.protocol=PLAINTEXT or SASL_PLAINTEXT in the \
            client.",
    }
    TLS_UNTRUSTED "tls-untrusted" Error {
        title: "The client does not trust the broker's certificate",
        consequence: "The handshake fails.",
        cure: "Put the certificate of the authority that has signed it into the client's \
            ssl.truststore.location.",
    }
    TLS_WRONG_NAME "tls-wrong-name" Error {
        title: "The broker's certificate does not name this host",
        consequence: "The handshake fails.",
        cure: "Use a name of the certificate in bootstrap.servers and advertised.listeners, or issue a \
            certificate with this host in its subjectAltName.",
    }
    TLS_EXPIRED "tls-expired" Error {
        title: "The broker's certificate is not valid now",
        consequence: "The handshake fails.",
        cure: "Renew the certificate in the broker's keystore. If its dates are right, correct the client's \
            clock.",
    }
    TLS_REFUSED "tls-refused" Error {
        title: "The TLS handshake fails",
        consequence: "The client cannot connect.",
        cure: "If the broker sends an alert about a certificate, give the client an ssl.keystore.location that \
            the broker's truststore accepts. Otherwise compare the ssl.* keys of both sides.",
    }
    SASL_REQUIRED "sasl-required" Error {
        title: "The port expects SASL, and the client does not authenticate",
        consequence: "The broker closes every connection.",
        cure: "Set security.protocol=SASL_SSL or SASL_PLAINTEXT in the client, with sasl.mechanism and \
            sasl.jaas.config.",
    }
    SASL_NOT_OFFERED "sasl-not-offered" Error {
        title: "The client uses SASL, and the port does not",
        consequence: "The authentication fails.",
        cure: "Use the port of a listener with SASL, or set security.protocol=SSL or PLAINTEXT in the client.",
    }
    SASL_WRONG_MECHANISM "sasl-wrong-mechanism" Error {
        title: "The port does not offer the client's SASL mechanism",
        consequence: "The authentication fails.",
        cure: "Set sasl.mechanism in the client to one of the enabled mechanisms.",
    }
    SASL_REFUSED "sasl-refused" Error {
        title: "The client's credentials are refused",
        consequence: "The authentication fails.",
        cure: "Correct sasl.jaas.config in the client. A SCRAM user needs a password for this very mechanism. \
            The broker's log has the reason.",
    }
    ADVERTISED_NAME_UNKNOWN "advertised-name-unknown" Error {
        title: "A broker advertises a name that does not resolve here",
        consequence: "Clients connect at first, and then cannot produce or consume.",
        cure: "Put a name that clients can resolve into advertised.listeners, and restart the broker. Clients \
            inside and outside a container network need a listener each.",
    }
    ADVERTISED_UNREACHABLE "advertised-unreachable" Error {
        title: "A broker advertises an address that accepts no connection",
        consequence: "Clients connect at first, and then cannot produce or consume.",
        cure: "Put the host and port that clients use into advertised.listeners, and restart the broker. For a \
            container, that is the published port. If the broker is only down, start it.",
    }
    ADVERTISED_LOCALHOST "advertised-localhost" Warning {
        title: "A broker advertises a loopback address",
        consequence: "Clients on other machines or in other containers connect to themselves instead of this broker.",
        cure: "Put the name of the broker's machine into advertised.listeners, and restart the broker.",
    }
    ADVERTISED_TWICE "advertised-twice" Error {
        title: "Several brokers advertise the same address",
        consequence: "Requests reach the wrong broker, and fail with NOT_LEADER_OR_FOLLOWER.",
        cure: "Give each broker its own host or port in advertised.listeners. A load balancer can serve only as \
            a bootstrap server.",
    }
    ADVERTISED_WRONG_BROKER "advertised-wrong-broker" Error {
        title: "The address of a broker leads to another broker",
        consequence: "Requests reach the wrong broker, and producers and consumers time out.",
        cure: "Correct the port mapping, the DNS entry or the load balancer's rule, or the broker's \
            advertised.listeners.",
    }
    TWO_CLUSTERS "two-clusters" Error {
        title: "The addresses lead to different clusters",
        consequence: "Clients see other topics and offsets from one connection to the next.",
        cure: "Remove the foreign address from bootstrap.servers or advertised.listeners. If the nodes are \
            meant to be one cluster, compare their controller.quorum.* keys.",
    }

    // The client's permissions
    TOPIC_UNKNOWN "topic-unknown" Error {
        title: "The topic does not exist",
        consequence: "Consumers get no records. Producers fail, unless the broker creates the topic automatically.",
        cure: "Correct the name, or create the topic.",
    }
    TOPIC_DENIED "topic-denied" Error {
        title: "This client may neither read nor write the topic",
        consequence: "Its requests fail with TOPIC_AUTHORIZATION_FAILED.",
        cure: "As an administrator, allow what the client needs. A DENY wins over an ALLOW, so list the topic's \
            ACLs, too. The broker's mapping rules can change the principal.",
    }
    TOPIC_NOT_READABLE "topic-not-readable" Warning {
        title: "This client may not read the topic",
        consequence: "A consumer fails with TOPIC_AUTHORIZATION_FAILED.",
        cure: "If the client consumes, allow Read as an administrator.",
    }
    TOPIC_NOT_WRITABLE "topic-not-writable" Warning {
        title: "This client may not write the topic",
        consequence: "A producer fails with TOPIC_AUTHORIZATION_FAILED.",
        cure: "If the client produces, allow Write as an administrator.",
    }
    GROUP_DENIED "group-denied" Error {
        title: "This client may not use the group",
        consequence: "A consumer fails with GROUP_AUTHORIZATION_FAILED.",
        cure: "As an administrator, allow Read on the group. A prefixed ACL for * matches only names that begin with \
            an asterisk.",
    }
    TRANSACTIONAL_ID_DENIED "transactional-id-denied" Error {
        title: "This client may not use its transactional id",
        consequence: "The producer fails with TRANSACTIONAL_ID_AUTHORIZATION_FAILED.",
        cure: "As an administrator, allow Write on the transactional id.",
    }
    CLUSTER_DENIED "cluster-denied" Note {
        title: "This client may not look at the cluster",
        consequence: "Admin tools fail with CLUSTER_AUTHORIZATION_FAILED, and the doctor cannot check the cluster.",
        cure: "For an admin tool, allow these operations as an administrator. For a producer or a consumer, run the \
            doctor with --topic and --group.",
    }
    AUTO_CREATION_OFF "auto-creation-off" Note {
        title: "The brokers do not create topics automatically",
        consequence: "A missing topic stays missing, whatever the client's allow.auto.create.topics is.",
        cure: "Create the topic.",
    }
    SESSION_TIMEOUT_REFUSED "session-timeout-refused" Error {
        title: "The brokers refuse the client's session timeout",
        consequence: "The consumer cannot join its group: INVALID_SESSION_TIMEOUT.",
        cure: "Set session.timeout.ms within the brokers' limits.",
    }
    TRANSACTION_TIMEOUT_REFUSED "transaction-timeout-refused" Error {
        title: "The brokers refuse the client's transaction timeout",
        consequence: "The producer cannot start: INVALID_TRANSACTION_TIMEOUT.",
        cure: "Lower transaction.timeout.ms in the client, or raise transaction.max.timeout.ms and restart the \
            brokers.",
    }
    COORDINATOR_OFFLINE "coordinator-offline" Error {
        title: "The group has no coordinator, because its partition has no leader",
        consequence: "Its consumers can neither join nor commit, even if their topics have leaders.",
        cure: "Start a broker that has a replica. Then give __consumer_offsets three replicas, if it has fewer.",
    }
    BATCHES_TOO_LARGE "batches-too-large" Warning {
        title: "The client may send larger batches than the topic accepts",
        consequence: "These batches fail with MESSAGE_TOO_LARGE, even if each record is small.",
        cure: "Lower the client's limit, or raise that of the topic.",
    }
    ASSIGNOR_DIFFERS "assignor-differs" Warning {
        title: "The client lacks the assignor that the group's members use",
        consequence: "It fails with INCONSISTENT_GROUP_PROTOCOL, unless all members also have one of its \
            assignors.",
        cure: "Add the group's assignor to partition.assignment.strategy, or stop all members before you start the \
            new ones.",
    }
    SUBSCRIPTIONS_DIFFER "subscriptions-differ" Note {
        title: "The members of the group subscribe to different topics",
        consequence: "With some clients, only the topics of the group's leader are assigned.",
        cure: "Give each application a group.id of its own.",
    }
    MEMBERS_IDLE "members-idle" Note {
        title: "Members of the group have no partition",
        consequence: "They get no records while the others run.",
        cure: "If the evidence names a foreign client, change its group.id. For more consumers, add partitions.",
    }
    GROUP_STARTS_AT_END "group-starts-at-end" Note {
        title: "The group will start at the end of the topic",
        consequence: "Its consumers skip the records that the topic has now.",
        cure: "To read these records, set auto.offset.reset=earliest in the client, or give the group offsets.",
    }
    OFFSETS_EXPIRE_FIRST "offsets-expire-first" Note {
        title: "Offsets expire sooner than the records of the topic",
        consequence: "A group that pauses for longer loses its offsets, and then follows auto.offset.reset.",
        cure: "If the group has had offsets, raise offsets.retention.minutes and restart the brokers.",
    }
    KEYS_REQUIRED "keys-required" Note {
        title: "The topic is compacted, and accepts only records with a key",
        consequence: "A producer without keys fails with INVALID_RECORD.",
        cure: "Give each record a key.",
    }

    // The cluster
    QUORUM_LOST "quorum-lost" Error {
        title: "The controllers have no working majority",
        consequence: "No topic can be changed, and no partition gets a new leader. A broker whose followers are down \
            refuses requests for committed offsets and end offsets, unless it is Apache Kafka or has \
            unconfirmed.leader.reads.enable=true.",
        cure: "Start the controllers that are down. If they run, check the network between them. docs/recovery.md \
            has the steps for those that cannot return.",
    }
    VOTER_DOWN "voter-down" Warning {
        title: "A controller does not follow the quorum",
        consequence: "The quorum survives one failure less.",
        cure: "Start this controller. If it runs, read its log, and check the way to its controller port. If it has a new \
            metadata disk and is listed as an observer, run remove-controller and then add-controller.",
    }
    TOO_FEW_VOTERS "too-few-voters" Warning {
        title: "The cluster has fewer than three controllers",
        consequence: "The loss of one controller stops all changes and elections.",
        cure: "Run three controllers, and make them all voters.",
    }
    LISTENER_MISSING "listener-missing" Error {
        title: "A broker lacks the listener that this client uses",
        consequence: "The client cannot reach the partitions and the groups of this broker.",
        cure: "Give all brokers a listener of the same name, in listeners and in advertised.listeners, and restart \
            that broker.",
    }
    LOG_DIR_HANGING "log-dir-hanging" Error {
        title: "A broker's disk does not answer",
        consequence: "The broker gives up the partitions on this disk. Those without another replica stop.",
        cure: "Check the disk, and the network to it. The broker goes on by itself when the disk answers.",
    }
    LEADER_UNREACHABLE "leader-unreachable" Error {
        title: "A broker cannot connect to another broker",
        consequence: "Its replicas fall behind the leaders on that broker.",
        cure: "Correct the other broker's advertised address for inter.broker.listener.name, or the network or the \
            credentials between the two.",
    }
    BROKER_DOWN "broker-down" Error {
        title: "A broker is down or fenced",
        consequence: "It leads no partition, and serves no client.",
        cure: "Start the broker with its node.id and its log dirs: with another id it is a new broker. If it runs, \
            read its log: it may have a full disk, or no way to the controllers.",
    }
    READS_REFUSED "reads-refused" Error {
        title: "A broker refuses reads, because nothing confirms that it still leads",
        consequence: "Consumers get neither committed offsets nor end offsets from it. They can still read from the \
            beginning, or from a given offset.",
        cure: "Start the nodes that are down, or repair the network. Do not restart this broker: it cannot start \
            without a quorum. With unconfirmed.leader.reads.enable=true, brokers answer in the next outage as Apache \
            Kafka does. A broker that is cut off then returns outdated offsets, and consumers process records twice.",
    }
    ELECTION_WAITING "election-waiting" Error {
        title: "Partitions wait for an offline replica before they elect a leader",
        consequence: "That replica may have acknowledged records that the running ones lack.",
        cure: "Start that broker with all its disks. If you cannot, run the command. It elects the best present log of \
            every partition without a leader, and gives those records up. A replica that returns later sets them aside.",
    }
    LOG_DIR_MISSING "log-dir-missing" Error {
        title: "Partitions without a leader were in a log dir that is missing",
        consequence: "That disk may have the last copies of their records, so the partitions wait for it.",
        cure: "Stop the broker, mount the disk, and start it. Only if the disk is lost for good, start all other \
            replicas and run the command. It gives up the records that no running replica has.",
    }
    PARTITIONS_OFFLINE "partitions-offline" Error {
        title: "Partitions have no leader",
        consequence: "They can be neither written nor read.",
        cure: "Start a broker that has a replica. docs/recovery.md has the steps if none can return.",
    }
    PARTITIONS_UNDER_MIN_ISR "partitions-under-min-isr" Error {
        title: "Partitions have too few replicas in sync",
        consequence: "Producers with acks=all fail with NOT_ENOUGH_REPLICAS.",
        cure: "Start the brokers that are missing. If they run, check their disks and their network.",
    }
    PARTITIONS_UNDER_REPLICATED "partitions-under-replicated" Warning {
        title: "Replicas are not in sync",
        consequence: "These partitions survive one failure less.",
        cure: "If a broker is down, start it: it catches up by itself. If all run, read the log of the one that is \
            behind.",
    }
    INTERNAL_TOPIC_ONE_REPLICA "internal-topic-one-replica" Warning {
        title: "An internal topic has only one replica",
        consequence: "While one broker is down, some groups or transactions stop. If its disk is lost, so is \
            their state.",
        cure: "Add replicas.",
    }
    INTERNAL_TOPIC_TWO_REPLICAS "internal-topic-two-replicas" Note {
        title: "An internal topic has two replicas, and the cluster could hold three",
        consequence: "While one broker is down, some groups or transactions depend on a single disk.",
        cure: "Add replicas.",
    }
    TOPIC_ONE_REPLICA "topic-one-replica" Note {
        title: "Topics have only one replica",
        consequence: "They are offline while their broker is down, and lost with its disk.",
        cure: "Add replicas, unless the records can be made again.",
    }
    TOPICS_IMPOSSIBLE "topics-impossible" Warning {
        title: "The cluster has too few brokers for the default replication factor",
        consequence: "Creating a topic fails with INVALID_REPLICATION_FACTOR, unless the request names a lower \
            factor.",
        cure: "Start more brokers, or lower default.replication.factor and restart the broker.",
    }
    GROUPS_IMPOSSIBLE "groups-impossible" Error {
        title: "The cluster has too few brokers to create __consumer_offsets",
        consequence: "Consumers with a group wait for ever, with COORDINATOR_NOT_AVAILABLE.",
        cure: "Start more brokers, or lower offsets.topic.replication.factor and restart the broker.",
    }
    TRANSACTIONS_IMPOSSIBLE "transactions-impossible" Warning {
        title: "The cluster has too few brokers to create __transaction_state",
        consequence: "Transactional producers wait for ever, with COORDINATOR_NOT_AVAILABLE.",
        cure: "Start more brokers, or lower transaction.state.log.replication.factor and \
            transaction.state.log.min.isr and restart the broker.",
    }
    SHARE_GROUPS_IMPOSSIBLE "share-groups-impossible" Error {
        title: "The cluster has too few brokers to create __share_group_state",
        consequence: "Share consumers join their group, and get no partitions.",
        cure: "Start more brokers, or lower share.coordinator.state.topic.replication.factor and \
            share.coordinator.state.topic.min.isr and restart the broker.",
    }
    MIN_ISR_ONE "min-isr-one" Warning {
        title: "Topics accept writes with only one replica in sync",
        consequence: "A record that was acknowledged with acks=all can be lost with one disk.",
        cure: "Set min.insync.replicas to 2.",
    }
    MIN_ISR_ALL "min-isr-all" Warning {
        title: "Topics need all their replicas for a write",
        consequence: "Producers with acks=all fail whenever one broker restarts.",
        cure: "Keep three or more replicas, and one less in min.insync.replicas.",
    }
    REPLICAS_IN_ONE_RACK "replicas-in-one-rack" Warning {
        title: "Partitions have all their replicas in one rack",
        consequence: "The loss of that rack takes them offline.",
        cure: "Spread the replicas over the racks. The command shows its plan first.",
    }
    LOG_DIR_OFFLINE "log-dir-offline" Error {
        title: "A log dir is offline",
        consequence: "The broker does not serve the replicas in it.",
        cure: "Repair or replace the disk, and restart the broker. Its log has the error.",
    }
    DISK_FULL "disk-full" Error {
        title: "A disk is full",
        consequence: "Producers fail with KAFKA_STORAGE_ERROR, or will soon. Apache Kafka takes the log dir offline.",
        cure: "Enlarge the disk, or remove foreign files. If topics fill it, a lower retention deletes their oldest \
            records for good. Never delete segment files.",
    }
    DISK_NEARLY_FULL "disk-nearly-full" Warning {
        title: "A disk is nearly full",
        consequence: "Producers will fail when it is full.",
        cure: "Enlarge the disk, or remove foreign files. If topics fill it, a lower retention deletes their oldest \
            records for good. Never delete segment files.",
    }
    RECORDS_ASIDE "records-aside" Note {
        title: "Records lie aside in a log dir",
        consequence: "They take room, and no consumer reads them. They may be the last copy.",
        cure: "Run milena storage aside on that broker. It lists them, prints their records, and removes them.",
    }
    THROTTLE_FORGOTTEN "throttle-forgotten" Warning {
        title: "Replication is throttled, and no reassignment runs",
        consequence: "A replica that falls behind catches up slowly, or never.",
        cure: "Remove the throttle.",
    }
    TRANSACTION_HANGING "transaction-hanging" Error {
        title: "A transaction is open, and no coordinator knows it",
        consequence: "Consumers with read_committed stop at its first offset, and so does compaction.",
        cure: "Abort it. First run the doctor as a user who may describe all transactional ids: it cannot see \
            the transactions of the others.",
    }
    OFFSETS_DELETED "offsets-deleted" Warning {
        title: "Records were deleted before a group had read them",
        consequence: "The group has missed these records. Its consumers follow auto.offset.reset, and with latest they \
            skip the remaining ones, too.",
        cure: "Stop the consumers and reset the offsets, or delete the group if it is unused. Raise the \
            retention if the group is often so far behind.",
    }
    OFFSETS_AHEAD "offsets-ahead" Warning {
        title: "A group is beyond the end of a partition",
        consequence: "Its consumers get OFFSET_OUT_OF_RANGE. If the partition grows past the offset first, they skip \
            records.",
        cure: "Stop the consumers and reset the offsets. The topic was probably created again, or has lost \
            records.",
    }
    STATE_TOPIC_NOT_COMPACTED "state-topic-not-compacted" Warning {
        title: "A topic of Schema Registry or Connect is deleted by retention",
        consequence: "These services refuse to start, or lose their schemas, connectors and offsets.",
        cure: "If the topic belongs to such a service, set cleanup.policy=compact.",
    }
    DEFAULT_PASSWORD "default-password" Warning {
        title: "A user has the default password of bitnami's image",
        consequence: "Everybody can log in as this user.",
        cure: "Set KAFKA_CLIENT_PASSWORDS, KAFKA_INTER_BROKER_PASSWORD and KAFKA_CONTROLLER_PASSWORD. Change the \
            password of a SCRAM user with milena configs.",
    }
    CERTIFICATE_EXPIRING "certificate-expiring" Warning {
        title: "A broker's certificate expires soon",
        consequence: "From then on no client can connect to this listener.",
        cure: "Renew the certificate in the keystore. New connections use the changed file without a restart.",
    }
    CERTIFICATE_EXPIRED "certificate-expired" Error {
        title: "A broker's certificate has expired",
        consequence: "No client can connect to this listener.",
        cure: "Renew the certificate in the keystore. New connections use the changed file without a restart.",
    }
    CLIENTS_REFUSED "clients-refused" Note {
        title: "Brokers have refused clients",
        consequence: "These clients could not connect, or their requests failed.",
        cure: "Run the doctor on the client's machine, with its properties file in --command-config, and its \
            --topic and --group.",
    }
    STORE_NOT_CONFIGURED "store-not-configured" Warning {
        title: "Only some brokers have a store for tiered storage",
        consequence: "The brokers without a store can neither upload nor read tiered records.",
        cure: "Give every broker remote.log.storage.system.enable=true and the same rsm.config.* keys, and restart it.",
    }
    STORE_DENIED "store-denied" Error {
        title: "The store of tiered storage refuses a broker's key",
        consequence: "Tiered records cannot be read, and new segments fill the disks.",
        cure: "Correct the credentials in the rsm.config.storage.* keys or the environment, and restart the broker. \
            They must be allowed to put, get, delete and list objects. For a directory, check its owner.",
    }
    STORE_BUCKET_MISSING "store-bucket-missing" Error {
        title: "The bucket or directory of tiered storage is missing, or is another one",
        consequence: "Tiered records cannot be read, and new segments fill the disks.",
        cure: "Mount the directory, or correct the bucket, container or directory in rsm.config.* and restart the \
            broker. Before the first upload, create the bucket. If the right store has lost only the object that the \
            evidence names, create that object with any content.",
    }
    STORE_UNREACHABLE "store-unreachable" Error {
        title: "The store of tiered storage does not answer",
        consequence: "Tiered records cannot be read, and new segments fill the disks.",
        cure: "Check the store, the network from the broker to it, and rsm.config.storage.*.endpoint.url. The \
            broker goes on by itself when the store answers.",
    }
    STORE_FAILING "store-failing" Error {
        title: "The store of tiered storage answers with errors",
        consequence: "Tiered records may be unreadable, and new segments fill the disks.",
        cure: "Correct the error in the evidence, such as a wrong region or a full store. The broker keeps trying.",
    }
    STORE_REMOVAL_PAUSED "store-removal-paused" Warning {
        title: "No object is removed from the store, because the metadata was recovered",
        consequence: "The store grows, and keeps expired and deleted records.",
        cure: "Check that every tiered topic has its records, and that no other cluster with this id uses the store. \
            Then allow the removal.",
    }
    DEAD_LETTER_TOPIC_MISSING "dead-letter-topic-missing" Error {
        title: "The dead-letter topic of a share group does not exist",
        consequence: "Rejected and exhausted records wait. A partition stops delivering to the group once \
            share.partition.max.record.locks offsets follow such a record.",
        cure: "Create the topic, or correct errors.deadletterqueue.topic.name of the group. The broker keeps trying.",
    }
    DEAD_LETTER_TOPIC_FORBIDDEN "dead-letter-topic-forbidden" Error {
        title: "A share group may not write to its dead-letter topic",
        consequence: "Rejected and exhausted records wait. A partition stops delivering to the group once \
            share.partition.max.record.locks offsets follow such a record.",
        cure: "Check that the group names the right topic. Its name must have the brokers' prefix, it needs \
            errors.deadletterqueue.group.enable=true, and the principal of the brokers needs Write on it.",
    }
    DEAD_LETTER_TOPIC_UNWRITABLE "dead-letter-topic-unwritable" Error {
        title: "The dead letters of a share group cannot be written",
        consequence: "Rejected and exhausted records wait. A partition stops delivering to the group once \
            share.partition.max.record.locks offsets follow such a record.",
        cure: "Correct the error in the evidence: start the topic's brokers, free their disks, or raise its \
            max.message.bytes. A compacted topic refuses letters without a key. The broker keeps trying.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_a_row_for_each_finding() {
        let page = include_str!("../../../../docs/doctor-reference.md");
        let rows = page.lines().filter_map(|line| {
            let (id, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
            let (severity, _) = rest.split_once(" | ")?;
            ["error", "warning", "note"].contains(&severity).then_some((id, severity))
        });

        let kinds: Vec<_> = all().map(|kind| (kind.id, kind.severity.name())).collect();
        assert_eq!(rows.collect::<Vec<_>>(), kinds);
    }
}
