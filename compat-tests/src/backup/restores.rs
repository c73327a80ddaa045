//! Interrupted restores, and the options of `restore`.

use std::{fs, process::Command, sync::mpsc, time::Duration};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use serde_json::json;

use super::{
    command::{self, Backup},
    histories::start_with_orders,
    proxy::Request,
    records::GROUP,
};
use crate::{
    Outcome,
    crash_groups::client,
    mirroring::{
        groups,
        pair::Pair,
        program::{Running, require_words, tool},
        topics::{self, ORDERS, PAYMENTS},
    },
    moving::site::{Side, Site},
    raw::{
        Batch,
        requests::{fetch, from_offset},
    },
    scenarios::produce::now_ms,
    schemas::registry::{Registry, avro},
    testbed::nodes::until,
    zookeeper::setup::require,
};

/// A restore is killed, and repeated. The second one loses the leader of its partition.
pub(super) fn killed(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    start_with_orders(pair)?;
    groups::commit(&pair.source, GROUP, ORDERS, 7)?;
    // Each point adds a chunk.
    for _ in 0..4 {
        topics::append_large(&pair.source, ORDERS, 100)?;
        backup.save(&pair.source)?;
    }
    let (words, chunks) =
        (format!("{} --replication-factor 3", command::restore(&pair.target)), backup.objects("/chunks/")?);
    let (asked, requests) = mpsc::channel();
    let launch = || {
        let (asked, last) = (asked.clone(), chunks[chunks.len() - 1].clone());
        backup.launch_held(&words, move |line| {
            _ = asked.send(line.to_owned());
            line.starts_with("GET ") && line.contains(&last)
        })
    };

    let mut first = launch()?;
    let held = first.expect_request()?;
    for id in pair.target.all() {
        let segment = pair.target.node(id).data_dir().join("orders-0/00000000000000000000.log");
        until("each replica has two chunks", || require(fs::metadata(&segment)?.len() > 20_000_000, "20 MB"))?;
    }
    drop((first, held));
    require_closed(&pair.target, ORDERS)?;
    let reads_first_chunk =
        || requests.try_iter().filter(|line| line.starts_with("GET ") && line.contains(&chunks[0])).count();
    require(reads_first_chunk() > 0, "the first restore reads the first chunk")?;

    let mut second = launch()?;
    let held = second.expect_request()?;
    let leader = topics::describe(&pair.target, ORDERS)?.topics[0].partitions[0].leader_id.0 as usize;
    pair.target.kill(&[leader])?;
    held.pass();
    second.finish(Request::pass)?.succeeds()?;
    require(reads_first_chunk() == 0, "the second restore continues after the first chunk")?;

    // Each replica must have the records.
    let logs = topics::logs(&pair.source, ORDERS)?;
    pair.target.start(Side::Milena, &[leader])?;
    for id in pair.target.all() {
        pair.target.stop(&[id])?;
        topics::require_logs(&pair.target, ORDERS, &logs)?;
        pair.target.start(Side::Milena, &[id])?;
    }
    until("the group is loaded", || groups::require_offset(&pair.target, GROUP, 7))?;
    topics::append(&pair.target, ORDERS, 0, 1)
}

/// If the topic exists, partition 0 must serve no consumer and no producer.
pub(super) fn require_closed(site: &Site, topic: &str) -> Outcome {
    if !topic_names(site)?.iter().any(|name| name == topic) {
        return Ok(());
    }
    let request = fetch(11, topics::named(topic), vec![from_offset(0, 0)]);
    let answer = topics::call(&mut topics::to_leader(site, topic, 0)?, 11, &request)?;
    let mut rows = answer.responses.iter().flat_map(|it| &it.partitions);
    require(
        rows.all(|row| row.records.as_ref().is_none_or(bytes::Bytes::is_empty)),
        "no record of an unfinished restore",
    )?;
    require(topics::write(site, topic, 0, &topics::orders(1))?.0 != 0, "no write to an unfinished restore")
}

/// Without the topics of the coordinators.
pub(super) fn topic_names(site: &Site) -> Outcome<Vec<String>> {
    Ok(tool(site, "topics --list --exclude-internal")?.split_whitespace().map(str::to_owned).collect())
}

