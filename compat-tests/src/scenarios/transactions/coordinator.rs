//! InitProducerId (key 22) with a transactional id, AddPartitionsToTxn (24), EndTxn (26), and Produce inside a transaction.

use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ListTransactionsRequest, add_partitions_to_txn_request::AddPartitionsToTxnTransaction,
};
use serde_json::json;

use super::{begin, begin_with, describe, finish, until_ended};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        Batch,
        groups::coordinator_of,
        requests::{Topic, fetch, from_offset, list_offsets, produce},
        text,
        transactions::{Producer, add_offsets, add_partitions, batch, commit_in, end, go_on, init, produce_in},
    },
    scenarios::{Scenario, groups::until_coordinated, produce::run_time, shared},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("transactions/find-coordinator", find_coordinator),
    shared("transactions/versions", versions),
    shared("transactions/init", init_producer_id),
    shared("transactions/add-partitions", partitions),
    shared("transactions/add-partitions-of-brokers", partitions_of_brokers),
    shared("transactions/end", ends),
    shared("transactions/end-in-version-5", ends_with_a_new_epoch),
    shared("transactions/produce", produces),
    shared("transactions/list-and-describe", list_and_describe),
    shared("transactions/after-a-negative-sequence", after_a_negative_sequence),
    shared("transactions/adds-one-partition-twice", adds_one_partition_twice),
];

fn find_coordinator(context: &mut Context<'_>) -> Outcome {
    begin(context, "find-coordinator", "producer")?;
    let mut connection = context.connect()?;
    for version in 1..=6 {
        for key in ["find-coordinator", "another"] {
            let request = coordinator_of(version, key, 1);
            context.ask(format!("v{version}:{key}"), &mut connection, version, &request)?;
        }
    }
    Ok(())
}

/// Whole transactions as clients of six generations make them; the last two let the broker add what they use.
fn versions(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("txn-versions", 2, &[])?;
    let topic = Topic { name: "txn-versions", id };
    until_coordinated(context, "txn-versions")?;
    let mut producer = begin(context, "txn-versions", "producer")?;
    let mut connection = context.connect()?;
    let time = run_time();
    let mut sequence = 0;
    for (produces, adds, commits, ends) in
        [(3, 0, 0, 0), (5, 1, 1, 1), (7, 2, 2, 2), (9, 3, 3, 3), (11, 3, 4, 4), (12, -1, 5, 5), (13, -1, 5, 5)]
    {
        for committed in [true, false] {
            let step = |what: &str| format!("produce-v{produces}:{committed}:{what}");
            if adds >= 0 {
                let request = add_partitions(adds, &producer, &[(topic.name, &[0, 1])]);
                context.ask(step("add"), &mut connection, adds, &request)?;
                let version = adds.min(4);
                let request = add_offsets(&producer, "txn-versions");
                context.ask(step("add-offsets"), &mut connection, version, &request)?;
            }
            let value = format!("v{produces} {committed}");
            let request = produce_in(produces, &producer, topic, &[(0, batch(&producer, sequence, &value, time))]);
            context.ask(step("produce"), &mut connection, produces, &request)?;
            let request = commit_in(&producer, "txn-versions", topic.name, 0, i64::from(produces) * 10);
            context.ask(step("commit-offsets"), &mut connection, commits, &request)?;
            context.ask(step("end-meanwhile"), &mut connection, 4, &ends_for(topic.name, 1))?;
            let epoch = producer.epoch;
            finish(context, &step("end"), &mut connection, ends, &mut producer, committed)?;
            sequence = if producer.epoch == epoch { sequence + 1 } else { 0 };
        }
    }
    for isolation in [0, 1] {
        let request = fetch(12, topic, vec![from_offset(0, 0), from_offset(1, 0)]).with_isolation_level(isolation);
        context.ask(format!("read:{isolation}"), &mut connection, 12, &request)?;
    }
    let offsets = crate::raw::groups::offsets_of(7, "txn-versions", None).with_require_stable(true);
    context.ask("committed-offsets", &mut connection, 7, &offsets)?;
    describe(context, "state", &["txn-versions"])
}

fn ends_for(topic: &str, isolation: i8) -> kafka_protocol::messages::ListOffsetsRequest {
    list_offsets(topic, &[(0, -1)]).with_isolation_level(isolation)
}

