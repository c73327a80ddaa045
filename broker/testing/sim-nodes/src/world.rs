//! The world of a seed: the cluster, the speed of its network and disks, and the kinds of trouble in it.
//!
//! Each seed has only some kinds, so that each of them is frequent there. The world depends on the seed alone: it stays the
//! same when the broker changes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{Args, ValueEnum};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

const ROUND_TRIP_MS_MAX: u64 = 400;
const SYNC_MS_MAX: u64 = 500;
const LOOK_UP_MS_MAX: u64 = 1_500;
const NARROW_BYTES_PER_SECOND: RangeInclusive<usize> = 40_000..=160_000;
const NARROW_BUFFER_BYTES: RangeInclusive<usize> = 8_192..=65_536;
/// The size of a large answer, which other answers wait for.
const ANSWER_BYTES: u64 = 16_384;

/// The first kind needs the second.
const BROUGHT: [(Kind, Kind); 7] = [
    (Kind::Damage, Kind::Scrubs),
    (Kind::Standby, Kind::Compaction),
    (Kind::LateGaps, Kind::Compaction),
    (Kind::LargePartitions, Kind::NarrowLinks),
    (Kind::LogDirMoves, Kind::LogDirs),
    (Kind::WideOutageSweep, Kind::OutageSweep),
    (Kind::OutageSweep, Kind::LogDirs),
];

/// A joined broker lacks these features, or gives Kafka's weaker guarantees after these faults.
const NOT_WHILE_JOINED: [Kind; 14] = [
    Kind::UnsyncedPowerCuts,
    Kind::Voters,
    Kind::OldLogs,
    Kind::Tiering,
    Kind::OlderCopies,
    Kind::StoreAccidents,
    Kind::Restores,
    Kind::Scrubs,
    Kind::Damage,
    Kind::Holds,
    Kind::OutageTable,
    Kind::OutageSweep,
    Kind::WideOutageSweep,
    Kind::LatePreVotes,
];

