//! Debian's KDC of MIT Kerberos. It is only unpacked, because installing it would start a service.

use std::fs;

use super::{Tools, as_root, download};
use crate::shell::{Outcome, run};

impl Tools {
    /// Puts the KDC, `kadmin.local`, `kinit` and the libraries that the system lacks below `krb5`.
    pub(super) fn install_kdc(&self) -> Outcome {
        let root = self.dir.join("krb5");
        if root.join("complete").exists() {
            return Ok(());
        }
        fs::create_dir_all(&root)?;

        download(as_root("apt-get").args(["update", "-qq"]))?;
        let mut fetch = as_root("apt-get");
        fetch.args(["install", "-y", "-qq", "--download-only", "--reinstall", "--no-install-recommends"]);
        fetch.arg(format!("-oDir::Cache::archives={}", root.display()));
        download(fetch.args(["krb5-kdc", "krb5-admin-server", "krb5-user"]))?;
        run(as_root("sh")
            .args(["-c", "for it in *.deb; do dpkg-deb -x $it . && rm $it || exit; done; touch complete; chown -hR --reference=.. ."])
            .current_dir(&root))
    }
}
