//! The lives of groups as Apache Kafka 4.4.0 decides them, answer for answer.
//!
//! `golden/GroupHistories.java` drives Kafka's own `GroupMetadataManager` by a random history and prints each request with its answer, and what
//! the group is like afterwards. Everything takes a millisecond.

use std::collections::BTreeSet;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_protocol_subscription::TopicPartition as OwnedPartition;
use kafka_protocol::messages::{ConsumerProtocolSubscription, TopicName};
use kafka_protocol::protocol::Encodable;
use milena_protocol::TopicIdPartition;

use super::*;
use crate::group::consumer_protocol::assignment;
use crate::group::membership::Committer;
use crate::group::test_support::Member;
use crate::group::test_support::topic_id;
use crate::group::text::to_str_bytes;

/// In these steps of these histories, a new pattern matches no topic. Kafka 4.4.0 keeps its epoch there, which is the bug
/// KAFKA-21409, so the comparison ends.
const ENDS: [(&str, usize); 3] = [("6", 13), ("8", 58), ("11", 34)];

/// `-` is nothing, `.` is an empty list.
fn list(text: &str) -> Option<Vec<&str>> {
    match text {
        "-" => None,
        "." => Some(Vec::new()),
        items => Some(items.split(',').collect()),
    }
}

fn beat(groups: &mut Groups, request: &[&str]) -> String {
    let &[id, epoch, instance_id, names, regex, owned] = request else { panic!("{request:?}") };
    let is_full_request = names != "-";
    let parse = |partition: &str| {
        let (topic, index) = partition.split_once('-').expect("topic-partition");
        TopicIdPartition::new(topic_id(topic), index.parse().expect("a partition"))
    };
    let consumer = Consumer {
        epoch: epoch.parse().expect("an epoch"),
        regex: list(regex).map(|regex| regex.join(",")),
        instance_id: list(instance_id).map(|id| id.concat()),
        owned: list(owned).unwrap_or_default().into_iter().map(parse).collect(),
        ..Consumer::new(id, &list(names).unwrap_or_default())
    };
    let response = groups.beat(if is_full_request {
        consumer.full_request().with_rebalance_timeout_ms(30_000)
    } else {
        let owned = consumer.full_request().topic_partitions.filter(|_| owned != "-");
        consumer.request().with_topic_partitions(owned)
    });
    if response.error_code != 0 {
        return format!("{} {}", response.error_code, response.error_message.as_deref().unwrap_or_default());
    }
    let assignment = response.assignment.as_ref().map(|assignment| {
        let topics = assignment.topic_partitions.iter();
        let name = |id: uuid::Uuid| char::from(id.as_bytes()[15]);
        let partitions = topics.flat_map(|topic| topic.partitions.iter().map(move |index| (topic.topic_id, *index)));
        partitions.map(|(id, index)| format!("{}-{index}", name(id))).collect::<BTreeSet<_>>()
    });
    let assignment = match assignment {
        None => "-".to_owned(),
        Some(partitions) if partitions.is_empty() => ".".to_owned(),
        Some(partitions) => partitions.into_iter().collect::<Vec<_>>().join(","),
    };
    format!("0 {} {assignment}", response.member_epoch)
}

/// A member that speaks the classic protocol.
fn classic(id: &str, generation: &str) -> Member {
    Member {
        id: id.into(),
        generation: generation.parse().expect("a generation"),
        session_timeout_ms: 12_000,
        rebalance_timeout_ms: 20_000,
        ..Member::new("group", &[])
    }
}

fn join(groups: &mut Groups, id: &str, names: &str, owned: &str) -> String {
    let owned = list(owned).unwrap_or_default().into_iter().map(|partition| {
        let (topic, index) = partition.split_once('-').expect("topic-partition");
        OwnedPartition::default()
            .with_topic(TopicName(to_str_bytes(topic)))
            .with_partitions(vec![index.parse().expect("a partition")])
    });
    let subscription = ConsumerProtocolSubscription::default()
        .with_topics(list(names).unwrap_or_default().into_iter().map(to_str_bytes).collect())
        .with_user_data(None)
        .with_owned_partitions(owned.collect());
    let mut metadata = BytesMut::from(&[0, 1][..]);
    subscription.encode(&mut metadata, 1).expect("version 1 has these fields");
    let member = Member { protocols: vec![("range".into(), metadata.freeze())], ..classic(id, "-1") };
    let ticket = groups.submit(member.join());
    let response = groups.take_join(ticket).expect("nobody waits in a consumer group");
    match response.error_code {
        0 => format!("0 {}", response.generation_id),
        error => error.to_string(),
    }
}