/// A kind of trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Kind {
    /// All round trips are long.
    SlowNetwork,
    /// Some connections are much slower than others between the same nodes.
    UnevenNetwork,
    /// Syncs take long.
    SlowSyncs,
    /// Looking up a name takes long.
    SlowNames,
    /// A process is killed.
    Kill,
    /// A machine loses its power.
    PowerCut,
    /// All machines may lose their power although records are not synced.
    UnsyncedPowerCuts,
    /// A process is stopped in order.
    Stop,
    /// Nodes do not hear each other.
    Cut,
    /// The messages of a node are late by chance.
    Jitter,
    /// A wall clock jumps.
    Clock,
    /// A disk finishes no sync.
    HangingDisk,
    /// One port of a running node refuses connections.
    RefusingPort,
    /// A node cannot look up names.
    FailingNames,
    /// All nodes go down at once, and return one by one.
    Outage,
    /// An operator empties a disk.
    EmptyDisk,
    /// An operator changes the voters and `process.roles`.
    Voters,
    /// An administrator moves partitions.
    Reassignments,
    /// Segments are short-lived: logs are compacted, tombstones and markers expire, and retention deletes.
    Compaction,
    /// An administrator changes `cleanup.policy`.
    Policies,
    /// An administrator throttles replication.
    Throttles,
    /// An administrator deletes a topic, and creates it again or undeletes it.
    Recreations,
    /// A topic begins with old logs: offsets and gaps around 2^31 and 2^32, high leader epochs, many producers and aborts.
    OldLogs,
    /// Transactions span many partitions.
    WideTransactions,
    /// Share consumers read three topics.
    ShareGroups,
    /// Topics are tiered, and their store fails, stalls and completes requests late.
    Tiering,
    /// A follower's fetch takes few batches, so leaders send ahead after each pause.
    SmallFetches,
    /// A proxy between the nodes delivers requests after their senders have closed the connection.
    LateRequests,
    /// Links have little bandwidth, and connections have small buffers.
    NarrowLinks,
    /// A process is paused, while its clocks and its sockets go on.
    PausedProcess,
    /// Two large partitions keep moving, and consumers read them at any replica. It brings `narrow-links`.
    LargePartitions,
    /// An administrator moves replicas between log dirs. It brings `log-dirs`.
    LogDirMoves,
    /// Further faults wait for work in progress, and hit it.
    AimedFaults,
    /// Each node has two log dirs.
    LogDirs,
    /// A node runs for a while without one of its disks, or with that of another node.
    WrongMounts,
    /// An operator removes a segment, an index or a checkpoint of one replica.
    RemovedFiles,
    /// An operator moves or copies a partition to the other log dir.
    MovedPartitions,
    /// An operator puts an older copy of one node's disks back.
    OlderCopies,
    /// Another program fills a disk.
    FullDisks,
    /// The store refuses uploads or removals, loses an object, or is not shared by some nodes.
    StoreAccidents,
    /// An operator removes all replicas of a partition.
    LostLogs,
    /// An operator restores the metadata and the logs from backups of different moments, and may undo that.
    Restores,
    /// Leaders verify their partitions four times a minute.
    Scrubs,
    /// A disk flips bits, zeroes blocks, loses a segment or has a hole, or the store loses an object. It brings `scrubs`. With
    /// `--mirror`, only the source has it.
    Damage,
    /// A backup holds commits and reads offsets, and transaction coordinators fail over meanwhile.
    Holds,
    /// Instead of all other faults: one outage of three nodes, of which one stays away or gets a new disk. No seed draws it.
    OutageTable,
    /// Instead of all other faults: one outage that leaves the replicas in all combinations of states. No seed draws it.
    OutageSweep,
    /// Instead of all other faults: a sample of outages with lagging replicas, transactions, tiers and further failures. No seed draws it.
    WideOutageSweep,
    /// Instead of all other faults: a candidate's pre-votes arrive after its victory. No seed draws it.
    LatePreVotes,
    /// With `--joined`: brokers take each other for Kafkas, and replicate by Kafka's rules.
    KafkaSessions,
    /// With `--joined`: Kafka has older request versions and no eligible leader replicas, as 3.9.
    OldKafka,
    /// With `--mirror`: an operator pauses topics and resumes them.
    Pauses,
    /// With `--mirror`: an unclean election at the source takes records that the copy has.
    UncleanElections,
    /// With `--mirror`: a compacted topic is paused until the source has removed tombstones and markers. It brings `compaction`.
    LateGaps,
    /// With `--mirror`: a topic of the source begins with messages of formats 0 and 1.
    OldFormats,
    /// With `--mirror`: an operator interrupts the cut-over, and may undo it.
    InterruptedStops,
    /// With `--mirror`: the cut-over is forced while the source takes records.
    ForcedStop,
    /// With `--mirror`: a standby takes over after a disaster, is followed back, and gives way again. It brings `compaction`.
    Standby,
}

/// Overrides the kinds of trouble that a seed draws.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Choice {
    /// Gives each seed exactly these kinds of trouble.
    #[arg(long, value_delimiter = ',')]
    pub(crate) only: Vec<Kind>,
    /// Leaves these kinds of trouble out.
    #[arg(long, value_delimiter = ',')]
    pub(crate) without: Vec<Kind>,
    /// Simulates two clusters. The second one mirrors the first, and takes its place.
    #[arg(long)]
    pub(crate) mirror: bool,
    /// Lets the brokers join a model of Kafka's controllers.
    #[arg(long, conflicts_with = "mirror")]
    pub(crate) joined: bool,
    /// With `--only wide-outage-sweep`: runs only the case with this number.
    #[arg(long, requires = "only")]
    pub(crate) case: Option<usize>,
}

/// How machines may end without an order to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crashes {
    /// Every record is synced before it is acknowledged: all machines may lose their power.
    Synced,
    /// Only processes are killed: what they wrote stays.
    Killed,
    /// One machine may lose its power, and no process of another one is killed.
    OneMachine(i32),
    /// All machines may lose their power and their newest records. Only here may acknowledged records be lost.
    Unsynced,
}

