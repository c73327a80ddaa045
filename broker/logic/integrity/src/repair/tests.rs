//! Tests of the choice of a repair.

use super::*;
use crate::peer::tests::sound;
use crate::state::Difference;
use crate::{peer, state};

/// Broker 1 with each integrity that needs a repair, beside each pair of peers.
fn each_situation(mut check: impl FnMut(&Situation<'_>)) {
    // A replica's own staleness does not choose its repair.
    let mut states = state::tests::all();
    states.retain(|it| it.needs_repair() && it.stale.is_none() && it.difference != Some(Difference::Undecided));
    let thirds = peer::tests::all(3);
    for second in peer::tests::all(2) {
        for third in thirds.iter().filter(|it| it.is_in_sync || it.log.is_none()) {
            let peers = &[second.clone(), third.clone()];
            for (integrity, is_compacted) in states.iter().flat_map(|it| [(it, false), (it, true)]) {
                for (leader, offline_end, tiered) in [
                    (Some(1), None, 0..0),
                    (Some(2), None, 0..0),
                    (None, None, 0..0),
                    (None, Some((50, None)), 0..0),
                    (None, Some((50, None)), 0..40),
                ] {
                    let vanished = &[];
                    check(&Situation { id: 1, integrity, is_compacted, vanished, offline_end, leader, peers, tiered });
                }
            }
        }
    }
}

#[test]
fn no_repair_loses_mixes_or_spreads_anything() {
    let mut seen = [false; 4];
    each_situation(|it| {
        let Ok(repair) = it.next_repair() else { return };
        assert_eq!(it.check(&repair), Ok(()), "{it:?}");
        match repair {
            Repair::Forget(_) => seen[0] = true,
            Repair::GiveUp(_) => seen[1] = true,
            Repair::CopyRange { .. } => seen[2] = true,
            Repair::Rebuild(_) => seen[3] = true,
            Repair::GiveUpVanished => panic!("nothing has vanished in {it:?}"),
        }
    });
    assert_eq!(seen, [true; 4]);
}

/// A corrupt replica returned after an unclean election. No other replica had its corrupt batch any more, so it stayed offline.
#[test]
fn a_corrupt_log_without_a_copy_is_rebuilt_only_from_a_complete_leader_that_lacks_its_end() {
    let integrity = &Integrity { corrupt: [(0, "a wrong checksum".to_owned())].into(), ..Integrity::default() };
    let next = |leader: &Peer, end: Offset| {
        let situation = Situation {
            id: 1,
            integrity,
            is_compacted: false,
            vanished: &[],
            offline_end: Some((end, None)),
            leader: Some(leader.id),
            peers: std::slice::from_ref(leader),
            tiered: 0..0,
        };
        situation.next_repair_without_copy()
    };
    let copy = Ok(Repair::CopyRange { sources: vec![Source::Broker(2)], head_from: None });

    let mut leader = sound(2, false);
    let end = leader.log.as_ref().unwrap().offsets.end;
    assert_eq!(next(&leader, end + 1), Ok(Repair::Rebuild(2)));
    assert_eq!(next(&leader, end), copy);
    leader.log.as_mut().unwrap().may_give_log = false;
    assert_eq!(next(&leader, end + 1), copy);
}

#[test]
fn a_follower_of_a_sound_leader_never_waits_and_gives_nothing_up() {
    each_situation(|it| {
        if it.leader == Some(2) && [false, true].map(|is_compacted| sound(2, is_compacted)).contains(&it.peers[0]) {
            let is_mixed = !it.is_compacted && it.peers[0].log.as_ref().is_some_and(|log| log.is_compacted);
            assert!(
                is_mixed || matches!(it.next_repair(), Ok(Repair::CopyRange { .. } | Repair::Rebuild(2))),
                "{it:?}"
            );
            assert_eq!(it.may_give_up(None), Err(Obstacle::LeaderHasThem(2)));
        }
    });
}

/// A follower had some of the lost records, so the leader waited for a copy that could never succeed. The follower could not fetch
/// until then, and writes stopped.
#[test]
fn lost_oldest_records_are_awaited_only_if_they_reach_the_leaders_log() {
    let sources = [Source::Broker(2), Source::Broker(3)];
    let copy = |head_from| Ok(Repair::CopyRange { sources: sources.to_vec(), head_from: Some(head_from) });
    let cases = [
        (false, [10..15, 0..0], Ok(Repair::GiveUp(10..20))),
        (false, [10..14, 15..50], Ok(Repair::GiveUp(10..15))),
        (false, [10..15, 15..50], copy(15)),
        (false, [10..20, 0..0], copy(10)),
        (true, [10..20, 0..0], Ok(Repair::GiveUp(10..20))),
        (true, [10..15, 15..50], Ok(Repair::GiveUp(10..15))),
        (true, [10..21, 0..0], Err(Obstacle::AwaitsBroker(2))),
    ];
    for (is_compacted, logs, expected) in cases {
        let peer = |(id, offsets)| Peer {
            is_in_sync: false,
            log: sound(id, is_compacted).log.map(|log| PeerLog { offsets, ..log }),
            ..sound(id, is_compacted)
        };
        let peers: &[Peer] = &(2..).zip(logs).map(peer).collect::<Vec<_>>();
        let integrity = &Integrity { lost_head: 10..20, ..Integrity::default() };
        let it = Situation {
            id: 1,
            integrity,
            is_compacted,
            vanished: &[],
            offline_end: None,
            leader: Some(1),
            peers,
            tiered: 0..0,
        };
        assert_eq!(it.next_repair(), expected, "{it:?}");
    }
}

#[test]
fn a_single_replica_gives_its_oldest_segments_up_at_once() {
    let integrity = &Integrity { lost_head: 10..20, ..Integrity::default() };
    let alone = Situation {
        id: 1,
        integrity,
        is_compacted: false,
        vanished: &[],
        offline_end: None,
        leader: Some(1),
        peers: &[],
        tiered: 0..0,
    };
    assert_eq!(alone.next_repair(), Ok(Repair::GiveUp(10..20)));
}

#[test]
fn without_a_leader_only_a_log_with_the_same_history_is_copied() {
    let integrity = &Integrity { corrupt: [(0, "wrong checksum".to_owned())].into(), ..Integrity::default() };
    let peer = |id, offsets, epochs| Peer {
        log: sound(id, true).log.map(|log| PeerLog { offsets, epochs: peer::Epochs(epochs), ..log }),
        ..sound(id, true)
    };
    let peers = &[peer(2, 10..60, vec![(2, 45), (1, 10)]), peer(3, 10..50, vec![(1, 10)])];
    let cases = [(45, Ok(Repair::Rebuild(2))), (50, Ok(Repair::Rebuild(3))), (51, Err(Obstacle::NoCompleteReplica))];
    for (end, expected) in cases {
        let offline_end = Some((end, Some(1)));
        let it = Situation {
            id: 1,
            integrity,
            is_compacted: true,
            vanished: &[],
            offline_end,
            leader: None,
            peers,
            tiered: 0..0,
        };
        assert_eq!(it.next_repair(), expected);
    }
}

#[test]
fn a_vanished_segment_is_given_up_only_if_all_replicas_lack_it() {
    let integrity = &Integrity { corrupt: [(10, "missing".to_owned())].into(), ..Integrity::default() };
    let lacking = |id, offsets: Option<Range<Offset>>| {
        let mut peer = sound(id, true);
        peer.log = offsets.zip(peer.log).map(|(it, log)| PeerLog { vanished: vec![it], may_give_log: false, ..log });
        peer
    };
    for (third, is_given_up) in [(Some(20..30), true), (Some(15..35), true), (Some(20..29), false), (None, false)] {
        let (peers, vanished) = (&[lacking(2, Some(20..30)), lacking(3, third)], std::slice::from_ref(&(20..30)));
        let it = Situation {
            id: 1,
            integrity,
            is_compacted: true,
            vanished,
            offline_end: None,
            leader: Some(2),
            peers,
            tiered: 0..0,
        };
        assert_eq!(it.next_repair() == Ok(Repair::GiveUpVanished), is_given_up, "{it:?}");
    }
}

#[test]
fn the_tier_is_the_last_source_of_a_log_that_was_never_compacted() {
    let integrity = &Integrity { corrupt: [(30, "wrong checksum".to_owned())].into(), ..Integrity::default() };
    let copy = |sources| Ok(Repair::CopyRange { sources, head_from: None });
    let down = Peer { log: None, ..sound(2, false) };
    let cases = [
        (false, 10..40, Vec::new(), copy(vec![Source::Tier])),
        (false, 10..40, vec![down], copy(vec![Source::Tier])),
        (false, 10..40, vec![sound(2, false)], copy(vec![Source::Broker(2), Source::Tier])),
        (false, 10..30, Vec::new(), Err(Obstacle::NoOtherReplica)),
        (false, 40..40, Vec::new(), Err(Obstacle::NoOtherReplica)),
        (true, 10..40, Vec::new(), Err(Obstacle::NoCompleteReplica)),
    ];
    for (is_compacted, tiered, peers, expected) in cases {
        let (peers, offline_end) = (peers.as_slice(), Some((50, None)));
        let it = Situation { id: 1, integrity, is_compacted, vanished: &[], offline_end, leader: None, peers, tiered };
        assert_eq!(it.next_repair(), expected, "{it:?}");
    }
}

#[test]
fn a_repair_leaves_a_reserve() {
    assert_eq!(check_space(50, 1_000, 100), Ok(()));
    assert_eq!(check_space(51, 1_000, 100), Err(Obstacle::NoSpace { needed: 101, usable: 100 }));
    assert_eq!(check_space(0, 1 << 40, 1 << 30), Ok(()));
}

#[test]
fn small_logs_and_internal_topics_have_their_own_lanes() {
    assert_eq!([0, (16 << 20) - 1, 16 << 20, 1 << 30, u64::MAX].map(|bytes| lane(bytes, false)), [0, 0, 1, 3, 5]);
    assert_eq!([0, u64::MAX].map(|bytes| lane(bytes, true)), [6, LANES - 1]);
}