fn sync(groups: &mut Groups, id: &str, generation: &str) -> String {
    let ticket = groups.submit(classic(id, generation).sync(&[]));
    let response = groups.take_sync(ticket).expect("nobody waits in a consumer group");
    if response.error_code != 0 {
        return response.error_code.to_string();
    }
    let topics = assignment(&response.assignment).expect("an assignment").assigned_partitions.into_iter();
    let partitions: BTreeSet<_> = topics
        .flat_map(|topic| topic.partitions.into_iter().map(move |index| format!("{}-{index}", &*topic.topic.0)))
        .collect();
    if partitions.is_empty() {
        "0 .".into()
    } else {
        format!("0 {}", partitions.into_iter().collect::<Vec<_>>().join(","))
    }
}

/// The errors of a commit for a partition, and of reading offsets.
fn offsets(groups: &Groups, member_id: &str, epoch: i32, partition: &str) -> String {
    let (topic, index) = partition.split_once('-').expect("topic-partition");
    let group = &groups.shard.groups["group"];
    let committer = Committer { member_id, instance_id: None, generation: epoch, is_transactional: false, version: 9 };
    let commit = group
        .check_offset_commit(&committer)
        .and_then(|may_commit| may_commit.check(topic, topic_id(topic), index.parse().expect("a partition")));
    let code = |result: Result<(), ResponseError>| result.err().map_or(0, |error| error.code());
    format!("{} {}", code(commit), code(group.check_offset_fetch(Some(member_id), epoch)))
}

fn state(groups: &Groups) -> String {
    if groups.shard.groups.contains_key("group") {
        let group = groups.group();
        format!("{} {} {}", group.state_name(), group.epoch, group.assignment_epoch)
    } else {
        "none".to_owned()
    }
}

/// Takes one step of a history, and returns its response.
fn step(groups: &mut Groups, request: &str) -> Option<String> {
    match request.split(' ').collect::<Vec<_>>()[..] {
        ["topics", topics] => {
            let topics = list(topics).unwrap_or_default();
            let topics: Vec<_> = topics
                .iter()
                .map(|topic| topic.split_once('=').expect("topic=partitions"))
                .map(|(name, partitions)| (name, partitions.parse().expect("a number")))
                .collect();
            groups.set_topics(&topics);
            None
        }
        ["wait", time] => {
            groups.advance(time.parse().expect("milliseconds"));
            None
        }
        ["beat", ref request @ ..] => Some(beat(groups, request)),
        ["classic-join", id, names, owned] => Some(join(groups, id, names, owned)),
        ["classic-sync", id, generation] => Some(sync(groups, id, generation)),
        ["classic-beat", id, generation] => Some(groups.heartbeat(&classic(id, generation)).error_code.to_string()),
        ["classic-leave", id] => Some(groups.leave(&classic(id, "-1")).members[0].error_code.to_string()),
        ["offsets", id, epoch, partition] => Some(offsets(groups, id, epoch.parse().expect("an epoch"), partition)),
        _ => panic!("{request}"),
    }
}

/// Unlike Kafka, Milena repeats an assignment to a member that reports other partitions, or has missed its epoch.
fn without_repetition(kafkas_line: &str, response: String) -> String {
    let words: Vec<_> = kafkas_line.split(' ').collect();
    let ["beat", _, sent_epoch, .., reported, "=>", "0", epoch, "-", "|", _, _, _] = words[..] else { return response };
    match response.rsplit_once(' ') {
        Some((rest, assigned)) if assigned != reported || sent_epoch != epoch => format!("{rest} -"),
        _ => response,
    }
}

/// The first step of a history that differs from Kafka's, with both results.
fn first_difference(history: &str) -> Option<String> {
    let name = history.lines().next().unwrap();
    let end = ENDS.iter().find(|(ended, _)| *ended == name).map_or(usize::MAX, |(_, step)| *step);
    let settings = GroupSettings { group_consumer_assignors: vec!["range".into()], ..GroupSettings::default() };
    let mut groups = groups_with(settings, &[]);
    for (index, line) in history.lines().enumerate().take(end).skip(1) {
        let request = line.split(" => ").next().unwrap().split(" | ").next().unwrap();
        let response = step(&mut groups, request).map(|response| without_repetition(line, response));
        let response = response.map(|response| format!(" => {response}")).unwrap_or_default();
        groups.advance(0);
        let ours = format!("{request}{response} | {}", state(&groups));
        if ours != line {
            return Some(format!("history {name}, step {index}\n  Kafka: {line}\n  Milena: {ours}"));
        }
        if index > 1 {
            groups.advance(1);
        }
    }
    None
}

#[test]
fn every_answer_is_kafkas() {
    let differences: Vec<_> =
        include_str!("golden/histories.txt").split("new ").skip(1).filter_map(first_difference).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