/// Where the voters are named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quorum {
    /// In `controller.quorum.voters`.
    Fixed,
    /// In the metadata log, after a format with `--initial-controllers`.
    Dynamic,
    /// As `Fixed`, but the voters are [Kafka's](crate::kafka), and all nodes are brokers.
    OfKafka,
}

/// What the network can carry from one host to another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    /// All connections between the two hosts share it.
    pub(crate) bytes_per_second: usize,
    /// Maximum bytes of one connection that are written and not yet read.
    pub(crate) buffer_bytes: usize,
}

impl Capacity {
    /// One gigabit, with the largest send buffer of Linux.
    pub(crate) const WIDE: Self = Self { bytes_per_second: 125_000_000, buffer_bytes: 4 << 20 };
}

/// Everything that stays the same throughout a simulation.
#[derive(Clone, Debug)]
pub(crate) struct World {
    /// Nodes are numbered from 1.
    pub(crate) nodes: i32,
    /// So many of the first nodes are brokers.
    pub(crate) brokers: i32,
    /// So many of the last nodes are voters at the beginning.
    pub(crate) voters: i32,
    pub(crate) quorum: Quorum,
    pub(crate) crashes: Crashes,
    pub(crate) round_trip_max: Duration,
    pub(crate) capacity: Capacity,
    pub(crate) sync_max: Duration,
    pub(crate) look_up_max: Duration,
    /// Between two faults.
    pub(crate) pause_max: Duration,
    /// So many faults may last at once. An outage counts for each node.
    pub(crate) faults_max: usize,
    /// The only case of the wide outage sweep that runs.
    pub(crate) case: Option<usize>,
    /// Clients pause so many times longer than at their busiest. A simulation costs what its clients do.
    idleness: u32,
    kinds: BTreeSet<Kind>,
}

impl Kind {
    /// Whether it needs two clusters.
    pub(crate) fn is_of_mirrors(self) -> bool {
        self >= Self::Pauses
    }

    /// Share of the seeds that have it. `breadth` thins the faults out.
    fn share(self, breadth: f64) -> f64 {
        match self {
            Self::SlowNetwork | Self::SlowSyncs | Self::SlowNames | Self::UnsyncedPowerCuts => 0.2,
            Self::WideTransactions => 0.04,
            Self::LostLogs | Self::Restores | Self::LateGaps => 0.15,
            Self::LogDirs => 0.7,
            Self::LargePartitions | Self::AimedFaults => 0.6,
            Self::Voters
            | Self::Throttles
            | Self::Recreations
            | Self::OldLogs
            | Self::MovedPartitions
            | Self::NarrowLinks
            | Self::LogDirMoves
            | Self::OlderCopies
            | Self::FullDisks
            | Self::UncleanElections
            | Self::OldFormats
            | Self::ForcedStop => 0.3,
            Self::Compaction => 0.4,
            Self::UnevenNetwork
            | Self::Stop
            | Self::PausedProcess
            | Self::RefusingPort
            | Self::EmptyDisk
            | Self::Reassignments
            | Self::Policies
            | Self::WrongMounts
            | Self::RemovedFiles
            | Self::StoreAccidents
            | Self::Pauses
            | Self::InterruptedStops => 0.5,
            Self::Kill | Self::PowerCut | Self::Cut => 0.7 * breadth,
            _ => 0.5 * breadth,
        }
    }
}

impl Choice {
    /// As they are written on the command line.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let named = |option, kinds: &[Kind]| {
            let names = kinds.iter().filter_map(Kind::to_possible_value).map(|value| value.get_name().to_owned());
            (!kinds.is_empty()).then(|| format!("--{option}={}", names.collect::<Vec<_>>().join(",")))
        };
        let mirror = self.mirror.then(|| "--mirror".to_owned());
        let joined = self.joined.then(|| "--joined".to_owned());
        let case = self.case.map(|number| format!("--case={number}"));
        [named("only", &self.only), named("without", &self.without), mirror, joined, case]
            .into_iter()
            .flatten()
            .collect()
    }
}

