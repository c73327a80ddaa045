//! Members of groups that read the source and commit what they have read.

use std::{
    collections::BTreeMap,
    mem::ManuallyDrop,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use rand::{Rng, rngs::SmallRng};
use rdkafka::{
    ClientConfig, ClientContext, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, ConsumerGroupMetadata, Rebalance},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode},
    message::BorrowedMessage,
};

use super::{
    HEARTBEAT, SESSION_TIMEOUT, SOURCE, client,
    event::{Event, Place},
    history::History,
    log_poll_error,
};
use crate::Outcome;

/// `max.poll.interval.ms` of members that use the protocol of KIP-848.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// An idle member waits this long for a record.
const POLL: Duration = Duration::from_millis(20);

/// Which protocol a group speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    Classic,
    /// That of KIP-848.
    Consumer,
}

/// How the clients of a group are configured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Settings {
    /// They notice soon that a broker is back or that a member is gone.
    Quick,
    /// The defaults of librdkafka.
    Default,
}

impl Settings {
    pub(crate) fn client(self, bootstrap: &str) -> ClientConfig {
        match self {
            Self::Quick => client(bootstrap),
            Self::Default => ClientConfig::new().set("bootstrap.servers", bootstrap).clone(),
        }
    }
}

/// A group of these tests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Group {
    pub(crate) name: &'static str,
    pub(crate) protocol: Protocol,
    pub(crate) settings: Settings,
}

/// A member's place in its group, as its rebalances told it.
pub(crate) struct Membership {
    history: History,
    group: Group,
    member: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// How many rebalances there were.
    rebalances: usize,
    /// The generation of the last one.
    metadata: Option<ConsumerGroupMetadata>,
    /// Whether it has missed `max.poll.interval.ms` since its last assignment.
    is_late: bool,
    polled_at: Option<Instant>,
    /// Where to go on in each partition, as far as that was read and not committed.
    uncommitted: BTreeMap<i32, i64>,
}

impl Membership {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with this lock")
    }

    /// The member's group.
    pub(crate) fn group(&self) -> Group {
        self.group
    }

    /// How many rebalances there were so far.
    pub(crate) fn rebalances(&self) -> usize {
        self.state().rebalances
    }

    /// The member's generation, for commits in transactions.
    pub(crate) fn with_metadata<T>(&self, with: impl FnOnce(&ConsumerGroupMetadata) -> T) -> Option<T> {
        self.state().metadata.as_ref().map(with)
    }

    /// Notes that the member goes on in these partitions where its group has committed.
    fn note_assigned(&self, partitions: &TopicPartitionList) {
        let (group, member) = (self.group.name, self.member);
        for element in partitions.elements() {
            self.history.record(Event::Assigned { group, member, partition: element.partition() });
        }
    }

    /// Notes what was read.
    pub(crate) fn note_read(&self, message: &BorrowedMessage<'_>) -> Outcome<Place> {
        let at = Place { partition: message.partition(), offset: message.offset() };
        let name = std::str::from_utf8(message.payload().unwrap_or_default())?.parse()?;
        self.history.record(Event::Read { group: self.group.name, member: self.member, at, name });
        self.state().uncommitted.insert(at.partition, at.offset + 1);
        Ok(at)
    }
}

impl ClientContext for Membership {}

impl ConsumerContext for Membership {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        self.state().rebalances += 1;
        match rebalance {
            Rebalance::Assign(partitions) => {
                self.state().is_late = false;
                self.note_assigned(partitions);
            }
            // What was not committed is the next owner's.
            Rebalance::Revoke(partitions) => {
                for element in partitions.elements() {
                    self.state().uncommitted.remove(&element.partition());
                }
            }
            Rebalance::Error(_) => {}
        }
    }

    fn post_rebalance(&self, consumer: &BaseConsumer<Self>, _: &Rebalance<'_>) {
        self.state().metadata = consumer.group_metadata();
    }
}

/// A member's consumer. It is never closed: where a rebalance is under way, librdkafka may wait for ever for a coordinator's thread
/// that has ended.
pub(crate) type Member = ManuallyDrop<BaseConsumer<Membership>>;

