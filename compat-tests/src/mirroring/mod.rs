//! `compat mirroring`: a Milena follows a running Apache Kafka or Milena, and takes over its clients.
//!
//! Each case has a source and a target of its own. It drives the mirror with `milena cluster-mirrors`, and compares the
//! clusters with a client that shares no code with the mirror.
//!
//! Batches must be equal byte by byte, except for leader epochs. Any case fails if a log or command shows a password or
//! private key. The case `full-disk` needs root, and the case `upgrade` needs `--from BINARY`.

pub(crate) mod applications;
mod cut_over;
mod failures;
mod features;
pub(crate) mod groups;
pub(crate) mod pair;
pub(crate) mod program;
pub(crate) mod security;
pub(crate) mod topics;
mod unseen;
mod upgrade;
mod way_back;

use std::path::PathBuf;

use clap::Args;

use crate::{
    Outcome,
    cluster::{Release, Tools},
    faults::needs_loop_mounts,
    moving::site::{Layout, Quorum, Side},
    side_by_side,
};
use pair::Pair;

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// All cases, and not only the first. They need the Kafkas and the franz-go that `cargo xtask mirroring` installs.
    #[arg(long)]
    all: bool,
    /// Only the cases with this in their names (commas between several).
    #[arg(long)]
    only: Option<String>,
    /// Only upgrades a running mirror from this earlier binary.
    #[arg(long, conflicts_with_all = ["all"])]
    from: Option<PathBuf>,
}

/// The program and the nodes of the source, the nodes of the target, and the test.
type Case = (Side, Layout, Layout, fn(&mut Pair) -> Outcome);

const BOTH: &str = "broker,controller";
pub(crate) const ONE: Layout = Layout { release: Release::V4_4_0, quorum: Quorum::Fixed, roles: &[BOTH], settings: "" };
pub(crate) const THREE: Layout = Layout { roles: &[BOTH; 3], settings: "min.insync.replicas=2\n", ..ONE };
pub(crate) const KAFKA_3_3: Layout = Layout { release: Release::V3_3_2, ..ONE };
pub(crate) const KAFKA_2_8: Layout =
    Layout { release: Release::V2_8_2, quorum: Quorum::ZooKeeper, roles: &["broker"], ..ONE };
pub(crate) const UNCLEAN: Layout = Layout {
    roles: &["controller", "broker", "broker"],
    settings: "unclean.leader.election.enable=true\nunclean.leader.election.interval.ms=1000\n",
    ..ONE
};
/// Each partition has one replica, so the second broker can leave.
const SHRINKING: Layout = Layout {
    roles: &[BOTH, "broker"],
    settings: "default.replication.factor=1\noffsets.topic.replication.factor=1\n",
    ..ONE
};
pub(crate) const CLEANING: Layout =
    Layout { settings: "log.initial.task.delay.ms=0\nlog.cleaner.backoff.ms=200\n", ..ONE };
const TIERED: Layout = Layout {
    settings: "remote.log.storage.system.enable=true\n\
        rsm.config.dir=(dir)/store\n\
        remote.log.manager.task.interval.ms=200\n\
        log.initial.task.delay.ms=0\n\
        log.retention.check.interval.ms=200\n",
    ..ONE
};

const FULL_DISK: &str = "full-disk";

