//! Tests the console against real nodes: its safety rules over HTTP, and every action in Chromium.
//!
//! `cargo test -p milena-console -- --include-ignored` runs them. `MILENA_BIN` must name the binary, and `MILENA_TOOLS`
//! the directory `target/tools` that `cargo xtask tools` fills. That command also installs `kcat` and `chromium`.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod browser;
mod clicks;
mod commands;
mod groups;
mod hard_logs;
mod http;
mod mirrors;
mod reading;
mod safety;
mod schemas;
mod setup;

use std::{env, fs, process::Command};

#[test]
#[ignore = "needs MILENA_TOOLS"]
fn the_types_in_the_script_hold() {
    let tools = fs::read_dir(env::var_os("MILENA_TOOLS").expect("MILENA_TOOLS names target/tools")).unwrap();
    let tsc = tools.map(|tool| tool.unwrap().path().join("node_modules/.bin/tsc")).filter(|tsc| tsc.exists()).max();
    let mut tsc = Command::new(tsc.expect("cargo xtask tools installs TypeScript"));

    let ran = milena_test_nodes::run(tsc.args(["--project", "assets/jsconfig.json"]));
    assert_eq!(ran.code, Some(0), "{}{}", ran.stdout, ran.stderr);
}
