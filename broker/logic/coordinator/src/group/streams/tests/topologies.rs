//! Partition counts of internal topics, and topologies that are wrong or hostile.

use milena_protocol::messages::streams_group::CopartitionGroup;
use proptest::prelude::*;

use super::*;
use crate::Shard as _;

const TOPICS: [(&str, i32); 3] = [("two", 2), ("four", 4), ("large", 2_000)];

fn joined(part: Subtopology, source_topics: &[i16], repartition_source_topics: &[i16]) -> Subtopology {
    let (source_topics, repartition_source_topics) = (source_topics.to_vec(), repartition_source_topics.to_vec());
    let group = CopartitionGroup { source_topics, repartition_source_topics, source_topic_regex: Vec::new() };
    Subtopology { copartition_groups: vec![group], ..part }
}

/// The error or the status of a first member, and the topics to create.
fn response_text(groups: &mut Groups, subtopologies: Vec<Subtopology>) -> String {
    let request = Thread { topology: Topology { epoch: 0, subtopologies }, ..Thread::new("1", "p") }.request();
    let group_id = groups.log.len().to_string().into();
    let (response, missing) = send(groups, StreamsGroupHeartbeatRequest { group_id, ..request });
    let mut words = vec![response.error_code.to_string()];
    words.extend(response.error_message.map(|message| message.to_string()));
    words.extend(response.status.iter().flatten().map(|it| format!("{}: {}", it.status_code, it.status_detail)));
    words.extend(missing.iter().map(|topic| format!("{}={}", topic.name, topic.partitions)));
    words.join(" ")
}

#[test]
fn internal_topics_get_kafkas_partition_counts_or_its_reason() {
    let writer = || part("0", &["four"], &[], &["r"], &[]);
    let reader = |partitions| part("1", &["two"], &[("r", partitions)], &[], &["c"]);
    let mut groups = groups(&TOPICS[..2]);
    for (topology, expected) in [
        (vec![], "0"),
        (vec![writer(), reader(0)], "0 3: Internal topics are missing: r, c r=4 c=4"),
        (vec![writer(), reader(7)], "0 3: Internal topics are missing: r, c r=7 c=7"),
        (vec![writer(), joined(reader(0), &[0], &[0])], "0 3: Internal topics are missing: r, c r=2 c=2"),
        (
            vec![writer(), joined(reader(7), &[0], &[0])],
            "0 2: Number of partitions [7] of repartition topic [r] doesn't match number of partitions [2] of the source topic.",
        ),
        (
            vec![joined(part("0", &["two", "four"], &[], &[], &[]), &[0, 1], &[])],
            "0 2: Following topics do not have the same number of partitions: [{four=4, two=2}]",
        ),
        (
            vec![part("0", &["two"], &[], &[], &["four"])],
            "0 2: Existing topic four has different number of partitions: expected 2, found 4",
        ),
        (
            vec![part("0", &["e", "d", "c", "b", "a"], &[], &[], &[])],
            "0 1: Source topics a, b, c and 2 additional topics are missing.",
        ),
        (vec![part("0", &[], &[], &[], &[])], "130 No source topics found for subtopology 0"),
        (
            vec![reader(0)],
            "130 Failed to compute number of partitions for all repartition topics, because a repartition source topic is never used as a sink topic.",
        ),
        (
            vec![part("0", &[], &[("a", 0)], &["b"], &[]), part("1", &[], &[("b", 0)], &["a"], &[])],
            "130 Failed to compute number of partitions for all repartition topics. There may be loops in the topology that cannot be resolved.",
        ),
        (vec![joined(writer(), &[1], &[])], "-1"),
        (vec![joined(writer(), &[], &[-1])], "-1"),
        (vec![writer(), writer()], "-1"),
        (vec![writer(), reader(-5)], "-1"),
    ] {
        assert_eq!(response_text(&mut groups, topology), expected);
    }
}

