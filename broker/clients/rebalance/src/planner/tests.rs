use proptest::{collection::vec, prelude::*, sample::subsequence};

use super::*;

const MIB: u64 = 1 << 20;

fn counts<const N: usize>(target: &Target) -> [usize; N] {
    std::array::from_fn(|index| target.iter().filter(|replicas| replicas.contains(&(index as i32 + 1))).count())
}

fn leaders<const N: usize>(target: &Target) -> [usize; N] {
    std::array::from_fn(|index| target.iter().filter(|replicas| replicas[0] == index as i32 + 1).count())
}

fn bytes(layout: &Layout, target: &Target, id: i32) -> u64 {
    layout.partitions.iter().zip(target).filter(|(_, to)| to.contains(&id)).map(|(it, _)| it.bytes).sum()
}

fn copies(layout: &Layout, target: &Target) -> usize {
    layout.partitions.iter().zip(target).map(|(it, to)| to.iter().filter(|id| !it.replicas.contains(id)).count()).sum()
}

fn racks(layout: &Layout, replicas: &[i32]) -> usize {
    let rack = |id: &i32| layout.broker(*id).unwrap().rack.clone().unwrap_or(id.to_string());
    replicas.iter().map(rack).collect::<BTreeSet<_>>().len()
}

fn sized(mut layout: Layout, mebibytes: impl Fn(usize) -> u64) -> Layout {
    for (index, partition) in layout.partitions.iter_mut().enumerate() {
        partition.bytes = mebibytes(index) * MIB;
    }
    layout
}

fn applied(mut layout: Layout, target: &Target) -> Layout {
    for (partition, replicas) in layout.partitions.iter_mut().zip(target) {
        partition.replicas.clone_from(replicas);
    }
    layout
}

/// Builds a layout whose partitions have three replicas, on the first three brokers.
fn on_three(racks: &str, count: usize) -> Layout {
    let replicas: Vec<&[i32]> = [&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].into_iter().cycle().take(count).collect();
    Layout::of(racks, &replicas)
}

/// Generates up to seven brokers in any state, and up to forty partitions of very different sizes.
fn layouts() -> impl Strategy<Value = Layout> {
    let state = prop_oneof![6 => Just(State::Open), 1 => Just(State::Cordoned), 1 => Just(State::Down)];
    let available_space = prop_oneof![3 => Just(u64::MAX), 1 => 0..3000 * MIB];
    vec((prop::sample::select(&['-', 'a', 'a', 'b', 'c'][..]), state, available_space), 1..8).prop_flat_map(|brokers| {
        let ids: Vec<i32> = (1..=brokers.len() as i32).collect();
        let replicas = subsequence(ids, 1..=brokers.len().min(4)).prop_shuffle();
        let bytes = prop_oneof![Just(0), 0..50 * MIB, 0..2000 * MIB];
        vec((replicas, bytes, 0..12), 0..40).prop_map(move |partitions| {
            let replicas: Vec<&[i32]> = partitions.iter().map(|(replicas, ..)| &replicas[..]).collect();
            let mut layout = Layout::of(&brokers.iter().map(|(rack, ..)| rack).collect::<String>(), &replicas);
            for (broker, (_, state, available_space)) in layout.brokers.iter_mut().zip(&brokers) {
                (broker.state, broker.available_bytes) = (*state, *available_space);
            }
            for (partition, (_, bytes, kind)) in layout.partitions.iter_mut().zip(&partitions) {
                (partition.bytes, partition.is_moving) = (*bytes, *kind == 0);
                partition.leader = partition.leader.filter(|_| *kind != 1);
                partition.name.topic = format!("t{}", kind % 3);
            }
            layout
        })
    })
}

/// Asserts the invariants of every rebalance and decommission.
fn check_safety(layout: &Layout, target: &Target) {
    for (partition, to) in layout.partitions.iter().zip(target) {
        assert_eq!(to.len(), partition.replicas.len(), "the factor of {}", partition.name);
        assert_eq!(to.iter().collect::<BTreeSet<_>>().len(), to.len(), "{to:?}");
        if partition.is_moving || partition.leader.is_none() {
            assert_eq!(*to, partition.replicas);
        }
    }

    for broker in &layout.brokers {
        let incoming = layout.partitions.iter().zip(target);
        let incoming = incoming.filter(|(it, to)| to.contains(&broker.id) && !it.replicas.contains(&broker.id));
        let sizes: Vec<u64> = incoming.map(|(partition, _)| partition.bytes).collect();
        let fits = broker.state == State::Open && sizes.iter().sum::<u64>() < broker.available_bytes;
        assert!(sizes.is_empty() || fits, "{broker:?} gets {sizes:?}");
    }
}

