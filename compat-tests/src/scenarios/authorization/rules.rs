//! How ACLs are stored and matched, and what a client sees that may use only some topics.

use std::net::Ipv4Addr;

use kafka_protocol::messages::{
    DeleteTopicsRequest, delete_topics_request::DeleteTopicState, fetch_request::ReplicaState,
};
use serde_json::json;
use uuid::Uuid;

use super::{
    admin::{creation_of_topics, growth_of_topics},
    coordinators::joining_heartbeat,
    enforce_acls, until_acl_count,
};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        Batch, Connection,
        acls::{May, On, allow, create_acls, delete_acls, deny, describe_acl},
        groups::{Identity, commit, committed, offsets_of},
        requests::{Topic, fetch, from_offset, list_offsets, metadata, produce},
        text, topic_name,
        transactions::{Producer, add_partitions, init},
    },
    scenarios::{groups::until_coordinated, produce::A_TIME, transactions::begin},
};

fn connect_from(context: &Context<'_>, host: Ipv4Addr) -> Outcome<Connection> {
    Ok(Connection::open_all_from(host, &context.cluster.addresses())?)
}

pub(super) fn acl_apis(context: &mut Context<'_>) -> Outcome {
    let host = Ipv4Addr::new(127, 3, 0, 1);
    let read = |name| allow(host, May::Read, On::Topic, name);
    let acl = read("api-a");
    let acls = [read("*"), read("api-"), read("other-"), deny(host, May::Write, On::Topic, "api-a"), acl.clone()];
    let any = describe_acl(&acl).with_operation(1).with_permission_type(1).with_principal_filter(None);
    let mut connection = context.connect()?;
    for version in 1..=3 {
        enforce_acls(context, &acls)?;
        for (step, filter) in [
            ("exact", describe_acl(&acl)),
            ("literal", any.clone()),
            ("any-pattern", any.clone().with_pattern_type_filter(1)),
            ("match", any.clone().with_pattern_type_filter(2)),
            ("prefixes", any.clone().with_pattern_type_filter(4).with_resource_name_filter(None)),
            ("denials", any.clone().with_resource_type_filter(1).with_permission_type(2)),
            ("operation-all", any.clone().with_operation(2)),
            ("unknown", any.clone().with_operation(0)),
            ("undefined", any.clone().with_operation(99)),
        ] {
            context.ask(format!("v{version}:describe:{step}"), &mut connection, version, &filter)?;
        }
        for (step, filter) in [
            ("unknown", any.clone().with_operation(0)),
            ("undefined", any.clone().with_operation(99)),
            ("match", any.clone().with_pattern_type_filter(2)),
        ] {
            context.ask(format!("v{version}:delete:{step}"), &mut connection, version, &delete_acls(filter))?;
        }
        until_acl_count(context, &acl, 0)?;
    }
    for (step, wrong) in [
        ("twice", acl.clone()),
        ("empty-name", read("")),
        ("cluster-name", acl.clone().with_resource_type(On::Cluster as i8)),
        ("no-principal-type", acl.clone().with_principal(text("alice"))),
        ("any-operation", acl.clone().with_operation(1)),
        ("match", acl.clone().with_resource_pattern_type(2)),
        ("unknown", acl.clone().with_permission_type(0)),
        ("undefined", acl.clone().with_resource_type(99)),
    ] {
        context.ask(format!("create:{step}"), &mut connection, 3, &create_acls(&[acl.clone(), wrong]))?;
    }
    Ok(())
}

