//! The weights of groups against the memory that they really take.

#![expect(unsafe_code, reason = "a global allocator is an unsafe trait; it only counts and passes on")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};

use super::super::test_client::{Consumer, Groups};
use crate::group::request::GroupRequest;
use crate::group::settings::GroupSettings;
use crate::group::test_support::Member;
use crate::group::text::to_str_bytes;
use crate::shard::Shard as _;
use crate::test_support::client;

const GROUPS: usize = 20;

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    static FREED_BYTES: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: every call is passed on unchanged to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that the system's allocator asks for.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        let in_glibc = (layout.size() + 8).next_multiple_of(16).max(32);
        let _ = FREED_BYTES.try_with(|freed| freed.set(freed.get().wrapping_add(in_glibc)));
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[derive(Clone, Copy, Debug)]
enum Protocol {
    Classic,
    Consumer,
}

/// The weight of a stable group with an offset for each partition, and the bytes that it takes.
fn measure(protocol: Protocol, members: usize, topics: usize, partitions: i32) -> (usize, usize) {
    let mut groups = Groups::new(GroupSettings {
        group_initial_rebalance_delay_ms: 1,
        consumer: crate::group::test_support::at_once(),
        ..GroupSettings::default()
    });
    let topics: Vec<String> = (0..topics).map(|index| format!("orders-{index}")).collect();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    groups.set_topics(&topics.iter().map(|topic| (*topic, partitions)).collect::<Vec<_>>());

    for index in 0..GROUPS {
        let name = format!("application-{index:06}");
        commit(&mut groups, &name, &topics, partitions);
        match protocol {
            Protocol::Classic => {
                let member = Member::new(&name, &topics).with_protocols(&["range", "cooperative-sticky"]);
                groups.settle(&mut vec![member; members]);
            }
            Protocol::Consumer => {
                let mut all: Vec<_> = (0..members).map(|id| Consumer::new(&format!("{id:022}"), &topics)).collect();
                for member in (0..members).cycle().take(4 * members) {
                    let response = groups.beat(all[member].full_request().with_group_id(GroupId(to_str_bytes(&name))));
                    all[member].obey(&response);
                }
            }
        }
    }

    // The log shares names with the shard.
    groups.shard.on_high_watermark(groups.log.len() as i64);
    groups.log.clear();
    let (weight, before) = (groups.shard.weight(), FREED_BYTES.get());
    drop(groups.shard);
    (weight / GROUPS, FREED_BYTES.get().wrapping_sub(before) / GROUPS)
}

fn commit(groups: &mut Groups, group: &str, topics: &[&str], partitions: i32) {
    let entries = || (0..partitions).map(|index| OffsetCommitRequestPartition::default().with_partition_index(index));
    let topic = |name: &&str| {
        OffsetCommitRequestTopic::default()
            .with_name(TopicName(to_str_bytes(name)))
            .with_partitions(entries().collect())
    };
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(to_str_bytes(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.iter().map(topic).collect());
    groups.call(GroupRequest::OffsetCommit { client: client("client", 8), request, commit_timestamps: Vec::new() });
}

#[test]
fn a_group_weighs_at_least_its_memory_and_less_than_twice_as_much() {
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        for (members, topics, partitions) in [(1, 0, 0), (1, 1, 1), (1, 1, 30), (1, 9, 1), (3, 2, 6), (9, 1, 9)] {
            let (weight, bytes) = measure(protocol, members, topics, partitions);
            let shape = format!("{protocol:?}, {members} members, {topics} topics of {partitions} partitions");
            assert!((bytes..2 * bytes).contains(&weight), "{shape}: weighs {weight}, takes {bytes}");
        }
    }
}

/// With 1 GiB, of which coordinators get a quarter, new groups were refused from 26,000 on. Kafka holds 100,000.
#[test]
fn a_hundred_thousand_small_groups_fit_into_a_quarter_of_a_gibibyte() {
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        let (weight, _) = measure(protocol, 1, 1, 1);
        assert!(100_000 * weight < 256 << 20, "{protocol:?}: {weight}");
    }
}
