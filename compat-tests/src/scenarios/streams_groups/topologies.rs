//! What a broker makes of a topology: its statuses, its internal topics and its errors.

use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    create_partitions_request::CreatePartitionsTopic, describe_configs_request::DescribeConfigsResource,
};
use milena_protocol::messages::streams_group::{
    CopartitionGroup, StreamsGroupHeartbeatRequest as Heartbeat, Subtopology, TopicInfo, Topology,
};
use serde_json::json;

use super::{StreamThread, record_streams_group, streams_source};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        requests::metadata,
        streams::{internal_topic, stateful, streams_heartbeat, streams_join, strings, subtopology},
        text, topic_name,
    },
    scenarios::{
        Scenario,
        groups::{
            settings::{PROMPT_GROUPS, until_all_nodes_show, until_coordinators_know},
            until_coordinated,
        },
        with,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("streams_group/source-topics", PROMPT_GROUPS, source_topics),
    with("streams_group/internal-topics", PROMPT_GROUPS, internal_topics),
    with("streams_group/unusable-topics", PROMPT_GROUPS, unusable_topics),
    with("streams_group/invalid-topologies", PROMPT_GROUPS, invalid_topologies),
    with("streams_group/topology-epochs", PROMPT_GROUPS, topology_epochs),
    with("streams_group/shutdown", PROMPT_GROUPS, shutdown),
];

fn copartitioned(sources: &[i16], repartitioned: &[i16]) -> Vec<CopartitionGroup> {
    let (source_topics, repartition_source_topics) = (sources.to_vec(), repartitioned.to_vec());
    vec![CopartitionGroup { source_topics, source_topic_regex: Vec::new(), repartition_source_topics }]
}

/// A source topic is missing, has too few partitions, fits, and is deleted.
fn source_topics(context: &mut Context<'_>) -> Outcome {
    let (group, late) = ("streams-sources", "streams-sources-late");
    streams_source(context, group, 2, &[])?;
    let joined = Subtopology { copartition_groups: copartitioned(&[0, 1], &[]), ..subtopology("0", &[group, late]) };
    let mut a = StreamThread::new(group, "a");
    a.join(context, "missing", &[joined])?;
    record_streams_group(context, "missing:describe", group)?;

    context.create_topic(late, 1, &[])?;
    until_coordinators_know(context)?;
    a.own(context, "not-copartitioned")?;

    let grown = CreatePartitionsTopic::default().with_name(topic_name(late)).with_count(2).with_assignments(None);
    context.demand(3, &CreatePartitionsRequest::default().with_topics(vec![grown]).with_timeout_ms(30_000))?;
    until_coordinators_know(context)?;
    a.own(context, "ready")?;
    record_streams_group(context, "ready:describe", group)?;

    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(late)]).with_timeout_ms(30_000);
    context.demand(5, &delete)?;
    until_coordinators_know(context)?;
    a.own(context, "deleted")?;
    a.own(context, "deleted:revoked")?;
    record_streams_group(context, "deleted:describe", group)
}

/// Subtopology 0 writes two repartition topics. 1 joins the first with a table, and 2 reads the second, whose size is fixed.
fn internal_topics(context: &mut Context<'_>) -> Outcome {
    let (group, table) = ("streams-internal", "streams-internal-table");
    let names @ [joined, fixed, changelog] = ["streams-joined", "streams-fixed", "streams-changelog"];
    context.create_topic(table, 3, &[])?;
    streams_source(context, group, 2, &[])?;
    let topology = [
        Subtopology { repartition_sink_topics: strings(&[joined, fixed]), ..subtopology("0", &[group]) },
        Subtopology {
            repartition_source_topics: vec![internal_topic(joined, &[("retention.ms", "-1")])],
            copartition_groups: copartitioned(&[0], &[0]),
            ..stateful("1", &[table], internal_topic(changelog, &[("cleanup.policy", "compact")]))
        },
        Subtopology {
            repartition_source_topics: vec![TopicInfo {
                partitions: 1,
                replication_factor: 1,
                ..internal_topic(fixed, &[])
            }],
            ..subtopology("2", &[])
        },
    ];
    let mut a = StreamThread::new(group, "a");
    a.join(context, "join", &topology)?;

    for name in names {
        until_all_nodes_show(context, name)?;
        let partitions = context.demand(9, &metadata(&[name]))?.topics.remove(0).partitions;
        let resource = DescribeConfigsResource::default().with_resource_type(2).with_resource_name(text(name));
        let keys = Some(vec![text("retention.ms"), text("cleanup.policy")]);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource.with_configuration_keys(keys)]);
        let configs = context.demand(4, &request)?.results.remove(0).configs;
        let configs: serde_json::Map<_, _> =
            configs.iter().map(|it| (it.name.to_string(), to_json(&it.value))).collect();
        let replica_nodes = to_json(&partitions[0].replica_nodes);
        context
            .record(name, json!({"partitions": partitions.len(), "replica_nodes": replica_nodes, "configs": configs}));
    }
    until_coordinators_know(context)?;
    a.own(context, "created")?;
    record_streams_group(context, "describe", group)
}

