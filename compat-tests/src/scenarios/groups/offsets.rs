//! OffsetCommit (key 8), OffsetFetch (9) and OffsetDelete (47) of who is no member of any group.

use kafka_protocol::messages::{
    DeleteGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    offset_commit_request::OffsetCommitRequestTopic,
    offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    offset_fetch_request::OffsetFetchRequestGroup,
};
use uuid::Uuid;

use super::until_coordinated;
use crate::{
    Outcome,
    context::Context,
    raw::{
        Connection,
        groups::{
            COMMIT_10, Identity, OFFSETS_OF_10, commit, commit_10, committed, offsets_of, offsets_of_10,
            offsets_of_group,
        },
        requests::Topic,
        text, topic_name,
    },
    scenarios::{Scenario, shared},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("offset_commit/versions", versions),
    shared("offset_commit/errors", commit_errors),
    shared("offset_commit/rows", rows),
    shared("offset_fetch/rows", fetch_rows),
    shared("offset_fetch/named-three-times", named_three_times),
    shared("offset_fetch/several-groups", several_groups),
    shared("offset_delete/rows", delete_rows),
    shared("offset_commit/deleted-topics", deleted_topics),
];

/// OffsetCommit in any version from 2 on.
pub(crate) fn ask_commit(
    context: &mut Context<'_>,
    step: &str,
    connection: &mut Connection,
    version: i16,
    request: &OffsetCommitRequest,
) -> Outcome {
    if version < 10 {
        return context.ask(step, connection, version, request).map(|_| ());
    }
    context.ask_by_hand(step, connection, (8, version), commit_10(request), COMMIT_10).map(|_| ())
}

/// OffsetFetch in any version from 1 on.
pub(crate) fn ask_offsets(
    context: &mut Context<'_>,
    step: &str,
    connection: &mut Connection,
    version: i16,
    request: &OffsetFetchRequest,
) -> Outcome {
    if version < 10 {
        return context.ask(step, connection, version, request).map(|_| ());
    }
    context.ask_by_hand(step, connection, (9, version), offsets_of_10(request), OFFSETS_OF_10).map(|_| ())
}

/// Who commits without being a member.
pub(crate) fn nobody_of(group: &str) -> Identity {
    Identity { group: group.to_owned(), generation: -1, ..Identity::default() }
}

fn versions(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("commit-versions", 2, &[])?;
    let topic = Topic { name: "commit-versions", id };
    let mut connection = context.connect()?;
    for version in 2..=10 {
        let group = format!("commit-v{version}");
        until_coordinated(context, &group)?;
        let rows = vec![committed(0, i64::from(version)), committed(1, 100)];
        let request = commit(version, &nobody_of(&group), topic, rows);
        ask_commit(context, &format!("v{version}:commit"), &mut connection, version, &request)?;
        for asked in 1..=10 {
            let request = offsets_of(asked, &group, Some((topic, &[0, 1])));
            ask_offsets(context, &format!("v{version}:fetch-v{asked}"), &mut connection, asked, &request)?;
        }
    }
    Ok(())
}

fn commit_errors(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("commit-errors", 2, &[])?;
    let topic = Topic { name: "commit-errors", id };
    let unknown = Topic { name: "commit-errors-none", id: Uuid::from_u128(77) };
    let mut connection = context.connect()?;
    for version in [2, 5, 7, 8, 9, 10] {
        let group = format!("commit-errors-v{version}");
        for group in [&group, ""] {
            until_coordinated(context, group)?;
        }
        let who = nobody_of(&group);
        let row = || vec![committed(0, 5)];
        let with_metadata = |length: usize| {
            let metadata = "m".repeat(length);
            vec![committed(0, 5).with_committed_metadata(Some(text(&metadata))), committed(1, 6)]
        };
        let cases: Vec<(&str, OffsetCommitRequest)> = vec![
            ("generation-of-no-group", commit(version, &who.in_generation(5).called("m"), topic, row())),
            ("generation-0-of-no-group", commit(version, &who.in_generation(0), topic, row())),
            ("unknown-topic", commit(version, &who, unknown, row())),
            ("unknown-partition", commit(version, &who, topic, vec![committed(0, 1), committed(7, 1)])),
            ("negative-partition", commit(version, &who, topic, vec![committed(-1, 1)])),
            ("metadata-too-large", commit(version, &who, topic, with_metadata(4097))),
            ("metadata-just-fits", commit(version, &who, topic, with_metadata(4096))),
            ("no-metadata", commit(version, &who, topic, vec![committed(0, 1).with_committed_metadata(None)])),
            ("negative-offset", commit(version, &who, topic, vec![committed(0, -5)])),
            ("of-nobody-with-a-member-id", commit(version, &who.called("some-member"), topic, row())),
            ("of-nobody-with-an-instance", commit(version, &who.as_instance(Some("one")), topic, row())),
            ("generation-of-an-empty-group", commit(version, &who.in_generation(5).called("m"), topic, row())),
            ("no-group", commit(version, &who.of_group(""), topic, row())),
            ("no-topics", commit(version, &who, topic, row()).with_topics(Vec::new())),
            ("no-partitions", commit(version, &who, topic, Vec::new())),
            ("a-partition-twice", commit(version, &who, topic, vec![committed(1, 8), committed(1, 9)])),
        ];
        for (step, request) in cases {
            ask_commit(context, &format!("v{version}:{step}"), &mut connection, version, &request)?;
        }
        if version == 10 {
            let no_id = commit(version, &who, Topic { id: Uuid::nil(), ..topic }, row());
            ask_commit(context, "v10:no-topic-id", &mut connection, version, &no_id)?;
        }
        context.ask(format!("v{version}:what-is-kept"), &mut connection, 5, &offsets_of(5, &group, None))?;
    }
    // Other scenarios expect that no group has an empty name.
    context.demand(2, &DeleteGroupsRequest::default().with_groups_names(vec![text("").into()]))?;
    Ok(())
}

