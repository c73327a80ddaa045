//! What the APIs of one kind of group answer for a group of another kind, and when a feature level turns a kind off.

use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    ListGroupsRequest, UpdateFeaturesRequest, update_features_request::FeatureUpdateKey,
};
use serde_json::{Value, json};

use super::{
    Scenario, alone,
    groups::{
        offsets::{ask_commit, ask_offsets, delete, nobody_of},
        settings::{PROMPT_GROUPS, SMALL_GROUPS, until_coordinators_know},
        until_coordinated,
    },
    share::ShareQueue,
    streams_groups::streams_source,
    with,
};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        groups::{Identity, commit, committed, heartbeat, join_as_consumer, leave, offsets_of, sync},
        requests::Topic,
        share::{
            alter_share_offsets, delete_share_offsets, share_describe, share_heartbeat, share_join, share_offsets,
        },
        streams::{description_update, streams_describe, streams_heartbeat, streams_join, subtopology},
        text, topic_name,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("group_kinds/older-apis", PROMPT_GROUPS, older_apis),
    with("group_kinds/newer-apis", PROMPT_GROUPS, newer_apis),
    with("group_kinds/joining-another-kind", PROMPT_GROUPS, joining_another_kind),
    alone("group_kinds/levels-at-zero", SMALL_GROUPS, levels_at_zero),
];

const KINDS: [&str; 4] = ["classic", "consumer", "share", "streams"];
/// All members subscribe to a topic that does not exist, so their epochs depend on nothing else.
const UNREAD: &str = "kinds-missing";

/// Joins a group with the protocol of this kind. Returns the member, and the error and its message.
fn join_as(context: &Context<'_>, kind: &str, group: &str) -> Outcome<(Identity, Value)> {
    until_coordinated(context, group)?;
    let who = Identity { group: group.to_owned(), ..Identity::default() };
    let answer = match kind {
        "classic" => to_json(&context.demand(3, &join_as_consumer(3, &who, &[UNREAD]))?),
        "consumer" => {
            let request = consumer_heartbeat(group, 0)
                .with_rebalance_timeout_ms(300_000)
                .with_subscribed_topic_names(Some(vec![topic_name(UNREAD)]))
                .with_topic_partitions(Some(Vec::new()));
            to_json(&context.demand(1, &request)?)
        }
        "share" => to_json(&context.demand(1, &share_join(group, kind, &[UNREAD]))?),
        _ => to_json(&context.demand(0, &streams_join(group, kind, &[subtopology("0", &[UNREAD])]))?),
    };
    let epoch = answer["member_epoch"].as_i64().or(answer["generation_id"].as_i64()).unwrap_or(-1);
    let who = who.called(answer["member_id"].as_str().unwrap_or_default()).in_generation(epoch as i32);
    Ok((who, json!([answer["error_code"], answer["error_message"]])))
}

fn consumer_heartbeat(group: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text("consumer"))
        .with_member_epoch(epoch)
}

fn leave_as(context: &Context<'_>, kind: &str, who: &Identity) -> Outcome {
    match kind {
        "classic" => context.demand(4, &leave(4, &[who])).map(drop),
        "consumer" => context.demand(1, &consumer_heartbeat(&who.group, -1)).map(drop),
        "share" => context.demand(1, &share_heartbeat(&who.group, kind, -1)).map(drop),
        _ => context.demand(0, &streams_heartbeat(&who.group, kind, -1)).map(drop),
    }
}

/// The group's row in the answer to a ListGroups.
fn listed(context: &Context<'_>, version: i16, request: &ListGroupsRequest, group: &str) -> Outcome<Value> {
    Ok(to_json(&context.demand(version, request)?.groups.iter().find(|row| **row.group_id == *group)))
}