fn unusable_topics(context: &mut Context<'_>) -> Outcome {
    let (group, small) = ("streams-unusable", "streams-unusable-changelog");
    context.create_topic(small, 1, &[])?;
    streams_source(context, group, 2, &[])?;
    let mut a = StreamThread::new(group, "a");
    a.join(context, "wrong-partitions", &[stateful("0", &[group], internal_topic(small, &[]))])?;
    record_streams_group(context, "wrong-partitions:describe", group)?;

    // The reason is in one of the later answers. Kafka forgets it after two heartbeat intervals, and tries again.
    let refused = "streams-refused";
    streams_source(context, refused, 1, &[])?;
    let changelog = internal_topic("streams-refused-changelog", &[("no.such.key", "1")]);
    let mut a = StreamThread::new(refused, "a");
    a.send(context, &a.joining(&[stateful("0", &[refused], changelog)]))?;
    let response = context.until("the reason", |context| {
        let response = a.send(context, &a.beating())?;
        let has_reason = response.status.iter().flatten().any(|status| status.status_detail.contains("no.such.key"));
        Ok(has_reason.then_some(response))
    })?;
    context.record("creation-fails", to_json(&response));
    Ok(())
}

fn invalid_topologies(context: &mut Context<'_>) -> Outcome {
    let source = "streams-topologies";
    streams_source(context, source, 1, &[])?;
    let changelog = |partitions| TopicInfo { partitions, ..internal_topic("streams-never-changelog", &[]) };
    let reading =
        |id, name| Subtopology { repartition_source_topics: vec![internal_topic(name, &[])], ..subtopology(id, &[]) };
    let writing = |name, subtopology| Subtopology { repartition_sink_topics: strings(&[name]), ..subtopology };

    let connection = &mut context.connect()?;
    for (step, topology) in [
        ("internal-source", vec![subtopology("0", &["__consumer_offsets", "__share_group_state"])]),
        ("internal-changelog", vec![stateful("0", &[source], internal_topic("__transaction_state", &[]))]),
        ("illegal-source", vec![subtopology("0", &["not a name", ""])]),
        ("illegal-sink", vec![writing("..", subtopology("0", &[source]))]),
        ("changelog-with-partitions", vec![stateful("0", &[source], changelog(1))]),
        ("pattern", vec![Subtopology { source_topic_regex: strings(&["a.*"]), ..subtopology("0", &[]) }]),
        ("changelog-without-a-source", vec![stateful("0", &[], changelog(0))]),
        ("never-written", vec![reading("0", "streams-never-a")]),
        (
            "circle",
            vec![
                writing("streams-never-b", reading("0", "streams-never-a")),
                writing("streams-never-a", reading("1", "streams-never-b")),
            ],
        ),
        ("no-subtopologies", Vec::new()),
    ] {
        let group = format!("streams-{step}");
        until_coordinated(context, &group)?;
        context.ask(step, connection, 0, &streams_join(&group, "a", &topology))?;
    }
    Ok(())
}

fn topology_epochs(context: &mut Context<'_>) -> Outcome {
    let group = "streams-topology-epochs";
    streams_source(context, group, 1, &[])?;
    let connection = &mut context.connect()?;
    for (member, epoch, id) in [
        ("first", 5, "0"),
        ("same", 5, "0"),
        ("changed-in-the-same-epoch", 5, "1"),
        ("newer", 6, "0"),
        ("older", 4, "1"),
    ] {
        let topology = Some(Topology { epoch, subtopologies: vec![subtopology(id, &[group])] });
        context.ask(member, connection, 0, &Heartbeat { topology, ..streams_join(group, member, &[]) })?;
    }
    record_streams_group(context, "describe", group)
}

/// The request to shut down lasts until the group is empty.
fn shutdown(context: &mut Context<'_>) -> Outcome {
    let group = "streams-shutdown";
    streams_source(context, group, 1, &[])?;
    let topology = [subtopology("0", &[group])];
    let [mut a, mut b] = ["a", "b"].map(|member| StreamThread::new(group, member));
    a.join(context, "a:join", &topology)?;
    a.say(context, "a:asks", &Heartbeat { shutdown_application: true, ..a.beating() })?;
    b.join(context, "b:is-told", &topology)?;
    a.leave(context, "a:leave")?;
    b.own(context, "b:is-still-told")?;
    b.leave(context, "b:leave")?;

    a.join(context, "a:starts-again", &topology)?;
    b.join(context, "b:starts-again", &topology)?;
    b.say(
        context,
        "b:asks-as-it-leaves",
        &Heartbeat { shutdown_application: true, ..streams_heartbeat(group, "b", -1) },
    )?;
    a.own(context, "a:is-told")
}
