//! Runs members of groups with librdkafka. [`members`](super::members) describes its input and output.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rdkafka::{
    ClientConfig, ClientContext, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance},
};

use super::{HEARTBEAT_MS, REVOCATION_MS, SESSION_TIMEOUT_MS, TOPIC};
use crate::{Outcome, print_line};

const POLL: Duration = Duration::from_millis(200);

/// Present during a hold. Revocation callbacks wait until the cell is set.
static RELEASED: Mutex<Option<Arc<OnceLock<()>>>> = Mutex::new(None);

/// Follows the commands of the standard input until it ends.
pub(crate) fn run(bootstrap: &str) -> Outcome {
    let mut stops = BTreeMap::new();
    for line in io::stdin().lines() {
        let line = line?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["start", group, member, protocol, assignor, ref instance @ ..] => {
                let mut config = ClientConfig::new();
                config.set("bootstrap.servers", bootstrap).set("group.id", group).set("client.id", member);
                config.set("enable.auto.commit", "false").set("auto.offset.reset", "earliest");
                config.set("group.protocol", protocol);
                if protocol == "classic" {
                    config.set("partition.assignment.strategy", assignor);
                    config.set("heartbeat.interval.ms", HEARTBEAT_MS).set("session.timeout.ms", SESSION_TIMEOUT_MS);
                }
                if let [instance] = instance {
                    config.set("group.instance.id", *instance);
                }

                let (name, stop) = (format!("{group} {member}"), Arc::new(AtomicBool::new(false)));
                stops.insert(name.clone(), Arc::clone(&stop));
                let revocation = Duration::from_millis(REVOCATION_MS.parse()?);
                let consumer =
                    config.create_with_context(Member { name, revocation, uncommitted: Mutex::default() })?;
                thread::spawn(move || match consume(&consumer, &stop) {
                    Ok(()) => consumer.context().print("closed"),
                    Err(error) => consumer.context().print(&format!("died {error}")),
                });
            }
            ["stop", group, member] => stops[&format!("{group} {member}")].store(true, Ordering::Release),
            ["hold"] => *lock(&RELEASED) = Some(Arc::default()),
            ["release"] => _ = lock(&RELEASED).take().ok_or("nothing is held")?.set(()),
            _ => return Err(format!("unknown command: {line}").into()),
        }
    }
    Ok(())
}

fn consume(consumer: &BaseConsumer<Member>, stop: &AtomicBool) -> Outcome {
    consumer.subscribe(&[TOPIC])?;
    while !stop.load(Ordering::Acquire) {
        poll(consumer)?;
    }
    consumer.close_queue()?;
    while !consumer.closed() {
        poll(consumer)?;
    }
    Ok(())
}

/// Fails only with a fatal error. librdkafka recovers from the others.
fn poll(consumer: &BaseConsumer<Member>) -> Outcome {
    let member = consumer.context();
    match consumer.poll(POLL) {
        Some(Ok(message)) => {
            member.print(&format!("read {} {}", message.partition(), message.offset()));
            lock(&member.uncommitted).insert(message.partition(), message.offset() + 1);
        }
        Some(Err(error)) => member.print(&format!("warned {error}")),
        None => {}
    }
    consumer.client().fatal_error().map_or(Ok(()), |(code, reason)| Err(format!("{code}: {reason}").into()))
}

struct Member {
    name: String,
    revocation: Duration,
    /// The offset after the last record of each partition.
    uncommitted: Mutex<BTreeMap<i32, i64>>,
}

impl Member {
    fn revoke(&self, consumer: &BaseConsumer<Self>, partitions: &TopicPartitionList) {
        self.print_partitions("revoking", partitions);
        let released = lock(&RELEASED).clone();
        if let Some(released) = released {
            released.wait();
        }
        thread::sleep(self.revocation);

        if let Err(error) = self.commit(consumer, partitions) {
            self.print(&format!("commit-failed {error}"));
        }
        self.print_partitions("revoked", partitions);
    }

    fn commit(&self, consumer: &BaseConsumer<Self>, partitions: &TopicPartitionList) -> Outcome {
        let mut offsets = TopicPartitionList::new();
        for element in partitions.elements() {
            if let Some(offset) = lock(&self.uncommitted).remove(&element.partition()) {
                offsets.add_partition_offset(TOPIC, element.partition(), Offset::Offset(offset))?;
            }
        }
        if offsets.count() > 0 {
            consumer.commit(&offsets, CommitMode::Sync)?;
        }
        Ok(())
    }

    fn print_partitions(&self, event: &str, partitions: &TopicPartitionList) {
        let numbers: Vec<String> = partitions.elements().iter().map(|it| it.partition().to_string()).collect();
        self.print(&format!("{event} {}", numbers.join(" ")));
    }

    fn print(&self, event: &str) {
        print_line(&format!("{} {event}", self.name));
    }
}

impl ClientContext for Member {}

impl ConsumerContext for Member {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(partitions) => self.print_partitions("assigned", partitions),
            Rebalance::Revoke(partitions) if partitions.count() == 0 => {}
            Rebalance::Revoke(partitions) if consumer.assignment_lost() => self.print_partitions("lost", partitions),
            Rebalance::Revoke(partitions) => self.revoke(consumer, partitions),
            Rebalance::Error(error) => self.print(&format!("died {error}")),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics with this lock")
}