fn rows(context: &mut Context<'_>) -> Outcome {
    for name in ["commit-rows-a", "commit-rows-b"] {
        context.create_topic(name, 3, &[])?;
    }
    until_coordinated(context, "commit-rows")?;
    let row = |name: &str, rows| OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(rows);
    let topics = vec![
        row("commit-rows-b", vec![committed(2, 1), committed(0, 2)]),
        row("commit-rows-none", vec![committed(0, 3)]),
        row("commit-rows-a", vec![committed(1, 4), committed(9, 5), committed(0, 6).with_committed_leader_epoch(3)]),
    ];
    let mut connection = context.connect()?;
    let none = Topic { name: "", id: Uuid::nil() };
    let request = commit(8, &nobody_of("commit-rows"), none, Vec::new()).with_topics(topics);
    context.ask("good-and-bad", &mut connection, 8, &request)?;
    context.ask("fetched", &mut connection, 9, &offsets_of(9, "commit-rows", None))?;
    // An offset may go back: a consumer that seeks commits where it is.
    let topic = Topic { name: "commit-rows-b", id: Uuid::nil() };
    context.ask("back", &mut connection, 8, &commit(8, &nobody_of("commit-rows"), topic, vec![committed(2, 0)]))?;
    context.ask("fetched-again", &mut connection, 9, &offsets_of(9, "commit-rows", None))?;
    Ok(())
}