fn older_apis(context: &mut Context<'_>) -> Outcome {
    let topic = Topic { name: "kinds-older", id: streams_source(context, "kinds-older", 1, &[])? };
    let connection = &mut context.connect()?;
    for kind in ["share", "streams"] {
        let group = &format!("kinds-older-{kind}");
        let (who, _) = join_as(context, kind, group)?;
        let ids = || vec![text(group).into()];
        for state in ["live", "empty"] {
            let step = |api: &str| format!("{kind}:{state}:{api}");
            for version in [0, 4, 5] {
                let row = listed(context, version, &ListGroupsRequest::default(), group)?;
                context.record(step(&format!("ListGroups:v{version}")), row);
            }
            for filter in ["Share", "streams", "consumer"] {
                let request = ListGroupsRequest::default().with_types_filter(vec![text(filter)]);
                context.record(step(&format!("ListGroups:{filter}")), listed(context, 5, &request, group)?);
            }
            for filter in ["stable", "Empty", "NotReady", "not_ready"] {
                let request = ListGroupsRequest::default().with_states_filter(vec![text(filter)]);
                context.record(step(&format!("ListGroups:{filter}")), listed(context, 5, &request, group)?);
            }

            for version in [5, 6] {
                let request = DescribeGroupsRequest::default().with_groups(ids());
                context.ask(step(&format!("DescribeGroups:v{version}")), connection, version, &request)?;
            }
            let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids());
            context.ask(step("ConsumerGroupDescribe"), connection, 1, &request)?;
            context.ask(step("ConsumerGroupHeartbeat"), connection, 1, &consumer_heartbeat(group, 1))?;
            context.ask(step("SyncGroup"), connection, 5, &sync(5, &who, ("consumer", "range"), &[]))?;
            context.ask(step("Heartbeat"), connection, 4, &heartbeat(4, &who))?;
            context.ask(step("LeaveGroup"), connection, 5, &leave(5, &[&who]))?;

            for version in [8, 9] {
                let request = commit(version, &nobody_of(group), topic, vec![committed(0, 1)]);
                ask_commit(context, &step(&format!("OffsetCommit:v{version}")), connection, version, &request)?;
            }
            ask_offsets(context, &step("OffsetFetch"), connection, 9, &offsets_of(9, group, Some((topic, &[0]))))?;
            ask_offsets(context, &step("OffsetFetch:all"), connection, 9, &offsets_of(9, group, None))?;
            context.ask(step("OffsetDelete"), connection, 0, &delete(group, topic.name, &[0]))?;
            context.ask(
                step("DeleteGroups"),
                connection,
                2,
                &DeleteGroupsRequest::default().with_groups_names(ids()),
            )?;
            leave_as(context, kind, &who)?;
        }
        context.record(format!("{kind}:deleted"), listed(context, 5, &ListGroupsRequest::default(), group)?);
    }
    Ok(())
}

fn newer_apis(context: &mut Context<'_>) -> Outcome {
    let topic = "kinds-newer";
    ShareQueue::new(context, topic, 1, &[])?;
    let connection = &mut context.connect()?;
    for kind in KINDS {
        let (group, step) = (&format!("kinds-newer-{kind}"), |api| format!("{kind}:{api}"));
        let (who, _) = join_as(context, kind, group)?;
        leave_as(context, kind, &who)?;

        if kind != "streams" {
            context.ask(step("StreamsGroupDescribe"), connection, 0, &streams_describe(&[group]))?;
            context.ask(step("StreamsGroupHeartbeat"), connection, 0, &streams_heartbeat(group, kind, 1))?;
            context.ask(step("StreamsGroupHeartbeat:leave"), connection, 0, &streams_heartbeat(group, kind, -1))?;
        }
        if kind != "share" {
            context.ask(step("ShareGroupDescribe"), connection, 1, &share_describe(&[group]))?;
            context.ask(step("ShareGroupHeartbeat"), connection, 1, &share_heartbeat(group, kind, 1))?;
            context.ask(step("ShareGroupHeartbeat:leave"), connection, 1, &share_heartbeat(group, kind, -1))?;
            context.ask(step("DescribeShareGroupOffsets"), connection, 1, &share_offsets(group, None))?;
            let request = alter_share_offsets(group, &[(topic, &[(0, 0)])]);
            context.ask(step("AlterShareGroupOffsets"), connection, 0, &request)?;
            context.ask(step("DeleteShareGroupOffsets"), connection, 0, &delete_share_offsets(group, &[topic]))?;
        }
    }
    Ok(())
}