/// Without `--all`, only the first one runs.
const CASES: &[(&str, Case)] = &[
    ("move-from-4.4", (Side::Kafka, ONE, ONE, cut_over::whole_move)),
    ("move-from-3.3", (Side::Kafka, KAFKA_3_3, ONE, cut_over::whole_move)),
    ("move-from-2.8", (Side::Kafka, KAFKA_2_8, ONE, cut_over::whole_move)),
    ("move-from-milena", (Side::Milena, ONE, ONE, cut_over::whole_move)),
    ("interrupted-stop", (Side::Kafka, THREE, THREE, cut_over::interrupted)),
    ("force", (Side::Milena, ONE, ONE, cut_over::force)),
    ("late-producer", (Side::Milena, ONE, ONE, cut_over::late_producer)),
    ("way-back-planned", (Side::Milena, ONE, ONE, way_back::planned)),
    ("way-back-after-disaster", (Side::Milena, ONE, ONE, way_back::after_disaster)),
    ("way-back-after-aborts", (Side::Milena, ONE, ONE, way_back::after_aborts)),
    ("way-back-after-loss", (Side::Milena, ONE, ONE, way_back::after_loss)),
    ("way-back-tiered", (Side::Milena, TIERED, ONE, way_back::tiered)),
    ("way-back-too-late", (Side::Milena, CLEANING, CLEANING, way_back::too_late)),
    ("way-back-acls", (Side::Milena, ONE, ONE, way_back::acls)),
    ("way-back-no-circle", (Side::Milena, ONE, ONE, way_back::no_circle)),
    ("stop-paused", (Side::Kafka, ONE, ONE, cut_over::paused)),
    ("stop-offset-below-start", (Side::Milena, ONE, ONE, cut_over::offset_below_start)),
    ("stop-registry", (Side::Kafka, ONE, ONE, cut_over::registry)),
    ("unseen-other-topic", (Side::Milena, ONE, ONE, unseen::other_topic)),
    ("unseen-coordinator", (Side::Kafka, SHRINKING, ONE, unseen::lost_coordinator)),
    ("unseen-reset", (Side::Kafka, ONE, ONE, unseen::reset_at_source)),
    ("same-cluster-id", (Side::Milena, ONE, ONE, unseen::same_cluster_id)),
    ("raised-retention", (Side::Kafka, CLEANING, ONE, failures::raised_retention)),
    ("restored-source", (Side::Milena, ONE, ONE, failures::restored_source)),
    ("lost-topic", (Side::Milena, ONE, ONE, failures::lost_topic)),
    ("forced-failure", (Side::Milena, ONE, ONE, failures::forced_failure)),
    ("automatic-creation", (Side::Milena, ONE, ONE, failures::automatic_creation)),
    ("many-topics", (Side::Milena, ONE, ONE, cut_over::many_topics)),
    ("groups-under-kills", (Side::Kafka, THREE, THREE, applications::groups_under_kills)),
    ("share-group", (Side::Kafka, ONE, ONE, applications::share_group)),
    ("streams", (Side::Kafka, ONE, ONE, applications::streams)),
    ("connect", (Side::Kafka, ONE, ONE, applications::connect)),
    ("secured", (Side::Kafka, ONE, ONE, security::secured)),
    ("created-again", (Side::Milena, ONE, ONE, failures::created_again)),
    ("passed-by-log-start", (Side::Milena, ONE, ONE, failures::passed_by_log_start)),
    ("unclean-election", (Side::Kafka, UNCLEAN, ONE, failures::unclean_election)),
    ("lost-abort-marker", (Side::Milena, CLEANING, ONE, failures::lost_abort_marker)),
    ("changed-record", (Side::Milena, ONE, ONE, failures::changed_record)),
    ("old-formats", (Side::Kafka, KAFKA_2_8, ONE, features::old_formats)),
    ("tiering", (Side::Milena, TIERED, TIERED, features::tiering)),
    ("compaction", (Side::Milena, CLEANING, CLEANING, features::compaction)),
    ("reassignment-and-roll", (Side::Milena, ONE, THREE, features::reassignment_and_roll)),
    ("decommission", (Side::Milena, ONE, SHRINKING, features::decommission)),
    ("quota", (Side::Kafka, ONE, ONE, features::quota)),
    (FULL_DISK, (Side::Milena, ONE, ONE, features::full_disk)),
    ("release", (Side::Milena, ONE, ONE, features::release)),
];

/// True if all chosen cases pass. They run one at a time: three Kafkas need a whole machine to start.
pub(crate) fn run(options: &Options, tools: &Tools) -> bool {
    let only = options.only.as_deref();
    if let Some(earlier) = &options.from {
        return side_by_side::run_with(1, "mirroring", &[("upgrade", ())], only, |name, ()| {
            Pair::create(tools, Side::Milena, CLEANING, THREE)?.attempt(name, |pair| upgrade::rolling(pair, earlier))
        });
    }
    let cases = if options.all || only.is_some() { CASES } else { &CASES[..1] };
    side_by_side::run_with(1, "mirroring", cases, only, |name, case| run_case(tools, name, case))
}

fn run_case(tools: &Tools, name: &str, (side, source, target, test): &Case) -> Outcome {
    if name == FULL_DISK {
        needs_loop_mounts()?;
    }
    Pair::create(tools, *side, *source, *target)?.attempt(name, test)
}
