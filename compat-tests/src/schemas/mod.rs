//! `compat schemas`: the schema registry with real clients, under kills, and on the topic of another registry.

mod clients;
mod kills;
mod load;
pub(crate) mod registry;
mod round_trip;
mod takeover;
mod validation;

use std::fmt::Write as _;

use clap::Args;

use crate::{
    Outcome,
    cluster::{Release, Tools, keep_dir},
    logged_errors::LoggedErrors,
    mirroring::program::last_lines,
    moving::site::{Layout, Quorum, Side, Site},
    side_by_side,
};
use clients::Library;
pub(crate) use clients::PYTHON;
use registry::Registry;

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// All cases, and not only the first two. They need the clients that `cargo xtask schemas` installs.
    #[arg(long)]
    all: bool,
    /// Only the cases with this in their names (commas between several).
    #[arg(long)]
    only: Option<String>,
    /// Runs no case, but prints how long 50,000 schemas take to load, and how long a lookup takes.
    #[arg(long, conflicts_with_all = ["all", "only"])]
    load: bool,
}

const BOTH: &str = "broker,controller";
const ONE: Layout = Layout { release: Release::V4_4_0, quorum: Quorum::Fixed, roles: &[BOTH], settings: "" };
/// Compaction runs all the time.
const THREE: Layout = Layout {
    roles: &[BOTH; 3],
    settings: "min.insync.replicas=2\n\
        log.initial.task.delay.ms=0\n\
        log.roll.ms=500\n\
        log.cleaner.backoff.ms=200\n\
        log.cleaner.min.cleanable.ratio=0.0001\n",
    ..ONE
};

type Case = fn(&Tools, &str) -> Outcome;

/// Without `--all`, only the first two run.
const CASES: &[(&str, Case)] = &[
    ("python", |tools, name| on(tools, name, ONE, |site, all| clients::run(site, &all[0], &[Library::Python]))),
    ("two-kills", |tools, name| on(tools, name, THREE, |site, all| kills::run(site, all, 2))),
    ("clients", |tools, name| on(tools, name, ONE, |site, all| clients::run(site, &all[0], &Library::ALL))),
    ("round-trip", |tools, name| on(tools, name, ONE, |site, all| round_trip::run(site, &all[0]))),
    ("validation", |tools, name| on(tools, name, THREE, validation::run)),
    ("takeover", takeover::run),
    ("adoption", |tools, name| after(takeover::on_kafka, tools, name, ONE, takeover::adopt_and_release)),
    ("many-kills", |tools, name| on(tools, name, THREE, |site, all| kills::run(site, all, 20))),
];

/// True if all chosen cases pass.
pub(crate) fn run(options: &Options, tools: &Tools) -> Outcome<bool> {
    if options.load {
        return on(tools, "load", ONE, |site, all| load::run(site, &all[0])).map(|()| true);
    }
    let only = options.only.as_deref();
    let cases = if options.all || only.is_some() { CASES } else { &CASES[..2] };
    Ok(side_by_side::run_with(2, "schemas", cases, only, |name, case| case(tools, name)))
}

/// Runs a case on a new cluster with a registry on each node.
fn on(tools: &Tools, name: &str, layout: Layout, case: impl FnOnce(&mut Site, &[Registry]) -> Outcome) -> Outcome {
    after(|_| Ok(()), tools, name, layout, case)
}

/// The same, with a step before Milena's first start. A failure shows the last warnings, and keeps logs and data.
fn after(
    prepare: fn(&mut Site) -> Outcome,
    tools: &Tools,
    name: &str,
    layout: Layout,
    case: impl FnOnce(&mut Site, &[Registry]) -> Outcome,
) -> Outcome {
    let mut site = Site::create(tools, layout)?;
    let (registries, ids) = (Registry::add_to(&site)?, site.all());
    let outcome = prepare(&mut site).and_then(|()| {
        site.start(Side::Milena, &ids)?;
        registries.iter().try_for_each(|registry| registry.get("/subjects").map(drop))?;
        case(&mut site, &registries)?;
        ids.iter().try_for_each(|id| LoggedErrors::default().check(&site.node(*id).log()))
    });
    let Err(error) = outcome else { return Ok(()) };

    let mut report = error.to_string();
    for id in &ids {
        let log = site.node(*id).log();
        let is_warning = |line: &&str| ["] WARN ", "] ERROR ", " panicked at "].iter().any(|it| line.contains(it));
        write!(report, "\nnode {id}:\n{}", last_lines(log.lines().filter(is_warning)))?;
    }
    let kept = keep_dir("schemas").join(name);
    site.kill(&ids)?;
    site.keep(&kept)?;
    Err(format!("{report}\n    logs and data: {}", kept.display()).into())
}
