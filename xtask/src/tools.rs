//! What the tests need beside a Rust toolchain, and how it comes onto a fresh Debian machine: by `apt-get`, Maven, pip, npm, Go and
//! micromamba. All but Debian's packages are kept in `target/tools`, so a second run installs nothing. A failed download is tried again.
//!
//! The machine's own package clients decide where things come from: no address is written here.

mod applications;
mod cargo_deny;
mod containers;
mod emulators;
mod kdc;
mod kubernetes;
mod mdbook;
mod oauth;
mod prometheus;
mod release;
mod schema_clients;
mod seaweedfs;
mod tool;
mod wrappers;

use std::{
    env,
    fmt::Write as _,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use crate::shell::{Outcome, is_installed, output_of, run, say, workspace};
pub(crate) use tool::{Missing, Tool};

/// The release of Apache Kafka that is the reference.
pub(crate) const KAFKA_VERSION: &str = "4.4.0";
/// The newest Kafka that still serves what clients before 2.1 ask for: the reference of those versions.
const KAFKA_3_VERSION: &str = "3.9.1";
/// Further Kafkas whose directories `cargo xtask moving` adopts. The gate does not need them.
const OLDER_KAFKAS: [&str; 3] = ["2.8.2", "3.3.2", "3.7.2"];
const OLDER_KAFKAS_4: [&str; 2] = ["4.0.1", "4.3.1"];
/// The newest file connectors that the tests could get from Maven. `compat-tests/java/AppInfoParser.java` lets them run in Kafka 4.4.
const FILE_CONNECTORS_VERSION: &str = "4.3.1";
/// What kafka-streams keeps its state in: the version that its release names.
const ROCKSDB_VERSION: &str = "10.1.3";
/// The Java clients that must work.
const JAVA_CLIENTS: [&str; 8] = ["0.9.0.1", "0.10.2.2", "0.11.0.3", "1.1.1", "2.8.2", "3.9.1", "4.3.1", KAFKA_VERSION];
const SLF4J_VERSION: &str = "1.7.36";
/// The newest log4j-slf4j-impl fits the slf4j-api 1.7 that Kafka's jars pull in.
const LOG4J_VERSION: &str = "2.25.3";

/// Releases of kafka-python that must work, and what its codecs are made of: lz4, snappy by way of cramjam, and the
/// checksum of lz4 frames as brokers before 0.10 had it.
const KAFKA_PYTHON_VERSIONS: [&str; 2] = ["1.4.7", "3.0.12"];
const PYTHON_CODECS: [&str; 4] = ["lz4==4.4.5", "python-snappy==0.7.3", "cramjam==2.14.0", "xxhash==4.1.0"];

/// Brings a current librdkafka with TLS and SCRAM.
const CONFLUENT_KAFKA: &str = "confluent-kafka==2.16.2";

/// Amazon's signer of tokens for MSK, and the library whose clock its test replaces.
const MSK_SIGNER: &str = "aws-msk-iam-sasl-signer-python==1.0.2";
const MSK_SIGNER_LIBRARIES: [&str; 2] = ["boto3==1.45.9", "botocore==1.45.9"];

const KAFKAJS_VERSION: &str = "2.2.4";
/// Checks the types in the console's script.
const TYPESCRIPT_VERSION: &str = "5.9.3";

const TELEGRAF: &str = "github.com/influxdata/telegraf/cmd/telegraf@v1.37.2";
/// Only the plugins that the tests use: a full Telegraf takes ten times as long to build.
const TELEGRAF_TAGS: &str = "custom,inputs.cpu,inputs.mem,inputs.file,inputs.kafka_consumer,outputs.kafka,outputs.file,\
                             parsers.influx,parsers.json,serializers.influx,serializers.json";
/// What Telegraf's go.mod asks for; Debian's Go is older and fetches this one as a module.
const GO_TOOLCHAIN: (u32, u32, u32) = (1, 26, 8);
/// The tests give Go's programs little work, so these need neither optimisation nor debug information.
const GO_COMPILER_FLAGS: &str = "-gcflags=all=-N -l -dwarf=false";

/// The interpreter that kafka-python runs on.
const PYTHON: &str = "python3";

/// How often a download is tried.
const DOWNLOAD_ATTEMPTS: u32 = 3;

/// A Debian package, and the program or file by which its presence is known.
#[derive(Clone, Copy)]
struct DebianPackage {
    names: &'static [&'static str],
    present: fn() -> bool,
}

/// The directory with everything that is not a Debian package.
pub(crate) struct Tools {
    dir: PathBuf,
}

impl Tools {
    /// The tools of an earlier `install`, unchecked.
    pub(crate) fn at_default() -> Self {
        Self { dir: workspace().join("target/tools") }
    }