#[test]
fn a_join_of_repartition_topics_ignores_the_fixed_counts_of_other_topics() {
    let topology = |[a, b, c, d]: [i32; 4]| {
        vec![
            part("0", &["four"], &[], &["a", "b", "c", "d"], &[]),
            joined(part("1", &[], &[("a", a), ("b", b)], &[], &[]), &[], &[0, 1]),
            joined(part("2", &[], &[("c", c), ("d", d)], &[], &[]), &[], &[0, 1]),
        ]
    };
    let mut groups = groups(&TOPICS[..2]);
    for (counts, expected) in [
        ([2, 2, 6, 0], "a=2 b=2 c=6 d=6"),
        ([0, 0, 1, 0], "a=4 b=4 c=1 d=1"),
        ([2, 3, 0, 0], "do not have the same number of partitions: [{a=2, b=3}]"),
    ] {
        let text = response_text(&mut groups, topology(counts));
        assert!(text.ends_with(expected), "{text}");
    }

    // Kafka 4.4.0 creates the topics of the second case like this. The application must keep running.
    groups.set_topics(&[("four", 4), ("a", 1), ("b", 1), ("c", 1), ("d", 1)]);
    assert_eq!(response_text(&mut groups, topology([0, 0, 1, 0])), "0");
}

#[test]
fn a_stored_topology_accepts_members_that_list_its_joins_in_any_order() {
    let mut groups = groups(&[("a", 2), ("b", 2), ("c", 2)]);
    for (id, joins, error_code) in [
        ("1", [[2, 1], [1, 0]], 0),
        ("2", [[2, 1], [1, 0]], 0),
        ("3", [[0, 1], [1, 2]], 0),
        ("4", [[0, 1], [0, 2]], 131),
    ] {
        let mut thread = Thread::new(id, id);
        let joins = joins.map(|at| CopartitionGroup { source_topics: at.to_vec(), ..CopartitionGroup::default() });
        thread.topology.subtopologies =
            vec![Subtopology { copartition_groups: joins.to_vec(), ..part("0", &["a", "b", "c"], &[], &[], &[]) }];
        assert_eq!(thread.beat(&mut groups).error_code, error_code, "{joins:?}");
        groups.reload();
    }
}

#[test]
fn a_hostile_topology_costs_bounded_memory_and_time() {
    let mut groups = groups(&TOPICS);
    let huge = vec![part("0", &["two"], &[], &["r"], &[]), part("1", &[], &[("r", i32::MAX)], &[], &["c"])];
    assert!(response_text(&mut groups, huge).ends_with("r=2147483647 c=2147483647"));
    let wide = (0..1_000).map(|id| part(&id.to_string(), &["large"], &[], &[], &[])).collect();
    assert!(response_text(&mut groups, wide).starts_with("0 2: The topology has 2000000 tasks"));
    assert!(groups.shard.weight() < 1 << 20);

    let link = |at: i32| part(&at.to_string(), &[], &[(&format!("r{}", at + 1), 0)], &[&format!("r{at}")], &[]);
    let chain = (0..2_000).map(link).chain([part("first", &["two"], &[], &["r2000"], &[])]).collect();
    assert!(response_text(&mut groups, chain).starts_with("130 The topology is too large"));

    groups.memory = 8 << 20;
    let many = (0..10).map(|id| part(&id.to_string(), &["large"], &[], &[], &[])).collect();
    assert_eq!(response_text(&mut groups, many), "15 The coordinator is out of memory.");
}

fn any_part() -> impl Strategy<Value = Subtopology> {
    let name = || prop::sample::select(&["two", "four", "a", "b"][..]);
    let names = || prop::collection::vec(name(), 0..3);
    let counts = prop::sample::select(&[0, 0, 0, 2, 4, -1, i32::MAX, i32::MIN][..]);
    let indexes = || prop::collection::vec(-1..2_i16, 0..2);
    let lists = (names(), prop::collection::vec((name(), counts), 0..3), names(), names());
    (0..20_u8, lists, indexes(), indexes()).prop_map(|(id, (mut sources, read, sinks, logs), one, other)| {
        sources.retain(|name| name.len() > 1);
        joined(part(&id.to_string(), &sources, &read, &sinks, &logs), &one, &other)
    })
}

proptest! {
    #[test]
    fn no_topology_causes_a_panic_and_a_refused_one_leaves_nothing(parts in prop::collection::vec(any_part(), 0..3)) {
        let mut groups = groups(&TOPICS[..2]);
        let response_text = response_text(&mut groups, parts);
        prop_assert_eq!(response_text.starts_with('0'), !groups.log.is_empty());
        groups.reload();
        groups.call(GroupRequest::DescribeStreamsGroup { group: "0".into() });
    }
}
