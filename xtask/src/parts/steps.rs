//! The steps of parts that are more than a command line.

use crate::{
    alone::{UPGRADES_FROM, container_tests, earlier_build},
    architecture::Architecture,
    arm64,
    gate::{Entry, Gate},
    release,
    setup::Setup,
    shell::{Outcome, cargo, xtask},
    side_by_side::job,
    test::lints_and_documentation,
    unit_tests::{self, Choice},
};

/// Runs every ignored test, including those that the gate runs.
pub(super) fn ignored_tests(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    setup.build_tests()?;
    unit_tests::run(gate, setup, Choice::Ignored)
}

pub(super) fn unit_tests(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    setup.build_tests()?;
    unit_tests::run(gate, setup, Choice::Plain)
}

/// Runs many more random cases of the coordinators' models than the gate does. Call it after [`unit_tests`].
pub(super) fn models(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    let mut models = setup.command_of(&setup.built.executable("milena_coordinator")?)?;
    models.arg("random_faults").env("PROPTEST_CASES", "1000");
    gate.check("random cases of the models", &mut models);
    Ok(())
}

/// Cuts the power at every disk operation of an older cluster's first startup, where the gate takes a sample. Call it
/// after [`unit_tests`].
pub(super) fn migration(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    let mut tests = setup.command_of(&setup.built.executable("power_cuts")?)?;
    tests.arg("migration::").env("MILENA_EVERY_OPERATION", "1");
    gate.check("a power cut at every step of the migration", &mut tests);
    Ok(())
}

pub(super) fn upgrades(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    let (mut builds, mut upgrades) = (Vec::new(), Vec::new());
    for commit in UPGRADES_FROM {
        let (build, binary) = earlier_build(commit)?;
        builds.push(job(&format!("build of {commit}"), build));

        for suite in ["upgrade", "mirroring"] {
            let mut upgrade = setup.command(&format!("compat {suite} --from"))?;
            upgrade.arg(&binary);
            upgrades.push(job(&format!("compat {suite} from {commit}"), upgrade));
        }
    }

    if gate.checks_side_by_side(builds, 1, |_, _| true) {
        gate.tests_side_by_side(upgrades, 2, Entry::Program);
    }
    Ok(())
}

/// Checks the code that the gate does not compile, builds the site, and compares our definitions with Kafka's jars.
#[expect(clippy::unnecessary_wraps, reason = "all steps have one type")]
pub(super) fn sources(gate: &mut Gate, _: &mut Setup) -> Outcome {
    release::check_workflows(gate);
    let lints = cargo(["clippy", "--package=milena-container-tests", "--all-features", "--", "-D", "warnings"]);
    let mut fuzz = cargo(["clippy", "--locked", "--manifest-path=broker/testing/fuzz/Cargo.toml", "--all-features"]);
    fuzz.args(["--target-dir=target/fuzz", "--", "-D", "warnings"]);

    let others = [
        job("every difference from Kafka's definitions has a reason", xtask(&["kafka-diff"])),
        job("the site of the manual", xtask(&["site"])),
        job("lints of the tests with Testcontainers", lints),
        job("lints of broker/testing/fuzz", fuzz),
    ];
    gate.checks_side_by_side(others.into_iter().chain(lints_and_documentation()).collect(), 1, |_, _| true);
    Ok(())
}

pub(super) fn build_amd64(gate: &mut Gate, _: &mut Setup) -> Outcome {
    build(gate, Architecture::Amd64)
}

pub(super) fn build_arm64(gate: &mut Gate, _: &mut Setup) -> Outcome {
    build(gate, Architecture::Arm64)
}

fn build(gate: &mut Gate, architecture: Architecture) -> Outcome {
    let binary = architecture.broker("dist", None)?;
    gate.count(
        &format!("{} is for {}", binary.display(), architecture.name()),
        Architecture::of(&binary)? == architecture,
    );
    Ok(())
}

pub(super) fn files_of_release(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    let binaries = setup.release.as_ref().ok_or("the part has no release")?;
    let artifacts = release::make(binaries)?;
    gate.check("the installed wheel, npm packages and jars", &mut release::wrappers::test(&artifacts));
    gate.tests(&mut container_tests(&binaries[0], Some(&artifacts))?)
}

pub(super) fn emulated(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    arm64::run(gate, &setup.built.program("compat")?, setup.release.as_ref().ok_or("the part has no release")?)
}
