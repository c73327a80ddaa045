//! The permissions of requests about share groups and streams groups.

use std::net::Ipv4Addr;

use kafka_protocol::messages::DeleteGroupsRequest;
use milena_protocol::messages::{share_fetch::ShareFetchRequest, streams_group::StreamsGroupDescribeRequest};

use super::{enforce_acls, matrix::PermissionMatrix};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        Connection,
        acls::{May, On, allow},
        groups::coordinator_of,
        share::{
            ACCEPT, acknowledged, alter_share_offsets, delete_share_offsets, share_acknowledge, share_describe,
            share_fetch, share_join, share_offsets,
        },
        streams::{description_update, internal_topic, stateful, streams_describe, streams_join, subtopology},
        text,
    },
    scenarios::{groups::settings::until_all_nodes_show, share::ShareQueue, streams_groups::streams_source},
};

pub(super) fn guard_share_groups(context: &mut Context<'_>) -> Outcome {
    let group = "guarded-share";
    let queue = ShareQueue::joined(context, group, 1, &[("share.assignment.interval.ms", "0")])?;
    let mut matrix = PermissionMatrix::new(context)?;
    matrix.ask("ShareGroupHeartbeat", 1..=1, |_| share_join(group, "member", &[group]))?;
    matrix.ask("ShareGroupDescribe", 1..=1, |_| share_describe(&[group]).with_include_authorized_operations(true))?;

    let open = share_fetch(group, "member", 0, vec![acknowledged(queue.id, 0, &[])]);
    let open = ShareFetchRequest { max_records: 0, ..open };
    let accepted = vec![acknowledged(queue.id, 0, &[(0, 0, &[ACCEPT])])];
    matrix.ask("ShareFetch", 1..=2, |_| open.clone())?;
    matrix.probe("acknowledging:ShareFetch", 1..=2, |connection, version| {
        connection.call(version, &open)?;
        let request = ShareFetchRequest { share_session_epoch: 1, topics: accepted.clone(), ..open.clone() };
        Ok(connection.call(version, &request)?.to_json())
    })?;
    matrix.probe("ShareAcknowledge", 1..=2, |connection, version| {
        connection.call(version, &open)?;
        Ok(connection.call(version, &share_acknowledge(group, "member", 1, accepted.clone()))?.to_json())
    })?;

    matrix.ask("DescribeShareGroupOffsets", 0..=1, |_| share_offsets(group, Some(&[(group, &[0])])))?;
    matrix.ask("all:DescribeShareGroupOffsets", 0..=1, |_| share_offsets(group, None))?;
    queue.leave(matrix.context)?;
    matrix.ask("AlterShareGroupOffsets", 0..=0, |_| alter_share_offsets(group, &[(group, &[(0, 0)])]))?;
    matrix.ask("DeleteShareGroupOffsets", 0..=0, |_| delete_share_offsets(group, &["missing"]))?;
    queue.join(matrix.context)?;
    matrix.ask("DeleteGroups", 2..=2, |_| DeleteGroupsRequest::default().with_groups_names(vec![text(group).into()]))
}

pub(super) fn guard_share_state(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::new(context, "guarded-state", 1, &[])?;
    let state = queue.state(&[0]);
    let mut matrix = PermissionMatrix::new(context)?;
    matrix.ask("FindCoordinator", 6..=6, |version| coordinator_of(version, &queue.key(0), 2))?;
    matrix.ask("InitializeShareGroupState", 0..=0, |_| state.initialize(1, 0))?;
    matrix.ask("ReadShareGroupState", 0..=0, |_| state.read(0))?;
    matrix.ask("WriteShareGroupState", 0..=1, |_| state.write((1, 0), 0, &[]))?;
    matrix.ask("ReadShareGroupStateSummary", 0..=1, |_| state.summary())?;
    matrix.ask("DeleteShareGroupState", 0..=0, |_| state.delete())
}

pub(super) fn guard_streams_groups(context: &mut Context<'_>) -> Outcome {
    let prompt = [("streams.initial.rebalance.delay.ms", "0"), ("streams.assignment.interval.ms", "0")];
    let group = "guarded-streams";
    streams_source(context, group, 1, &prompt)?;
    let mut matrix = PermissionMatrix::new(context)?;
    matrix.ask("StreamsGroupHeartbeat", 0..=1, |_| streams_join(group, "member", &[subtopology("0", &[group])]))?;
    matrix.ask("StreamsGroupDescribe", 0..=1, |_| StreamsGroupDescribeRequest {
        include_authorized_operations: true,
        include_topology_description: true,
        ..streams_describe(&[group])
    })?;
    matrix.ask("StreamsGroupTopologyDescriptionUpdate", 0..=0, |_| description_update(group, "member"))?;

    // Internal topics are created with the rights of the member.
    for (number, step, may_create) in
        [(1, "nothing", None), (2, "topic", Some(On::Topic)), (3, "cluster", Some(On::Cluster))]
    {
        let (host, group) = (Ipv4Addr::new(127, 88, 0, number), &format!("guarded-streams-{step}"));
        let changelog = &format!("{group}-changelog");
        let mut acls = vec![allow(host, May::Read, On::Group, group), allow(host, May::Describe, On::Topic, "*")];
        acls.extend(may_create.map(|resource| allow(host, May::Create, resource, changelog)));
        enforce_acls(context, &acls)?;
        streams_source(context, group, 1, &prompt)?;

        let join = streams_join(group, "member", &[stateful("0", &[group], internal_topic(changelog, &[]))]);
        let answer = Connection::open_all_from(host, &context.cluster.addresses())?.call(0, &join)?;
        context.record(format!("may-create-{step}"), to_json(&answer.response().map(|response| response.status)));
        if may_create.is_some() {
            until_all_nodes_show(context, changelog)?;
        }
    }
    Ok(())
}
