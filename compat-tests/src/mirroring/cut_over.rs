//! The cut-over: planned, interrupted, forced and refused.

use std::{process::Command, thread, time::Duration};

use kafka_protocol::messages::{DescribeConfigsRequest, describe_configs_request::DescribeConfigsResource};
use milena_mirror::api::{Change, Request, State, Topic};
use rdkafka::consumer::{BaseConsumer, Consumer as _};

use super::{
    groups::{self, Reader},
    pair::{MIRROR, Pair},
    program::{Running, tool},
    topics::{self, ORDERS, PAYMENTS, Payer},
};
use crate::{
    Outcome,
    cluster::free_port,
    crash_groups::client,
    moving::site::Site,
    raw::text,
    testbed::nodes::{until, until_within},
    zookeeper::setup::require,
};

/// A topic with one batch of each of the first three producer ids.
const RECEIPTS: &str = "receipts";
const THIRTY_DAYS_MS: &str = "2592000000";
const MANY: usize = 10_000;

const NOT_ENOUGH_REPLICAS: i16 = 19;
const POLICY_VIOLATION: i16 = 44;
const TOPIC_RESOURCE: i8 = 2;

/// Records, transactions, a group, configs and ACLs move, and clients continue.
pub(super) fn whole_move(pair: &mut Pair) -> Outcome {
    pair.source.node(1).add_settings(&format!("log.retention.ms={THIRTY_DAYS_MS}\n"))?;
    pair.boot()?;
    let (source, target) = (&pair.source, &pair.target);
    let open = fill(source)?;
    pair.follow()?;
    [ORDERS, PAYMENTS, RECEIPTS].iter().try_for_each(|topic| pair.until_equal(topic))?;
    topics::require_payments(target, &["gzip", "snappy"])?;
    topics::require_refusal(target, ORDERS, POLICY_VIOLATION)?;
    groups::until_copied(pair, &Reader::Java.group())?;
    require_retention(target)?;

    // The fence comes first, so every list with the other ACL has it, too.
    tool(source, "acls --add --deny-principal User:* --operation Write --topic orders")?;
    tool(source, "acls --add --allow-principal User:billing --operation Read --topic orders")?;
    let acls = until("the ACLs are copied", || {
        let acls = tool(target, "acls --list")?;
        require(acls.contains("User:billing"), &format!("User:billing in {acls}")).map(|()| acls)
    })?;
    require(!acls.contains("DENY"), &format!("the fence stays at the source: {acls}"))?;
    pair.run("--verify")?;

    // The open transaction holds the cut-over back. A group need not wait for it.
    let stop = pair.launch("--stop")?;
    pair.until_state(ORDERS, State::Stopping)?;
    topics::require_refusal(target, ORDERS, NOT_ENOUGH_REPLICAS)?;
    open.commit()?;
    let read = Reader::Java.read(target, ORDERS, 2)?;
    require(read == [(0, 7), (0, 8)], &format!("Java resumes at offset 7: {read:?}"))?;
    stop.succeeds()?;

    [ORDERS, PAYMENTS, RECEIPTS].iter().try_for_each(|topic| pair.until_equal(topic))?;
    require_retention(target)?;
    require_no_duplicate(target, 0)?;
    pay(target, "gzip", "here")?;
    until("the last payments are read", || topics::require_payments(target, &["gzip", "snappy", "open", "here"]))
}

/// Gives the source its topics and a group. Returns a producer whose transaction is open.
fn fill(source: &Site) -> Outcome<Payer> {
    topics::create(source, ORDERS, 3, &[])?;
    (0..2).try_for_each(|_| topics::append(source, ORDERS, 0, 10))?;
    // The log start lies inside the first batch.
    topics::delete_below(source, ORDERS, 5)?;
    groups::commit(source, &Reader::Java.group(), ORDERS, 7)?;

    topics::create(source, RECEIPTS, 1, &[])?;
    for id in 0..3 {
        topics::append_batch(source, RECEIPTS, 0, &topics::orders(3).by_producer(id, 0, 0))?;
    }

    topics::create(source, PAYMENTS, 1, &[])?;
    ["gzip", "snappy"].iter().try_for_each(|codec| pay(source, codec, codec))?;
    let payer = Payer::start(source, "lz4")?;
    payer.begin("aborted")?;
    payer.abort()?;
    payer.begin("open")?;
    Ok(payer)
}

fn pay(site: &Site, codec: &str, key: &str) -> Outcome {
    let payer = Payer::start(site, codec)?;
    payer.begin(key)?;
    payer.commit()
}