/// What sets of ACLs allow on some names, and whether they make an idempotent producer.
pub(super) fn acl_patterns(context: &mut Context<'_>) -> Outcome {
    begin(context, "patterns", "producer")?;
    let host = Ipv4Addr::UNSPECIFIED;
    let (yes, no) = (|name| allow(host, May::Write, On::Topic, name), |name| deny(host, May::Write, On::Topic, name));
    let cases = [
        ("literal", vec![yes("p-a")]),
        ("prefix", vec![yes("p-a-")]),
        ("star-in-a-name", vec![yes("p*"), yes("*").with_resource_pattern_type(4)]),
        ("literal-denied", vec![yes("p-a"), no("p-a")]),
        ("prefix-with-a-hole", vec![yes("p-"), no("p-a"), no("p-").with_resource_pattern_type(3)]),
        ("longer-prefix-denied", vec![yes("p-"), no("p-a-")]),
        ("shorter-prefix-denied", vec![yes("p-a-"), yes("p-a"), no("p-")]),
        ("wildcard-denied", vec![yes("p-"), no("*")]),
        ("wildcard-with-a-hole", vec![yes("*"), no("p-"), no("hardcode")]),
        ("all-denied", vec![yes("*"), deny(host, May::All, On::Topic, "p-a")]),
        ("any-user", vec![yes("p-a").with_principal(text("User:*"))]),
        (
            "other-users",
            ["User:anonymous", "Group:*", "User:ANON*"].map(|user| yes("*").with_principal(text(user))).to_vec(),
        ),
    ];
    for (number, (step, acls)) in (1..).zip(cases) {
        let host = Ipv4Addr::new(127, 3, 1, number);
        enforce_acls(context, &acls.into_iter().map(|acl| acl.with_host(text(&host.to_string()))).collect::<Vec<_>>())?;
        let mut connection = connect_from(context, host)?;
        let request = metadata(&["p", "p-", "p-a", "p-a-1", "P-A"]).with_include_topic_authorized_operations(true);
        let mut seen = json!({});
        for row in connection.call(12, &request)?.response().ok_or("no Metadata")?.topics {
            seen[row.name.unwrap_or_default().as_str()] =
                json!([row.error_code, row.topic_authorized_operations.max(0)]);
        }
        let answer = connection.call(4, &init(&Producer::new("")).with_transactional_id(None))?;
        seen["idempotent"] = answer.to_json()["error_code"].take();
        context.record(step, seen);
    }
    Ok(())
}

/// Hosts in CIDR form: which ones are refused, and which clients the others match.
pub(super) fn acl_networks(context: &mut Context<'_>) -> Outcome {
    begin(context, "networks", "producer")?;
    let yes = |host: &str| allow(Ipv4Addr::UNSPECIFIED, May::Write, On::Topic, "networks").with_host(text(host));
    let no = |host: &str| yes(host).with_permission_type(2);
    let mut connection = context.connect()?;
    let refused = ["", "127.3.9.0/33", "127.3.9/24", "::ffff:127.3.9.0/120", "::/129", "fe80::%nowhere/10"].map(yes);
    context.ask("refused", &mut connection, 3, &create_acls(&refused))?;

    enforce_acls(context, &[yes("127.3.9.77/24"), no("127.003.009.128/25"), no("::/0")])?;
    context.ask("describe-an-address", &mut connection, 3, &describe_acl(&yes("127.3.9.77")))?;
    context.ask("describe-the-network", &mut connection, 3, &describe_acl(&yes("127.3.9.77/24")))?;
    for (step, [third, fourth]) in [("allowed", [9, 127]), ("denied", [9, 128]), ("outside", [10, 1])] {
        let mut connection = connect_from(context, Ipv4Addr::new(127, 3, third, fourth))?;
        let topics = connection.call(12, &metadata(&["networks"]))?.response().ok_or("no Metadata")?.topics;
        let answer = connection.call(4, &init(&Producer::new("")).with_transactional_id(None))?;
        let idempotent = answer.to_json()["error_code"].take();
        context.record(step, json!({"topic": topics.first().map(|row| row.error_code), "idempotent": idempotent}));
    }
    Ok(())
}

/// Regular expressions, replicas, fetch sessions and automatic creation.
pub(super) fn hidden_topics(context: &mut Context<'_>) -> Outcome {
    let (host, name, group) = (Ipv4Addr::new(127, 3, 0, 2), "hidden-not", "by-regex");
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    context.create_topic("hidden-secret", 1, &[])?;
    until_coordinated(context, group)?;
    let read = allow(host, May::Read, On::Topic, name);
    enforce_acls(
        context,
        &[
            allow(host, May::Read, On::Group, group),
            allow(host, May::Describe, On::Topic, "auto-"),
            allow(host, May::Create, On::Topic, "auto-allowed"),
            read.clone(),
        ],
    )?;
    let mut connection = connect_from(context, host)?;

    let join = joining_heartbeat(group).with_subscribed_topic_regex(Some(text("hidden-.*")));
    let assignment = context.until("an assignment", |_| {
        let assignment = connection.call(1, &join)?.response().ok_or("no heartbeat")?.assignment;
        Ok(assignment.filter(|assignment| !assignment.topic_partitions.is_empty()))
    })?;
    context.record("regex", to_json(&assignment));

    // On three nodes this names a real follower of the partition.
    let follower = ReplicaState::default().with_replica_id(2.into()).with_replica_epoch(i64::MAX);
    let request = fetch(17, topic, vec![from_offset(0, 0)]).with_replica_state(follower);
    context.ask("CVE-2018-1288:reader-as-follower", &mut connection, 17, &request)?;

    let open = fetch(12, topic, vec![from_offset(0, 0)]).with_session_epoch(0);
    let session = context.ask("session:open", &mut connection, 12, &open)?.ok_or("no Fetch")?.session_id;
    let next = |epoch| open.clone().with_topics(Vec::new()).with_session_id(session).with_session_epoch(epoch);
    context.demand(3, &delete_acls(describe_acl(&read)))?;
    until_acl_count(context, &read, 0)?;
    context.demand(9, &produce(9, -1, topic, &[(0, Batch::new(A_TIME, &["secret"]).encode())]))?;
    context.ask("session:revoked", &mut connection, 12, &next(1))?;
    enforce_acls(context, &[read])?;
    context.ask("session:granted", &mut connection, 12, &next(2))?;

    let request = metadata(&["auto-denied", "auto-allowed"]);
    context.ask("auto-create", &mut connection, 12, &request.with_allow_auto_topic_creation(true))?;
    context.until_ready("auto-allowed", 1)?;
    context.ask("not-created", &mut connection, 12, &metadata(&["auto-denied"]))?;
    Ok(())
}

