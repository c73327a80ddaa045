//! What a call of cargo has built, as cargo itself tells it (`--message-format`).

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::shell::{Outcome, cargo, say, workspace};

/// The programs that tests start: the broker, the compatibility runner and the simulators.
///
/// Cargo chooses the features of third-party crates by the packages that are selected. So every build here selects the whole
/// workspace and its examples, and finds these crates as the others left them.
pub(crate) const PROGRAMS: [&str; 4] = ["build", "--workspace", "--bins", "--examples"];
/// The builds of all test programs. `--tests` leaves out the slow ones, as `cargo test` does, and overrides a pattern beside it.
pub(crate) const TESTS: [[&str; 3]; 2] = [["build", "--workspace", "--tests"], ["build", "--workspace", "--test=*"]];
/// The compatibility runner. One small example gives third-party crates the features that they have in [`PROGRAMS`].
pub(crate) const COMPAT: [&str; 4] = ["build", "--workspace", "--bin=compat", "--example=clean"];

/// Names the script that compiles our crates.
const WRAPPER: &str = "RUSTC_WORKSPACE_WRAPPER";

/// Makes cargo print messages that [`Built::read`] understands, and errors for people.
pub(crate) const MESSAGES: &str = "--message-format=json-render-diagnostics";

/// Cargo's messages of one build.
#[derive(Default)]
pub(crate) struct Built {
    messages: Vec<Value>,
    has_warnings: bool,
}

/// A program with tests.
#[derive(Debug, PartialEq)]
pub(crate) struct TestProgram {
    /// For people: the package's folder and the file below `tests`, or `unit tests`.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// The folder of its package, where cargo would run it.
    pub(crate) dir: PathBuf,
}

impl Built {
    /// The command of a build; its standard output is for [`Built::read`].
    pub(crate) fn command(arguments: &[&str]) -> Command {
        let mut command = cargo(arguments.iter().copied().chain([MESSAGES, "--color=never"]));
        Self::with_lints(&mut command);
        command
    }

    /// Lets a command of cargo compile as the gate does.
    pub(crate) fn with_lints(command: &mut Command) -> &mut Command {
        command.env(WRAPPER, workspace().join(".ci/compiler"))
    }

    /// The same with optimisation and without lints, for the tree at `root`.
    pub(crate) fn optimising_command(root: &Path, arguments: &[&str]) -> Command {
        let mut command = Self::command(arguments);
        // With optimisation, an incremental build is no faster.
        command.env(WRAPPER, root.join(".ci/optimising-compiler")).env("CARGO_INCREMENTAL", "0").current_dir(root);
        command
    }

    /// Builds.
    pub(crate) fn build(arguments: &[&str]) -> Outcome<Self> {
        Self::run(&mut Self::command(arguments), &arguments.join(" "))
    }

    /// Runs a command of cargo that has [`MESSAGES`]. `what` names it.
    pub(crate) fn run(command: &mut Command, what: &str) -> Outcome<Self> {
        say(&format!("cargo {what}"));
        let output = command.stderr(Stdio::inherit()).output()?;
        if !output.status.success() {
            return Err(format!("failed: cargo {what}").into());
        }
        let mut built = Self::default();
        String::from_utf8_lossy(&output.stdout).lines().for_each(|line| _ = built.read(line));
        Ok(built)
    }

    /// Reads one line of cargo's output; false if it is none of its messages.
    pub(crate) fn read(&mut self, line: &str) -> bool {
        let message = line.starts_with('{').then(|| serde_json::from_str(line).ok()).flatten();
        self.messages.extend(message.clone());
        self.has_warnings |= line.starts_with("warning: `") && line.contains(" generated ");
        message.is_some()
    }

    /// Adds what a later build has made.
    pub(crate) fn add(&mut self, later: Self) {
        self.messages.extend(later.messages);
    }

    /// Whether the compiler or clippy has warned of a crate.
    pub(crate) fn has_warnings(&self) -> bool {
        self.has_warnings
    }