/// The choice of topics, `--dry-run`, `--no-groups`, `--acls`, `--as`, and a group with a member.
pub(super) fn options(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    start_with_orders(pair)?;
    let (source, target) = (&pair.source, &pair.target);
    [PAYMENTS, "orders-draft", "other"].iter().try_for_each(|topic| topics::create(source, topic, 1, &[]))?;
    groups::commit(source, GROUP, ORDERS, 7)?;
    tool(source, "acls --add --allow-principal User:ann --operation Read --topic orders")?;
    let point =
        backup.new_point(&format!("{} --topics orders.*|payments --exclude-topics .*-draft", command::run(source)))?;
    require(point.topics == 2, &format!("two topics in {point:?}"))?;
    let logs = topics::logs(source, ORDERS)?;

    // Beside the original, the group keeps its newer offset.
    topics::append(source, ORDERS, 0, 10)?;
    groups::commit(source, GROUP, ORDERS, 15)?;
    backup.succeeds(&format!("{} --topics orders --as orders.old", command::restore(source)))?;
    topics::require_logs(source, "orders.old", &logs)?;
    groups::require_offset(source, GROUP, 15)?;

    let restore = command::restore(target);
    require_words(&backup.succeeds(&format!("{restore} --acls --dry-run"))?, &[ORDERS, PAYMENTS])?;
    topics::create(target, "own", 1, &[])?;
    let member: BaseConsumer = client(&target.bootstrap()).set("group.id", GROUP).create()?;
    member.subscribe(&["own"])?;
    until("a member joins the group", || {
        member.poll(Duration::from_millis(100));
        require(member.assignment()?.count() == 1, "an assignment")
    })?;
    backup.launch(&restore)?.refuses(GROUP)?;
    require(topic_names(target)? == ["own"], "a dry run and a refusal create no topic")?;

    backup.succeeds(&format!("{restore} --topics orders --no-groups"))?;
    require(topic_names(target)? == [ORDERS, "own"], "only the chosen topic")?;
    require(groups::committed(target, GROUP)?.offsets.is_empty(), "no offset with --no-groups")?;
    require(!tool(target, "acls --list")?.contains("User:ann"), "no ACL without --acls")?;
    drop(member);

    pair.renew_target()?;
    backup.succeeds(&format!("{} --acls", command::restore(&pair.target)))?;
    groups::require_offset(&pair.target, GROUP, 7)?;
    let (there, here) = (tool(&pair.source, "acls --list")?, tool(&pair.target, "acls --list")?);
    require(here == there, &format!("the ACLs {there}, not {here}"))
}

/// The saved retention would delete the restored records. They stay until the user runs the printed command.
pub(super) fn retention(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    pair.source.node(1).add_settings("log.initial.task.delay.ms=86400000\n")?;
    pair.target.node(1).add_settings("log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=200\n")?;
    pair.boot()?;
    let (source, target) = (&pair.source, &pair.target);
    let create_expired = |site: &Site, topic: &str| {
        topics::create(site, topic, 1, &[("retention.ms", "3600000")])?;
        topics::append_batch(site, topic, 0, &Batch::new(now_ms() - 7_200_000, &["old"]))
    };
    let until_deleted =
        |topic| until("retention deletes the record", || require(topics::offsets(target, topic)?[0] == (1..1), topic));
    create_expired(source, ORDERS)?;
    let printed = backup.restore(target, &backup.save(source)?)?;

    // The second topic shows that a whole round of retention has run.
    for topic in ["first", "second"] {
        create_expired(target, topic)?;
        until_deleted(topic)?;
    }
    topics::require_logs(target, ORDERS, &topics::logs(source, ORDERS)?)?;

    let advice = printed.lines().find(|line| line.ends_with("--only retention")).ok_or(&*printed)?;
    let script = format!("{} --yes", advice.replacen("milena ", "\"$0\" ", 1));
    Running::start(Command::new("sh").args(["-c", &script]).arg(&target.tools.milena))?.succeeds()?;
    until_deleted(ORDERS)
}

/// The target's registry serves the saved ids, and gives out higher ones.
pub(super) fn schemas(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    let (old, new) = (Registry::add_to(&pair.source)?.remove(0), Registry::add_to(&pair.target)?.remove(0));
    start_with_orders(pair)?;
    let ids = [old.register("orders-value", "Order")?, old.register("payments-value", "Payment")?];
    backup.save(&pair.source)?;

    let restore = command::restore(&pair.target);
    backup.succeeds(&format!("{restore} --topics orders --as plain --no-schemas"))?;
    require(topic_names(&pair.target)? == ["plain"], "no schemas with --no-schemas")?;
    backup.succeeds(&restore)?;
    new.require("/subjects", &json!(["orders-value", "payments-value"]))?;
    for (id, name) in ids.iter().zip(["Order", "Payment"]) {
        let schema = new.get(&format!("/schemas/ids/{id}"))?;
        require(schema["schema"] == avro(name), &format!("the id {id} is {name}, not {schema}"))?;
    }
    let id = new.register("receipts-value", "Receipt")?;
    require(id > ids[1], &format!("an id above {ids:?}, not {id}"))
}
