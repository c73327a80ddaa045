//! The steps of the part `laptops`: the wheel, the npm packages and the jars, and the code for other systems than Linux.

use std::{fs, process::Command};

use crate::{
    built::Built,
    gate::Gate,
    release::wrappers,
    setup::Setup,
    shell::{Outcome, cargo, cargo_at, empty_dir, run, workspace},
    tools::Tools,
};

const APPLE: &str = "aarch64-apple-darwin";
/// The crates that have a portable side.
const PORTABLE: [&str; 3] = ["--package=milena-net", "--package=milena-storage", "--package=milena-system"];
/// These tests are ignored by default: one needs root, and the other takes minutes.
const LONG_TESTS: [&str; 2] = ["a_repair_waits_for_disk_space", "many_clusters_start_at_once"];
/// The `links` of the crates that compile C. A type check needs none of it, and there is no C compiler for Apple's target.
const C_LIBRARIES: [&str; 3] = ["lz4", "ring_core_0_17_14_", "zstd"];

/// Packs the test build. The part `package` tests the packages of a release, which also have the licences of the crates.
pub(super) fn packages(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    let parts = empty_dir(workspace().join("target/wrappers"))?;
    let (binary, licences, packages) =
        (parts.join("milena"), empty_dir(parts.join("licenses"))?, empty_dir(parts.join("packages"))?);
    run(Command::new("strip").arg(setup.built.program("milena")?).arg("-o").arg(&binary))?;
    fs::copy(workspace().join("LICENSE"), licences.join("LICENSE"))?;
    wrappers::build(&[binary], &licences, &parts, &packages)?;
    gate.check("the installed wheel, npm packages and jars", &mut wrappers::test(&packages));
    Ok(())
}

/// Runs the tests of storage, of the network and of three nodes with the portable side.
pub(super) fn portable(gate: &mut Gate, _: &mut Setup) -> Outcome {
    let mut crates = cargo([
        "test",
        "--no-fail-fast",
        "--features=milena-net/portable,milena-storage/portable,milena-system/portable",
    ]);
    gate.tests(Built::with_lints(crates.args(PORTABLE)))?;
    for tests in [&["--test=replication", "--"][..], &["--test=binary", "--", "dev::"]] {
        let mut nodes = cargo(["test", "--workspace", "--features=milena/portable"]);
        nodes.args(tests).arg("--test-threads=8").args(LONG_TESTS.map(|name| format!("--skip={name}")));
        gate.tests(Built::with_lints(&mut nodes))?;
    }
    Ok(())
}

/// Type-checks the program for macOS on arm64, and the tests that the workflow runs there.
#[expect(clippy::unnecessary_wraps, reason = "all steps have one type")]
pub(super) fn apple(gate: &mut Gate, _: &mut Setup) -> Outcome {
    let bin = Tools::at_default().apple_rust().join("bin");
    for (name, targets) in
        [("the program", &["--package=milena"][..]), ("the tests", &[&PORTABLE[..], &["--tests"]].concat())]
    {
        let mut check =
            cargo_at(&bin.join("cargo"), ["check", "--locked", "--target", APPLE, "--target-dir=target/apple"]);
        check
            .args(C_LIBRARIES.map(|library| format!("--config=target.{APPLE}.{library}.rustc-link-lib=[]")))
            .args(targets);
        check.env("RUSTC", bin.join("rustc")).env("RUSTFLAGS", "-Dwarnings").env_remove("RUSTC_WORKSPACE_WRAPPER");
        gate.check(&format!("{name} for {APPLE} (cargo check)"), &mut check);
    }
    Ok(())
}