    /// Where the tools lie.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    fn install_java_client(&self, version: &str) -> Outcome {
        let artifacts = [("org.apache.kafka", "kafka-clients", version), ("org.slf4j", "slf4j-nop", SLF4J_VERSION)];
        self.install_jars(&format!("kafka-clients-{version}"), &artifacts)
    }

    /// Installs the Kafkas that only `cargo xtask moving` and `mirroring` need.
    fn install_older_kafkas(&self) -> Outcome {
        for version in OLDER_KAFKAS_4 {
            self.install_kafka(version)?;
        }
        OLDER_KAFKAS.iter().try_for_each(|version| self.install_kafka_before_4(version))
    }

    /// Installs a Kafka of 4.0 or later, and for the reference also its tools. Returns the directory of the jars.
    pub(crate) fn install_kafka(&self, version: &str) -> Outcome<PathBuf> {
        // The version names a directory that is emptied first.
        if !is_release_since_4(version) {
            return Err(format!("{version} is not a release of Kafka 4 or later, such as {KAFKA_VERSION}").into());
        }
        let mut artifacts = vec![("org.apache.kafka", "kafka_2.13", version)];
        if version == KAFKA_VERSION {
            artifacts.push(("org.apache.kafka", "kafka-tools", version));
        }
        artifacts.push(("org.apache.logging.log4j", "log4j-core", LOG4J_VERSION));
        artifacts.push(("org.apache.logging.log4j", "log4j-slf4j-impl", LOG4J_VERSION));

        let name = format!("kafka-{version}");
        self.install_jars(&name, &artifacts)?;
        Ok(self.dir.join(name).join("libs"))
    }

    pub(crate) fn install_kafka_before_4(&self, version: &str) -> Outcome {
        let artifacts = [("org.apache.kafka", "kafka_2.13", version), ("org.slf4j", "slf4j-reload4j", SLF4J_VERSION)];
        self.install_jars(&format!("kafka-{version}"), &artifacts)
    }

    /// Kafka Streams and Connect's file connectors: what they need beside the broker's own jars, and no more.
    fn install_apps(&self) -> Outcome {
        let artifacts = [
            ("org.apache.kafka", "kafka-streams", KAFKA_VERSION),
            ("org.rocksdb", "rocksdbjni", ROCKSDB_VERSION),
            ("org.apache.kafka", "connect-file", FILE_CONNECTORS_VERSION),
        ];
        self.copy_jars(
            &format!("kafka-apps-{KAFKA_VERSION}"),
            &generated_pom(&artifacts),
            &["-DexcludeTransitive=true"],
        )
    }

    /// Kafka's test jars and all that they need. Returns their directory.
    pub(crate) fn install_kafka_tests(&self) -> Outcome<PathBuf> {
        let name = format!("kafka-tests-{KAFKA_VERSION}");
        self.copy_jars(&name, &fs::read_to_string(workspace().join("compat-tests/kafka-tests/pom.xml"))?, &[])?;
        Ok(self.dir.join(name).join("libs"))
    }

    /// Downloads artifacts with all they depend on into `<name>/libs`.
    fn install_jars(&self, name: &str, artifacts: &[(&str, &str, &str)]) -> Outcome {
        self.copy_jars(name, &generated_pom(artifacts), &[])
    }

    /// Downloads the dependencies of a project into `<name>/libs`, again if the project has changed.
    fn copy_jars(&self, name: &str, project: &str, options: &[&str]) -> Outcome {
        let dir = self.dir.join(name);
        let (pom, complete) = (dir.join("pom.xml"), dir.join("complete"));
        if complete.exists() && fs::read_to_string(&pom).is_ok_and(|installed| installed == project) {
            return Ok(());
        }
        say(&format!("Maven: {name} into {}", dir.display()));
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        fs::create_dir_all(&dir)?;
        fs::write(&pom, project)?;
        let mut maven = Command::new("mvn");
        maven
            .args(["--batch-mode", "--quiet", "--file"])
            .arg(&pom)
            .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
            .args(options)
            .arg(format!("-DoutputDirectory={}", dir.join("libs").display()));
        // Maven ends before the optimising compiler pays.
        download(
            maven.env("MAVEN_OPTS", format!("-XX:TieredStopAtLevel=1 {}", env::var("MAVEN_OPTS").unwrap_or_default())),
        )?;
        fs::write(complete, "")?;
        Ok(())
    }

    /// A Python of its own for one package, in `<name>`.
    fn install_python(&self, name: &str, package: &str, extras: &[&str]) -> Outcome {
        let dir = self.dir.join(name);
        let (complete, packages) = (dir.join("complete"), format!("{package} {}", extras.join(" ")));
        if fs::read_to_string(&complete).is_ok_and(|installed| installed == packages) {
            return Ok(());
        }
        say(&format!("pip: {package} into {}", dir.display()));
        run(Command::new(PYTHON).args(["-m", "venv", "--clear", "--without-pip"]).arg(&dir))?;
        let mut pip = Command::new(self.pip()?);
        pip.arg("--python").arg(dir.join("bin/python"));
        pip.args(["install", "--quiet", "--disable-pip-version-check", package]);
        download(pip.args(extras))?;
        fs::write(complete, packages)?;
        Ok(())
    }

    /// One pip serves all Pythons: installing it takes longer than most packages.
    fn pip(&self) -> Outcome<PathBuf> {
        let dir = self.dir.join("pip");
        if !dir.join("bin/pip").exists() {
            run(Command::new(PYTHON).args(["-m", "venv", "--clear"]).arg(&dir))?;
        }
        Ok(dir.join("bin/pip"))
    }

    fn install_npm(&self, package: &str, version: &str) -> Outcome {
        let dir = self.dir.join(format!("{package}-{version}"));
        if dir.join("package-lock.json").exists() {
            return Ok(());
        }
        say(&format!("npm: {package} into {}", dir.display()));
        let mut npm = Command::new("npm");
        npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"]).arg(&dir);
        download(npm.arg(format!("{package}@{version}")))
    }

    fn install_telegraf(&self) -> Outcome {
        let bin = self.dir.join("telegraf/bin");
        if bin.join("telegraf").exists() {
            return Ok(());
        }
        let mut install = self.go_install(&bin)?;
        say(&format!("Go: Telegraf into {} (some minutes)", bin.display()));
        download(install.args(["-tags", TELEGRAF_TAGS, TELEGRAF]))
    }

    /// Builds `compat-tests/go`, which the gate does not need. Go's cache makes a second build short.
    fn install_franz_go(&self) -> Outcome {
        let mut install = self.go_install(&self.dir.join("franz-go"))?;
        download(install.arg("./...").current_dir(workspace().join("compat-tests/go")))
    }

    /// The command that builds a Go program into `bin`. The caller adds the module.
    fn go_install(&self, bin: &Path) -> Outcome<Command> {
        let mut install = self.go()?;
        fs::create_dir_all(bin)?;
        install.args(["install", "-p", "2", GO_COMPILER_FLAGS, "-ldflags=-s -w"]).env("GOBIN", bin);
        Ok(install)
    }

    fn go(&self) -> Outcome<Command> {
        let go = self.new_enough_go()?;
        let mut command = Command::new(&go);
        command.env("GOGC", "400").env("GOFLAGS", "").env("GOTOOLCHAIN", "local").env("CGO_ENABLED", "0");
        if let Some(root) = go.parent().and_then(Path::parent).filter(|_| go.is_absolute()) {
            command.env("GOROOT", root);
        }
        Ok(command)
    }

    /// The machine's Go if it is new enough for Telegraf, else the toolchain that the Go proxy offers as a module.
    fn new_enough_go(&self) -> Outcome<PathBuf> {
        let version = output_of(Command::new("go").args(["env", "GOVERSION"]).env("GOTOOLCHAIN", "local"));
        let version = version.as_deref().and_then(parse_go_version);
        if version.is_some_and(|version| version >= GO_TOOLCHAIN) {
            return Ok("go".into());
        }
        let (major, minor, patch) = GO_TOOLCHAIN;
        let platform = output_of(Command::new("go").args(["env", "GOOS", "GOARCH"])).ok_or("go env does not answer")?;
        let platform = platform.split_whitespace().collect::<Vec<_>>().join("-");
        let module = format!("golang.org/toolchain@v0.0.1-go{major}.{minor}.{patch}.{platform}");
        let dir = self.dir.join("go");
        let cache = dir.join("modules");
        let root = cache.join(&module);
        if !root.join("complete").exists() {
            say(&format!("Go: this machine's is {version:?}; fetching {module}"));
            fs::create_dir_all(&dir)?;
            // `go mod download` wants to stand in a module, and -modcacherw leaves files that can be made executable.
            fs::write(dir.join("go.mod"), "module tools\n")?;
            let mut download = Command::new("go");
            download.args(["mod", "download", "-modcacherw", &module]).current_dir(&dir);
            download.env("GOMODCACHE", &cache).env("GOFLAGS", "").env("GOTOOLCHAIN", "local");
            self::download(&mut download)?;
            // A module's zip knows no executable bit.
            make_executable(&root.join("bin"))?;
            make_executable(&root.join("pkg/tool"))?;
            fs::write(root.join("complete"), "")?;
        }
        Ok(root.join("bin/go"))
    }
}

