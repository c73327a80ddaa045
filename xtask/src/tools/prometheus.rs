//! Debian's Prometheus. It is only unpacked, because installing it would start a service.

use std::{fs, process::Command};

use super::{Tools, as_root, download};
use crate::shell::{Outcome, run};

impl Tools {
    /// Puts `prometheus` and `promtool` into `prometheus/usr/bin`.
    pub(super) fn install_prometheus(&self) -> Outcome {
        let root = self.dir.join("prometheus");
        if root.join("complete").exists() {
            return Ok(());
        }
        if root.exists() {
            fs::remove_dir_all(&root)?;
        }
        fs::create_dir_all(&root)?;

        download(as_root("apt-get").args(["update", "-qq"]))?;
        download(Command::new("apt-get").args(["download", "-qq", "prometheus"]).current_dir(&root))?;
        run(Command::new("sh")
            .args(["-c", "for it in *.deb; do dpkg-deb -x $it . && rm $it || exit; done"])
            .current_dir(&root))?;
        Ok(fs::write(root.join("complete"), "")?)
    }
}