fn init_producer_id(context: &mut Context<'_>) -> Outcome {
    context.create_topic("txn-init", 1, &[])?;
    let mut connection = context.connect()?;
    for version in 0..=5 {
        let name = format!("txn-init-v{version}");
        let step = |what: &str| format!("v{version}:{what}");
        let first = begin(context, &name, "producer")?;
        context.record(step("first-epoch"), json!(first.epoch));
        context.ask(step("again"), &mut connection, version, &init(&first))?;
        for (what, timeout) in
            [("no-timeout", 0), ("negative-timeout", -1), ("too-long", 900_001), ("just-fits", 900_000)]
        {
            let request = init(&first).with_transaction_timeout_ms(timeout);
            context.ask(step(what), &mut connection, version, &request)?;
        }
        if version >= 3 {
            let now = first.in_epoch(2);
            for (what, request) in [
                ("go-on", go_on(&now)),
                ("go-on-once-more", go_on(&now)),
                ("go-on-from-long-ago", go_on(&now.in_epoch(0))),
                ("go-on-from-the-future", go_on(&now.in_epoch(9))),
                ("go-on-as-another", go_on(&now.with_id(first.id + 77))),
                ("only-an-epoch", go_on(&now.with_id(-1))),
                ("only-an-id", go_on(&now.in_epoch(-1))),
            ] {
                context.ask(step(what), &mut connection, version, &request)?;
            }
            let unknown = go_on(&now.of(&format!("{name}-unknown")).with_id(7_777_777));
            let begun = begin_with(context, &unknown, "producer of an unknown id")?;
            context.record(step("go-on-with-an-unknown-id"), json!([begun.epoch, begun.id == 7_777_777]));
        }
        // An open transaction is ended first.
        let producer = begin(context, &name, "producer")?;
        context.ask(step("add"), &mut connection, 3, &add_partitions(3, &producer, &[("txn-init", &[0])]))?;
        context.ask(step("while-one-is-open"), &mut connection, version, &init(&producer))?;
        until_ended(context, &name)?;
        describe(context, &step("it-was-aborted"), &[&name])?;
        let next = begin(context, &name, "producer")?;
        context.record(step("epochs-later"), json!([next.id == producer.id, next.epoch - producer.epoch]));
        context.ask(
            step("the-old-one-adds"),
            &mut connection,
            3,
            &add_partitions(3, &producer, &[("txn-init", &[0])]),
        )?;
    }
    Ok(())
}

fn partitions(context: &mut Context<'_>) -> Outcome {
    context.create_topic("txn-partitions", 2, &[])?;
    let producer = begin(context, "txn-partitions", "producer")?;
    let producer = begin_with(context, &init(&producer), "producer")?;
    let mut connection = context.connect()?;
    let topic = "txn-partitions";
    for version in 0..=3 {
        let add = |who: &Producer, topics: &[(&str, &[i32])]| add_partitions(version, who, topics);
        for (step, request) in [
            ("good", add(&producer, &[(topic, &[0])])),
            ("again", add(&producer, &[(topic, &[0, 1])])),
            ("one-unknown", add(&producer, &[(topic, &[0, 9])])),
            ("unknown-topic", add(&producer, &[("txn-partitions-none", &[0]), (topic, &[1])])),
            ("older-epoch", add(&producer.in_epoch(producer.epoch - 1), &[(topic, &[0])])),
            ("newer-epoch", add(&producer.in_epoch(producer.epoch + 1), &[(topic, &[0])])),
            ("another-producer", add(&producer.with_id(producer.id + 77), &[(topic, &[0])])),
            ("unknown-id", add(&producer.of("txn-partitions-none"), &[(topic, &[0])])),
            ("no-id", add(&producer.of(""), &[(topic, &[0])])),
            ("no-partitions", add(&producer, &[(topic, &[])])),
            ("no-topics", add(&producer, &[])),
            ("an-internal-topic", add(&producer, &[("__transaction_state", &[0])])),
        ] {
            context.ask(format!("v{version}:{step}"), &mut connection, version, &request)?;
        }
    }
    describe(context, "state", &[topic])?;
    context.ask("end", &mut connection, 3, &end(&producer, false))?;
    Ok(())
}

