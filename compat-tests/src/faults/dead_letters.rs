//! A rejected record waits for its dead-letter topic, also through a kill of the broker.

use uuid::Uuid;

use super::{Bench, Case, Need, broker::Broker, require};
use crate::{
    Outcome,
    cluster::Cluster,
    context::Context,
    raw::{
        records,
        requests::{Topic, fetch, from_offset},
        share::{ACCEPT, REJECT, acknowledged, share_acknowledge, share_fetch},
    },
    scenarios::share::ShareQueue,
};

pub(crate) const CASES: &[Case] =
    &[Case { name: "dead-letter-waits-through-a-kill", need: Need::Nothing, run: waits_through_a_kill }];

const TOPIC: &str = "dlq.jobs";
const GROUP_CONFIGS: &[(&str, &str)] = &[
    ("share.auto.offset.reset", "earliest"),
    ("errors.deadletterqueue.topic.name", TOPIC),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];

fn waits_through_a_kill(bench: &mut Bench<'_>) -> Outcome {
    let (tools, mut jvm) = (bench.tools, None);
    let mut broker = Broker::create(tools, &[], &[])?;
    broker.start()?;
    let queue = reject_the_first_record(&Context::new(&mut broker, tools, &mut jvm))?;
    broker.kill()?;
    broker.start()?;

    let context = Context::new(&mut broker, tools, &mut jvm);
    let start_offset = context.until("the share coordinator", |context| {
        let summary = context.demand(1, &queue.state(&[0]).summary())?;
        let row = &summary.results[0].partitions[0];
        Ok((row.error_code == 0).then_some(row.start_offset))
    })?;
    require(start_offset == 0, || format!("the group is at offset {start_offset}, and offset 0 has no dead letter"))?;

    context.create_topic(TOPIC, 1, &[("errors.deadletterqueue.group.enable", "true")])?;
    let mut connection = context.connect()?;
    connection.send(2, &share_fetch(&queue.group, "member", 0, vec![acknowledged(queue.id, 0, &[])]))?;
    let letters = context.until("the dead letter", |context| {
        let request = fetch(12, Topic { name: TOPIC, id: Uuid::nil() }, vec![from_offset(0, 0)]);
        let bytes = context.demand(12, &request)?.responses[0].partitions[0].records.clone().unwrap_or_default();
        Ok(Some(records::values(&bytes)).filter(|letters| !letters.is_empty()))
    })?;
    require(letters.len() == 1 && letters[0].2 == b"job", || format!("the dead letters are {letters:?}"))
}

/// Rejects the first of four records, and accepts the others. Each acknowledgement stores the start offset before it.
fn reject_the_first_record(context: &Context<'_>) -> Outcome<ShareQueue> {
    let queue = ShareQueue::joined(context, "jobs", 1, GROUP_CONFIGS)?;
    queue.append(context, &[4])?;
    let mut connection = context.connect()?;
    connection.call(2, &share_fetch(&queue.group, "member", 0, vec![acknowledged(queue.id, 0, &[])]))?;
    for (epoch, kind) in (1..).zip([REJECT, ACCEPT, ACCEPT, ACCEPT]) {
        let offset = i64::from(epoch) - 1;
        let topics = vec![acknowledged(queue.id, 0, &[(offset, offset, &[kind])])];
        let answer = connection.call(2, &share_acknowledge(&queue.group, "member", epoch, topics))?;
        let response = answer.response().ok_or("no answer to ShareAcknowledge")?;
        let is_confirmed = response.error_code == 0 && response.responses[0].partitions[0].error_code == 0;
        require(is_confirmed, || format!("an acknowledgement is answered {response:?}"))?;
    }
    Ok(queue)
}