impl World {
    pub(crate) fn draw(seed: u64, choice: &Choice) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let breadth = if random.random() { 1.0 } else { 0.3 };
        let mut of_accidents = SmallRng::seed_from_u64(!seed);
        let mut of_work = SmallRng::seed_from_u64(seed ^ (1 << 63));
        let is_drawn = |kind: &Kind| match kind {
            // These take no random number, so the rest of a world is the same with and without them.
            Kind::OutageTable | Kind::OutageSweep | Kind::WideOutageSweep | Kind::LatePreVotes => false,
            Kind::ShareGroups => [2, 4].contains(&(seed % 5)),
            Kind::Tiering => seed % 5 == 3 || seed % 4 == 3,
            Kind::SmallFetches => seed % 7 >= 4,
            Kind::LateRequests => !choice.mirror && seed % 7 % 3 == 2,
            Kind::Scrubs => !choice.mirror && seed.is_multiple_of(3),
            Kind::Holds => !choice.mirror && seed % 5 < 2,
            Kind::Damage => seed % 6 == 3,
            Kind::KafkaSessions => choice.joined && !seed.is_multiple_of(3),
            Kind::OldKafka => choice.joined && seed % 8 >= 5,
            Kind::Standby => choice.mirror && seed % 3 == 2,
            kind if kind.is_of_mirrors() => choice.mirror && of_accidents.random_bool(kind.share(breadth)),
            kind if *kind >= Kind::LogDirs => seed % 2 == 1 && of_accidents.random_bool(kind.share(breadth)),
            kind if *kind >= Kind::NarrowLinks => of_work.random_bool(kind.share(breadth)),
            kind => random.random_bool(kind.share(breadth)),
        };
        let drawn = Kind::value_variants().iter().copied().filter(is_drawn).collect();
        let mut kinds: BTreeSet<Kind> =
            if choice.only.is_empty() { drawn } else { choice.only.iter().copied().collect() };
        for (kind, brought) in BROUGHT {
            if kinds.contains(&kind) && !choice.without.contains(&kind) {
                kinds.insert(brought);
            }
        }
        // A restore is judged by what its backup has, so nothing else may take records meanwhile.
        let has_restores = kinds.contains(&Kind::Restores);
        kinds.retain(|kind| !(choice.without.contains(kind) || has_restores && *kind == Kind::UnsyncedPowerCuts));
        kinds.retain(|kind| !(choice.joined && NOT_WHILE_JOINED.contains(kind)));

        let is_table = [Kind::OutageTable, Kind::OutageSweep, Kind::LatePreVotes].iter().any(|it| kinds.contains(it));
        let (nodes, brokers, voters) = match random.random_range(0..8) {
            _ if kinds.contains(&Kind::OutageSweep) => (4, 3, 1),
            _ if is_table => (3, 3, 3),
            0 if !choice.mirror => (5, 5, 5),
            1 if !choice.mirror => (5, 4, 3),
            2 => (4, 4, 3),
            _ => (3, 3, 3),
        };
        let quorum = if random.random() || is_table { Quorum::Fixed } else { Quorum::Dynamic };
        let (nodes, voters, quorum) =
            if choice.joined { (brokers, 0, Quorum::OfKafka) } else { (nodes, voters, quorum) };
        let promised = [Crashes::Synced, Crashes::Killed, Crashes::OneMachine(random.random_range(1..=nodes))];
        // Without eligible leader replicas, the last in-sync replica leads even after a power cut.
        let promised = promised[random.random_range(0..promised.len() - usize::from(kinds.contains(&Kind::OldKafka)))];
        let crashes = if kinds.contains(&Kind::UnsyncedPowerCuts) || is_table { Crashes::Unsynced } else { promised };