/// What a broker asks before it appends to a partition for a client that may not have added it.
fn partitions_of_brokers(context: &mut Context<'_>) -> Outcome {
    let topic = "txn-verified";
    context.create_topic(topic, 2, &[])?;
    let one = begin(context, "txn-verified-1", "one")?;
    let two = begin(context, "txn-verified-2", "two")?;
    let mut connection = context.connect()?;
    let transaction = |who: &Producer, topics: &[(&str, &[i32])], verify_only: bool| {
        let mut request = add_partitions(4, who, topics);
        request.transactions.remove(0).with_verify_only(verify_only)
    };
    let ask = |transactions: Vec<AddPartitionsToTxnTransaction>| {
        AddPartitionsToTxnRequest::default().with_transactions(transactions)
    };
    for version in [4, 5] {
        for (step, request) in [
            ("verify-what-is-not-there", ask(vec![transaction(&one, &[(topic, &[0])], true)])),
            ("add", ask(vec![transaction(&one, &[(topic, &[0])], false), transaction(&two, &[(topic, &[1])], false)])),
            ("verify", ask(vec![transaction(&one, &[(topic, &[0])], true)])),
            ("verify-one-of-two", ask(vec![transaction(&one, &[(topic, &[0, 1])], true)])),
            (
                "verify-several",
                ask(vec![transaction(&one, &[(topic, &[0])], true), transaction(&two, &[(topic, &[0])], true)]),
            ),
            ("older-epoch", ask(vec![transaction(&one.in_epoch(one.epoch - 1), &[(topic, &[0])], true)])),
            ("newer-epoch", ask(vec![transaction(&one.in_epoch(one.epoch + 1), &[(topic, &[0])], true)])),
            ("another-producer", ask(vec![transaction(&one.with_id(7_777), &[(topic, &[0])], true)])),
            ("unknown-id", ask(vec![transaction(&one.of("txn-verified-none"), &[(topic, &[0])], true)])),
            ("no-id", ask(vec![transaction(&one.of(""), &[(topic, &[0])], true)])),
            ("unknown-partition", ask(vec![transaction(&one, &[(topic, &[0, 9])], true)])),
        ] {
            context.ask(format!("v{version}:{step}"), &mut connection, version, &request)?;
        }
        for (step, who) in [("end-one", &one), ("end-two", &two)] {
            context.ask(format!("v{version}:{step}"), &mut connection, 4, &end(who, true))?;
            until_ended(context, &who.transactional_id)?;
        }
    }
    Ok(())
}

fn ends(context: &mut Context<'_>) -> Outcome {
    let topic = "txn-ends";
    context.create_topic(topic, 1, &[])?;
    let mut connection = context.connect()?;
    for version in 0..=4 {
        let name = format!("txn-ends-v{version}");
        begin(context, &name, "producer")?;
        let producer = begin(context, &name, "producer")?;
        let all = |context: &mut Context<'_>, state: &str, connection: &mut crate::raw::Connection| -> Outcome {
            for (step, who) in [
                ("older-epoch", producer.in_epoch(producer.epoch - 1)),
                ("newer-epoch", producer.in_epoch(producer.epoch + 1)),
                ("another-producer", producer.with_id(producer.id + 77)),
                ("unknown-id", producer.of("txn-ends-none")),
                ("no-id", producer.of("")),
            ] {
                let step = format!("v{version}:{state}:{step}");
                context.ask(step, connection, version, &end(&who, true))?;
            }
            Ok(())
        };
        all(context, "empty", &mut connection)?;
        context.ask(format!("v{version}:empty:commit"), &mut connection, version, &end(&producer, true))?;
        context.ask(format!("v{version}:empty:abort"), &mut connection, version, &end(&producer, false))?;
        for (name, committed) in [("commit", true), ("abort", false)] {
            let step = |what: &str| format!("v{version}:{name}:{what}");
            context.ask(step("add"), &mut connection, 3, &add_partitions(3, &producer, &[(topic, &[0])]))?;
            all(context, &format!("{name}:open"), &mut connection)?;
            context.ask(step("end"), &mut connection, version, &end(&producer, committed))?;
            until_ended(context, &producer.transactional_id)?;
            context.ask(step("again"), &mut connection, version, &end(&producer, committed))?;
            context.ask(step("the-opposite"), &mut connection, version, &end(&producer, !committed))?;
        }
    }
    Ok(())
}