    /// The program of this name; not its tests.
    pub(crate) fn program(&self, name: &str) -> Outcome<PathBuf> {
        let mut programs = self.executables().filter(|(message, _)| message["profile"]["test"] == false);
        let found = programs.find(|(message, _)| message["target"]["name"] == name);
        Ok(found.ok_or_else(|| format!("cargo does not say where it built {name}"))?.1)
    }

    /// The program or the test program of this name.
    pub(crate) fn executable(&self, name: &str) -> Outcome<PathBuf> {
        let found = self.executables().find(|(message, _)| message["target"]["name"] == name);
        Ok(found.ok_or_else(|| format!("cargo does not say where it built {name}"))?.1)
    }

    /// All programs with tests.
    pub(crate) fn test_programs(&self) -> Vec<TestProgram> {
        let programs = self.executables().filter(|(message, _)| message["profile"]["test"] == true);
        programs
            .map(|(message, path)| {
                let manifest = Path::new(message["manifest_path"].as_str().unwrap_or_default());
                let dir = manifest.parent().unwrap_or(manifest).to_path_buf();
                let folder = dir.strip_prefix(workspace()).unwrap_or(&dir).display().to_string();
                let is_integration_test = message["target"]["kind"][0] == "test";
                let target = message["target"]["name"].as_str().filter(|_| is_integration_test);
                TestProgram { name: format!("{folder}: {}", target.unwrap_or("unit tests")), path, dir }
            })
            .collect()
    }

    /// Where the build script of a package has put what it made.
    pub(crate) fn made_by_build_script(&self, package: &str) -> Outcome<PathBuf> {
        let ran = self.messages.iter().find(|message| {
            message["reason"] == "build-script-executed"
                && message["package_id"].as_str().is_some_and(|id| id.contains(package))
        });
        let dir = ran.and_then(|message| message["out_dir"].as_str());
        Ok(dir.ok_or_else(|| format!("cargo does not say where it built {package}"))?.into())
    }

    fn executables(&self) -> impl Iterator<Item = (&Value, PathBuf)> {
        self.messages.iter().filter_map(|message| Some((message, message["executable"].as_str()?.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn artifact(folder: &str, kind: &str, name: &str, is_test: bool) -> String {
        let manifest = workspace().join(folder).join("Cargo.toml");
        serde_json::json!({
            "reason": "compiler-artifact", "manifest_path": manifest, "target": { "kind": [kind], "name": name },
            "profile": { "test": is_test }, "executable": format!("/target/{name}-{is_test}"),
        })
        .to_string()
    }

    #[test]
    fn tells_programs_from_their_tests() {
        let mut built = Built::default();
        assert!(built.read(&artifact("compat-tests", "bin", "compat", true)));
        assert!(built.read(&artifact("compat-tests", "bin", "compat", false)));
        assert!(built.read(&artifact("broker", "test", "hostile", true)));
        assert!(!built.read("   Compiling milena v0.1.0"));
        assert_eq!(built.program("compat").unwrap(), Path::new("/target/compat-false"));
        assert!(built.program("hostile").is_err());
        let tests = built.test_programs();
        let names: Vec<&str> = tests.iter().map(|program| program.name.as_str()).collect();
        assert_eq!(names, ["compat-tests: unit tests", "broker: hostile"]);
        assert_eq!(tests[1].dir, workspace().join("broker"));
    }

    #[test]
    fn a_lint_is_a_warning_and_a_slow_download_is_not() {
        let mut built = Built::default();
        built.read("warning: spurious network error (3 tries remaining): timeout");
        assert!(!built.has_warnings());
        built.read("warning: `milena` (lib test) generated 1 warning");
        assert!(built.has_warnings());
    }

    #[test]
    fn finds_what_a_build_script_made() {
        let mut built = Built::default();
        built.read(r#"{"reason":"build-script-executed","package_id":"registry#rdkafka-sys@4.9.0","out_dir":"/out"}"#);
        assert_eq!(built.made_by_build_script("rdkafka-sys").unwrap(), Path::new("/out"));
        assert!(built.made_by_build_script("zstd-sys").is_err());
    }
}
