//! `cargo xtask bench` and `charts`: they build what the benchmark in `compat-tests/src/bench` needs, and start it.

use std::{env, path::PathBuf, process::Command};

use crate::{
    alone::dist_broker,
    architecture::Architecture::Amd64,
    built::{Built, COMPAT},
    setup::with_broker,
    shell::{Outcome, is_installed, say},
    tools::Tools,
};

/// True if every workload has run. `--sweep` selects the sweep of growth, which has its own options.
pub(crate) fn run(options: &[String]) -> Outcome<bool> {
    let (sweep, options): (Vec<_>, Vec<_>) = options.iter().map(String::as_str).partition(|it| *it == "--sweep");
    let task = if sweep.is_empty() { "bench" } else { "sweep" };
    let built = Built::build(&COMPAT)?;
    let compat = built.program("compat")?;
    // The broker may take an hour to build, so a wrong option is refused first.
    let is_valid = Command::new(&compat).args([task, "--check"]).args(&options).status()?.success();
    if !is_valid || options.contains(&"--help") || options.contains(&"-h") {
        return Ok(is_valid);
    }

    let mut bench = with_broker(&compat, &broker(options.contains(&"--quick"))?);
    bench.arg(task).args(options).env("MILENA_LIBRDKAFKA", built.made_by_build_script("rdkafka-sys")?);
    Ok(bench.status()?.success())
}

pub(crate) fn charts(files: &[PathBuf]) -> Outcome<bool> {
    Ok(Command::new(Built::build(&COMPAT)?.program("compat")?).arg("charts").args(files).status()?.success())
}

/// The binary that `MILENA_BIN` names, or the one that a release of this tree would have.
fn broker(is_quick: bool) -> Outcome<PathBuf> {
    if let Some(binary) = env::var_os("MILENA_BIN") {
        return Ok(std::path::absolute(binary)?);
    }
    if is_quick || !Amd64.is_native() || !is_installed("micromamba") {
        say("the broker is built without profile-guided optimisation, which needs amd64, micromamba and no --quick");
        return dist_broker();
    }
    Tools::at_default().install_gcc(Amd64)?;
    Amd64.broker("dist", None)
}
