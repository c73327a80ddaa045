//! HoldCommits, a request of our own: a backup delays all commits while it reads offsets. ApiVersions does not list it.
//!
//! ```text
//!  Watch -> the backup reads all groups -> Probe ->
//!
//!  Acquire -> Probe, only to brokers with older metadata -> Changes -> the backup reads these, and the ends -> Release
//!  '--------------------------------------------- commits wait ----------------------------------------------'
//! ```
//!
//! This module has the wire format, the rate limit, and the client's checks of the responses. The reasons are in
//! `docs/internals/decisions/0020-backups.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use milena_protocol::{LeaderEpoch, Offset};
use uuid::Uuid;

/// The API key of HoldCommits.
pub const KEY: i16 = 0x4D49;
/// The request needs Write on this transactional id.
pub const TRANSACTIONAL_ID: &str = "milena-backup";
/// A hold ends by itself this long after it began.
pub const DURATION_MAX: Duration = Duration::from_secs(1);
/// The minimum time between the beginnings of two holds on one broker.
pub const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// A request: one byte for its kind, and eight for its argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Changes nothing. The broker responds when it has applied the metadata up to this offset.
    Probe { metadata_offset: Offset },
    /// Delays new commits. The broker responds when its earlier commits have all their markers.
    Acquire,
    /// Ends the hold that has this token.
    Release { token: u64 },
    /// Begins a watch of the broker's groups. A broker without watches responds with INVALID_REQUEST.
    Watch,
    /// Names the groups in which transactions have committed offsets since the watch with this token began.
    Changes { token: u64 },
}

/// The body of a response without an error code. Its first byte is its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Done(Report),
    /// Acquire: the broker grants the next hold after this time.
    TooSoon(Duration),
    /// The broker's work took longer than [`DURATION_MAX`], or the token's hold has already ended. Watch and
    /// Changes: the broker cannot tell which groups change.
    Expired,
    Changes(Changes),
}

/// The response to [`Request::Changes`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The running brokers. They include all group coordinators, and none of these has changed since the watch began.
    pub brokers: Vec<i32>,
    /// The changed groups of this broker that the user may describe. Some may have changed before the watch began.
    pub groups: Vec<String>,
}

/// The state of a broker when it responds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Acquire: identifies the hold. The broker chooses it, so a repeated request cannot revive a hold. Watch: identifies
    /// the watch, and is the only field with a value.
    pub token: u64,
    /// Probe: the time until the broker grants the next hold.
    pub wait: Duration,
    /// The broker has applied the metadata up to this offset.
    pub metadata_offset: Offset,
    /// The id of `__transaction_state`. It is nil while the topic does not exist.
    pub topic_id: Uuid,
    pub partition_count: i32,
    /// The coordinator epoch of each partition that the broker leads. Acquire reports only partitions without an
    /// unfinished commit. Release reports only partitions whose in-sync replicas have confirmed the leader.
    pub epochs: BTreeMap<i32, LeaderEpoch>,
}

/// The reports of one step, by broker id.
pub type Reports = BTreeMap<i32, Report>;

/// The reason why reports do not prove that all commits were held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    #[error("no broker responded")]
    NoBroker,
    #[error("__transaction_state has just been created or changed")]
    TopicChanged,
    #[error("the coordinator of __transaction_state-{0} was not available")]
    NoCoordinator(i32),
    #[error("the coordinator of __transaction_state-{0} has changed")]
    CoordinatorChanged(i32),
}

impl Request {
    pub fn encode(self) -> Vec<u8> {
        let (kind, argument) = match self {
            Self::Probe { metadata_offset } => (0, metadata_offset.to_be_bytes()),
            Self::Acquire => (1, [0; 8]),
            Self::Release { token } => (2, token.to_be_bytes()),
            Self::Watch => (3, [0; 8]),
            Self::Changes { token } => (4, token.to_be_bytes()),
        };
        [&[kind][..], &argument].concat()
    }

    /// `None` if the bytes are not a request.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, argument) = bytes.split_first()?;
        let argument = argument.try_into().ok()?;
        match kind {
            0 => Some(Self::Probe { metadata_offset: Offset::from_be_bytes(argument) }),
            1 => Some(Self::Acquire),
            2 => Some(Self::Release { token: u64::from_be_bytes(argument) }),
            3 => Some(Self::Watch),
            4 => Some(Self::Changes { token: u64::from_be_bytes(argument) }),
            _ => None,
        }
    }
}

