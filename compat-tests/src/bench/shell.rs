//! The other programs and the folders of the benchmark.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::{Outcome, print_line};

/// The root of the workspace.
pub(super) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package lies inside the workspace").to_path_buf()
}

/// Prints a line of progress.
pub(super) fn say(text: &str) {
    print_line(&format!("==> {text}"));
}

/// Runs a program with its output on ours.
pub(super) fn run(command: &mut Command) -> Outcome {
    if command.status()?.success() { Ok(()) } else { Err(format!("failed: {command:?}").into()) }
}

/// The standard output of a program; `None` if it fails.
pub(super) fn output_of(command: &mut Command) -> Option<String> {
    let output = command.stderr(Stdio::null()).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Creates a folder without the files of an earlier run.
pub(super) fn empty_dir(dir: &Path) -> Outcome {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    Ok(fs::create_dir_all(dir)?)
}

/// Compiles `compat-tests/c/<name>.c` into `dir`, and returns the result's path.
pub(super) fn compile(name: &str, dir: &Path, options: &[&str]) -> Outcome<PathBuf> {
    let (source, compiled) = (workspace().join(format!("compat-tests/c/{name}.c")), dir.join(name));
    let mut compiler = Command::new("cc");
    run(compiler.args(["-Wall", "-Wextra", "-Werror", "-O2", "-o"]).args([&compiled, &source]).args(options))?;
    Ok(compiled)
}
