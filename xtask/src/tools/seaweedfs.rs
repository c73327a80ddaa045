//! SeaweedFS, the S3 server in the tests of tiered storage. Debian has no package of it.

use std::fs;

use super::{Tools, conda_forge, download};
use crate::shell::Outcome;

const VERSION: &str = "4.18";

impl Tools {
    /// Puts conda-forge's build at `seaweedfs/bin/weed`.
    pub(super) fn install_seaweedfs(&self) -> Outcome {
        let root = self.dir.join("seaweedfs");
        if root.join("bin/weed").exists() {
            return Ok(());
        }
        if root.exists() {
            fs::remove_dir_all(&root)?;
        }

        download(conda_forge(&root)?.arg(format!("seaweedfs={VERSION}")))
    }
}
