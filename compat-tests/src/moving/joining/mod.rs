//! `compat joining`: Milena brokers serve beside Apache Kafka's brokers, under its controllers.

pub(crate) mod guide;
mod logs;
mod replacement;
mod replicas;
mod rules;
mod security;
mod steps;
mod way_back;

use std::{
    fs,
    io::Write as _,
    process::{Command, Stdio},
    time::Duration,
};

use kafka_protocol::messages::metadata_response::MetadataResponsePartition;

use super::{
    APART,
    clients::values,
    site::{
        Layout,
        Quorum::{Dynamic, Fixed},
        Side::{Kafka, Milena},
        Site,
    },
};
use crate::{
    Outcome,
    cluster::{
        Release::{V3_9_1, V4_0_1, V4_4_0},
        Tools,
    },
    logged_errors::check_joined_log,
    side_by_side,
    zookeeper::setup::{require, until},
};

type Case = (Layout, fn(&mut Site) -> Outcome);

/// Kafka ignores the first key. Snapshots come often, so that most starts of Milena fetch one.
const SETTINGS: &str = "adoption.join=true\n\
    num.replica.fetchers=2\n\
    auto.leader.rebalance.enable=false\n\
    metadata.log.max.snapshot.interval.ms=5000\n";
const THREE_BROKERS: Layout =
    Layout { release: V4_4_0, quorum: Fixed, roles: &["controller", "broker", "broker", "broker"], settings: SETTINGS };
const THREE_VOTERS: &[&str] = &["controller", "controller", "controller", "broker", "broker", "broker"];
/// [`KAFKA`] and [`MILENA`] are its brokers.
const PAIR: Layout = Layout { roles: APART, ..THREE_BROKERS };
const KAFKA: usize = 2;
const MILENA: usize = 3;
/// The active controller stays in office for 15 seconds without its followers.
const PATIENT_VOTERS: Layout = Layout {
    roles: &["controller", "controller", "controller", "broker"],
    settings: "adoption.join=true\ncontroller.quorum.fetch.timeout.ms=10000\n",
    ..THREE_BROKERS
};
/// Longer than `replica.fetch.wait.max.ms`: the last fetch of a frozen follower is answered by then.
const LAST_FETCH: Duration = Duration::from_millis(1_500);

const CASES: &[(&str, Case)] = &[
    ("logs-4.4", (PAIR, logs::follow_each_other)),
    ("logs-3.9", (Layout { release: V3_9_1, ..PAIR }, logs::follow_each_other)),
    ("lost-log-4.4", (PAIR, logs::lost_log)),
    ("lost-log-3.9", (Layout { release: V3_9_1, ..PAIR }, logs::lost_log)),
    ("lost-segment-4.4", (PAIR, logs::lost_segment)),
    ("cut-log-4.4", (PAIR, logs::cut_log)),
    ("new-disk-4.4", (PAIR, logs::new_disk)),
    ("diverged-4.4", (PAIR, way_back::diverged_compacted_log)),
    ("diverged-3.9", (Layout { release: V3_9_1, ..PAIR }, way_back::diverged_compacted_log)),
    ("partial-copy-4.4", (PAIR, way_back::partial_copy)),
    ("reassigned-hole-4.4", (PAIR, logs::reassigned_hole)),
    ("corrupt-4.4", (PAIR, way_back::corrupt_log)),
    ("without-metadata-4.4", (PAIR, way_back::without_metadata)),
    ("same-file-3.9", (Layout { release: V3_9_1, ..PAIR }, replacement::same_file)),
    ("markers-4.4", (PAIR, replacement::markers_share_a_connection)),
    ("mistakes-4.4", (PAIR, steps::mistakes)),
    ("rule-newest-fetch", (PAIR, rules::only_the_newest_fetch_is_answered)),
    ("rule-committed-metadata", (PATIENT_VOTERS, rules::uncommitted_metadata_is_ignored)),
    ("rule-eligible-log", (PAIR, rules::a_lost_log_is_not_eligible)),
    ("security-4.4", (PAIR, security::with_tls_sasl_and_acls)),
    ("security-3.9", (Layout { release: V3_9_1, ..PAIR }, security::with_tls_sasl_and_acls)),
    ("steps-4.4", (THREE_BROKERS, steps::there_and_back)),
    ("steps-3.9", (Layout { release: V3_9_1, ..THREE_BROKERS }, steps::there_and_back)),
    ("faults-4.0", (Layout { release: V4_0_1, ..THREE_BROKERS }, steps::few_faults)),
    ("faults-4.4", (Layout { quorum: Dynamic, roles: THREE_VOTERS, ..THREE_BROKERS }, steps::faults)),
];