impl Response {
    pub fn encode(&self) -> Vec<u8> {
        // Rounded up, so that a client that waits this long is not refused again.
        let millis = |time: &Duration| u32::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX);
        let mut bytes = Vec::new();
        match self {
            Self::Done(report) => {
                bytes.put_u8(0);
                bytes.put_u64(report.token);
                bytes.put_u32(millis(&report.wait));
                bytes.put_i64(report.metadata_offset);
                bytes.put_u128(report.topic_id.as_u128());
                bytes.put_i32(report.partition_count);
                for (partition, epoch) in &report.epochs {
                    bytes.put_i32(*partition);
                    bytes.put_i32(*epoch);
                }
            }
            Self::TooSoon(wait) => {
                bytes.put_u8(1);
                bytes.put_u32(millis(wait));
            }
            Self::Expired => bytes.put_u8(2),
            Self::Changes(Changes { brokers, groups }) => {
                bytes.put_u8(3);
                bytes.put_u32(brokers.len() as u32);
                for broker in brokers {
                    bytes.put_i32(*broker);
                }
                bytes.put_u32(groups.len() as u32);
                for group in groups {
                    bytes.put_u32(group.len() as u32);
                    bytes.put_slice(group.as_bytes());
                }
            }
        }
        bytes
    }

    /// `None` if the bytes are not a response.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        match bytes.try_get_u8().ok()? {
            0 => {
                let mut report = Report {
                    token: bytes.try_get_u64().ok()?,
                    wait: Duration::from_millis(bytes.try_get_u32().ok()?.into()),
                    metadata_offset: bytes.try_get_i64().ok()?,
                    topic_id: Uuid::from_u128(bytes.try_get_u128().ok()?),
                    partition_count: bytes.try_get_i32().ok()?,
                    epochs: BTreeMap::new(),
                };
                while !bytes.is_empty() {
                    report.epochs.insert(bytes.try_get_i32().ok()?, bytes.try_get_i32().ok()?);
                }
                Some(Self::Done(report))
            }
            1 => Some(Self::TooSoon(Duration::from_millis(bytes.try_get_u32().ok()?.into()))),
            2 => Some(Self::Expired),
            3 => {
                let mut changes = Changes::default();
                for _ in 0..bytes.try_get_u32().ok()? {
                    changes.brokers.push(bytes.try_get_i32().ok()?);
                }
                for _ in 0..bytes.try_get_u32().ok()? {
                    let length = bytes.try_get_u32().ok()? as usize;
                    let (group, rest) = bytes.split_at_checked(length)?;
                    changes.groups.push(str::from_utf8(group).ok()?.to_owned());
                    bytes = rest;
                }
                Some(Self::Changes(changes))
            }
            _ => None,
        }
    }
}

/// The time until a broker may begin a hold, if its last one began at `began_at`. Both times are monotonic.
pub fn wait_for_next(began_at: Option<Duration>, now: Duration) -> Duration {
    began_at.map_or(Duration::ZERO, |began_at| (began_at + INTERVAL_MIN).saturating_sub(now))
}

/// Checks that every partition of `__transaction_state` has a coordinator among these brokers.
///
/// # Errors
/// The first gap.
pub fn check_complete(reports: &Reports) -> Result<(), Gap> {
    check_unchanged(reports, reports)
}

/// Checks that for every partition of `__transaction_state`, one broker reported the newest epoch in both steps.
/// Epochs only grow, so that broker was the coordinator all the time.
///
/// # Errors
/// The first gap.
pub fn check_unchanged(acquired: &Reports, released: &Reports) -> Result<(), Gap> {
    let all = || acquired.values().chain(released.values());
    let last = released.values().next().ok_or(Gap::NoBroker)?;
    if all().any(|report| (report.topic_id, report.partition_count) != (last.topic_id, last.partition_count)) {
        return Err(Gap::TopicChanged);
    }

    for partition in 0..last.partition_count {
        let epoch_in = |report: &Report| report.epochs.get(&partition).copied();
        let newest = all().filter_map(epoch_in).max();
        let confirmed = released.iter().find(|(_, report)| newest.is_some() && epoch_in(report) == newest);
        let (broker, _) = confirmed.ok_or(Gap::NoCoordinator(partition))?;
        if acquired.get(broker).and_then(epoch_in) != newest {
            return Err(Gap::CoordinatorChanged(partition));
        }
    }
    Ok(())
}

/// The brokers that lack metadata which another broker had when it granted the hold, each with the request that waits
/// for it. Such a broker may not know yet that another leader has written a marker, and would report a stale offset.
pub fn catch_ups(acquired: &Reports) -> BTreeMap<i32, Request> {
    let metadata_offset = acquired.values().map(|report| report.metadata_offset).max().unwrap_or_default();
    let lagging = acquired.iter().filter(|(_, report)| report.metadata_offset < metadata_offset);
    lagging.map(|(broker, _)| (*broker, Request::Probe { metadata_offset })).collect()
}

