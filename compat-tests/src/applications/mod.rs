//! `compat applications`: real applications copy numbered records into a topic of three nodes, while one node is killed.
//!
//! `cargo xtask tools applications` installs them. Our programs for them are in `compat-tests/applications`.
//!
//! That command also installs Debian's `postgresql`, which starts a service that the test does not use.

mod copiers;
mod counts;
mod debezium;
mod postgres;
mod site;
mod traffic;

use crate::{
    Outcome,
    cluster::{Program, Tools},
    logged_errors::LoggedErrors,
    print_line, side_by_side,
    testbed::{
        keep_if_failed,
        network::Network,
        nodes::{NODES, Nodes, ids},
    },
};
use site::Site;

/// Returns a summary of what it has counted.
type Case = fn(&mut Site<'_>) -> Outcome<String>;

const CASES: &[(&str, Case)] = &[
    ("flink", copiers::flink),
    ("debezium", debezium::run),
    ("spring", copiers::spring),
    ("collector", copiers::collector),
];

/// True if all chosen cases pass.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> bool {
    side_by_side::run_with(2, "applications", CASES, only, |name, case| {
        let network = Network::loopback(NODES)?;
        let nodes = Nodes::start(&network, Program::milena(tools), &[])?;
        let mut site = Site { nodes, tools, scratch: tempfile::tempdir()? };

        let outcome = site.prepare().and_then(|()| case(&mut site)).and_then(|summary| {
            print_line(&format!("{name}: {summary}"));
            ids().try_for_each(|id| LoggedErrors::default().check(&site.nodes.node(id).log()))
        });
        keep_if_failed(outcome, &mut site.nodes, &format!("applications-{name}"))
    })
}
