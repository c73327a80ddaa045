//! cargo-deny, which checks the dependencies against `deny.toml`.

use std::{fs, path::PathBuf};

use super::{Tools, conda_forge, download};
use crate::shell::{Outcome, cargo, is_installed, say};

const VERSION: &str = "0.19.0";

impl Tools {
    /// The installed program.
    pub(crate) fn cargo_deny(&self) -> PathBuf {
        self.cargo_deny_root().join("bin/cargo-deny")
    }

    /// Takes conda-forge's build if the machine has micromamba. Otherwise compiles it, which takes some minutes.
    pub(super) fn install_cargo_deny(&self) -> Outcome {
        if self.cargo_deny().exists() {
            return Ok(());
        }
        let root = self.cargo_deny_root();
        if root.exists() {
            fs::remove_dir_all(&root)?;
        }

        if is_installed("micromamba") {
            match download(conda_forge(&root)?.arg(format!("cargo-deny={VERSION}"))) {
                Ok(()) => return Ok(()),
                Err(error) => say(&format!("{error}; compiling cargo-deny instead")),
            }
        }
        download(cargo(["install", "--locked", "--debug", "cargo-deny", "--version", VERSION, "--root"]).arg(&root))
    }

    fn cargo_deny_root(&self) -> PathBuf {
        self.dir.join(format!("cargo-deny-{VERSION}"))
    }
}