fn install_missing(packages: &[DebianPackage]) -> Outcome {
    let missing: Vec<&str> =
        packages.iter().filter(|package| !(package.present)()).flat_map(|package| package.names).copied().collect();
    if missing.is_empty() {
        return Ok(());
    }
    if !may_be_root() {
        return Err(format!("root must install {}", missing.join(" ")).into());
    }
    say(&format!("Debian packages: {}", missing.join(" ")));
    download(as_root("apt-get").args(["update", "-qq"]))?;
    let mut install = as_root("apt-get");
    install.args(["install", "-y", "-qq", "--no-install-recommends"]).args(&missing);
    download(&mut install)
}

/// Runs a command that fetches something; one that fails is run again.
fn download(command: &mut Command) -> Outcome {
    for _ in 1..DOWNLOAD_ATTEMPTS {
        match run(command) {
            Ok(()) => return Ok(()),
            Err(error) => say(&format!("{error}; once more")),
        }
    }
    run(command)
}

/// The command that installs packages of conda-forge below `root`. The caller adds their names.
fn conda_forge(root: &Path) -> Outcome<Command> {
    if !is_installed("micromamba") {
        return Err("put micromamba on the path".into());
    }
    let mut create = Command::new("micromamba");
    create
        .args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge", "--prefix"])
        .arg(root);
    Ok(create)
}

