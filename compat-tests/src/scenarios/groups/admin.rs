//! DescribeGroups (key 15), ListGroups (16) and DeleteGroups (42).

use kafka_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest, describe_groups_response::DescribedGroup,
};
use serde_json::{Value, json};

use super::{
    classic::Member,
    offsets::{delete, nobody_of},
    until_coordinated,
};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        groups::{commit, committed, consumer_assignment, join_as_consumer, leave, offsets_of, sync},
        requests::Topic,
        text,
    },
    scenarios::{Scenario, shared},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("describe_groups/versions", describe),
    shared("list_groups/filters", list),
    shared("delete_groups/rows", delete_groups),
    shared("offset_delete/of-a-consumer", offsets_of_a_consumer),
    shared("offset_delete/the-last", last_offset),
];

/// Records what DescribeGroups says of a group.
pub(crate) fn state_of(context: &mut Context<'_>, step: &str, group: &str) -> Outcome {
    let response = context.demand(5, &describing(&[group]))?;
    context.record(step, to_json(&response.groups));
    Ok(())
}

/// What DescribeGroups says of a group.
pub(crate) fn group_state(context: &Context<'_>, group: &str) -> Outcome<DescribedGroup> {
    let mut response = context.demand(5, &describing(&[group]))?;
    if response.groups.is_empty() { Err("no row for the group".into()) } else { Ok(response.groups.remove(0)) }
}

fn describing(groups: &[&str]) -> DescribeGroupsRequest {
    DescribeGroupsRequest::default().with_groups(groups.iter().map(|group| text(group).into()).collect())
}

fn describe(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("describe-groups", 1, &[])?;
    for group in ["describe-groups", "describe-groups-simple", "describe-groups-none", ""] {
        until_coordinated(context, group)?;
    }
    let topic = Topic { name: "describe-groups", id };
    context.demand(8, &commit(8, &nobody_of("describe-groups-simple"), topic, vec![committed(0, 1)]))?;
    let mut member = Member::new(context, "describe-groups", "member")?.called("one");
    let mut connection = context.connect()?;
    for state in ["joined", "stable", "left"] {
        match state {
            "joined" => member.join(context, "join", 9)?,
            "stable" => {
                let who = member.who.clone();
                member.lead(context, "sync", 5, &[&who])?;
            }
            _ => {
                context.ask("leave", &mut member.connection, 5, &leave(5, &[&member.who]))?;
            }
        }
        for version in 0..=6 {
            let step = |what: &str| format!("{state}:v{version}:{what}");
            let all = describing(&["describe-groups", "describe-groups-simple", "describe-groups-none", ""]);
            context.ask(step("all"), &mut connection, version, &all)?;
            if version >= 3 {
                let with_operations = describing(&["describe-groups"]).with_include_authorized_operations(true);
                context.ask(step("operations"), &mut connection, version, &with_operations)?;
            }
        }
    }
    context.ask("none", &mut connection, 5, &describing(&[]))?;
    context.ask("twice", &mut connection, 5, &describing(&["describe-groups", "describe-groups"]))?;
    Ok(())
}

fn list(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("list-groups", 1, &[])?;
    for group in ["list-groups-simple", "list-groups-joined", "list-groups-stable", "list-groups-left"] {
        until_coordinated(context, group)?;
    }
    let topic = Topic { name: "list-groups", id };
    context.demand(8, &commit(8, &nobody_of("list-groups-simple"), topic, vec![committed(0, 1)]))?;
    let mut members = Vec::new();
    for group in ["list-groups-joined", "list-groups-stable", "list-groups-left"] {
        let mut member = Member::new(context, group, "member")?;
        member.ask_for_id(context)?;
        member.join(context, &format!("{group}:join"), 9)?;
        let who = member.who.clone();
        if group != "list-groups-joined" {
            member.lead(context, &format!("{group}:sync"), 5, &[&who])?;
        }
        if group == "list-groups-left" {
            member.leave(context, &format!("{group}:leave"))?;
        }
        members.push(member);
    }
    let texts = |names: &[&str]| names.iter().map(|name| text(name)).collect::<Vec<_>>();
    let all = ListGroupsRequest::default();
    let mut cases: Vec<(String, i16, ListGroupsRequest)> =
        (0..=5).map(|version| (format!("v{version}:all"), version, all.clone())).collect();
    for version in [4, 5] {
        for states in
            [&["Empty"][..], &["stable"], &["Stable", "EMPTY"], &["CompletingRebalance"], &["Nonsense"], &["Dead"]]
        {
            let request = all.clone().with_states_filter(texts(states));
            cases.push((format!("v{version}:{}", states.join("+")), version, request));
        }
    }
    for types in [&["classic"][..], &["Consumer"], &["share"], &["nonsense"], &["Classic", "consumer"]] {
        cases.push((format!("v5:types:{}", types.join("+")), 5, all.clone().with_types_filter(texts(types))));
    }
    let both = all.with_types_filter(texts(&["classic"])).with_states_filter(texts(&["Stable"]));
    cases.push(("v5:both".to_owned(), 5, both));
    for (step, version, request) in cases {
        let response = context.demand(version, &request)?;
        // Others have groups here, too.
        let ours = response.groups.iter().filter(|row| row.group_id.starts_with("list-groups")).map(to_json);
        let ours: Vec<Value> = ours.collect();
        context.record(step, json!({"error": response.error_code, "groups": ours}));
    }
    Ok(())
}

