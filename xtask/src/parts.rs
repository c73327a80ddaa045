//! `cargo xtask part`: the tests are divided into parts, each of which runs by its name and leaves its result in `target/results`.

mod laptops;
mod report;
mod steps;
mod table;

use clap::{Args, ValueEnum};

use crate::{
    gate::{Entry, Gate},
    release::Binaries,
    search,
    setup::Setup,
    shell::{Outcome, print_line, say},
    tally::nothing_may_be_skipped,
    tools::Tool,
};
use report::Report;
use table::{GATE, PARTS};

/// The default seed of every part but the search.
const FIXED_SEED: u64 = 1;

/// One row of the table.
#[derive(Debug)]
pub(crate) struct Part {
    name: &'static str,
    when: When,
    tools: &'static [Tool],
    input: Input,
    /// About how long it takes on two cores once its input is built.
    minutes: u32,
    steps: &'static [Step],
}

/// When a part runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum When {
    /// For every change.
    Commit,
    /// Each night, and for a release.
    Long,
    /// Each night, with new seeds. No release waits for it.
    Nightly,
    /// For a release: it builds a binary.
    Build,
    /// For a release: it tests the binaries.
    Release,
}

/// The binary that a part tests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Input {
    /// None: it builds what it needs.
    Source,
    /// The gate's build, or the binary in `MILENA_BIN`.
    TestBuild,
    /// The same with a little optimisation, for long runs under load.
    Optimised,
    /// The two binaries of a release.
    Release,
}

#[derive(Debug)]
enum Step {
    /// Command lines of our programs, which run three at a time. `SEED` stands for the seed.
    Run(&'static [&'static str]),
    /// A title, and a function.
    Call(&'static str, fn(&mut Gate, &mut Setup) -> Outcome),
}

/// Which parts to run.
#[derive(Args)]
pub(crate) struct Options {
    /// The parts to run. Without any, the command lists them.
    names: Vec<String>,
    /// Runs nothing, and prints the names of these kinds of parts as JSON, for a workflow.
    #[arg(long, value_delimiter = ',', conflicts_with = "names")]
    list: Vec<When>,
    /// The random seed. The default is 1, and a new one for the part `search`.
    #[arg(long, requires = "names")]
    seed: Option<u64>,
    #[command(flatten)]
    binaries: Binaries,
}

/// Runs the chosen parts. True if all pass.
pub(crate) fn run_chosen(options: &Options) -> Outcome<bool> {
    if !options.list.is_empty() {
        let listed = PARTS.iter().filter(|part| options.list.contains(&part.when));
        print_line(&serde_json::to_string(&listed.map(|part| part.name).collect::<Vec<_>>())?);
        return Ok(true);
    }
    if options.names.is_empty() {
        print_table();
        return Err("name the parts to run: cargo xtask part NAME".into());
    }

    let chosen = options.names.iter().map(|name| named(name)).collect::<Outcome<Vec<_>>>()?;
    run_each(&chosen, options.seed, &options.binaries)
}

/// `cargo xtask test --all`
pub(crate) fn run_all() -> Outcome<bool> {
    run_each(&PARTS.iter().collect::<Vec<_>>(), None, &Binaries::default())
}

/// `cargo xtask test`
pub(crate) fn run_gate() -> Outcome<bool> {
    run_each(&[&GATE], None, &Binaries::default())
}

fn print_table() {
    print_line(&format!("{:<14}{:<9}minutes", "part", "kind"));
    for part in PARTS {
        let kind = format!("{:?}", part.when).to_lowercase();
        print_line(&format!("{:<14}{kind:<9}{}", part.name, part.minutes));
    }
}

fn named(name: &str) -> Outcome<&'static Part> {
    let names = || PARTS.iter().map(|part| part.name).collect::<Vec<_>>().join(", ");
    PARTS
        .iter()
        .find(|part| part.name == name)
        .ok_or_else(|| format!("no part is named {name}; there are {}", names()).into())
}

/// A part that fails does not stop the others.
fn run_each(parts: &[&Part], seed: Option<u64>, binaries: &Binaries) -> Outcome<bool> {
    let mut failed = Vec::new();
    for part in parts {
        let default_seed = if part.when == When::Nightly { search::new_seed() } else { FIXED_SEED };
        let seed = seed.unwrap_or(default_seed);
        say(&format!("part {}, with the seed {seed}", part.name));

        let report = Report::begin(part, seed, binaries)?;
        let mut gate = part.run(seed, binaries);
        report.end(&mut gate)?;
        if !gate.finish(nothing_may_be_skipped()) {
            failed.push(part.name);
        }
    }

    if parts.len() > 1 && !failed.is_empty() {
        say(&format!("these parts failed: {}", failed.join(", ")));
    }
    Ok(failed.is_empty())
}

impl Part {
    /// Every error becomes a failed test.
    fn run(&self, seed: u64, binaries: &Binaries) -> Gate {
        let mut gate = Gate::default();
        let mut setup = match Setup::prepare(&mut gate, self.tools, self.input, seed, binaries) {
            Ok(setup) => setup,
            Err(error) => {
                gate.fail(&error.to_string());
                return gate;
            }
        };
        // Only the gate knows which of its steps needs which tool.
        if let Some(reason) = setup.missing.among(self.tools).filter(|_| self.when != When::Commit) {
            gate.skip(self.name, &reason);
            return gate;
        }

        for step in self.steps {
            if let Err(error) = step.run(&mut gate, &mut setup) {
                gate.fail(&error.to_string());
            }
        }
        gate
    }
}

impl Step {
    fn run(&self, gate: &mut Gate, setup: &mut Setup) -> Outcome {
        gate.section(&self.title());
        match self {
            Self::Run([line]) => gate.tests(&mut setup.command(line)?),
            Self::Run(lines) => {
                let jobs = lines.iter().map(|line| setup.job(line)).collect::<Outcome<_>>()?;
                gate.tests_side_by_side(jobs, 3, Entry::Test);
                Ok(())
            }
            Self::Call(_, function) => function(gate, setup),
        }
    }

    fn title(&self) -> String {
        match self {
            Self::Run(lines) => lines.join(", "),
            Self::Call(title, _) => (*title).to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_a_row_for_each_part() {
        let page = include_str!("../../docs/internals/testing.md");
        let names = PARTS.iter().map(|part| part.name);
        assert_eq!(names.filter(|name| !page.contains(&format!("\n| `{name}` |"))).collect::<Vec<_>>(), [""; 0]);
    }
}
