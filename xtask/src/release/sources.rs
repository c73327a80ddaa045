//! The sources of the Debian packages in the image. The GPL and the LGPL oblige whoever publishes the image to offer them.

use std::{path::Path, process::Command};

use crate::{
    architecture::Architecture,
    shell::{Outcome, empty_dir, run},
    tools::Tools,
};

/// The image takes no file under the GPL or the LGPL from these packages. The release includes the sources of all other packages.
const WITHOUT_GPL: &str = "ca-certificates|libselinux|netcat-openbsd|pcre2";

/// Downloads from this machine's sources, with lists of its own. The arguments are pairs of an image's root and the folder
/// of its packages. An image has a folder in `usr/share/doc` for each package that it uses.
const DOWNLOAD: &str = r#"
wanted=()
while [ $# -gt 0 ]; do
    for name in $(ls "$1"/usr/share/doc | grep -vx milena); do
        wanted+=("$(dpkg-deb --show --showformat='${source:Package}=${source:Version}' "$2/$name"_*.deb)")
    done
    shift 2
done
mkdir -p lists/partial sources
apt-get indextargets --format 'deb-src $(REPO_URI) $(RELEASE) $(COMPONENT)' 'Identifier: Packages' 'Origin: Debian' | sort -u >list
apt=(apt-get -qq -oDir::State="$PWD" -oDir::Cache="$PWD" -oDir::State::status=/dev/null -oDebug::NoLocking=true
    -oDir::Etc::SourceList="$PWD/list" -oDir::Etc::SourceParts=/dev/null -oAcquire::Retries=3)
"${apt[@]}" update
cd sources
"${apt[@]}" source --download-only --only-source $(printf '%s\n' "${wanted[@]}" | grep -vE "^($WITHOUT_GPL)=" | sort -u)"#;

/// Writes the archive for the images that lie below `parts`.
pub(super) fn build(parts: &Path, archive: &Path) -> Outcome {
    let (dir, mut bash) = (empty_dir(parts.join("image-sources"))?, Command::new("bash"));
    bash.args(["-eo", "pipefail", "-c", DOWNLOAD, "sources"]).env("WITHOUT_GPL", WITHOUT_GPL).current_dir(&dir);
    for architecture in Architecture::ALL {
        bash.arg(parts.join(format!("image-{}/root", architecture.name())));
        bash.arg(Tools::at_default().debian(architecture).join("archives"));
    }
    let cure = "If Debian has replaced a version, remove target/tools/debian-* and repeat";
    run(&mut bash).map_err(|error| format!("the sources of the image cannot be downloaded: {error}. {cure}"))?;

    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-cf"]).arg(archive);
    run(tar.arg("sources").current_dir(&dir))
}
