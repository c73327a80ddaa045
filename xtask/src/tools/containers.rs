//! What the tests of the image and of the package need: a clean Debian, and Testcontainers for Java and Python.

use std::{fs, process::Command};

use super::{DebianPackage, SLF4J_VERSION, Tools, as_root, download, install_missing};
use crate::shell::{Outcome, is_installed, output_of, run, say};

const JAVA_VERSION: &str = "1.21.4";
const PYTHON_VERSION: &str = "4.15.0";

const DEBIAN_PACKAGES: &[DebianPackage] = &[
    DebianPackage { names: &["docker.io"], present: || is_installed("dockerd") },
    DebianPackage { names: &["docker-compose"], present: || is_installed("docker-compose") },
    DebianPackage { names: &["debootstrap"], present: || is_installed("debootstrap") },
];

/// What the Dockerfile would install, and what a server has. The tests have no network.
const PACKAGES: &str = "--include=busybox,ca-certificates,netcat-openbsd,systemd,logrotate";

impl Tools {
    /// Installs what `cargo xtask containers` needs beside Kafka's clients and ZooKeeper.
    pub(super) fn install_for_containers(&self) -> Outcome {
        install_missing(DEBIAN_PACKAGES)?;
        let artifacts = [("org.testcontainers", "kafka", JAVA_VERSION), ("org.slf4j", "slf4j-nop", SLF4J_VERSION)];
        self.install_jars(&format!("testcontainers-java-{JAVA_VERSION}"), &artifacts)?;
        let name = format!("testcontainers-python-{PYTHON_VERSION}");
        // Its Kafka module imports a package that it does not declare.
        self.install_python(&name, &format!("testcontainers=={PYTHON_VERSION}"), &["packaging"])?;
        self.install_debian_root()
    }

    /// `debian-root.tar`: the release of this machine, so that its C library fits what is built here.
    fn install_debian_root(&self) -> Outcome {
        let archive = self.dir.join("debian-root.tar");
        if archive.exists() {
            return Ok(());
        }
        if release_and_mirror().is_none() {
            download(as_root("apt-get").args(["update", "-qq"]))?;
        }
        let (release, mirror) = release_and_mirror().ok_or("apt knows no mirror of Debian")?;
        say(&format!("debootstrap: {release} into {}", archive.display()));
        let (root, unfinished) = (self.dir.join("debian-root"), archive.with_extension("part"));
        let remove_root = || run(as_root("rm").args(["-rf", "--one-file-system"]).arg(&root));
        remove_root()?;
        // Its mounts end with it.
        let mut debootstrap = as_root("unshare");
        debootstrap.args(["--mount", "debootstrap", "--variant=minbase", PACKAGES, &release]).arg(&root).arg(mirror);
        download(debootstrap.stdout(fs::File::create(archive.with_extension("log"))?))?;
        let unused = ["var/cache/apt", "var/lib/apt/lists", "usr/share/locale", "usr/share/man"];
        let mut tar = as_root("tar");
        tar.args(unused.map(|dir| format!("--exclude=./{dir}/*")));
        run(tar.arg("-cf").arg(&unfinished).arg("-C").arg(&root).arg("."))?;
        fs::rename(unfinished, archive)?;
        remove_root()
    }
}

/// Where apt gets Debian's packages from.
fn release_and_mirror() -> Option<(String, String)> {
    let query = ["indextargets", "--format", "$(CODENAME) $(REPO_URI)", "Label: Debian", "Identifier: Packages"];
    let sources = output_of(Command::new("apt-get").args(query))?;
    let mut sources = sources.lines().filter_map(|line| line.split_once(' '));
    let (release, mirror) = sources.find(|(release, _)| !release.contains('-'))?;
    Some((release.to_owned(), mirror.to_owned()))
}