/// A Java compiler that fails at each warning, except for those about the jars of others (`path` and `classfile`).
pub(crate) fn javac() -> Command {
    let mut javac = Command::new("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-Xlint:all,-path,-classfile", "-Werror"]);
    javac
}

/// Whether a program runs to a successful end.
fn runs(program: &str, arguments: &[&str]) -> bool {
    output_of(Command::new(program).args(arguments)).is_some()
}

fn is_root() -> bool {
    output_of(Command::new("id").arg("-u")).is_some_and(|id| id == "0")
}

/// Sudo asks for a password at most once.
fn may_be_root() -> bool {
    static MAY: LazyLock<bool> = LazyLock::new(|| is_root() || runs("sudo", &["true"]));
    *MAY
}

/// `program` with the rights of root: directly when we have them, by sudo otherwise.
fn as_root(program: &str) -> Command {
    let mut command = if is_root() {
        Command::new(program)
    } else {
        let mut command = Command::new("sudo");
        command.arg("--preserve-env=DEBIAN_FRONTEND").arg(program);
        command
    };
    command.env("DEBIAN_FRONTEND", "noninteractive");
    command
}

fn generated_pom(artifacts: &[(&str, &str, &str)]) -> String {
    let mut dependencies = String::new();
    for (group, artifact, version) in artifacts {
        writeln!(
            dependencies,
            "    <dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version></dependency>"
        )
        .expect("writing to a string cannot fail");
    }
    format!(
        "<project>\n  <modelVersion>4.0.0</modelVersion>\n  <groupId>milena</groupId>\n  <artifactId>tools</artifactId>\n  \
         <version>1</version>\n  <dependencies>\n{dependencies}  </dependencies>\n</project>\n"
    )
}

/// Whether some directory directly below `root` (one per architecture), or `root` itself, has this file.
fn has_file(root: &str, file: &str) -> bool {
    let below = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    std::iter::once(PathBuf::from(root)).chain(below).any(|dir| dir.join(file).exists())
}

fn make_executable(dir: &Path) -> Outcome {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            make_executable(&path)?;
        } else {
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}

fn is_release_since_4(version: &str) -> bool {
    let numbers: Option<Vec<u32>> = version.split('.').map(|number| number.parse().ok()).collect();
    matches!(numbers.as_deref(), Some([major, _, _]) if *major >= 4)
}

/// `go1.19.8` as (1, 19, 8).
fn parse_go_version(text: &str) -> Option<(u32, u32, u32)> {
    let mut numbers = text.strip_prefix("go")?.split(['.', '-', ' ']).map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??, numbers.next().flatten().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn knows_which_go_is_older() {
        assert_eq!(parse_go_version("go1.19.8"), Some((1, 19, 8)));
        assert_eq!(parse_go_version("go1.26"), Some((1, 26, 0)));
        assert_eq!(parse_go_version("go1.26.8-X:nodwarf5"), Some((1, 26, 8)));
        assert!(parse_go_version("go1.19.8") < Some(GO_TOOLCHAIN));
        assert_eq!(parse_go_version("devel"), None);
    }

    #[test]
    fn a_release_has_three_numbers() {
        assert!(["4.4.0", "5.0.12"].into_iter().all(is_release_since_4));
        assert!(!["3.9.1", "4.5", "4.5.0/libs", "tests-4.4.0", ""].into_iter().any(is_release_since_4));
    }

    #[test]
    fn writes_a_pom_that_names_each_artifact() {
        let pom = generated_pom(&[("org.apache.kafka", "kafka-clients", "2.8.2")]);
        assert!(pom.contains("<artifactId>kafka-clients</artifactId><version>2.8.2</version>"), "{pom}");
    }
}
