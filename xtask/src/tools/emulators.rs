//! The emulators of Azure's and Google's stores.

use super::{Tools, download};
use crate::shell::{Outcome, say};

/// The last release that runs on Node 20.
const AZURITE_VERSION: &str = "3.35.0";
const FAKE_GCS_SERVER_VERSION: &str = "1.56.1";

impl Tools {
    /// Installs Azurite and fake-gcs-server, for `compat tiering --store`.
    pub(super) fn install_emulators(&self) -> Outcome {
        self.install_npm("azurite", AZURITE_VERSION)?;

        let bin = self.dir.join(format!("fake-gcs-server-{FAKE_GCS_SERVER_VERSION}"));
        if bin.join("fake-gcs-server").exists() {
            return Ok(());
        }
        let mut install = self.go_install(&bin)?;
        say(&format!("Go: fake-gcs-server into {} (some minutes)", bin.display()));
        download(install.arg(format!("github.com/fsouza/fake-gcs-server@v{FAKE_GCS_SERVER_VERSION}")))
    }
}