fn delete_groups(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("delete-groups", 1, &[])?;
    let topic = Topic { name: "delete-groups", id };
    let request = |groups: &[&str]| {
        DeleteGroupsRequest::default().with_groups_names(groups.iter().map(|group| text(group).into()).collect())
    };
    for version in 0..=3 {
        let [simple, busy, none] = ["simple", "busy", "none"].map(|name| format!("delete-groups-v{version}-{name}"));
        for group in [&simple, &busy, &none, ""] {
            until_coordinated(context, group)?;
        }
        let step = |what: &str| format!("v{version}:{what}");
        context.demand(8, &commit(8, &nobody_of(&simple), topic, vec![committed(0, 1)]))?;
        let mut member = Member::new(context, &busy, "member")?;
        member.ask_for_id(context)?;
        member.join(context, &step("join"), 9)?;
        let mut connection = context.connect()?;
        context.ask(step("all"), &mut connection, version, &request(&[&simple, &busy, &none, ""]))?;
        context.ask(step("again"), &mut connection, version, &request(&[&simple]))?;
        context.ask(step("no-offsets"), &mut connection, 7, &offsets_of(7, &simple, None))?;
        member.leave(context, &step("leave"))?;
        context.ask(step("twice"), &mut connection, version, &request(&[&busy, &busy]))?;
        context.ask(step("nothing"), &mut connection, version, &request(&[]))?;
        state_of(context, &step("state"), &busy)?;
    }
    Ok(())
}

/// What a living consumer subscribes to keeps its offsets.
fn offsets_of_a_consumer(context: &mut Context<'_>) -> Outcome {
    let group = "offsets-of-a-consumer";
    until_coordinated(context, group)?;
    let [read, unread] = ["offsets-read", "offsets-unread"].map(|name| (name, context.create_topic(name, 1, &[])));
    let (read, unread) = (Topic { name: read.0, id: read.1? }, Topic { name: unread.0, id: unread.1? });
    let mut member = Member::new(context, group, "member")?;
    member.ask_for_id(context)?;
    let request = join_as_consumer(9, &member.who, &[read.name]);
    let joined = member.connection.call(9, &request)?.response().ok_or("no answer to JoinGroup")?;
    member.who.generation = joined.generation_id;
    let assignment = consumer_assignment(read.name, &[0]);
    let assigned = sync(5, &member.who, ("consumer", "range"), &[(&member.who.member_id, &assignment)]);
    context.ask("sync", &mut member.connection, 5, &assigned)?;
    for topic in [read, unread] {
        let request = commit(8, &member.who, topic, vec![committed(0, 1)]);
        context.ask(format!("commit:{}", topic.name), &mut member.connection, 8, &request)?;
        let request = delete(group, topic.name, &[0]);
        context.ask(format!("delete:{}", topic.name), &mut member.connection, 0, &request)?;
    }
    context.ask("left", &mut member.connection, 7, &offsets_of(7, group, None))?;
    state_of(context, "state", group)?;
    member.leave(context, "leave")?;
    context.ask("delete-after", &mut member.connection, 0, &delete(group, read.name, &[0]))?;
    state_of(context, "state-after", group)
}

/// A group that never had members is there without its offsets, and can be deleted like any other.
fn last_offset(context: &mut Context<'_>) -> Outcome {
    let group = "last-offset";
    until_coordinated(context, group)?;
    let topic = Topic { name: "last-offset", id: context.create_topic("last-offset", 1, &[])? };
    context.demand(8, &commit(8, &nobody_of(group), topic, vec![committed(0, 1)]))?;
    let mut connection = context.connect()?;
    for step in ["delete-offset", "delete-offset-again"] {
        context.ask(step, &mut connection, 0, &delete(group, topic.name, &[0]))?;
    }
    state_of(context, "state", group)?;
    for step in ["delete", "delete-again"] {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![text(group).into()]);
        context.ask(step, &mut connection, 2, &request)?;
    }
    Ok(())
}