proptest! {
    #[test]
    fn a_rebalance_keeps_factors_racks_and_free_disk(layout in layouts()) {
        let target = rebalance(&layout);
        check_safety(&layout, &target);
        for (partition, to) in layout.partitions.iter().zip(&target) {
            prop_assert!(racks(&layout, to) >= racks(&layout, &partition.replicas));
        }
    }

    #[test]
    fn a_balanced_cluster_gives_an_empty_plan(mut layout in layouts()) {
        // Room that the first plan frees could allow further moves.
        layout.brokers.iter_mut().for_each(|broker| broker.available_bytes = u64::MAX);
        let target = rebalance(&layout);
        prop_assert_eq!(rebalance(&applied(layout, &target)), target);
    }

    #[test]
    fn a_decommission_replaces_the_replicas_of_one_broker(layout in layouts()) {
        let others = |partition: &crate::layout::Partition| {
            let free = layout.brokers.iter().filter(|it| it.state == State::Open && it.available_bytes == u64::MAX);
            free.filter(|it| !partition.replicas.contains(&it.id)).map(|it| it.id).collect::<Vec<_>>()
        };
        match empty(&layout, 1) {
            Err(name) => prop_assert!(others(layout.on(1).find(|it| it.name == name).unwrap()).is_empty()),
            Ok(target) => {
                check_safety(&layout, &target);
                for (partition, to) in layout.partitions.iter().zip(&target) {
                    prop_assert!(partition.replicas.iter().all(|id| *id == 1 || to.contains(id)));
                    if partition.is_moving || partition.leader.is_none() {
                        continue;
                    }
                    prop_assert!(!to.contains(&1));
                    for other in others(partition) {
                        let instead: Vec<i32> = partition.replicas.iter().map(|id| if *id == 1 { other } else { *id }).collect();
                        prop_assert!(racks(&layout, to) >= racks(&layout, &instead));
                    }
                }
            }
        }
    }
}

#[test]
fn three_brokers_become_five_and_three_again_with_the_fewest_copies() {
    let layout = sized(on_three("-----", 30), |_| 100);
    let target = rebalance(&layout);
    assert_eq!((counts(&target), leaders(&target), copies(&layout, &target)), ([18; 5], [6; 5], 36));

    let mut layout = applied(layout, &target);
    for id in [5, 4] {
        let target = empty(&layout, id).unwrap();
        assert_eq!(copies(&layout, &target), layout.on(id).count());
        layout = applied(layout, &target);
        layout.brokers.pop();
    }
    assert_eq!([1, 2, 3].map(|id| layout.on(id).count()), [30; 3]);
}

#[test]
fn brokers_with_equal_counts_exchange_large_replicas_for_small_ones() {
    let layout =
        sized(Layout::of("--", &[[&[1][..]; 8], [&[2][..]; 8]].concat()), |index| if index < 8 { 1000 } else { 0 });
    let target = rebalance(&layout);
    assert_eq!((counts(&target), bytes(&layout, &target, 2)), ([8, 8], 4000 * MIB));
}

#[test]
fn a_small_difference_in_bytes_moves_nothing() {
    let layout =
        sized(Layout::of("--", &[[&[1][..]; 50], [&[2][..]; 50]].concat()), |index| if index < 50 { 108 } else { 100 });
    assert_eq!(copies(&layout, &rebalance(&layout)), 0);
}

#[test]
fn a_new_broker_gets_its_share_of_each_topic() {
    let mut layout = Layout::of("--", &[&[1][..]; 12]);
    for (index, partition) in layout.partitions.iter_mut().enumerate() {
        partition.name.topic = format!("t{}", index / 4);
    }
    for topic in rebalance(&layout).chunks(4) {
        assert_eq!(counts(&topic.to_vec()), [2, 2]);
    }
}

#[test]
fn replicas_in_one_rack_are_spread() {
    let layout = Layout::of("aabb", &[&[1, 2], &[3, 4]]);
    let target = rebalance(&layout);
    assert!(target.iter().all(|replicas| racks(&layout, replicas) == 2), "{target:?}");
    assert_eq!(counts(&target), [1; 4]);
}

#[test]
fn leaders_are_evened_out_without_copies() {
    let layout = Layout::of("---", &[&[1, 2, 3][..]; 6]);
    let target = rebalance(&layout);
    assert_eq!((leaders(&target), copies(&layout, &target)), ([2; 3], 0));
}

#[test]
fn the_leaders_of_each_topic_are_even_too() {
    let mut layout = Layout::of("--", &[[&[1, 2][..]; 4], [&[2, 1][..]; 4]].concat());
    layout.partitions[4..].iter_mut().for_each(|partition| partition.name.topic = "u".to_owned());
    for topic in rebalance(&layout).chunks(4) {
        assert_eq!(leaders(&topic.to_vec()), [2, 2]);
    }
}

#[test]
fn ten_thousand_partitions_need_a_short_search_for_each_copy() {
    for racks in ["-----", "abcaab"] {
        let layout =
            sized(on_three(racks, 10_000), |index| [0, 3, 40, 500, 6000][index * 5 / 10_000] + index as u64 % 7);
        let mut model = Model::new(&layout);
        model.balance();
        let target = model.target();

        let copies = copies(&layout, &target);
        assert!(copies < 13_000 && model.examined < copies * 200, "{racks}: {copies} copies, {}", model.examined);
        let [old, new] = [1, 4].map(|id| bytes(&layout, &target, id));
        assert!(old.abs_diff(new) < old / 5, "{racks}: {old} and {new} bytes");
    }
}

#[test]
fn a_node_that_was_alone_shares_replicas_and_leadership() {
    let target = replicate(&Layout::of("---", &[&[1][..]; 6]), |_| true, 2);
    assert_eq!(counts(&target), [6, 3, 3], "the old replicas stay");
    assert_eq!(leaders(&target), [2, 2, 2]);
}

#[test]
fn each_rack_gets_a_replica_first() {
    assert_eq!(replicate(&Layout::of("aabc", &[&[1]]), |_| true, 3), [[1, 3, 4]]);
}

#[test]
fn a_partition_with_enough_replicas_or_of_another_topic_stays() {
    let target = replicate(&Layout::of("---", &[&[2, 3], &[1], &[3]]), |name| name.partition != 2, 2);
    assert_eq!(target, [&[2, 3][..], &[1, 2], &[3]]);
}
