//! Offsets that are committed with a transaction: AddOffsetsToTxn (key 25), TxnOffsetCommit (28), and who waits for them.

use kafka_protocol::messages::{TxnOffsetCommitRequest, txn_offset_commit_request::TxnOffsetCommitRequestPartition};
use uuid::Uuid;

use super::{begin, finish};
use crate::{
    Outcome,
    context::Context,
    raw::{
        Connection,
        groups::{commit, committed, offsets_of},
        requests::Topic,
        text,
        transactions::{Producer, add_offsets, by_topic_id, commit_in, end},
    },
    scenarios::{
        Scenario,
        groups::{
            classic::Member,
            consumer::Consumer,
            offsets::{delete, nobody_of},
            until_coordinated,
        },
        shared,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("transactions/offsets-wait-for-the-end", pending),
    shared("transactions/offsets-errors", errors),
    shared("transactions/offsets-of-members", members),
    shared("txn_offset_commit/groups", groups),
    shared("txn_offset_commit/topics", topics),
];

/// Records the answer to a commit. Version 6 names the `known` topics by their ids.
fn ask_commit(
    context: &mut Context<'_>,
    step: String,
    connection: &mut Connection,
    version: i16,
    request: &TxnOffsetCommitRequest,
    known: &[Topic<'_>],
) -> Outcome {
    if version < 6 {
        context.ask(step, connection, version, request).map(drop)
    } else {
        context.ask(step, connection, version, &by_topic_id(request, known)).map(drop)
    }
}

fn pending(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("txn-offsets", 3, &[])?;
    let topic = Topic { name: "txn-offsets", id };
    let group = "txn-offsets";
    until_coordinated(context, group)?;
    let mut producer = begin(context, "txn-offsets", "producer")?;
    let mut connection = context.connect()?;
    context.demand(8, &commit(8, &nobody_of(group), topic, vec![committed(0, 1), committed(1, 1)]))?;
    for (name, committed) in [("abort", false), ("commit", true)] {
        let step = |what: &str| format!("{name}:{what}");
        context.ask(step("add"), &mut connection, 3, &add_offsets(&producer, group))?;
        let request = commit_in(&producer, group, topic.name, 0, 10);
        context.ask(step("offsets"), &mut connection, 3, &request)?;
        for version in [1, 6, 7, 8, 9] {
            let asked = offsets_of(version, group, Some((topic, &[0, 1, 2])));
            context.ask(step(&format!("fetch-v{version}")), &mut connection, version, &asked)?;
            if version >= 7 {
                let stable = asked.with_require_stable(true);
                context.ask(step(&format!("stable-v{version}")), &mut connection, version, &stable)?;
                let all = offsets_of(version, group, None).with_require_stable(true);
                context.ask(step(&format!("all-stable-v{version}")), &mut connection, version, &all)?;
            }
        }
        finish(context, &step("end"), &mut connection, 3, &mut producer, committed)?;
        let stable = offsets_of(9, group, None).with_require_stable(true);
        context.ask(step("after"), &mut connection, 9, &stable)?;
    }
    // Whichever was last counts, and the commit of a transaction comes with its end.
    context.ask("race:add", &mut connection, 3, &add_offsets(&producer, group))?;
    context.ask("race:offsets", &mut connection, 3, &commit_in(&producer, group, topic.name, 1, 50))?;
    let plain = commit(8, &nobody_of(group), topic, vec![committed(1, 60)]);
    context.ask("race:plain-commit", &mut connection, 8, &plain)?;
    let stable = offsets_of(9, group, None).with_require_stable(true);
    context.ask("race:meanwhile", &mut connection, 9, &stable)?;
    finish(context, "race:end", &mut connection, 3, &mut producer, true)?;
    context.ask("race:after", &mut connection, 9, &stable)?;
    // Deleting what is pending.
    context.ask("delete:add", &mut connection, 3, &add_offsets(&producer, group))?;
    context.ask("delete:offsets", &mut connection, 3, &commit_in(&producer, group, topic.name, 2, 70))?;
    context.ask("delete:pending", &mut connection, 0, &delete(group, topic.name, &[2]))?;
    finish(context, "delete:end", &mut connection, 3, &mut producer, true)?;
    context.ask("delete:after", &mut connection, 9, &stable)?;
    Ok(())
}

fn errors(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("txn-offset-errors", 1, &[])?;
    let topic = Topic { name: "txn-offset-errors", id };
    let group = "txn-offset-errors";
    for group in [group, ""] {
        until_coordinated(context, group)?;
    }
    begin(context, group, "producer")?;
    let producer = begin(context, group, "producer")?;
    let mut connection = context.connect()?;
    let whos = [
        ("older-epoch", producer.in_epoch(producer.epoch - 1)),
        ("newer-epoch", producer.in_epoch(producer.epoch + 1)),
        ("another-producer", producer.with_id(producer.id + 7_777)),
        ("unknown-id", producer.of("txn-offset-errors-none")),
        ("no-id", producer.of("")),
    ];
    for version in 0..=4 {
        for (step, who) in &whos {
            context.ask(format!("add-v{version}:{step}"), &mut connection, version, &add_offsets(who, group))?;
        }
        context.ask(format!("add-v{version}:no-group"), &mut connection, version, &add_offsets(&producer, ""))?;
    }
    context.ask("end", &mut connection, 3, &end(&producer, false))?;
    super::until_ended(context, group)?;
    for version in 0..=6 {
        let step = |what: &str| format!("v{version}:{what}");
        let good = |who: &Producer| commit_in(who, group, topic.name, 0, 5);
        // From version 5 on the group is added by the first commit.
        ask_commit(context, step("not-added"), &mut connection, version, &good(&producer), &[topic])?;
        context.ask(step("add"), &mut connection, 3, &add_offsets(&producer, group))?;
        for (name, who) in &whos {
            ask_commit(context, step(name), &mut connection, version, &good(who), &[topic])?;
        }
        let with = |change: &dyn Fn(&mut TxnOffsetCommitRequestPartition)| {
            let mut request = good(&producer);
            change(&mut request.topics[0].partitions[0]);
            request
        };
        let mut cases: Vec<(&str, TxnOffsetCommitRequest)> = vec![
            ("good", good(&producer)),
            ("no-group", commit_in(&producer, "", topic.name, 0, 5)),
            ("unknown-topic", commit_in(&producer, group, "txn-offset-errors-none", 0, 5)),
            ("unknown-partition", with(&|row| row.partition_index = 9)),
            ("no-metadata", with(&|row| row.committed_metadata = None)),
            ("metadata-too-large", with(&|row| row.committed_metadata = Some(text(&"m".repeat(4097))))),
            ("no-topics", good(&producer).with_topics(Vec::new())),
        ];
        if version >= 3 {
            cases.push((
                "of-a-generation",
                good(&producer).with_generation_id_or_member_epoch(3).with_member_id(text("stranger")),
            ));
            cases.push(("of-a-member", good(&producer).with_member_id(text("stranger"))));
        }
        for (name, request) in cases {
            ask_commit(context, step(name), &mut connection, version, &request, &[topic])?;
        }
        context.ask(step("end"), &mut connection, 3, &end(&producer, false))?;
        super::until_ended(context, group)?;
    }
    Ok(())
}

/// A member that commits with its transaction is fenced as one that commits alone.
fn members(context: &mut Context<'_>) -> Outcome {
    let group = "txn-offsets-of-members";
    let topic = Topic { name: group, id: context.create_topic(group, 1, &[])? };
    until_coordinated(context, group)?;
    let mut producer = begin(context, group, "producer")?;
    let mut member = Member::new(context, group, "member")?.called("one");
    member.join(context, "join", 9)?;
    let mut connection = context.connect()?;
    for state in ["completing", "stable"] {
        if state == "stable" {
            let who = member.who.clone();
            member.lead(context, "sync", 5, &[&who])?;
        }
        context.ask(format!("{state}:add"), &mut connection, 3, &add_offsets(&producer, group))?;
        let who = member.who.clone();
        for (step, who) in [
            ("member", who.clone()),
            ("older-generation", who.in_generation(0)),
            ("newer-generation", who.in_generation(2)),
            ("stranger", who.called("stranger").as_instance(None)),
            ("zombie", who.called("stranger")),
            ("unknown-instance", who.as_instance(Some("two"))),
            ("nobody", nobody_of(group)),
        ] {
            for version in [3, 5, 6] {
                let request = commit_in(&producer, group, group, 0, 5)
                    .with_generation_id_or_member_epoch(who.generation)
                    .with_member_id(text(&who.member_id))
                    .with_group_instance_id(who.instance.as_deref().map(text));
                let step = format!("{state}:v{version}:{step}");
                ask_commit(context, step, &mut connection, version, &request, &[topic])?;
            }
        }
        finish(context, &format!("{state}:end"), &mut connection, 3, &mut producer, true)?;
    }
    member.leave(context, "leave")?;
    context.ask("what-is-kept", &mut connection, 9, &offsets_of(9, group, None))?;
    Ok(())
}

/// An unknown group and a stale member epoch have their own errors from version 6 on.
fn groups(context: &mut Context<'_>) -> Outcome {
    let (group, unknown) = ("txn-commit-groups", "txn-commit-groups-unknown");
    let topic = Topic { name: group, id: context.create_topic(group, 1, &[])? };
    until_coordinated(context, group)?;
    until_coordinated(context, unknown)?;
    let joined = context.demand(1, &Consumer::new(context, group, "member")?.joining(&[group]))?;
    let mut producer = begin(context, group, "producer")?;
    let mut connection = context.connect()?;
    for version in [5, 6] {
        for (step, group, distance) in
            [("member", group, 0), ("older-epoch", group, -1), ("newer-epoch", group, 1), ("no-group", unknown, 0)]
        {
            let request = commit_in(&producer, group, topic.name, 0, 5)
                .with_member_id(text("member"))
                .with_generation_id_or_member_epoch(joined.member_epoch + distance);
            ask_commit(context, format!("v{version}:{step}"), &mut connection, version, &request, &[topic])?;
        }
    }
    finish(context, "end", &mut connection, 5, &mut producer, true)?;
    context.ask("what-is-kept", &mut connection, 9, &offsets_of(9, group, None))?;
    context.demand(1, &Consumer::new(context, group, "member")?.beating().with_member_epoch(-1)).map(drop)
}

/// Good and refused partitions in one request, in the order of the answer.
fn topics(context: &mut Context<'_>) -> Outcome {
    let name = "txn-commit-topics";
    let known = [Topic { name, id: context.create_topic(name, 2, &[])? }, Topic { name: "nil", id: Uuid::nil() }];
    until_coordinated(context, name)?;
    let mut producer = begin(context, name, "producer")?;
    let mut connection = context.connect()?;
    for version in [5_i16, 6] {
        for (step, places) in [
            ("twice", &[(name, 0), (name, 1)][..]),
            ("mixed", &[(name, 0), ("none", 0), (name, 9), ("nil", 0), ("none", 1), (name, 1)]),
        ] {
            let one = |&(topic, index): &(&str, i32)| commit_in(&producer, name, topic, index, version.into()).topics;
            let request = commit_in(&producer, name, name, 0, 0).with_topics(places.iter().flat_map(one).collect());
            ask_commit(context, format!("v{version}:{step}"), &mut connection, version, &request, &known)?;
        }
    }
    finish(context, "end", &mut connection, 5, &mut producer, true)?;
    context.ask("what-is-kept", &mut connection, 9, &offsets_of(9, name, Some((known[0], &[0, 1])))).map(drop)
}