fn require_retention(target: &Site) -> Outcome {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(text(ORDERS))
        .with_configuration_keys(Some(vec![text("retention.ms")]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let answer = topics::call(&mut topics::connect(target)?, 2, &request)?;
    let value = answer.results.iter().flat_map(|it| &it.configs).find_map(|config| config.value.as_deref());
    require(value == Some(THIRTY_DAYS_MS), &format!("the source's default retention of 30 days, not {value:?}"))
}

/// A new producer has the id, epoch and sequences of a mirrored batch. Its batch is appended, and its retry is not.
fn require_no_duplicate(target: &Site, producer_id: i64) -> Outcome {
    let end = topics::offsets(target, RECEIPTS)?[0].end;
    let batch = topics::orders(3).by_producer(producer_id, 0, 0);
    for attempt in ["first batch", "retry"] {
        let offset = topics::append_batch(target, RECEIPTS, 0, &batch)?;
        require(offset == end, &format!("the {attempt} of producer {producer_id} gets offset {end}, not {offset}"))?;
    }
    Ok(())
}

/// An open transaction holds the cut-over at each step, while the command and the nodes are killed.
pub(super) fn interrupted(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    let open = fill(&pair.source)?;
    pair.follow()?;
    [ORDERS, PAYMENTS, RECEIPTS].iter().try_for_each(|topic| pair.until_equal(topic))?;

    // The command is killed, and the operator takes the cut-over back.
    let stop = pair.launch("--stop")?;
    pair.until_state(PAYMENTS, State::Stopping)?;
    drop(stop);
    kill_nodes(pair, 1)?;
    pair.run("--resume")?;
    pair.until_state(PAYMENTS, State::Mirroring)?;

    // The source still changes while a second command waits.
    let stop = pair.launch("--stop")?;
    pair.until_state(PAYMENTS, State::Stopping)?;
    topics::append(&pair.source, ORDERS, 2, 10)?;
    topics::delete_below(&pair.source, ORDERS, 6)?;
    kill_nodes(pair, 2)?;
    pair.until_equal(ORDERS)?;
    groups::until_copied(pair, &Reader::Java.group())?;
    drop(stop);

    // A command has sent its last change, and is killed before one partition has ended.
    let change = Change::End;
    pair.send(&Request::ChangeMirrorTopics { mirror: MIRROR.to_owned(), topics: vec![".*".to_owned()], change })?;
    kill_nodes(pair, 3)?;
    pair.until_state(ORDERS, State::Stopped)?;
    let waits = |topic: &Topic| topic.is_ending && topic.partitions.iter().all(|it| it.stop_offset.is_none());
    pair.until_topic(PAYMENTS, "it waits for its transaction", waits)?;
    pair.launch("--resume --topics payments")?.refuses(PAYMENTS)?;
    open.commit()?;
    pair.cut_over()?;
    pair.cut_over()?;

    [ORDERS, PAYMENTS, RECEIPTS].iter().try_for_each(|topic| pair.until_equal(topic))?;
    topics::require_payments(&pair.target, &["gzip", "snappy", "open"])?;
    for (id, producer_id) in (1..=3).zip(0..) {
        pair.kill_target_node(id)?;
        require_no_duplicate(&pair.target, producer_id)?;
    }
    Ok(())
}

/// Kills this node of the source, and each node of the target in turn.
fn kill_nodes(pair: &mut Pair, source_id: usize) -> Outcome {
    pair.kill_source_node(source_id)?;
    pair.target.all().into_iter().try_for_each(|id| pair.kill_target_node(id))
}

/// The source is lost while a transaction is open, and a group is ahead of the copy.
pub(super) fn force(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    let _open = fill(&pair.source)?;
    pair.follow()?;
    [ORDERS, PAYMENTS, RECEIPTS].iter().try_for_each(|topic| pair.until_equal(topic))?;
    groups::commit(&pair.source, &Reader::Librdkafka.group(), ORDERS, 25)?;
    until("the group has the end of the copy", || {
        let offsets = groups::committed(&pair.target, &Reader::Librdkafka.group())?.offsets;
        require(offsets.values().any(|(offset, _)| *offset == 20), &format!("the offset 20 in {offsets:?}"))
    })?;

    pair.source.kill(&[1])?;
    pair.until_progress(ORDERS, "the lag is unknown", |progress| progress.lag_records.is_none())?;
    pair.kill_target_node(1)?;
    let is_unknown = |topic: &Topic| {
        topic.partitions.iter().filter_map(|it| it.progress.as_ref()).all(|progress| progress.lag_records.is_none())
    };
    pair.until_topic(ORDERS, "the lag is unknown after a restart", is_unknown)?;

    let printed = pair.run("--stop --force")?;
    let names_it = printed.lines().any(|line| line.starts_with("Aborted") && line.contains("payments-0"));
    require(names_it, &format!("--force names the aborted transaction: {printed}"))?;
    require_no_duplicate(&pair.target, 0)?;
    pay(&pair.target, "gzip", "here")?;
    until("the last payment is read", || topics::require_payments(&pair.target, &["gzip", "snappy", "here"]))
}

/// A forgotten producer is reported until the mirror is deleted, and its records are not copied.
pub(super) fn late_producer(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    pair.launch("--delete")?.refuses("")?;
    pair.cut_over()?;
    topics::append(&pair.target, ORDERS, 0, 5)?;
    let before = topics::logs(&pair.target, ORDERS)?;

    topics::append(&pair.source, ORDERS, 0, 3)?;
    pair.until_progress(ORDERS, "three late records", |progress| progress.late_records == Some(3))?;
    pair.run("--delete")?;
    until("the mirror is gone", || pair.launch("--describe")?.refuses(&format!("The mirror {MIRROR} does not exist")))?;
    topics::require_logs(&pair.target, ORDERS, &before)
}

/// A pause has saved the records from a wrong `retention.ms` at the source. Only `--force` ends it.
pub(super) fn paused(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    pair.run("--pause")?;
    let copy = topics::logs(&pair.target, ORDERS)?;
    topics::delete_below(&pair.source, ORDERS, 10)?;
    pair.launch("--stop")?.refuses("--force")?;
    pair.until_state(ORDERS, State::Paused)?;
    pair.run("--stop --force")?;
    topics::require_logs(&pair.target, ORDERS, &copy)
}

/// The source is lost after a group has deleted what it has read, and before the mirror has copied its offset.
pub(super) fn offset_below_start(pair: &mut Pair) -> Outcome {
    pair.boot_with_orders()?;
    groups::commit(&pair.source, "billing", ORDERS, 2)?;
    groups::until_copied(pair, "billing")?;
    // This keeps the next round from copying the offset.
    pair.run(&format!("--alter {}", pair.config(&pair.source.bootstrap(), "mirror.groups.exclude=billing")?))?;
    groups::commit(&pair.source, "billing", ORDERS, 4)?;
    topics::delete_below(&pair.source, ORDERS, 4)?;
    pair.until_caught_up(ORDERS)?;
    pair.source.kill(&[1])?;
    pair.run("--stop --force")?;
    groups::require_offset(&pair.target, "billing", 4)?;
    pair.kill_target_node(1)?;
    until("the offset outlasts a restart", || groups::require_offset(&pair.target, "billing", 4))
}

/// The cut-over of `_schemas` refuses beside the source's registry. After a forced one, new ids leave room for the lost ones.
pub(super) fn registry(pair: &mut Pair) -> Outcome {
    let address = format!("127.0.0.1:{}", free_port()?);
    // Without SASL and an authorizer, the registry needs no login.
    let node = pair.target.node(1);
    let listeners = format!("listeners=PLAINTEXT://{},CONTROLLER://{}", node.bootstrap(), node.controller());
    node.add_settings(&format!("schema.registry.listener=http://{address}\nauthorizer.class.name=\n{listeners}\n"))?;
    pair.boot()?;
    topics::create(&pair.source, "_schemas", 1, &[("cleanup.policy", "compact")])?;
    let member: BaseConsumer = client(&pair.source.bootstrap()).set("group.id", "schema-registry").create()?;
    member.subscribe(&["_schemas"])?;
    until("the old registry joins its group", || {
        member.poll(Duration::from_millis(100));
        require(member.assignment()?.count() == 1, "an assignment")
    })?;
    pair.follow()?;
    pair.launch("--stop")?.refuses("schema-registry")?;

    pair.run("--stop --force")?;
    for (kind, id) in [("string", 100_001), ("long", 100_002)] {
        let (body, url) =
            (format!(r#"{{"schema":"\"{kind}\""}}"#), format!("http://{address}/subjects/{kind}/versions"));
        let mut curl = Command::new("curl");
        let answer = Running::start(curl.args(["-sS", "--noproxy", "*", "--json", &body, &url]))?.succeeds()?;
        require(answer.contains(&format!(r#""id":{id}"#)), &format!("the id {id}, not {answer}"))?;
    }
    Ok(())
}

/// One command stops 10,000 topics. Each hundredth has records.
pub(super) fn many_topics(pair: &mut Pair) -> Outcome {
    pair.boot()?;
    let names: Vec<_> = (0..MANY).map(|number| format!("many-{number}")).collect();
    for names in names.chunks(100) {
        topics::create_all(&pair.source, names, 1, &[])?;
        topics::append(&pair.source, &names[0], 0, 10)?;
    }

    pair.follow()?;
    until_within(Duration::from_mins(10), "all partitions have caught up", || {
        // Each description has megabytes.
        thread::sleep(Duration::from_secs(2));
        let all = pair.describe()?.topics.into_iter().flat_map(|it| it.partitions).filter_map(|it| it.progress);
        let count = all.filter(|progress| progress.lag_records == Some(0)).count();
        require(count == MANY, &format!("{MANY} with lag 0, not {count}"))
    })?;
    pair.run("--verify")?;
    pair.cut_over()?;
    names.iter().step_by(100).try_for_each(|name| {
        pair.until_equal(name)?;
        topics::append(&pair.target, name, 0, 1)
    })
}
