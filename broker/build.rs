//! Tells the broker the `opt-level` of its profile, and gives a release build the name of its commit, for `--version`.
//!
//! Other builds have no such name: every commit would compile the broker and its tests again.

use std::{env, path::Path, process::Command};

fn main() {
    println!("cargo::rerun-if-env-changed=MILENA_COMMIT");
    println!("cargo::rustc-env=MILENA_OPT_LEVEL={}", env::var("OPT_LEVEL").unwrap_or_default());
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = env::var("MILENA_COMMIT").ok().or_else(|| is_release.then(commit_of_checkout).flatten());
    println!(
        "cargo::rustc-env=MILENA_BUILD={}",
        commit.map_or("no commit".to_owned(), |commit| format!("commit {commit}"))
    );
}

fn commit_of_checkout() -> Option<String> {
    // Unpacked sources may lie inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;

    let branch = git(&["symbolic-ref", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