        // Drawn in any case: leaving one kind out changes nothing else.
        let mut time = |kind, milliseconds_max: u64| {
            let time = Duration::from_millis(random.random_range(milliseconds_max / 5..=milliseconds_max));
            // Only a slow election leaves a candidate the time for another pre-vote.
            if kinds.contains(&Kind::LatePreVotes) && matches!(kind, Kind::SlowNetwork | Kind::SlowSyncs) {
                return Some(Duration::from_millis(milliseconds_max));
            }
            kinds.contains(&kind).then_some(time)
        };
        let uneven = time(Kind::UnevenNetwork, ROUND_TRIP_MS_MAX / 2);
        let round_trip_max = time(Kind::SlowNetwork, ROUND_TRIP_MS_MAX).or(uneven).unwrap_or(Duration::from_millis(4));
        let sync_max = time(Kind::SlowSyncs, SYNC_MS_MAX).unwrap_or(Duration::from_millis(3));
        let look_up_max = time(Kind::SlowNames, LOOK_UP_MS_MAX).unwrap_or_default();
        let pause_max = Duration::from_secs([2, 5, 5, 12][random.random_range(0..4)]);
        let faults_max = [1, 1, 2, 3][random.random_range(0..4)];
        let idleness = if choice.mirror { 4 } else { [1, 4, 10, 10][random.random_range(0..4)] };
        let narrow = Capacity {
            bytes_per_second: of_work.random_range(NARROW_BYTES_PER_SECOND),
            buffer_bytes: of_work.random_range(NARROW_BUFFER_BYTES),
        };
        Self {
            nodes,
            brokers,
            voters,
            quorum,
            crashes,
            round_trip_max,
            capacity: if kinds.contains(&Kind::NarrowLinks) { narrow } else { Capacity::WIDE },
            sync_max,
            look_up_max,
            pause_max,
            faults_max,
            case: choice.case,
            idleness,
            kinds,
        }
    }

    pub(crate) fn with(mut self, kind: Kind) -> Self {
        self.kinds.insert(kind);
        self
    }

    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    pub(crate) fn is_joined(&self) -> bool {
        self.quorum == Quorum::OfKafka
    }

    /// Whether the network and the disks are fast enough for a hold, which lasts only a second.
    pub(crate) fn is_quick(&self) -> bool {
        ![Kind::SlowNetwork, Kind::UnevenNetwork, Kind::SlowSyncs, Kind::NarrowLinks].iter().any(|kind| self.has(*kind))
    }

    /// Whether every acknowledgement holds, so that clients may rely on it.
    pub(crate) fn is_strict(&self) -> bool {
        self.crashes != Crashes::Unsynced && !self.has(Kind::LostLogs) && !self.has(Kind::Restores)
    }

    /// Whether this node may end without closing its logs.
    pub(crate) fn may_crash(&self, id: i32) -> bool {
        !matches!(self.crashes, Crashes::OneMachine(one) if one != id)
    }

    /// Whether this node may lose what it has not synced.
    pub(crate) fn may_lose_power(&self, id: i32) -> bool {
        self.crashes != Crashes::Killed && self.may_crash(id)
    }

    /// The one-way delay of a new connection.
    pub(crate) fn draw_delay(&self) -> Duration {
        let is_quick = self.has(Kind::UnevenNetwork) && rand::random_ratio(2, 3);
        nearly(self.round_trip_max / if is_quick { 100 } else { 2 })
    }

    /// How long a client waits before its next request.
    pub(crate) fn client_pause(&self, busiest_ms_max: u64) -> Duration {
        up_to(Duration::from_millis(busiest_ms_max)) * self.idleness
    }

    /// How long the nodes may take to get over a fault: a session, some elections, and the requests that follow.
    pub(crate) fn patience(&self) -> Duration {
        let transfer = Duration::from_millis(ANSWER_BYTES * 1_000 / self.capacity.bytes_per_second as u64);
        Duration::from_secs(20) + (self.round_trip_max + transfer + self.sync_max) * 15 + self.look_up_max * 5
    }
}

/// A random time between two thirds of `max` and `max`.
pub(crate) fn nearly(max: Duration) -> Duration {
    max.saturating_sub(up_to(max / 3))
}

/// A random time up to `max`.
pub(crate) fn up_to(max: Duration) -> Duration {
    Duration::from_micros(rand::random_range(0..=max.as_micros() as u64))
}