/// Some empty groups change their kind, and keep their offsets.
fn joining_another_kind(context: &mut Context<'_>) -> Outcome {
    let topic = Topic { name: "kinds-joined", id: streams_source(context, "kinds-joined", 1, &[])? };
    let pairs = KINDS.into_iter().flat_map(|old| KINDS.map(|new| (old, new)));
    for (old, new) in pairs.filter(|(old, new)| old != new && (old.starts_with('s') || new.starts_with('s'))) {
        let group = &format!("kinds-{old}-to-{new}");
        let (who, _) = join_as(context, old, group)?;
        let live = join_as(context, new, group)?.1;

        leave_as(context, old, &who)?;
        context.demand(9, &commit(9, &nobody_of(group), topic, vec![committed(0, 7)]))?;
        let empty = join_as(context, new, group)?.1;
        let row = listed(context, 5, &ListGroupsRequest::default(), group)?;
        let offsets = to_json(&context.demand(9, &offsets_of(9, group, None))?.groups);
        let seen = json!({"live": live, "empty": empty, "listed": row, "offsets": offsets});
        context.record(format!("{old}-to-{new}"), seen);
    }
    Ok(())
}

fn set_level(context: &mut Context<'_>, feature: &str, level: i16) -> Outcome {
    let update = FeatureUpdateKey::default().with_feature(text(feature)).with_max_version_level(level);
    let updates = vec![update.with_upgrade_type(if level == 0 { 2 } else { 1 })];
    let request = UpdateFeaturesRequest::default().with_timeout_ms(30_000).with_feature_updates(updates);
    context.ask(format!("{}-to-{level}", feature.replace('.', "-")), &mut context.connect()?, 2, &request)?;
    until_coordinators_know(context)
}

fn levels_at_zero(context: &mut Context<'_>) -> Outcome {
    let group = "kinds-off";
    let queue = ShareQueue::joined(context, group, 1, &[])?;
    let mut session = queue.session(context, "member", 2)?;
    session.ask(context, "open-a-session", &session.fetching_none(&[]))?;
    let connection = &mut context.connect()?;

    set_level(context, "share.version", 0)?;
    context.ask("ShareGroupHeartbeat", connection, 1, &share_join(group, "member", &[group]))?;
    context.ask("ShareGroupDescribe", connection, 1, &share_describe(&[group]))?;
    for version in 1..=2 {
        context.ask(format!("ShareFetch:v{version}"), connection, version, &session.fetching_none(&[]))?;
        context.ask(format!("ShareAcknowledge:v{version}"), connection, version, &session.acknowledging(&[]))?;
        let request = share_offsets(group, None);
        context.ask(format!("DescribeShareGroupOffsets:v{}", version - 1), connection, version - 1, &request)?;
    }
    context.ask("AlterShareGroupOffsets", connection, 0, &alter_share_offsets(group, &[(group, &[(0, 0)])]))?;
    context.ask("DeleteShareGroupOffsets", connection, 0, &delete_share_offsets(group, &[group]))?;
    context.ask("ReadShareGroupStateSummary", connection, 1, &queue.state(&[0]).summary())?;
    context.record("ListGroups", listed(context, 5, &ListGroupsRequest::default(), group)?);
    context.record("streams-groups-go-on", join_as(context, "streams", "kinds-off-streams")?.1);

    set_level(context, "share.version", 1)?;
    session.tell(context, "the-session-is-gone", &session.acknowledging(&[]))?;

    set_level(context, "streams.version", 0)?;
    context.ask("StreamsGroupHeartbeat", connection, 0, &streams_heartbeat("kinds-off-streams", "streams", 1))?;
    context.ask("StreamsGroupDescribe", connection, 0, &streams_describe(&["kinds-off-streams"]))?;
    let update = description_update("kinds-off-streams", "streams");
    context.ask("StreamsGroupTopologyDescriptionUpdate", connection, 0, &update)?;
    context.record("share-groups-go-on", join_as(context, "share", "kinds-off-share")?.1);
    set_level(context, "streams.version", 1)?;
    context.record("streams-groups-are-back", join_as(context, "streams", "kinds-off-streams")?.1);
    Ok(())
}
