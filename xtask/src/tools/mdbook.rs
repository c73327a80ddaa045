//! mdBook, which builds the site of the manual.

use super::{Tools, release::install_from_conda_forge};
use crate::shell::Outcome;

const PACKAGE: &str = "mdbook=0.5.2";

impl Tools {
    /// Puts conda-forge's build at `mdbook/bin/mdbook`.
    pub(super) fn install_mdbook(&self) -> Outcome {
        install_from_conda_forge(&self.dir.join("mdbook"), PACKAGE)
    }
}
