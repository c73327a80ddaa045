//! Which records a member acquires, and what acknowledgements and locks do to them.

use kafka_protocol::messages::{
    DeleteRecordsRequest,
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
};
use milena_protocol::messages::share_fetch::{ShareAcknowledgeRequest, ShareFetchRequest};
use serde_json::json;

use super::{FROM_THE_START, ShareQueue, acquired_ranges};
use crate::{
    Outcome,
    context::Context,
    raw::{
        share::{ACCEPT, GAP, REJECT, RELEASE, RENEW, Ranges, share_offsets},
        topic_name,
        transactions::{batch, produce_in},
    },
    scenarios::{
        Scenario,
        groups::settings::{PROMPT_GROUPS, configure_group},
        produce::{now_ms, run_time},
        transactions::{begin, finish},
        with,
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("share_acknowledge/types", PROMPT_GROUPS, types),
    with("share_acknowledge/invalid-ranges", PROMPT_GROUPS, invalid_ranges),
    with("share_acknowledge/records-that-are-not-held", PROMPT_GROUPS, not_held),
    with("share_acknowledge/renewal", PROMPT_GROUPS, renewal),
    with("share_fetch/limits", PROMPT_GROUPS, limits),
    with("share_fetch/waiting", PROMPT_GROUPS, waiting),
    with("share_fetch/delivery-limit", PROMPT_GROUPS, delivery_limit),
    with("share_fetch/lock-timeout", PROMPT_GROUPS, lock_timeout),
    with("share_fetch/full-window", PROMPT_GROUPS, full_window),
    with("share_fetch/isolation-levels", PROMPT_GROUPS, isolation_levels),
    with("share_fetch/offset-resets", PROMPT_GROUPS, offset_resets),
    with("share_fetch/deleted-records", PROMPT_GROUPS, deleted_records),
];

const RECORD_LIMIT: i8 = 1;

fn types(context: &mut Context<'_>) -> Outcome {
    for version in 1..=2 {
        let step = |name| format!("v{version}:{name}");
        let queue = ShareQueue::joined(context, &format!("share-types-v{version}"), 1, FROM_THE_START)?;
        let mut session = queue.session(context, "member", version)?;
        queue.append(context, &[4, 4, 4])?;
        session.fetch(context, &step("acquire"))?;

        let ranges: Ranges<'_> = &[(0, 1, &[ACCEPT]), (2, 2, &[RELEASE]), (3, 4, &[REJECT]), (5, 5, &[GAP])];
        session.acknowledge(context, &step("a-type-for-each-range"), ranges)?;
        session.acknowledge(context, &step("a-type-for-each-offset"), &[(7, 10, &[GAP, ACCEPT, RELEASE, REJECT])])?;
        session.acknowledge(context, &step("no-ranges"), &[])?;
        queue.record_offsets(context, &step("offsets"))?;

        session.fetch(context, &step("released"))?;
        let rest: Ranges<'_> = &[(2, 2, &[ACCEPT]), (6, 6, &[ACCEPT]), (9, 9, &[ACCEPT]), (11, 11, &[ACCEPT])];
        session.ask(context, &step("the-rest-in-a-fetch"), &session.fetching_none(rest))?;
        session.fetch_briefly(context, &step("nothing-is-left"))?;
        queue.record_offsets(context, &step("offsets-at-last"))?;
    }
    Ok(())
}

fn invalid_ranges(context: &mut Context<'_>) -> Outcome {
    let cases: [(&str, Ranges<'_>); 10] = [
        ("backwards", &[(2, 1, &[ACCEPT])]),
        ("descending", &[(2, 3, &[ACCEPT]), (0, 1, &[ACCEPT])]),
        ("overlapping", &[(0, 2, &[ACCEPT]), (1, 3, &[ACCEPT])]),
        ("below-minus-one", &[(-5, -3, &[ACCEPT])]),
        ("no-type", &[(0, 1, &[])]),
        ("too-few-types", &[(0, 2, &[ACCEPT, ACCEPT])]),
        ("too-many-types", &[(0, 0, &[ACCEPT, ACCEPT])]),
        ("negative-type", &[(0, 0, &[-1])]),
        ("unknown-type", &[(0, 0, &[ACCEPT]), (1, 2, &[ACCEPT, 5])]),
        ("renewal-without-the-flag", &[(0, 0, &[RENEW])]),
    ];
    for version in 1..=2 {
        let queue = ShareQueue::joined(context, &format!("share-invalid-v{version}"), 1, FROM_THE_START)?;
        let mut session = queue.session(context, "member", version)?;
        queue.append(context, &[4])?;
        session.fetch(context, &format!("v{version}:acquire"))?;
        for (step, ranges) in cases {
            session.acknowledge(context, &format!("v{version}:{step}"), ranges)?;
        }
        session.ask(context, &format!("v{version}:in-a-fetch"), &session.fetching_none(cases[0].1))?;
        session.acknowledge(context, &format!("v{version}:all-are-still-held"), &[(0, 3, &[ACCEPT])])?;
    }
    Ok(())
}

fn not_held(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-not-held", 1, FROM_THE_START)?;
    let (mut one, mut other) = (queue.session(context, "one", 2)?, queue.session(context, "other", 2)?);
    queue.append(context, &[4])?;
    one.fetch(context, "one")?;
    queue.append(context, &[4])?;
    other.fetch(context, "other")?;

    let cases: [(&str, Ranges<'_>); 12] = [
        ("of-the-other", &[(4, 7, &[ACCEPT])]),
        ("part-of-the-other", &[(5, 5, &[ACCEPT])]),
        ("own-and-of-the-other", &[(0, 3, &[ACCEPT]), (4, 7, &[ACCEPT])]),
        ("beyond-the-end", &[(20, 21, &[ACCEPT])]),
        ("across-the-end", &[(0, i64::MAX, &[ACCEPT])]),
        ("one-offset-twice", &[(0, 1, &[ACCEPT]), (1, 2, &[ACCEPT])]),
        ("accept", &[(1, 1, &[ACCEPT]), (2, 2, &[RELEASE])]),
        ("accepted-before", &[(1, 1, &[ACCEPT])]),
        ("released-before", &[(2, 2, &[ACCEPT])]),
        ("accept-the-first", &[(0, 0, &[ACCEPT])]),
        ("below-the-start", &[(0, 1, &[RELEASE])]),
        ("accept-the-last", &[(3, 3, &[ACCEPT])]),
    ];
    for (step, ranges) in cases {
        one.acknowledge(context, step, ranges)?;
    }
    one.ask(context, "in-a-fetch", &one.fetching(&[(4, 7, &[RELEASE])]))?;
    other.acknowledge(context, "the-other-still-holds-all", &[(4, 7, &[ACCEPT])])
}

fn renewal(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-renewal", 1, FROM_THE_START)?;
    let (mut one, mut other) = (queue.session(context, "one", 2)?, queue.session(context, "other", 2)?);
    let renew = |request| ShareAcknowledgeRequest { is_renew_ack: true, ..request };
    let renew_in_fetch = |request| ShareFetchRequest { is_renew_ack: true, ..request };
    queue.append(context, &[3])?;
    one.fetch(context, "acquire")?;

    one.tell(context, "renew", &renew(one.acknowledging(&[(0, 2, &[RENEW])])))?;
    one.tell(context, "renew-and-accept", &renew(one.acknowledging(&[(0, 2, &[RENEW, ACCEPT, RENEW])])))?;
    one.tell(context, "renew-an-accepted-one", &renew(one.acknowledging(&[(1, 1, &[RENEW])])))?;
    one.ask(context, "in-a-fetch", &renew_in_fetch(one.fetching_none(&[(0, 0, &[RENEW])])))?;
    one.ask(context, "in-a-fetch-with-limits", &renew_in_fetch(one.fetching(&[(0, 0, &[RENEW])])))?;
    let request = ShareFetchRequest { max_records: 1, ..one.fetching_none(&[(0, 0, &[RENEW])]) };
    one.ask(context, "in-a-fetch-with-one-limit", &renew_in_fetch(request))?;
    other.fetch_briefly(context, "still-held")?;
    other.tell(context, "by-another-member", &renew(other.acknowledging(&[(0, 0, &[RENEW])])))?;

    configure_group(context, &queue.group, &[("share.renew.acknowledge.enable", "false")])?;
    one.tell(context, "disabled", &renew(one.acknowledging(&[(0, 0, &[RENEW])])))?;

    // A renewal starts the lock again with the present duration. Only that lock ends.
    let short = [("share.renew.acknowledge.enable", "true"), ("share.record.lock.duration.ms", "1000")];
    configure_group(context, &queue.group, &short)?;
    one.tell(context, "for-a-second", &renew(one.acknowledging(&[(2, 2, &[RENEW])])))?;
    other.fetch(context, "after-the-second").map(drop)
}

/// Each case has a group of its own, and fetches twice from five batches of three records.
fn limits(context: &mut Context<'_>) -> Outcome {
    let topic = ShareQueue::new(context, "share-limits", 1, &[])?;
    topic.append(context, &[3; 5])?;
    for (step, share_acquire_mode, max_records, batch_size, max_bytes) in [
        ("one-record", 0, 1, 500, 1 << 20),
        ("inside-a-batch", 0, 4, 500, 1 << 20),
        ("whole-batches", 0, 6, 500, 1 << 20),
        ("small-batch-size", 0, 9, 2, 1 << 20),
        ("batch-size-inside-a-batch", 0, 12, 4, 1 << 20),
        ("one-byte", 0, 500, 500, 1),
        ("bytes-inside-a-batch", 0, 500, 500, 200),
        ("exactly-one-record", RECORD_LIMIT, 1, 500, 1 << 20),
        ("exactly-inside-a-batch", RECORD_LIMIT, 4, 500, 1 << 20),
        ("exactly-with-a-batch-size", RECORD_LIMIT, 7, 2, 1 << 20),
    ] {
        let queue = topic.read_by(context, &format!("share-limits-{step}"), FROM_THE_START)?;
        let mut session = queue.session(context, "member", 2)?;
        for turn in 1..=2 {
            let request =
                ShareFetchRequest { max_bytes, max_records, batch_size, share_acquire_mode, ..session.fetching(&[]) };
            session.ask(context, &format!("{step}:{turn}"), &request)?;
        }
    }

    topic.join(context)?;
    let mut session = topic.session(context, "member", 2)?;
    session.ask(context, "no-records", &ShareFetchRequest { max_records: 0, ..session.fetching(&[]) })?;
    session.ask(context, "no-bytes", &ShareFetchRequest { max_bytes: 0, ..session.fetching(&[]) })?;
    session.ask(context, "unknown-mode", &ShareFetchRequest { share_acquire_mode: 7, ..session.fetching(&[]) })
}

fn waiting(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-waiting", 1, FROM_THE_START)?;
    let mut one = queue.session(context, "one", 2)?;
    one.send(&one.fetching(&[]))?;
    queue.append(context, &[2])?;
    one.hear(context, "woken-by-an-append")?;

    // A batch of one record has 71 bytes.
    one.send(&ShareFetchRequest { min_bytes: 200, ..one.fetching(&[]) })?;
    queue.append(context, &[1, 1, 1])?;
    one.hear(context, "woken-by-enough-bytes")?;

    queue.append(context, &[1])?;
    one.ask(context, "too-few-bytes", &ShareFetchRequest { min_bytes: 200, max_wait_ms: 50, ..one.fetching(&[]) })
}

/// Releases all that comes until nothing is left. The portions shrink, and the last attempt of a record goes alone.
fn delivery_limit(context: &mut Context<'_>) -> Outcome {
    let topic = ShareQueue::new(context, "share-attempts", 1, &[])?;
    topic.append(context, &[8])?;
    for limit in ["2", "3", "5"] {
        let configs = [FROM_THE_START[0], ("share.delivery.count.limit", limit)];
        let queue = topic.read_by(context, &format!("share-attempts-{limit}"), &configs)?;
        let mut session = queue.session(context, "member", 2)?;

        let mut portions = Vec::new();
        context.until("all records are archived", |context| {
            session.send(&session.fetching(&[]))?;
            let response = session.receive()?;
            let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
            let ranges = rows.flat_map(|row| &row.acquired_records);
            let attempts = ranges.flat_map(|it| (it.first_offset..=it.last_offset).map(|at| (at, it.delivery_count)));
            portions.push(json!(attempts.collect::<Vec<_>>()));

            let ranges = acquired_ranges(&response).into_iter();
            let released: Vec<_> = ranges.map(|(first, last)| (first, last, &[RELEASE][..])).collect();
            session.send(&session.fetching_none(&released))?;
            session.receive()?;
            let offsets = context.demand(1, &share_offsets(&queue.group, None))?;
            Ok((offsets.groups[0].topics[0].partitions[0].lag == 0).then_some(()))
        })?;
        context.record(format!("limit-{limit}:offsets-and-counts"), json!(portions));
        session.fetch_briefly(context, &format!("limit-{limit}:nothing-is-left"))?;
    }
    Ok(())
}

fn lock_timeout(context: &mut Context<'_>) -> Outcome {
    let configs = &[("share.auto.offset.reset", "earliest"), ("share.record.lock.duration.ms", "1000")];
    let queue = ShareQueue::joined(context, "share-locks", 1, configs)?;
    let (mut slow, mut other) = (queue.session(context, "slow", 2)?, queue.session(context, "other", 2)?);
    queue.append(context, &[2])?;
    slow.fetch(context, "acquire")?;

    // The next lock outlasts the scenario.
    configure_group(context, &queue.group, &[("share.record.lock.duration.ms", "500000")])?;
    other.fetch(context, "after-the-timeout")?;
    slow.acknowledge(context, "too-late", &[(0, 1, &[ACCEPT])])?;
    other.acknowledge(context, "in-time", &[(0, 1, &[ACCEPT])])
}

fn full_window(context: &mut Context<'_>) -> Outcome {
    let topic = ShareQueue::new(context, "share-window", 1, &[])?;
    topic.append(context, &[40; 8])?;
    for share_acquire_mode in [0, RECORD_LIMIT] {
        let step = |name| format!("mode-{share_acquire_mode}:{name}");
        let configs = [FROM_THE_START[0], ("share.partition.max.record.locks", "100")];
        let queue = topic.read_by(context, &format!("share-window-{share_acquire_mode}"), &configs)?;
        let (mut one, mut other) = (queue.session(context, "one", 2)?, queue.session(context, "other", 2)?);
        one.ask(context, &step("fill"), &ShareFetchRequest { share_acquire_mode, ..one.fetching(&[]) })?;
        other.fetch_briefly(context, &step("full"))?;

        one.acknowledge(context, &step("accept-all-but-two"), &[(1, 49, &[ACCEPT]), (51, 99, &[ACCEPT])])?;
        other.fetch_briefly(context, &step("the-first-record-holds-the-window"))?;
        one.acknowledge(context, &step("release-inside"), &[(50, 50, &[RELEASE])])?;
        other.fetch(context, &step("delivered-again"))?;

        one.acknowledge(context, &step("accept-the-first"), &[(0, 0, &[ACCEPT])])?;
        let request = ShareFetchRequest { share_acquire_mode, ..other.fetching(&[]) };
        other.ask(context, &step("the-window-has-moved"), &request)?;
    }
    Ok(())
}

/// The log: 0 plain, 1 aborted, 2 its marker, 3 committed, 4 its marker, 5 plain, 6 open and later aborted, 7 plain.
fn isolation_levels(context: &mut Context<'_>) -> Outcome {
    let uncommitted = ShareQueue::joined(context, "share-isolation", 1, FROM_THE_START)?;
    let configs = [FROM_THE_START[0], ("share.isolation.level", "read_committed")];
    let committed = uncommitted.read_by(context, "share-isolation-committed", &configs)?;
    let (connection, mut producer) = (&mut context.connect()?, begin(context, "share-isolation", "producer")?);
    let write = |context: &Context<'_>, producer: &_| {
        let request = produce_in(12, producer, committed.topic(), &[(0, batch(producer, 0, "job", run_time()))]);
        context.until("the transaction takes a record", |context| {
            Ok((context.demand(12, &request)?.responses[0].partition_responses[0].error_code == 0).then_some(()))
        })
    };

    committed.append(context, &[1])?;
    for (step, commits) in [("abort", false), ("commit", true)] {
        write(context, &producer)?;
        finish(context, step, connection, 5, &mut producer, commits)?;
    }
    committed.append(context, &[1])?;
    write(context, &producer)?;
    committed.append(context, &[1])?;

    uncommitted.session(context, "member", 2)?.fetch(context, "uncommitted")?;
    let mut session = committed.session(context, "member", 2)?;
    session.fetch(context, "committed")?;
    session.fetch_briefly(context, "behind-the-open-transaction")?;
    session.acknowledge(context, "accept-an-aborted-record", &[(1, 1, &[ACCEPT])])?;
    finish(context, "abort-the-open-transaction", connection, 5, &mut producer, false)?;
    session.fetch(context, "after-the-abort").map(drop)
}

fn offset_resets(context: &mut Context<'_>) -> Outcome {
    let topic = ShareQueue::new(context, "share-resets", 1, &[])?;
    for hours_ago in [10, 5, 1] {
        topic.append_to(context, 0, now_ms() - hours_ago * 3_600_000, 2)?;
    }
    for reset in ["earliest", "by_duration:P1D", "by_duration:PT7H", "by_duration:PT2H"] {
        let queue = topic.read_by(context, &format!("share-resets-{reset}"), &[("share.auto.offset.reset", reset)])?;
        queue.session(context, "member", 2)?.fetch(context, reset)?;
    }

    // A client cannot see when the leader chooses the start, so records are appended until one comes.
    topic.join(context)?;
    let mut session = topic.session(context, "member", 2)?;
    let (first, _) = context.until("a new record", |context| {
        topic.append(context, &[1])?;
        session.send(&ShareFetchRequest { max_wait_ms: 50, ..session.fetching(&[]) })?;
        Ok(acquired_ranges(&session.receive()?).first().copied())
    })?;
    context.record("latest-skips-the-old-records", json!(first > 6));
    Ok(())
}

fn deleted_records(context: &mut Context<'_>) -> Outcome {
    let queue = ShareQueue::joined(context, "share-deleted", 1, FROM_THE_START)?;
    let mut session = queue.session(context, "member", 2)?;
    queue.append(context, &[2, 2])?;
    session.fetch(context, "acquire")?;
    session.acknowledge(context, "release", &[(2, 3, &[RELEASE])])?;

    queue.append(context, &[4])?;
    let partitions = vec![DeleteRecordsPartition::default().with_offset(5)];
    let topics = vec![DeleteRecordsTopic::default().with_name(topic_name(&queue.name)).with_partitions(partitions)];
    context.demand(2, &DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(30_000))?;
    session.fetch(context, "from-the-log-start")?;
    session.acknowledge(context, "accept-deleted-records", &[(0, 1, &[ACCEPT])])?;
    session.acknowledge(context, "accept-the-rest", &[(5, 7, &[ACCEPT])])?;
    queue.record_offsets(context, "offsets")
}