fn ends_with_a_new_epoch(context: &mut Context<'_>) -> Outcome {
    let topic = "txn-ends-5";
    context.create_topic(topic, 1, &[])?;
    begin(context, "txn-ends-5", "producer")?;
    let mut producer = begin(context, "txn-ends-5", "producer")?;
    let mut connection = context.connect()?;
    finish(context, "empty:abort", &mut connection, 5, &mut producer, false)?;
    finish(context, "empty:abort-again", &mut connection, 5, &mut producer, false)?;
    for (name, committed) in [("commit", true), ("abort", false), ("commit-after-an-abort", true)] {
        let step = |what: &str| format!("{name}:{what}");
        context.ask(step("add"), &mut connection, 3, &add_partitions(3, &producer, &[(topic, &[0])]))?;
        for (what, who) in [
            ("older-epoch", producer.in_epoch(producer.epoch - 1)),
            ("newer-epoch", producer.in_epoch(producer.epoch + 1)),
            ("another-producer", producer.with_id(producer.id + 77)),
            ("unknown-id", producer.of("txn-ends-5-none")),
            ("no-id", producer.of("")),
        ] {
            context.ask(step(what), &mut connection, 5, &end(&who, committed))?;
        }
        let before = producer.clone();
        finish(context, &step("end"), &mut connection, 5, &mut producer, committed)?;
        // The answer may have been lost.
        context.ask(step("once-more"), &mut connection, 5, &end(&before, committed))?;
        context.ask(step("the-opposite"), &mut connection, 5, &end(&before, !committed))?;
        context.ask(step("the-old-epoch-adds"), &mut connection, 3, &add_partitions(3, &before, &[(topic, &[0])]))?;
    }
    describe(context, "state", &["txn-ends-5"])?;
    // This comes last, because only Milena raises the epoch.
    context.ask("empty:commit", &mut connection, 5, &end(&producer, true))?;
    Ok(())
}

/// Produce in every version: what was added, what was not, and who may not.
fn produces(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("txn-produce", 2, &[])?;
    let topic = Topic { name: "txn-produce", id };
    let time = run_time();
    let mut connection = context.connect()?;
    for version in [3, 10, 11, 12, 13] {
        let name = format!("txn-produce-v{version}");
        begin(context, &name, "producer")?;
        let mut producer = begin(context, &name, "producer")?;
        let step = |what: &str| format!("v{version}:{what}");
        let one =
            |who: &Producer, sequence: i32| produce_in(version, who, topic, &[(0, batch(who, sequence, "x", time))]);
        context.ask(step("not-added"), &mut connection, version, &one(&producer, 0))?;
        describe(context, &step("state"), &[&name])?;
        let request = add_partitions(3, &producer, &[(topic.name, &[0])]);
        context.ask(step("add"), &mut connection, 3, &request)?;
        context.ask(step("added"), &mut connection, version, &one(&producer, i32::from(version >= 12)))?;
        for (what, who) in [
            ("older-epoch", producer.in_epoch(producer.epoch - 1)),
            ("newer-epoch", producer.in_epoch(producer.epoch + 1)),
            ("another-producer", producer.with_id(producer.id + 7_777)),
            ("unknown-id", producer.of("txn-produce-none").with_id(producer.id + 7_777)),
            ("no-id", producer.of("").with_id(producer.id + 7_777)),
        ] {
            context.ask(step(what), &mut connection, version, &one(&who, 0))?;
        }
        let plain = Batch::new(time, &["plain"]).by_producer(producer.id, producer.epoch, 2).encode();
        let request = produce(version, -1, topic, &[(1, plain)]).with_transactional_id(Some(text(&name).into()));
        context.ask(step("a-plain-batch"), &mut connection, version, &request)?;
        finish(context, &step("end"), &mut connection, 5, &mut producer, true)?;
        let old = producer.in_epoch(producer.epoch - 1);
        context.ask(step("after-the-end"), &mut connection, version, &one(&old, 3))?;
    }
    for isolation in [0, 1] {
        let request = fetch(12, topic, vec![from_offset(0, 0), from_offset(1, 0)]).with_isolation_level(isolation);
        context.ask(format!("read:{isolation}"), &mut connection, 12, &request)?;
    }
    Ok(())
}

