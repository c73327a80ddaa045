//! The tools that pack, lint and type-check the wrappers for Python and Node, and Rust for Apple's target.

use std::{fs, path::PathBuf, process::Command};

use super::{
    KAFKAJS_VERSION, TYPESCRIPT_VERSION, Tools, release::install_from_conda_forge, schema_clients::PYTHON_LINTS,
};
use crate::shell::{Outcome, empty_dir, run, workspace};

const PYTHON: &str = "wrappers-python";
const NODE: &str = "wrappers-node";
const WHEEL: &str = "wheel==0.45.1";
/// The first release from ours on for which conda-forge has Apple's standard library.
const APPLE_RUST: &str = "rust=1.96.0 rust-std-aarch64-apple-darwin=1.96.0";

impl Tools {
    pub(super) fn install_for_wrappers(&self) -> Outcome {
        let requirements = fs::read_to_string(workspace().join("xtask/packaging/tests/requirements.txt"))?;
        self.install_python(PYTHON, WHEEL, &requirements.lines().collect::<Vec<_>>())?;
        self.install_npm("typescript", TYPESCRIPT_VERSION)?;
        self.install_node_packages(NODE, &["@types/node@26.6.12", &format!("kafkajs@{KAFKAJS_VERSION}")])
    }

    pub(super) fn install_apple_rust(&self) -> Outcome {
        install_from_conda_forge(&self.apple_rust(), APPLE_RUST)
    }

    /// The folder of a Rust that can type-check for macOS on arm64.
    pub(crate) fn apple_rust(&self) -> PathBuf {
        self.dir.join("rust-apple")
    }

    /// A Python that has `wheel`.
    pub(crate) fn wrappers_python(&self) -> PathBuf {
        self.dir.join(PYTHON).join("bin/python")
    }

    /// Type-checks the wrapper for Node, and returns a folder with it and its declarations.
    pub(crate) fn typed_npm_wrapper(&self) -> Outcome<PathBuf> {
        // TypeScript finds packages only above the file.
        let (node, package) = (self.dir.join(NODE), empty_dir(self.dir.join(NODE).join("node_modules/milena-broker"))?);
        for dir in [&node, &package] {
            fs::copy(workspace().join("xtask/packaging/npm/index.js"), dir.join("index.js"))?;
        }
        fs::write(package.join("package.json"), r#"{"main": "index.js"}"#)?;
        run(self.tsc().args(["--declaration", "--emitDeclarationOnly", "index.js", "--outDir"]).arg(&package))?;
        Ok(package)
    }

    /// Lints both wrappers and their tests, and checks their types.
    pub(super) fn lint_wrappers(&self) -> Outcome {
        let (linters, sources) = (self.dir.join(PYTHON_LINTS).join("bin"), workspace().join("xtask/packaging"));
        run(Command::new(linters.join("ruff"))
            .args(["check", "--isolated", "--no-cache", "--line-length=120"])
            .arg(&sources))?;
        let mut mypy = Command::new(linters.join("mypy"));
        mypy.args(["--strict", "--cache-dir=/dev/null", "--python-executable"]).arg(self.wrappers_python());
        run(mypy.args(["python/milena_broker", "tests"]).current_dir(&sources))?;

        self.typed_npm_wrapper()?;
        let tests = ["failover.test.mjs", "package.test.mjs"];
        for test in tests {
            fs::copy(sources.join("tests").join(test), self.dir.join(NODE).join(test))?;
        }
        run(self.tsc().arg("--noEmit").args(tests))
    }

    fn tsc(&self) -> Command {
        let mut tsc = Command::new(self.dir.join(format!("typescript-{TYPESCRIPT_VERSION}/node_modules/.bin/tsc")));
        tsc.args(["--allowJs", "--checkJs", "--strict", "--skipLibCheck", "--module", "nodenext"]);
        tsc.current_dir(self.dir.join(NODE));
        tsc
    }
}
