//! `compat moving`: Milena adopts the directories of a real Apache Kafka, and releases them to it again.

mod agreement;
mod clients;
mod coordinators;
mod figure;
mod files;
pub(crate) mod joining;
pub(crate) mod site;
mod trips;

use std::sync::Mutex;

use clap::Args;

use crate::{
    Outcome,
    cluster::{
        Release::{V2_8_2, V3_3_2, V3_7_2, V3_9_1, V4_0_1, V4_3_1, V4_4_0},
        Tools,
    },
    side_by_side,
};
use site::{
    Layout,
    Quorum::{Dynamic, Fixed, ZooKeeper},
    Site,
};

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// All cases, and not only the first. They need the Kafkas that `cargo xtask moving` installs.
    #[arg(long)]
    all: bool,
    /// Only the cases with this in their names.
    #[arg(long)]
    only: Option<String>,
    /// Prints how long the adoption of 3,000 partitions takes, with 0.1 GB and with so many GB on all disks together.
    #[arg(long, value_name = "GB", conflicts_with_all = ["all", "only"])]
    figure: Option<f64>,
}

/// What a case begins with.
enum Start {
    /// Empty directories.
    New(Layout),
    /// A copy of what [`agreement::leave_a_stale_voter`] has left.
    Stale,
}

type Case = (Start, fn(&mut Site) -> Outcome);

const BOTH: &str = "broker,controller";
const ONE: &[&str] = &[BOTH];
const THREE: &[&str] = &[BOTH; 3];
const BROKERS: &[&str] = &["broker"; 3];
const APART: &[&str] = &["controller", "broker", "broker"];

const USUAL: Layout = Layout { release: V4_4_0, quorum: Fixed, roles: THREE, settings: "" };
const MANY_DIRS: &str = "log.dirs=(dir)/data/a,(dir)/data/b\nmetadata.log.dir=(dir)/data/metadata\n";
/// A short metadata log.
const TRIMMED: &str = "metadata.log.segment.ms=2000\n\
    metadata.log.max.snapshot.interval.ms=2000\n\
    metadata.max.retention.ms=1\n\
    share.coordinator.state.topic.num.partitions=7\n";

/// Without `--all`, only the first one runs.
const CASES: &[(&str, Case)] = &[
    ("one-node-4.4", (Start::New(Layout { roles: ONE, ..USUAL }), trips::round_trip)),
    ("round-trip-4.4-with-share", (Start::New(USUAL), trips::with_share_groups)),
    ("one-node-4.3-share", (Start::New(Layout { release: V4_3_1, roles: ONE, ..USUAL }), trips::with_share_groups)),
    ("round-trip-4.0", (Start::New(Layout { release: V4_0_1, ..USUAL }), trips::round_trip)),
    ("one-node-3.9", (Start::New(Layout { release: V3_9_1, roles: ONE, ..USUAL }), trips::round_trip)),
    ("round-trip-3.7-with-streams", (Start::New(Layout { release: V3_7_2, ..USUAL }), trips::with_streams)),
    ("round-trip-3.3", (Start::New(Layout { release: V3_3_2, roles: ONE, ..USUAL }), trips::round_trip)),
    ("killed-dynamic-voters", (Start::New(Layout { quorum: Dynamic, ..USUAL }), trips::killed)),
    ("separate-controller", (Start::New(Layout { roles: APART, settings: MANY_DIRS, ..USUAL }), trips::round_trip)),
    ("trimmed-log-share-streams", (Start::New(Layout { roles: ONE, settings: TRIMMED, ..USUAL }), trips::trimmed)),
    ("began-on-milena", (Start::New(USUAL), trips::from_milena)),
    ("random-requests", (Start::New(COORDINATORS), coordinators::random_requests)),
    ("unloadable-groups", (Start::New(COORDINATORS), coordinators::follow_the_advice)),
    ("zookeeper-2.8", (Start::New(Layout { release: V2_8_2, ..WITH_ZOOKEEPER }), trips::from_zookeeper)),
    ("zookeeper-3.9", (Start::New(WITH_ZOOKEEPER), trips::from_zookeeper)),
    ("kafka-still-runs", (Start::New(USUAL), agreement::kafka_still_runs)),
    ("stale-in-every-order", (Start::Stale, agreement::every_order)),
    ("stale-with-longer-log", (Start::Stale, agreement::longer_log_of_a_lower_epoch)),
    ("stale-and-empty", (Start::Stale, agreement::empty_voter)),
    ("stale-without-logs", (Start::Stale, agreement::topic_without_logs)),
    ("stale-and-damaged", (Start::Stale, agreement::damaged_voter)),
    ("stale-and-refused", (Start::Stale, agreement::refusals)),
    ("stale-and-gone", (Start::Stale, agreement::gone_node)),
    ("stale-and-interrupted", (Start::Stale, agreement::interrupted)),
];
const COORDINATORS: Layout = Layout { roles: ONE, settings: coordinators::SETTINGS, ..USUAL };
const WITH_ZOOKEEPER: Layout = Layout { release: V3_9_1, quorum: ZooKeeper, roles: BROKERS, settings: "" };

/// True if all chosen cases pass. They run one at a time: three Kafkas need a whole machine to start.
pub(crate) fn run(options: &Options, tools: &Tools) -> Outcome<bool> {
    let (only, stale) = (options.only.as_deref(), Mutex::new(None));
    if let Some(gigabytes) = options.figure {
        return figure::measure(&mut Site::create(tools, USUAL)?, gigabytes).map(|()| true);
    }
    let cases = if options.all || only.is_some() { CASES } else { &CASES[..1] };
    Ok(side_by_side::run_with(1, "moving", cases, only, |name, case| run_case(tools, &stale, name, case)))
}

/// `stale` keeps the site of [`Start::Stale`] for the next case.
fn run_case(tools: &Tools, stale: &Mutex<Option<Site>>, name: &str, (start, case): &Case) -> Outcome {
    if let Start::New(layout) = start {
        return Site::create(tools, *layout)?.attempt(name, case);
    }

    let mut stale = stale.lock().map_err(|_| "a case has panicked")?;
    if stale.is_none() {
        let mut site = Site::create(tools, USUAL)?;
        site.attempt(name, agreement::leave_a_stale_voter)?;
        *stale = Some(site);
    }
    let site = stale.as_mut().ok_or("no site")?;
    site.restore()?;
    site.attempt(name, case)
}
