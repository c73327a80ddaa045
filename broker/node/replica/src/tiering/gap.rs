//! A leader whose log starts after the end of the tier, because an operator has removed segments that were not uploaded.
//!
//! The tier is never given up for that. The offsets between come from another replica, or become an empty batch. `newer`
//! first makes sure that the store does not have them.

use std::ops::Range;
use std::time::Duration;

use milena_partition_core::FollowerLog;
use milena_protocol::Offset;

use super::led::{LedPartition, milliseconds};

/// With this config, the operator allows the leader to skip the gap instead of waiting for a replica.
const CONSENT: &str = "unclean.leader.election.enable";

/// What the leader does about the gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A follower that is in sync has some of the offsets, and must lead.
    GiveWay,
    /// The leader waits for the given broker, which may have some of the offsets.
    WaitFor(i32),
    /// No replica has the offsets, or the operator has accepted their loss.
    Skip,
}

/// Decides how to handle the gap, and logs a warning unless the gap is skipped. `age` is the time since this broker
/// became the leader.
pub(super) fn judge(led: &LedPartition, gap: &Range<Offset>, age: Duration) -> Verdict {
    let (name, image, remote) = (&led.partition.topic_partition, led.context.image(), &led.context.remote);
    let consent = image.configs.topic(&name.topic).get(CONSENT);
    // The config may have been set long ago, and the replica may be only a little late.
    let has_waited = age >= milliseconds(led.context.node.settings().replica_lag_time_max_ms);
    let may_lose_records = has_waited && consent.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    let verdict = decide(gap, &led.partition.follower_logs(), may_lose_records);

    let lacks = format!(
        "The offsets {} to {} of {name} are neither in remote storage nor on this broker's disk",
        gap.start,
        gap.end - 1
    );
    match verdict {
        Verdict::Skip => {}
        Verdict::GiveWay => {
            remote.warn(format_args!("{lacks}. A replica that has these offsets will become the leader"));
        }
        Verdict::WaitFor(id) => {
            let message = format!(
                "{lacks}. Broker {id} may have them, so uploads to remote storage are paused until that broker is in \
                 sync. If that broker is running but stays out of sync, see \"A segment that was removed by hand\" in \
                 docs/tiering.md. To continue without these records, set {CONSENT}=true for the topic"
            );
            remote.warn(format_args!("{message}"));
            remote.note_loss(message);
        }
    }
    verdict
}

/// Whether a follower that is in sync has some of the offsets of the gap.
pub(super) fn has_successor(led: &LedPartition, gap: &Range<Offset>) -> bool {
    decide(gap, &led.partition.follower_logs(), false) == Verdict::GiveWay
}

fn decide(gap: &Range<Offset>, followers: &[FollowerLog], may_lose_records: bool) -> Verdict {
    let holders = || followers.iter().filter(|follower| follower.may_have(gap));
    if holders().any(|follower| follower.is_in_sync && follower.offsets.is_some()) {
        return Verdict::GiveWay;
    }
    let awaited = holders().find(|follower| follower.is_in_sync || !may_lose_records);
    awaited.map_or(Verdict::Skip, |follower| Verdict::WaitFor(follower.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_skipped_only_if_no_replica_can_fill_it() {
        let follower = |is_in_sync, offsets| [FollowerLog { id: 2, is_in_sync, offsets }];
        assert_eq!(decide(&(30..40), &[], false), Verdict::Skip);
        for (followers, without_consent, with_consent) in [
            (follower(true, Some(35..50)), Verdict::GiveWay, Verdict::GiveWay),
            (follower(true, None), Verdict::WaitFor(2), Verdict::WaitFor(2)),
            (follower(true, Some(40..50)), Verdict::Skip, Verdict::Skip),
            (follower(false, None), Verdict::WaitFor(2), Verdict::Skip),
            (follower(false, Some(0..35)), Verdict::WaitFor(2), Verdict::Skip),
            (follower(false, Some(0..30)), Verdict::Skip, Verdict::Skip),
            (follower(false, Some(35..35)), Verdict::Skip, Verdict::Skip),
        ] {
            let verdicts = [false, true].map(|consent| decide(&(30..40), &followers, consent));
            assert_eq!(verdicts, [without_consent, with_consent], "{followers:?}");
        }
    }
}