/// True if all chosen cases pass. They run one at a time, as those of `compat moving`.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> bool {
    side_by_side::run_with(1, "joining", CASES, only, |name, (layout, case)| {
        Site::create(tools, *layout)?.attempt(&format!("joining-{name}"), |site| {
            case(site)?;
            site.with_role("broker").into_iter().try_for_each(|id| check_joined_log(&site.node(id).log()))
        })
    })
}

/// Starts Kafka on all nodes but the last, which is a Milena with an empty directory. Returns what its dry run has printed.
fn begin(site: &mut Site) -> Outcome<String> {
    let (mut others, new) = (site.all(), site.all().len());
    others.pop();
    site.format()?;
    fs::remove_dir_all(site.node(new).data_dir())?;
    fs::create_dir(site.node(new).data_dir())?;
    site.start(Kafka, &others)?;

    let mut said = String::new();
    site.without_change(&[new], |site| site.said_beside(new, "adopt --dry-run", 0).map(|text| said = text))?;
    site.start(Milena, &[new])?;
    Ok(said)
}

/// Runs one of Milena's tools with this input. Returns what it has printed, also after a failure.
fn tool_at(site: &Site, bootstrap: &str, line: &str, input: &str) -> Outcome<String> {
    let (name, options) = line.split_once(' ').unwrap_or((line, ""));
    let mut command = Command::new(&site.tools.milena);
    command.args([name, "--bootstrap-server", bootstrap]).args(options.split_whitespace());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().ok_or("no input")?.write_all(input.as_bytes())?;

    let output = child.wait_with_output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(said) } else { Err(format!("{line}: {said}").into()) }
}

fn tool(site: &Site, line: &str) -> Outcome<String> {
    tool_at(site, &site.bootstrap(), line, "")
}

/// Waits until broker `asked` describes the first partition of a topic in this way.
fn until_partition(
    site: &Site,
    (asked, topic): (usize, &str),
    what: &str,
    holds: impl Fn(&MetadataResponsePartition) -> bool,
) -> Outcome {
    until(|| {
        let cluster = site.metadata(asked)?;
        let found = cluster.topics.iter().find(|it| it.name.as_ref().is_some_and(|name| name.as_str() == topic));
        let partition = found.and_then(|topic| topic.partitions.first());
        require(partition.is_some_and(&holds), &format!("{topic} {what}, not {partition:?}"))
    })
}

/// Waits until all replicas are in sync, and each broker leads its share again.
fn balance(site: &mut Site) -> Outcome {
    site.until_whole(&[])?;
    until(|| {
        tool(site, "leader-election --election-type preferred --all-topic-partitions")?;
        for id in site.running_brokers() {
            let cluster = site.metadata(id)?;
            let mut partitions = cluster.topics.iter().flat_map(|topic| &topic.partitions);
            require(partitions.all(|it| it.replica_nodes.first() == Some(&it.leader_id)), "the preferred leaders")?;
        }
        Ok(())
    })
}

fn write(site: &Site, id: usize, topic: &str, acks: &str, lines: &str) -> Outcome {
    let line = format!("console-producer --topic {topic} --request-required-acks {acks}");
    let line = format!("{line} --command-property enable.idempotence=false --sync");
    tool_at(site, &site.node(id).bootstrap(), &line, lines).map(drop)
}

fn until_values(site: &Site, topic: &str, expected: &[&str]) -> Outcome {
    until(|| {
        let found = values(&site.bootstrap(), topic)?;
        require(found == expected, &format!("{expected:?} in {topic}, not {found:?}"))
    })
}

fn active_controller(site: &Site) -> Outcome<usize> {
    until(|| {
        let said = tool(site, "metadata-quorum describe --status")?;
        let leader = said.lines().find_map(|line| line.strip_prefix("LeaderId:")).ok_or("no leader")?;
        Ok(leader.trim().parse()?)
    })
}
