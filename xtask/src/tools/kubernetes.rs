//! Helm and the control plane of Kubernetes, for the tests of the chart. Debian has no package of them.

use std::fs;

use super::{Tools, conda_forge, download};
use crate::shell::Outcome;

const PACKAGES: [&str; 4] =
    ["kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "etcd=3.4.16", "kubernetes-helm=4.2.0"];
const PROGRAMS: [&str; 5] = ["etcd", "helm", "kube-apiserver", "kube-controller-manager", "kubectl"];

impl Tools {
    /// Puts conda-forge's builds into `kubernetes/bin`.
    pub(super) fn install_kubernetes(&self) -> Outcome {
        let root = self.dir.join("kubernetes");
        if PROGRAMS.iter().all(|program| root.join("bin").join(program).exists()) {
            return Ok(());
        }
        if root.exists() {
            fs::remove_dir_all(&root)?;
        }

        download(conda_forge(&root)?.args(PACKAGES))
    }
}