/// Requests that name allowed and denied topics: only the allowed part has an effect.
pub(super) fn mixed_requests(context: &mut Context<'_>) -> Outcome {
    let host = Ipv4Addr::new(127, 3, 0, 3);
    let names = ["mixed-hidden", "mixed-own", "mixed-visible"];
    let topics = names.iter().map(|name| Ok(Topic { name, id: context.create_topic(name, 1, &[])? }));
    let topics = topics.collect::<Outcome<Vec<_>>>()?;
    let who = Identity { group: "mixed".to_owned(), generation: -1, ..Identity::default() };
    until_coordinated(context, &who.group)?;
    let producer = begin(context, "mixed", "producer")?;
    enforce_acls(
        context,
        &[
            allow(host, May::All, On::Topic, "mixed-own"),
            allow(host, May::Describe, On::Topic, "mixed-visible"),
            allow(host, May::Create, On::Topic, "mixed-new"),
            allow(host, May::Read, On::Group, "mixed"),
            allow(host, May::Write, On::TransactionalId, "mixed"),
        ],
    )?;
    let (mut connection, mut admin) = (connect_from(context, host)?, context.connect()?);

    let write = |topic: &Topic<'_>| produce(9, -1, *topic, &[(0, Batch::new(A_TIME, &["a"]).encode())]);
    let request = write(&topics[0]).with_topic_data(topics.iter().flat_map(|topic| write(topic).topic_data).collect());
    context.ask("produce", &mut connection, 9, &request)?;
    context.ask("produce-without-acks", &mut connect_from(context, host)?, 9, &write(&topics[0]).with_acks(0))?;
    let read = |topic: &Topic<'_>| fetch(12, *topic, vec![from_offset(0, 0)]);
    let request = read(&topics[0]).with_topics(topics.iter().flat_map(|topic| read(topic).topics).collect());
    context.ask("fetch", &mut connection, 12, &request)?;
    let store = |topic: &Topic<'_>| commit(8, &who, *topic, vec![committed(0, 1)]);
    let request = store(&topics[0]).with_topics(topics.iter().flat_map(|topic| store(topic).topics).collect());
    context.ask("commit", &mut connection, 8, &request)?;
    context.ask("committed", &mut admin, 8, &offsets_of(8, &who.group, None))?;
    context.ask(
        "add-partitions",
        &mut connection,
        3,
        &add_partitions(3, &producer, &names.map(|name| (name, &[0][..]))),
    )?;
    context.ask("create", &mut connection, 7, &creation_of_topics(&["mixed-new", names[0], "twice", "twice"]))?;
    context.ask("grow", &mut connection, 3, &growth_of_topics(&[names[0], names[1], "twice", "twice"]))?;

    let delete = |rows: Vec<_>| DeleteTopicsRequest::default().with_timeout_ms(30_000).with_topics(rows);
    let by_name = |name| DeleteTopicState::default().with_name(Some(topic_name(name)));
    let mut rows = [names[0], names[2], "twice", "twice"].map(by_name).to_vec();
    rows.push(by_name(names[1]).with_topic_id(topics[0].id));
    context.ask("delete-by-name", &mut connection, 6, &delete(rows))?;
    let ids = topics.iter().map(|topic| topic.id).chain([Uuid::from_u128(77)]);
    let rows = ids.map(|id| DeleteTopicState::default().with_topic_id(id));
    context.ask("delete-by-id", &mut connection, 6, &delete(rows.collect()))?;
    context.until_gone(names[1])?;
    for name in [names[0], names[2]] {
        context.ask(format!("untouched:{name}"), &mut admin, 7, &list_offsets(name, &[(0, -1)]))?;
    }
    Ok(())
}