fn fetch_rows(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("offset-fetch", 3, &[])?;
    let topic = Topic { name: "offset-fetch", id };
    let unknown = Topic { name: "offset-fetch-none", id: Uuid::from_u128(78) };
    for group in ["offset-fetch", "offset-fetch-none", ""] {
        until_coordinated(context, group)?;
    }
    let mut connection = context.connect()?;
    let request = commit(8, &nobody_of("offset-fetch"), topic, vec![committed(0, 1), committed(2, 3)]);
    context.ask("commit", &mut connection, 8, &request)?;
    for version in 1..=10 {
        let of = |group: &str, asked: Option<(Topic<'_>, &[i32])>| offsets_of(version, group, asked);
        let mut cases = vec![
            ("some", of("offset-fetch", Some((topic, &[0, 1])))),
            ("unknown-partition", of("offset-fetch", Some((topic, &[9])))),
            ("unknown-topic", of("offset-fetch", Some((unknown, &[0])))),
            ("no-partitions", of("offset-fetch", Some((topic, &[])))),
            ("a-partition-twice", of("offset-fetch", Some((topic, &[2, 2])))),
            ("unknown-group", of("offset-fetch-none", Some((topic, &[0])))),
            ("no-group", of("", Some((topic, &[0])))),
        ];
        if version >= 2 {
            cases.push(("all", of("offset-fetch", None)));
            cases.push(("all-of-an-unknown-group", of("offset-fetch-none", None)));
        }
        if version >= 7 {
            cases.push(("stable", of("offset-fetch", Some((topic, &[0, 1]))).with_require_stable(true)));
        }
        if version < 8 {
            cases.push(("no-topics", of("offset-fetch", None).with_topics(Some(Vec::new()))));
        }
        for (step, request) in cases {
            ask_offsets(context, &format!("v{version}:{step}"), &mut connection, version, &request)?;
        }
    }
    Ok(())
}

fn several_groups(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("fetch-several", 2, &[])?;
    let topic = Topic { name: "fetch-several", id };
    let mut connection = context.connect()?;
    let names = ["fetch-several-1", "fetch-several-2", "fetch-several-3", "fetch-several-4"];
    for group in names {
        until_coordinated(context, group)?;
    }
    for (offset, group) in names[..3].iter().enumerate() {
        let request = commit(8, &nobody_of(group), topic, vec![committed(1, offset as i64)]);
        context.ask(format!("commit:{group}"), &mut connection, 8, &request)?;
    }
    for version in 8..=10 {
        let ask = |groups: Vec<OffsetFetchRequestGroup>| OffsetFetchRequest::default().with_groups(groups);
        let of = |group: &str, asked: Option<(Topic<'_>, &[i32])>| offsets_of_group(version, group, asked);
        let four = names.iter().map(|group| of(group, Some((topic, &[0, 1])))).collect();
        ask_offsets(context, &format!("v{version}:four"), &mut connection, version, &ask(four))?;
        let all = names.iter().map(|group| of(group, None)).collect();
        ask_offsets(context, &format!("v{version}:all-of-four"), &mut connection, version, &ask(all))?;
        let twice = vec![of(names[1], Some((topic, &[0]))), of(names[1], Some((topic, &[1])))];
        ask_offsets(context, &format!("v{version}:one-twice"), &mut connection, version, &ask(twice))?;
        ask_offsets(context, &format!("v{version}:none"), &mut connection, version, &ask(Vec::new()))?;
        if version >= 9 {
            let stranger =
                of(names[0], Some((topic, &[1]))).with_member_id(Some(text("stranger"))).with_member_epoch(3);
            ask_offsets(context, &format!("v{version}:of-a-stranger"), &mut connection, version, &ask(vec![stranger]))?;
        }
    }
    Ok(())
}

/// OffsetDelete for one topic.
pub(crate) fn delete(group: &str, topic: &str, partitions: &[i32]) -> OffsetDeleteRequest {
    let rows = partitions.iter().map(|&index| OffsetDeleteRequestPartition::default().with_partition_index(index));
    let row = OffsetDeleteRequestTopic::default().with_name(topic_name(topic)).with_partitions(rows.collect());
    OffsetDeleteRequest::default().with_group_id(text(group).into()).with_topics(vec![row])
}

fn delete_rows(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("delete-offsets", 3, &[])?;
    let topic = Topic { name: "delete-offsets", id };
    for group in ["delete-offsets", "delete-offsets-none", ""] {
        until_coordinated(context, group)?;
    }
    let mut connection = context.connect()?;
    let request = commit(8, &nobody_of("delete-offsets"), topic, (0..3).map(|index| committed(index, 5)).collect());
    context.ask("commit", &mut connection, 8, &request)?;
    for (step, request) in [
        ("one", delete("delete-offsets", topic.name, &[1])),
        ("one-again", delete("delete-offsets", topic.name, &[1])),
        ("unknown-partition", delete("delete-offsets", topic.name, &[9])),
        ("unknown-topic", delete("delete-offsets", "delete-offsets-none", &[0])),
        ("unknown-group", delete("delete-offsets-none", topic.name, &[0])),
        ("no-group", delete("", topic.name, &[0])),
        ("no-partitions", delete("delete-offsets", topic.name, &[])),
        ("no-topics", delete("delete-offsets", topic.name, &[]).with_topics(Vec::new())),
    ] {
        context.ask(step, &mut connection, 0, &request)?;
    }
    context.ask("what-is-left", &mut connection, 9, &offsets_of(9, "delete-offsets", None))?;
    let request = delete("delete-offsets", topic.name, &[0, 2]);
    context.ask("the-last", &mut connection, 0, &request)?;
    context.ask("nothing-is-left", &mut connection, 9, &offsets_of(9, "delete-offsets", None))?;
    Ok(())
}

/// The offsets of a topic go with it; a new topic of that name has none.
fn deleted_topics(context: &mut Context<'_>) -> Outcome {
    use kafka_protocol::messages::{DeleteTopicsRequest, delete_topics_request::DeleteTopicState};

    until_coordinated(context, "commit-deleted")?;
    for (name, offset) in [("commit-kept", 3), ("commit-deleted", 4)] {
        let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
        context.demand(8, &commit(8, &nobody_of("commit-deleted"), topic, vec![committed(0, offset)]))?;
    }
    let mut connection = context.connect()?;
    context.ask("both", &mut connection, 9, &offsets_of(9, "commit-deleted", None))?;
    let row = DeleteTopicState::default().with_name(Some(topic_name("commit-deleted")));
    context.demand(6, &DeleteTopicsRequest::default().with_topics(vec![row]).with_timeout_ms(30_000))?;
    context.until("the offsets are gone", |context| {
        let response = context.demand(9, &offsets_of(9, "commit-deleted", None))?;
        Ok((response.groups[0].topics.len() == 1).then_some(()))
    })?;
    context.ask("one", &mut connection, 9, &offsets_of(9, "commit-deleted", None))?;
    context.create_topic("commit-deleted", 1, &[])?;
    context.ask("one-still", &mut connection, 9, &offsets_of(9, "commit-deleted", None))?;
    Ok(())
}

fn named_three_times(context: &mut Context<'_>) -> Outcome {
    let name = "named-three-times";
    let topic = Topic { name, id: context.create_topic(name, 1, &[])? };
    until_coordinated(context, name)?;
    let mut connection = context.connect()?;
    context.ask("fetch", &mut connection, 7, &offsets_of(7, name, Some((topic, &[0, 0, 0])))).map(drop)
}
