//! Share sessions: how ShareFetch (key 78) and ShareAcknowledge (79) open, continue and end them.

use milena_protocol::messages::share_fetch::{ForgottenTopic, ShareAcknowledgeRequest, ShareFetchRequest};
use uuid::Uuid;

use super::{FROM_THE_START, ShareQueue};
use crate::{
    Outcome,
    context::Context,
    raw::share::{ACCEPT, RELEASE, acknowledged},
    scenarios::{
        Scenario,
        groups::settings::{PROMPT_GROUPS, SMALL_GROUPS},
        produce::run_time,
        with,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("share_fetch/versions", PROMPT_GROUPS, versions),
    with("share_fetch/invalid-ids", PROMPT_GROUPS, invalid_ids),
    with("share_fetch/session-epochs", PROMPT_GROUPS, session_epochs),
    with("share_fetch/partitions-of-a-session", PROMPT_GROUPS, partitions_of_a_session),
    with("share_fetch/unknown-partitions", PROMPT_GROUPS, unknown_partitions),
    with("share_fetch/ends-of-a-session", PROMPT_GROUPS, ends_of_a_session),
    with("share_fetch/too-many-sessions", SMALL_GROUPS, too_many_sessions),
];

fn versions(context: &mut Context<'_>) -> Outcome {
    for version in 1..=2 {
        let step = |name| format!("v{version}:{name}");
        let queue = ShareQueue::joined(context, &format!("share-fetch-v{version}"), 1, FROM_THE_START)?;
        let mut session = queue.session(context, "member", version)?;
        queue.append(context, &[2, 1])?;
        let request = session.fetching(&[]);
        context.ask(step("with-all-records"), &mut session.connection, version, &request)?;
        session.epoch += 1;

        queue.append(context, &[2])?;
        session.ask(context, &step("accept-and-fetch"), &session.fetching(&[(0, 2, &[ACCEPT])]))?;
        session.ask(context, &step("release"), &session.fetching_none(&[(3, 4, &[RELEASE])]))?;
        session.fetch(context, &step("released"))?;
        session.acknowledge(context, &step("accept"), &[(3, 4, &[ACCEPT])])?;
        session.ask(context, &step("nothing-new"), &ShareFetchRequest { max_wait_ms: 50, ..session.fetching(&[]) })?;
        session.ask(
            context,
            &step("close"),
            &ShareFetchRequest { share_session_epoch: -1, ..session.fetching(&[]) },
        )?;
    }
    Ok(())
}

fn invalid_ids(context: &mut Context<'_>) -> Outcome {
    let group = "share-invalid-ids";
    let queue = ShareQueue::joined(context, group, 1, &[])?;
    let long = "m".repeat(37);
    for version in 1..=2 {
        for (step, group, member) in [
            ("no-group", None, Some("member")),
            ("empty-group", Some(""), Some("member")),
            ("no-member", Some(group), None),
            ("empty-member", Some(group), Some("")),
            ("long-member", Some(group), Some(&*long)),
        ] {
            let mut session = queue.session(context, "member", version)?;
            let (group_id, member_id) = (group.map(Into::into), member.map(Into::into));
            let request = ShareAcknowledgeRequest {
                group_id: group_id.clone(),
                member_id: member_id.clone(),
                share_session_epoch: 7,
                ..session.acknowledging(&[])
            };
            session.tell(context, &format!("v{version}:acknowledge:{step}"), &request)?;
            let request = ShareFetchRequest { group_id, member_id, share_session_epoch: 7, ..session.fetching(&[]) };
            session.ask(context, &format!("v{version}:fetch:{step}"), &request)?;
        }
    }
    Ok(())
}

fn session_epochs(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-epochs", 1, FROM_THE_START)?;
    for (version, member) in [(1, "one"), (2, "two")] {
        let step = |name: &str| format!("v{version}:{name}");
        let mut session = queue.session(context, member, version)?;
        for epoch in [1, -1, -2] {
            session.epoch = epoch;
            session.ask(context, &step(&format!("no-session:fetch:{epoch}")), &session.fetching_none(&[]))?;
            session.acknowledge(context, &step(&format!("no-session:acknowledge:{epoch}")), &[])?;
        }
        session.epoch = 0;
        session.acknowledge(context, &step("open-by-acknowledging"), &[])?;
        session.ask(context, &step("open-with-acknowledgements"), &session.fetching_none(&[(0, 0, &[ACCEPT])]))?;

        queue.append(context, &[2])?;
        let first = i64::from(version - 1) * 2;
        session.fetch(context, &step("open"))?;
        for epoch in [2, -2] {
            session.epoch = epoch;
            session.ask(context, &step(&format!("wrong:fetch:{epoch}")), &session.fetching_none(&[]))?;
            session.acknowledge(context, &step(&format!("wrong:acknowledge:{epoch}")), &[])?;
        }
        session.epoch = 1;
        session.acknowledge(context, &step("right-after-wrong"), &[(first, first, &[ACCEPT])])?;
        session.epoch = 1;
        session.acknowledge(context, &step("repeated"), &[(first, first, &[ACCEPT])])?;

        // The new session of a member keeps the records of the old one.
        session.epoch = 0;
        session.ask(context, &step("open-again"), &session.fetching_none(&[]))?;
        session.acknowledge(context, &step("of-the-old-session"), &[(first + 1, first + 1, &[ACCEPT])])?;
    }
    Ok(())
}

fn partitions_of_a_session(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-partitions", 2, FROM_THE_START)?;
    let mut session = queue.session(context, "member", 2)?;
    let naming = |request, partitions: &[i32]| ShareFetchRequest {
        topics: partitions.iter().map(|&partition| acknowledged(queue.id, partition, &[])).collect(),
        ..request
    };
    session.ask(context, "open-without-partitions", &naming(session.fetching(&[]), &[]))?;
    queue.append(context, &[1])?;
    session.ask(context, "add-the-first", &naming(session.fetching(&[]), &[0]))?;
    queue.append_to(context, 1, run_time(), 1)?;
    session.ask(context, "add-the-second", &naming(session.fetching(&[]), &[1]))?;

    queue.append(context, &[2])?;
    queue.append_to(context, 1, run_time(), 3)?;
    session.ask(context, "both-are-remembered", &naming(session.fetching(&[]), &[]))?;

    queue.append(context, &[1])?;
    queue.append_to(context, 1, run_time(), 1)?;
    let forgotten_topics_data = vec![ForgottenTopic { topic_id: queue.id, partitions: vec![0, 7] }];
    let request = ShareFetchRequest { forgotten_topics_data, ..naming(session.fetching(&[]), &[]) };
    session.ask(context, "forget-the-first", &request)?;

    let mut request = session.acknowledging(&[(0, 2, &[ACCEPT])]);
    request.topics[0].partitions.extend(acknowledged(queue.id, 1, &[(4, 3, &[ACCEPT])]).partitions);
    session.tell(context, "acknowledge-a-forgotten-and-an-invalid-one", &request)?;
    queue.record_offsets(context, "offsets")
}

fn unknown_partitions(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-unknown-partitions", 1, FROM_THE_START)?;
    let unsubscribed = ShareQueue::new(context, "share-without-state", 1, &[])?.id;
    for version in 1..=2 {
        for (name, topic_id, partition) in [
            ("topic", Uuid::from_u128(77), 0),
            ("partition", queue.id, 5),
            ("negative-partition", queue.id, -1),
            ("state", unsubscribed, 0),
        ] {
            let step = |what| format!("v{version}:unknown-{name}:{what}");
            let mut session = queue.session(context, name, version)?;
            (session.topic_id, session.partition) = (topic_id, partition);
            session.fetch(context, &step("fetch"))?;

            let request = ShareFetchRequest { share_session_epoch: 0, topics: Vec::new(), ..session.fetching(&[]) };
            session.send(&request)?;
            session.receive()?;
            session.epoch = 1;
            session.acknowledge(context, &step("acknowledge"), &[(0, 0, &[ACCEPT])])?;
            session.epoch = -1;
            session.ask(context, &step("acknowledge-in-a-fetch"), &session.fetching_none(&[(0, 0, &[ACCEPT])]))?;
        }
    }
    Ok(())
}

/// Each end releases the member's records.
fn ends_of_a_session(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-ends", 1, FROM_THE_START)?;
    let mut heir = queue.session(context, "heir", 2)?;
    for (first, member) in [(0, "fetch"), (2, "acknowledge"), (4, "disconnect")] {
        let step = |name| format!("{member}:{name}");
        let mut session = queue.session(context, member, 2)?;
        queue.append(context, &[1, 1])?;
        session.fetch(context, &step("acquire"))?;
        heir.fetch_briefly(context, &step("held"))?;

        let accepted = [(first, first, &[ACCEPT][..])];
        if member == "disconnect" {
            session.acknowledge(context, &step("accept"), &accepted)?;
            session = queue.session(context, member, 2)?;
        } else {
            session.epoch = -1;
            if member == "fetch" {
                session.ask(context, &step("close"), &session.fetching(&accepted))?;
            } else {
                session.acknowledge(context, &step("close"), &accepted)?;
            }
        }
        heir.fetch(context, &step("inherited"))?;
        session.epoch = 2;
        session.acknowledge(context, &step("after-the-end"), &[])?;
    }
    Ok(())
}

fn too_many_sessions(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-sessions", 1, &[])?;
    let mut sessions = Vec::new();
    for member in ["first", "second", "third"] {
        let mut session = queue.session(context, member, 2)?;
        session.ask(context, member, &ShareFetchRequest { max_wait_ms: 50, ..session.fetching_none(&[]) })?;
        sessions.push(session);
    }

    for (index, epoch, step) in [(1, 0, "second-again"), (0, -1, "first-closes"), (2, 0, "third-again")] {
        let session = &mut sessions[index];
        session.epoch = epoch;
        session.ask(context, step, &session.fetching_none(&[]))?;
    }
    Ok(())
}