/// A new member, subscribed to the source.
pub(crate) fn join(bootstrap: &str, history: &History, group: Group) -> KafkaResult<Member> {
    let mut config = group.settings.client(bootstrap);
    config.set("group.id", group.name).set("auto.offset.reset", "earliest").set("enable.auto.commit", "false");
    if group.settings == Settings::Quick {
        config.set("fetch.wait.max.ms", "50");
    }
    match group.protocol {
        Protocol::Classic if group.settings == Settings::Default => &mut config,
        Protocol::Classic => config
            .set("session.timeout.ms", SESSION_TIMEOUT.as_millis().to_string())
            .set("heartbeat.interval.ms", HEARTBEAT.as_millis().to_string()),
        Protocol::Consumer => config
            .set("group.protocol", "consumer")
            // A member that missed the answer with its assignment does not ask again after a timeout, and Kafka does
            // not repeat it. After this time the coordinator fences a member that gives nothing back, which joins anew.
            .set("max.poll.interval.ms", MAX_POLL_INTERVAL.as_millis().to_string()),
    };
    let membership =
        Membership { history: history.clone(), group, member: history.new_name(), state: Mutex::default() };
    let consumer: BaseConsumer<Membership> = config.create_with_context(membership)?;
    consumer.subscribe(&[SOURCE])?;
    Ok(ManuallyDrop::new(consumer))
}

/// Polls the consumer. A member that has exceeded `max.poll.interval.ms` pauses first, because each poll makes librdkafka
/// postpone the heartbeat that rejoins the group. Errors are logged.
pub(crate) fn poll(member: &Member, timeout: Duration) -> Outcome<Option<BorrowedMessage<'_>>> {
    let is_late = {
        let mut state = member.context().state();
        state.is_late |= state.polled_at.replace(Instant::now()).is_some_and(|at| at.elapsed() > MAX_POLL_INTERVAL);
        state.is_late
    };
    if is_late && member.assignment().is_ok_and(|partitions| partitions.count() == 0) {
        thread::sleep(2 * HEARTBEAT);
    }

    let error = match member.poll(timeout).transpose() {
        Ok(message) => return Ok(message),
        Err(error) => error,
    };
    log_poll_error(member.context().group.name, &error);
    // If its OffsetFetch gets one of these, librdkafka may never start to read (librdkafka issue 5586).
    if let KafkaError::MessageConsumption(
        RDKafkaErrorCode::NotCoordinator
        | RDKafkaErrorCode::CoordinatorNotAvailable
        | RDKafkaErrorCode::CoordinatorLoadInProgress,
    ) = error
        && member.assignment()?.count() > 0
    {
        assign_again(member)?;
    }
    Ok(None)
}

/// Reads on from what the group has committed. This counts as a rebalance.
pub(crate) fn assign_again(member: &Member) -> Outcome {
    let (membership, mut assigned) = (member.context(), member.assignment()?);
    assigned.set_all_offsets(Offset::Invalid)?;
    membership.note_assigned(&assigned);
    membership.state().rebalances += 1;
    membership.state().uncommitted.clear();

    match membership.group.protocol {
        Protocol::Classic => member.assign(&assigned)?,
        Protocol::Consumer => {
            member.incremental_unassign(&assigned)?;
            member.incremental_assign(&assigned)?;
        }
    }
    Ok(())
}

/// Gives up the partitions and says farewell.
pub(crate) fn leave(member: Member) -> Outcome {
    member.unsubscribe();
    while member.assignment()?.count() > 0 {
        let _ = member.poll(POLL);
    }
    // A rebalance that was under way comes to its end only if somebody takes part in it, and the others wait for that.
    thread::spawn(move || {
        loop {
            let _ = member.poll(Duration::from_secs(1));
        }
    });
    Ok(())
}

/// Reads, and commits now and then and whenever nothing comes, until it is told to stop.
pub(crate) fn read_and_commit(consumer: Member, random: &mut SmallRng, stop: &AtomicBool) -> Outcome {
    let mut until_commit = 0;
    while !stop.load(Ordering::Acquire) {
        if let Some(message) = poll(&consumer, POLL)? {
            consumer.context().note_read(&message)?;
            if until_commit > 0 {
                until_commit -= 1;
                continue;
            }
        }
        commit(&consumer)?;
        until_commit = random.random_range(0..40);
    }
    leave(consumer)
}

fn commit(consumer: &BaseConsumer<Membership>) -> Outcome {
    let membership = consumer.context();
    let next: Vec<Place> = std::mem::take(&mut membership.state().uncommitted)
        .into_iter()
        .map(|(partition, offset)| Place { partition, offset })
        .collect();
    if next.is_empty() {
        return Ok(());
    }
    let group = membership.group.name;
    membership.history.record_all(next.iter().map(|&next| Event::Committing { group, next }));
    if consumer.commit(&as_list(&next)?, CommitMode::Sync).is_ok() {
        membership.history.record_all(next.iter().map(|&next| Event::Committed { group, next }));
    } else {
        // Another commit follows, unless somebody has read further or a rebalance has taken the partition.
        let mut state = membership.state();
        for next in next {
            state.uncommitted.entry(next.partition).or_insert(next.offset);
        }
    }
    Ok(())
}

/// Places of the source as the client wants them.
pub(crate) fn as_list(places: &[Place]) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for place in places {
        list.add_partition_offset(SOURCE, place.partition, Offset::Offset(place.offset))?;
    }
    Ok(list)
}