fn list_and_describe(context: &mut Context<'_>) -> Outcome {
    for topic in ["txn-list-a", "txn-list-b"] {
        context.create_topic(topic, 2, &[])?;
    }
    let mut connection = context.connect()?;
    let mut ids = Vec::new();
    for state in ["empty", "ongoing", "committed", "aborted"] {
        let mut producer = begin(context, &format!("txn-list-{state}"), state)?;
        ids.push(producer.id);
        if state != "empty" {
            let request = add_partitions(3, &producer, &[("txn-list-b", &[1, 0]), ("txn-list-a", &[0])]);
            context.ask(format!("{state}:add"), &mut connection, 3, &request)?;
        }
        if state == "committed" || state == "aborted" {
            finish(context, &format!("{state}:end"), &mut connection, 3, &mut producer, state == "committed")?;
        }
    }
    let names = ["txn-list-ongoing", "txn-list-empty", "txn-list-committed", "txn-list-aborted", "txn-list-none", ""];
    describe(context, "describe", &names)?;
    describe(context, "describe-none", &[])?;
    describe(context, "describe-twice", &["txn-list-empty", "txn-list-empty"])?;
    let all = ListTransactionsRequest::default().with_duration_filter(-1);
    let states = |states: &[&str]| all.clone().with_state_filters(states.iter().map(|state| text(state)).collect());
    let producers = |ids: &[i64]| all.clone().with_producer_id_filters(ids.iter().map(|id| (*id).into()).collect());
    let pattern = |pattern: &str| all.clone().with_transactional_id_pattern(Some(text(pattern)));
    let mut cases = vec![
        ("v0:all".to_owned(), 0, all.clone().with_duration_filter(-1)),
        ("v1:all".to_owned(), 1, all.clone()),
        ("v2:all".to_owned(), 2, all.clone()),
        ("v1:longer-than-nothing".to_owned(), 1, all.clone().with_duration_filter(0)),
        ("v1:longer-than-an-hour".to_owned(), 1, all.clone().with_duration_filter(3_600_000)),
        ("v2:pattern".to_owned(), 2, pattern("txn-list-(empty|ongoing)")),
        ("v2:part-of-a-name".to_owned(), 2, pattern("list")),
        ("v2:bad-pattern".to_owned(), 2, pattern("a(")),
        ("v2:empty-pattern".to_owned(), 2, pattern("")),
    ];
    for version in 0..=2 {
        for state in
            [&["Ongoing"][..], &["ongoing"], &["Empty", "CompleteAbort"], &["Nonsense"], &["Nonsense", "Empty"]]
        {
            cases.push((format!("v{version}:{}", state.join("+")), version, states(state)));
        }
        cases.push((format!("v{version}:by-producer"), version, producers(&ids[1..3])));
        cases.push((format!("v{version}:by-an-unknown-producer"), version, producers(&[7_777_777])));
    }
    for (step, version, request) in cases {
        let response = context.demand(version, &request)?;
        // Others have transactions here, too.
        let ours = response.transaction_states.iter().filter(|row| row.transactional_id.starts_with("txn-list"));
        let ours: Vec<_> = ours.map(to_json).collect();
        let unknown = to_json(&response.unknown_state_filters);
        context.record(step, json!({"error": response.error_code, "unknown": unknown, "transactions": ours}));
    }
    Ok(())
}

fn adds_one_partition_twice(context: &mut Context<'_>) -> Outcome {
    context.create_topic("add-twice", 1, &[])?;
    let producer = begin(context, "add-twice", "producer")?;
    context.ask("add", &mut context.connect()?, 3, &add_partitions(3, &producer, &[("add-twice", &[0, 0])]))?;
    Ok(())
}

fn after_a_negative_sequence(context: &mut Context<'_>) -> Outcome {
    let topic = Topic { name: "negative-sequence", id: context.create_topic("negative-sequence", 1, &[])? };
    let producer = begin(context, "negative-sequence", "producer")?;
    for (step, sequence) in [("negative", -1), ("first", 0)] {
        let request = produce_in(12, &producer, topic, &[(0, batch(&producer, sequence, "x", run_time()))]);
        context.record(step, context.demand(12, &request)?.responses[0].partition_responses[0].error_code.into());
    }
    Ok(())
}
