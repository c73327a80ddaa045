//! What the tests of the image and of the package need: a clean Debian, and Testcontainers for Java, Go, Python and Node.

use std::{fs, process::Command};

use super::{
    DebianPackage, GO_COMPILER_FLAGS, KAFKA_VERSION, SLF4J_VERSION, TYPESCRIPT_VERSION, Tools, as_root, download,
    install_missing, javac, release::install_from_conda_forge, runs, schema_clients::PYTHON_LINTS,
};
use crate::shell::{Outcome, is_installed, output_of, run, say, workspace};

// `docs/in-your-tests.md` names these versions.
const JAVA_VERSION: &str = "1.21.4";
const PYTHON_VERSION: &str = "4.15.0";
/// Release 12 needs Node 22.
const NODE_PACKAGES: [&str; 3] = ["@testcontainers/kafka@11.14.0", "testcontainers@11.14.0", "@types/node@26.6.12"];
const NODE_VERSION: u32 = 20;
const NODE_FOLDER: &str = "testcontainers-node";
const GO_MODULE: &str = "compat-tests/containers/go";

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
        self.install_testcontainers()?;
        let mut go = self.go()?;
        go.args(["test", "-c", "-p", "2", GO_COMPILER_FLAGS, "-ldflags=-s -w", "-o"]);
        download(go.arg(self.dir.join("testcontainers-go/tests")).current_dir(workspace().join(GO_MODULE)))?;
        self.install_new_enough_node()?;
        self.install_debian_root()
    }

    /// Debian 12 has Node 18, which cannot load Testcontainers. The tests prefer `node/bin` to the machine's Node.
    fn install_new_enough_node(&self) -> Outcome {
        let is_new_enough = format!("process.exit(parseInt(process.versions.node) >= {NODE_VERSION} ? 0 : 1)");
        if runs("node", &["--eval", &is_new_enough]) {
            return Ok(());
        }
        install_from_conda_forge(&self.dir.join("node"), &format!("nodejs={NODE_VERSION}"))
    }

    /// Installs the libraries for Java, Python and Node. Go fetches the one that `go.mod` names.
    pub(super) fn install_testcontainers(&self) -> Outcome {
        let artifacts = [("org.testcontainers", "kafka", JAVA_VERSION), ("org.slf4j", "slf4j-nop", SLF4J_VERSION)];
        self.install_jars(&format!("testcontainers-java-{JAVA_VERSION}"), &artifacts)?;
        let name = format!("testcontainers-python-{PYTHON_VERSION}");
        // Its Kafka module imports a package that it does not declare.
        self.install_python(&name, &format!("testcontainers=={PYTHON_VERSION}"), &["packaging"])?;
        self.install_node_packages(NODE_FOLDER, &NODE_PACKAGES)
    }

    /// Lints the programs that use Testcontainers, and checks their types. It needs no Docker.
    pub(super) fn lint_testcontainers_programs(&self) -> Outcome {
        let files = workspace().join("compat-tests/containers/files");

        let (linters, program) = (self.dir.join(PYTHON_LINTS).join("bin"), files.join("containers.py"));
        let mut ruff = Command::new(linters.join("ruff"));
        run(ruff.args(["check", "--isolated", "--no-cache", "--line-length=120"]).arg(&program))?;
        let mut mypy = Command::new(linters.join("mypy"));
        mypy.args(["--strict", "--cache-dir=/dev/null", "--python-executable"]);
        run(mypy.arg(self.dir.join(format!("testcontainers-python-{PYTHON_VERSION}/bin/python"))).arg(&program))?;

        let (java, mut javac) = (format!("testcontainers-java-{JAVA_VERSION}"), javac());
        javac.args(["-d", &java, "-cp", &format!("kafka-clients-{KAFKA_VERSION}/libs/*:{java}/libs/*")]);
        run(javac.arg(files.join("Containers.java")).current_dir(&self.dir))?;

        // TypeScript finds packages only above the file.
        let node = self.dir.join(NODE_FOLDER);
        fs::copy(files.join("containers.mjs"), node.join("containers.mjs"))?;
        let mut tsc = Command::new(self.dir.join(format!("typescript-{TYPESCRIPT_VERSION}/node_modules/.bin/tsc")));
        tsc.args(["--noEmit", "--allowJs", "--checkJs", "--strict", "--skipLibCheck", "--module", "nodenext"]);
        run(tsc.arg("containers.mjs").current_dir(node))?;

        download(self.go()?.args(["vet", GO_COMPILER_FLAGS]).current_dir(workspace().join(GO_MODULE)))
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
