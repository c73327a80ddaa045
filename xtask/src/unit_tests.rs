//! Runs the programs of `cargo test` side by side. A test with `#[ignore = "needs …"]` runs where all its tools are installed.

use std::{collections::BTreeSet, process::Command};

use crate::{
    gate::{Entry, Gate},
    setup::Setup,
    shell::{Outcome, output_of},
    side_by_side::job,
    tools::Tool,
};

/// The programs that take longest. They begin first, so that none of them runs alone at the end.
const LONG: [&str; 7] = [
    "broker: replication",
    "broker: binary",
    "broker: operations",
    "broker: hostile",
    "broker/storage: storage",
    "broker: power_cuts",
    "broker: in_process",
];
/// Their tests mostly wait for nodes. With one thread for each core, they would end long after all others.
const WAITING: [&str; 3] = [LONG[0], LONG[1], LONG[2]];

/// Which tests run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Choice {
    /// Those of plain `cargo test`.
    Plain,
    /// Also the ignored ones that need no other tools than those of the part.
    WithTools,
    /// All ignored ones, and no others.
    Ignored,
}

pub(crate) fn run(gate: &mut Gate, setup: &Setup, choice: Choice) -> Outcome {
    let mut programs = setup.built.test_programs();
    programs.sort_by_key(|program| !LONG.contains(&program.name.as_str()));
    // Both builds report most programs.
    let mut paths = BTreeSet::new();
    programs.retain(|program| paths.insert(program.path.clone()));
    if let Some(missing) = LONG.iter().find(|name| programs.iter().all(|program| program.name != **name)) {
        return Err(format!("the test program `{missing}` was not built").into());
    }

    let mut jobs = Vec::new();
    for program in programs {
        let mut command = setup.command_of(&program.path)?;
        command.current_dir(&program.dir).env("CARGO_MANIFEST_DIR", &program.dir);
        command.args(["--exact", if choice == Choice::Ignored { "--ignored" } else { "--include-ignored" }]);
        command.args(WAITING.contains(&program.name.as_str()).then_some("--test-threads=4"));

        let ignored = ignored_tests(&program.path).map_err(|error| format!("{}: {error}", program.name))?;
        for (test, needs) in &ignored {
            let belongs_here = choice != Choice::Plain && needs.iter().all(|tool| setup.tools.contains(tool));
            match setup.missing.among(needs) {
                None if belongs_here => continue,
                Some(reason) if belongs_here => gate.skip(test, &reason),
                _ if choice == Choice::Ignored => gate.fail(&format!("{test} needs a tool that this part lacks")),
                _ => {}
            }
            command.args(["--skip", test]);
        }
        if choice != Choice::Ignored || !ignored.is_empty() {
            jobs.push(job(&program.name, command));
        }
    }
    gate.tests_side_by_side(jobs, 3, Entry::Program);
    Ok(())
}

/// The ignored tests of a program, each with its tools. Libtest tells their reasons only if it is asked to run them.
fn ignored_tests(program: &std::path::Path) -> Outcome<Vec<(String, Vec<Tool>)>> {
    let list = output_of(Command::new(program).args(["--list", "--ignored"])).ok_or("it does not list its tests")?;
    let names: Vec<&str> = list.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }

    let output = output_of(Command::new(program).arg("--exact").args(&names)).unwrap_or_default();
    names.into_iter().map(|name| Ok((name.to_owned(), needs(name, &output)?))).collect()
}

fn needs(test: &str, output: &str) -> Outcome<Vec<Tool>> {
    let reason = output.lines().find_map(|line| line.strip_prefix(&format!("test {test} ... ignored, ")));
    Tool::named_in(reason.unwrap_or_default()).map_err(|error| format!("{test} is ignored, and {error}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_test_must_name_its_tools() {
        let output = "test a::b ... ignored, needs kcat and root\ntest a ... ignored\ntest c ... ignored, is slow";
        assert_eq!(needs("a::b", output).unwrap(), [Tool::Kcat, Tool::Root]);
        assert!(needs("a", output).is_err() && needs("c", output).is_err());
    }
}
