//! Random comparison with a live Apache Kafka: both brokers get the same seeded requests and must give the same answers.
//!
//! A round creates its own topics, groups and producers, so its seed alone repeats it. `workload` chooses the requests,
//! `pair` sends and compares them, and `comparable` removes what a broker may choose freely.
//!
//! No request waits, and nothing depends on a clock: retention and compaction are off, and a transaction's markers are
//! written before the next request. Versions that Kafka 4 removed are not sent.
//!
//! The seed changes every 2,000 requests, so `--seed N --requests 2000` repeats one round.

mod comparable;
mod fetch;
mod log;
mod names;
mod offsets;
mod pair;
mod produce;
mod transactions;
mod workload;

use self::{
    pair::{Pair, Tally},
    workload::Workload,
};
use crate::{
    Outcome,
    cluster::{Cluster, Config, Kind, Release, Tools},
    print_line,
};

/// The broker's limit of a Fetch answer, low enough to be reached often.
const SETTINGS: Config = &[("fetch.max.bytes", "200000")];

/// Requests of one round.
const ROUND: u64 = 2000;

/// The options of `compat differential`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The seed of the first round; each further round takes the next one.
    #[arg(long)]
    seed: Option<u64>,
    /// How many requests to compare, in rounds of 2,000.
    #[arg(long, default_value_t = 10_000)]
    requests: u64,
    /// `host:port` of an Apache Kafka that an earlier `--keep-kafka` has started.
    #[arg(long)]
    kafka: Option<String>,
    /// Only start an Apache Kafka for `--kafka`, and keep it until standard input ends.
    #[arg(long, conflicts_with_all = ["kafka", "seed", "requests"])]
    keep_kafka: bool,
}

/// Runs the rounds. Returns whether all answers were equal.
pub(crate) fn run(options: &Options, tools: &Tools) -> Outcome<bool> {
    let own_kafka = options.kafka.is_none().then(|| start(Kind::Kafka(Release::V4_4_0), tools)).transpose()?;
    let kafka = own_kafka.as_ref().map(|kafka| kafka.bootstrap()).or_else(|| options.kafka.clone()).unwrap_or_default();
    if options.keep_kafka {
        print_line(&format!("--kafka {kafka}"));
        std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
        return Ok(true);
    }
    // A read from the device leaves out a last batch that is cut off, so Milena's logs must not leave the page cache.
    let memory = std::path::Path::new("/dev/shm");
    if memory.is_dir() {
        _ = tempfile::env::override_temp_dir(memory);
    }
    let milena = start(Kind::Milena, tools)?;

    let first = options.seed.unwrap_or_else(crate::seed);
    let mut tally = Tally::default();
    for seed in (0..options.requests.div_ceil(ROUND)).map(|round| first.wrapping_add(round)) {
        // A Kafka that is kept still has the groups and transactional ids of earlier runs.
        let prefix = format!("{seed}-{}", std::process::id());
        let differences = tally.differences;
        let mut workload = Workload::new(seed, Pair::begin(&kafka, &milena.bootstrap(), &prefix, &mut tally)?);
        while workload.brokers.compared() < ROUND && !workload.brokers.have_diverged() {
            workload.step()?;
        }
        workload.brokers.end()?;

        let verdict = if tally.differences == differences { "ok" } else { "FAILED" };
        print_line(&format!("test differential seed {seed} ... {verdict}"));
    }
    print_line(&tally.summary());
    Ok(tally.differences == 0)
}

fn start(kind: Kind, tools: &Tools) -> Outcome<Box<dyn Cluster>> {
    let mut cluster = kind.create(tools, SETTINGS)?;
    cluster.start()?;
    Ok(cluster)
}