/// The changed groups by their coordinator, if these responses cover all coordinators.
///
/// A broker's view of the coordinators is the same from its Watch to its Changes. For a broker that has granted the hold,
/// that time includes the metadata offset of [`catch_ups`]. So all such brokers have one view, and no other one counts.
pub fn changed_groups(acquired: &Reports, changes: BTreeMap<i32, Changes>) -> Option<BTreeMap<i32, Vec<String>>> {
    let counts = |broker: &i32| acquired.contains_key(broker) && changes.contains_key(broker);
    let is_complete = !changes.is_empty() && changes.values().all(|it| it.brokers.iter().all(counts));
    let changed = changes.into_iter().filter(|(_, it)| !it.groups.is_empty());
    is_complete.then(|| changed.map(|(broker, it)| (broker, it.groups)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reports about two partitions. Each entry is a broker with its partitions and their epochs.
    fn reports(brokers: &[(i32, &[(i32, LeaderEpoch)])]) -> Reports {
        let report = |epochs: &[(i32, LeaderEpoch)]| Report {
            topic_id: Uuid::from_u128(7),
            partition_count: 2,
            epochs: epochs.iter().copied().collect(),
            ..Report::default()
        };
        brokers.iter().map(|(broker, epochs)| (*broker, report(epochs))).collect()
    }

    #[test]
    fn a_hold_counts_only_if_each_partition_kept_its_broker_and_its_epoch() {
        let acquired = reports(&[(1, &[(0, 4)]), (2, &[(1, 9)]), (3, &[])]);
        let check = |released| check_unchanged(&acquired, &reports(released));
        assert_eq!(check(&[(1, &[(0, 4)]), (2, &[(1, 9)])]), Ok(()), "broker 3 coordinates nothing");
        assert_eq!(check(&[]), Err(Gap::NoBroker));
        assert_eq!(check(&[(1, &[(0, 4)]), (3, &[])]), Err(Gap::NoCoordinator(1)));
        assert_eq!(check(&[(1, &[(0, 6)]), (2, &[(1, 9)])]), Err(Gap::CoordinatorChanged(0)), "away and back");
        assert_eq!(check(&[(1, &[(0, 4)]), (2, &[(1, 9)]), (3, &[(1, 10)])]), Err(Gap::CoordinatorChanged(1)));
    }

    #[test]
    fn a_former_coordinator_does_not_count_for_its_successor() {
        let acquired = reports(&[(1, &[(0, 4), (1, 2)]), (2, &[(0, 5)])]);
        assert_eq!(check_complete(&acquired), Ok(()));
        assert_eq!(check_unchanged(&acquired, &reports(&[(1, &[(0, 4), (1, 2)])])), Err(Gap::NoCoordinator(0)));
        assert_eq!(check_complete(&reports(&[(1, &[(0, 4)])])), Err(Gap::NoCoordinator(1)));
    }

    #[test]
    fn a_cluster_without_the_topic_is_held_until_the_topic_appears() {
        let without = Reports::from([(1, Report::default())]);
        assert_eq!(check_unchanged(&without, &without), Ok(()));
        assert_eq!(check_unchanged(&without, &reports(&[(1, &[(0, 0), (1, 0)])])), Err(Gap::TopicChanged));
    }

    #[test]
    fn only_brokers_with_older_metadata_must_catch_up() {
        let at = |metadata_offset| Report { metadata_offset, ..Report::default() };
        let requests = catch_ups(&[(1, at(8)), (2, at(7)), (3, at(8))].into());
        assert_eq!(requests, [(2, Request::Probe { metadata_offset: 8 })].into());
    }

    #[test]
    fn the_changed_groups_are_known_only_if_every_running_broker_is_held_and_has_responded() {
        let changes = |groups: &[&str]| Changes {
            brokers: vec![1, 2],
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
        };
        let both = || BTreeMap::from([(1, changes(&["g"])), (2, changes(&[]))]);
        let acquired = reports(&[(1, &[]), (2, &[])]);
        assert_eq!(changed_groups(&acquired, both()), Some([(1, vec!["g".to_owned()])].into()));
        assert_eq!(changed_groups(&acquired, [(1, changes(&["g"]))].into()), None);
        assert_eq!(changed_groups(&acquired, BTreeMap::new()), None);
        assert_eq!(changed_groups(&reports(&[(1, &[])]), both()), None);
    }

    #[test]
    fn holds_begin_at_least_ten_seconds_apart() {
        let seconds = Duration::from_secs;
        assert_eq!(wait_for_next(None, seconds(0)), seconds(0));
        assert_eq!(
            [5, 14, 15, 99].map(|now| wait_for_next(Some(seconds(5)), seconds(now))),
            [10, 1, 0, 0].map(seconds)
        );
    }

    #[test]
    fn messages_are_decoded_as_encoded_and_refused_if_cut_off() {
        for request in [
            Request::Probe { metadata_offset: -1 },
            Request::Acquire,
            Request::Release { token: 3 },
            Request::Watch,
            Request::Changes { token: 4 },
        ] {
            let bytes = request.encode();
            assert_eq!(Request::decode(&bytes), Some(request));
            assert!((0..bytes.len()).all(|length| Request::decode(&bytes[..length]).is_none()));
        }
        assert_eq!(Request::decode(&[5; 9]), None);

        let wait = Duration::from_millis(20);
        let report = Report { token: 5, wait, metadata_offset: 6, ..reports(&[(1, &[(0, 4), (1, 2)])])[&1].clone() };
        let changes = Changes { brokers: vec![1, 2], groups: vec![String::new(), "gä".to_owned()] };
        for response in [Response::Done(report), Response::TooSoon(wait), Response::Expired, Response::Changes(changes)]
        {
            let bytes = response.encode();
            assert_eq!(Response::decode(&bytes[..bytes.len() - 1]), None);
            assert_eq!(Response::decode(&bytes), Some(response));
        }
    }
}
