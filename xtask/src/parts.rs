//! `cargo xtask part` and `cargo xtask status`: the tests are divided into parts, and each part keeps a record of its last run.
//!
//! A part *holds* if its last run passed, skipped nothing, and saw the files that it covers as they are now.

mod laptops;
mod record;
mod steps;
mod table;

use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};

use crate::{
    gate::{Entry, Gate},
    release::Binaries,
    setup::Setup,
    shell::{Outcome, print_line, say},
    tally::nothing_may_be_skipped,
    tools::Tool,
};
use record::{Record, Standing};
use table::{GATE, PARTS};

/// The seed of every part but the search.
const FIXED_SEED: u64 = 1;

/// One row of the table.
#[derive(Debug)]
pub(crate) struct Part {
    name: &'static str,
    when: When,
    pub(crate) tools: &'static [Tool],
    pub(crate) input: Input,
    /// The beginnings of the paths that it covers, with spaces between them.
    covers: &'static str,
    /// About how long it takes on two cores once its input is built.
    minutes: u32,
    steps: &'static [Step],
}

/// When a part runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum When {
    /// For every commit.
    Commit,
    /// When its folders have changed.
    Changed,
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
    /// As `cargo xtask status` names them.
    #[arg(required_unless_present_any = ["changed", "list"])]
    names: Vec<String>,
    /// Those that do not hold, except the gate, the search and the parts of a release.
    #[arg(long, conflicts_with = "names")]
    changed: bool,
    /// Runs nothing, and prints the names of these kinds of parts as JSON, for a workflow.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["names", "changed"])]
    list: Vec<When>,
    /// Repeats the search with the seed of an earlier run.
    #[arg(long)]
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

    let mut chosen = options.names.iter().map(|name| named(name)).collect::<Outcome<Vec<_>>>()?;
    for part in PARTS.iter().filter(|part| options.changed && part.when == When::Changed) {
        if Standing::of(part)?.1 != Standing::Holds {
            chosen.push(part);
        }
    }
    if options.seed.is_some() && chosen.iter().any(|part| part.when != When::Nightly) {
        return Err("only the search takes --seed".into());
    }
    run_and_record(&chosen, options.seed, &options.binaries)
}

/// `cargo xtask test --all`
pub(crate) fn run_all() -> Outcome<bool> {
    run_and_record(&PARTS.iter().collect::<Vec<_>>(), None, &Binaries::default())
}

/// `cargo xtask test`, which changes no file.
pub(crate) fn run_gate() -> bool {
    GATE.run(FIXED_SEED, &Binaries::default()).finish(nothing_may_be_skipped())
}

/// Prints each part with its last run. True if all that a release needs hold.
pub(crate) fn status() -> Outcome<bool> {
    print_line(&format!("{:<13}{:<9}{:<9}{:<15}last run", "part", "runs", "minutes", "now"));
    let mut all_hold = true;
    for part in PARTS {
        let (record, standing) = Standing::of(part)?;
        let (when, last) = (format!("{:?}", part.when).to_lowercase(), record.as_ref().map(Record::summary));
        let line =
            format!("{:<13}{when:<9}{:<9}{:<15}{}", part.name, part.minutes, standing.word(), last.unwrap_or_default());
        print_line(line.trim_end());
        all_hold &= standing == Standing::Holds || part.when == When::Nightly;
    }
    Ok(all_hold)
}

fn named(name: &str) -> Outcome<&'static Part> {
    let names = || PARTS.iter().map(|part| part.name).collect::<Vec<_>>().join(", ");
    PARTS
        .iter()
        .find(|part| part.name == name)
        .ok_or_else(|| format!("no part is named {name}; there are {}", names()).into())
}

/// A part that fails does not stop the others.
fn run_and_record(parts: &[&Part], seed: Option<u64>, binaries: &Binaries) -> Outcome<bool> {
    let mut all_pass = true;
    for part in parts {
        let new_seed = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let seed = if part.when == When::Nightly { seed.unwrap_or(new_seed) } else { FIXED_SEED };
        say(&format!("part {}, with the seed {seed}", part.name));

        let record = Record::begin(part, seed, binaries)?;
        let mut gate = part.run(seed, binaries);
        record.end(part, &mut gate)?;
        all_pass &= gate.finish(nothing_may_be_skipped());
    }
    if parts.len() != 1 {
        status()?;
    }
    Ok(all_pass)
}

impl Part {
    fn covered(&self) -> impl Iterator<Item = &'static str> {
        self.covers.split(' ').chain(table::COVERED_BY_ALL.split(' '))
    }

    /// Every error becomes a failed test.
    fn run(&self, seed: u64, binaries: &Binaries) -> Gate {
        let mut gate = Gate::default();
        let mut setup = match Setup::prepare(&mut gate, self, seed, binaries) {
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

    /// A renamed folder would otherwise leave its part unnoticed.
    #[test]
    fn every_covered_path_has_a_file() {
        let files = record::files().unwrap();
        let paths = PARTS.iter().flat_map(Part::covered);
        assert_eq!(paths.filter(|path| !files.iter().any(|file| file.starts_with(path))).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn the_manual_has_a_row_for_each_part() {
        let page = include_str!("../../docs/testing.md");
        let names = PARTS.iter().map(|part| part.name);
        assert_eq!(names.filter(|name| !page.contains(&format!("\n| `{name}` |"))).collect::<Vec<_>>(), [""; 0]);
    }
}
