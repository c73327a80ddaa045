//! The tools by name. A part, a step of the gate and the reason of an ignored test say which ones they need.

use std::{collections::BTreeMap, fs, path::Path};

use clap::ValueEnum;

use super::{
    CONFLUENT_KAFKA, DebianPackage, JAVA_CLIENTS, KAFKA_3_VERSION, KAFKA_PYTHON_VERSIONS, KAFKA_VERSION,
    KAFKAJS_VERSION, MSK_SIGNER, MSK_SIGNER_LIBRARIES, PYTHON, PYTHON_CODECS, Tools, has_file, install_missing,
    is_root, runs,
};
use crate::shell::{Outcome, is_installed, say};

/// Something that tests need beside Rust and a C compiler.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub(crate) enum Tool {
    /// The tests run as root.
    Root,
    /// The test writes to `/dev/shm`, which `cargo test` leaves alone.
    Shm,
    /// Nothing to install: the test takes too long for the gate.
    Time,
    /// What the build of librdkafka needs, and with it that of `compat`.
    Librdkafka,
    Kcat,
    /// With `openssl`.
    Curl,
    /// The programs that break disks and networks.
    Faults,
    /// The reference Kafka with its tools, its Java client, Streams and Connect.
    Kafka,
    /// The last Kafka with ZooKeeper.
    Kafka3,
    /// The other Kafkas that Milena moves from.
    OldKafkas,
    /// The jars with Kafka's own tests.
    KafkaTests,
    /// Old Java clients, those for Python and Node, and rsyslog.
    Clients,
    Telegraf,
    FranzGo,
    /// The clients of schema registries for Python, Node and Java.
    SchemaClients,
    /// Flink, Spring Kafka, Debezium with PostgreSQL, and the OpenTelemetry Collector.
    Applications,
    Chromium,
    /// An OpenID Connect provider for Node.
    Oidc,
    /// Keycloak, and Strimzi's OAuth library.
    Keycloak,
    Prometheus,
    Kerberos,
    Kubernetes,
    Seaweedfs,
    /// The emulators of Google's and Azure's stores.
    Emulators,
    Shellcheck,
    CargoDeny,
    /// The linters of Python, Java, JavaScript and Go.
    Linters,
    Actionlint,
    /// Builds the site of the manual.
    Mdbook,
    /// Docker, a clean Debian and Testcontainers.
    Containers,
    /// What packs the wheel, the npm packages and the jars.
    Wrappers,
    /// A Rust with the standard library for macOS.
    Apple,
    /// The compilers of a release, and qemu.
    Release,
}

const fn package(names: &'static [&'static str], present: fn() -> bool) -> DebianPackage {
    DebianPackage { names, present }
}

const JAVA: [DebianPackage; 2] =
    [package(&["default-jdk-headless"], || is_installed("javac")), package(&["maven"], || is_installed("mvn"))];
const VENV: DebianPackage = package(&["python3", "python3-venv"], || runs(PYTHON, &["-c", "import ensurepip, venv"]));
const NPM: DebianPackage = package(&["npm"], || is_installed("npm"));
const GO: DebianPackage = package(&["golang-go"], || is_installed("go"));
const CURL: DebianPackage = package(&["curl"], || is_installed("curl"));
const OPENSSL: DebianPackage = package(&["openssl"], || is_installed("openssl"));
const IP: DebianPackage = package(&["iproute2"], || is_installed("ip"));

impl Tool {
    /// What `cargo xtask tools` installs if it is given no names. The others take long, or need micromamba.
    pub(crate) fn usual() -> Vec<Self> {
        let rare = [
            Self::Root,
            Self::OldKafkas,
            Self::FranzGo,
            Self::Applications,
            Self::Keycloak,
            Self::Emulators,
            Self::Containers,
            Self::Apple,
            Self::Release,
        ];
        let of_conda_forge = [Self::Kubernetes, Self::Seaweedfs, Self::Actionlint, Self::Mdbook];
        let is_left_out =
            |tool: &Self| rare.contains(tool) || of_conda_forge.contains(tool) && !is_installed("micromamba");
        Self::value_variants().iter().copied().filter(|tool| !is_left_out(tool)).collect()
    }

    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The tools in the reason of an ignored test, such as `needs kafka, kcat and root`.
    pub(crate) fn named_in(reason: &str) -> Outcome<Vec<Self>> {
        let names = reason.strip_prefix("needs ").ok_or("the reason must begin with \"needs\"")?.replace(" and ", ", ");
        names
            .split(", ")
            .map(|name| Self::from_str(name, false).map_err(|_| format!("no tool is named {name}").into()))
            .collect()
    }

    fn debian_packages(self) -> Vec<DebianPackage> {
        match self {
            Self::Librdkafka => vec![
                package(&["build-essential"], || is_installed("g++") && is_installed("make")),
                package(&["pkg-config"], || is_installed("pkg-config")),
                package(&["zlib1g-dev"], || Path::new("/usr/include/zlib.h").exists()),
            ],
            Self::Kcat => vec![package(&["kcat"], || is_installed("kcat"))],
            Self::Curl => vec![CURL, OPENSSL],
            Self::Seaweedfs => vec![CURL],
            Self::Faults => vec![
                package(&["strace"], || is_installed("strace")),
                package(&["e2fsprogs"], || is_installed("mkfs.ext4")),
                package(&["mount"], || is_installed("mount") && is_installed("umount")),
                package(&["perl-base"], || is_installed("perl")),
                IP,
            ],
            Self::Kafka | Self::Kafka3 | Self::OldKafkas | Self::Keycloak => JAVA.into(),
            Self::KafkaTests => [&JAVA[..], &[IP]].concat(),
            Self::Clients => {
                let rsyslog = package(&["rsyslog", "rsyslog-kafka"], || has_file("/usr/lib", "rsyslog/omkafka.so"));
                [&JAVA[..], &[VENV, NPM, rsyslog]].concat()
            }
            Self::Telegraf | Self::FranzGo => vec![GO],
            Self::SchemaClients | Self::Wrappers | Self::Release => [&JAVA[..], &[VENV, NPM]].concat(),
            Self::Applications => {
                let postgres = package(&["postgresql"], || has_file("/usr/lib/postgresql", "bin/initdb"));
                [&JAVA[..], &[GO, postgres]].concat()
            }
            Self::Chromium => vec![package(&["chromium"], || is_installed("chromium"))],
            Self::Oidc => vec![NPM],
            Self::Kerberos => vec![
                package(&["libsasl2-modules-gssapi-mit"], || has_file("/usr/lib", "sasl2/libgssapiv2.so")),
                package(&["python3-gssapi"], || has_file("/usr/lib", "dist-packages/gssapi")),
            ],
            Self::Kubernetes => vec![OPENSSL, CURL, IP],
            Self::Emulators => vec![NPM, GO, CURL],
            Self::Shellcheck => vec![package(&["shellcheck"], || is_installed("shellcheck"))],
            Self::Linters | Self::Containers => [&JAVA[..], &[VENV, NPM, GO]].concat(),
            Self::Root
            | Self::Shm
            | Self::Time
            | Self::Prometheus
            | Self::CargoDeny
            | Self::Actionlint
            | Self::Mdbook
            | Self::Apple => Vec::new(),
        }
    }
}

/// The tools that could not be installed, each with the reason.
#[derive(Default, Debug)]
pub(crate) struct Missing(BTreeMap<Tool, String>);

impl Missing {
    /// Why a test with these needs cannot run; `None` if it can.
    pub(crate) fn among(&self, needs: &[Tool]) -> Option<String> {
        needs.iter().find_map(|tool| Some(format!("needs {} ({})", tool.name(), self.0.get(tool)?)))
    }
}

impl Tools {
    /// Installs these tools, and fails if one cannot be had.
    pub(crate) fn install(wanted: &[Tool]) -> Outcome<Self> {
        let tools = Self::at_default();
        tools.install_possible(wanted).among(wanted).map_or(Ok(tools), |reason| Err(reason.into()))
    }

    /// Installs as many of these tools as this machine and this user allow.
    pub(crate) fn install_possible(&self, wanted: &[Tool]) -> Missing {
        // One call of apt is faster than many. After a failure, each tool finds out whether it is affected.
        _ = install_missing(&wanted.iter().flat_map(|tool| tool.debian_packages()).collect::<Vec<_>>());
        let failure = |tool: &Tool| {
            let error = self.install_one(*tool).err()?;
            say(&format!("{} is missing: {error}", tool.name()));
            Some((*tool, error.to_string()))
        };
        Missing(wanted.iter().filter_map(failure).collect())
    }

    fn install_one(&self, tool: Tool) -> Outcome {
        fs::create_dir_all(&self.dir)?;
        install_missing(&tool.debian_packages())?;
        match tool {
            Tool::Root if !is_root() => Err("the tests run as another user".into()),
            Tool::Shm if !Path::new("/dev/shm").is_dir() => Err("there is no /dev/shm".into()),
            Tool::Root
            | Tool::Shm
            | Tool::Time
            | Tool::Librdkafka
            | Tool::Kcat
            | Tool::Curl
            | Tool::Faults
            | Tool::Chromium
            | Tool::Shellcheck => Ok(()),
            Tool::Kafka => {
                self.install_kafka(KAFKA_VERSION)?;
                self.install_java_client(KAFKA_VERSION)?;
                self.install_apps()
            }
            Tool::Kafka3 => self.install_kafka_before_4(KAFKA_3_VERSION),
            Tool::OldKafkas => self.install_older_kafkas(),
            Tool::KafkaTests => self.install_kafka_tests().map(drop),
            Tool::Clients => self.install_clients(),
            Tool::Telegraf => self.install_telegraf(),
            Tool::FranzGo => self.install_franz_go(),
            Tool::SchemaClients => self.install_schema_clients(),
            Tool::Oidc => self.install_oidc_provider(),
            Tool::Keycloak => self.install_for_oauth(),
            Tool::Applications => self.install_applications(),
            Tool::Prometheus => self.install_prometheus(),
            Tool::Kerberos => self.install_kdc(),
            Tool::Kubernetes => self.install_kubernetes(),
            Tool::Seaweedfs => self.install_seaweedfs(),
            Tool::Emulators => self.install_emulators(),
            Tool::CargoDeny => self.install_cargo_deny(),
            Tool::Linters => self.install_linters(),
            Tool::Actionlint => self.install_actionlint(),
            Tool::Mdbook => self.install_mdbook(),
            Tool::Containers => self.install_for_containers(),
            Tool::Wrappers => self.install_for_wrappers(),
            Tool::Apple => self.install_apple_rust(),
            Tool::Release => self.install_for_release(),
        }
    }

    fn install_clients(&self) -> Outcome {
        JAVA_CLIENTS.iter().try_for_each(|version| self.install_java_client(version))?;
        for version in KAFKA_PYTHON_VERSIONS {
            self.install_python(
                &format!("kafka-python-{version}"),
                &format!("kafka-python=={version}"),
                &PYTHON_CODECS,
            )?;
        }
        self.install_python(&CONFLUENT_KAFKA.replace("==", "-"), CONFLUENT_KAFKA, &[])?;
        self.install_python(&MSK_SIGNER.replace("==", "-"), MSK_SIGNER, &MSK_SIGNER_LIBRARIES)?;
        self.install_npm("kafkajs", KAFKAJS_VERSION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_an_ignored_test_names_its_tools() {
        assert_eq!(Tool::named_in("needs kafka3, kcat and root").unwrap(), [Tool::Kafka3, Tool::Kcat, Tool::Root]);
        assert!(["needs kcat and luck", "is slow", "needs "].iter().all(|reason| Tool::named_in(reason).is_err()));
    }

    #[test]
    fn a_missing_tool_stops_only_what_needs_it() {
        let missing = Missing(BTreeMap::from([(Tool::Kcat, "no root".to_owned())]));
        assert_eq!(missing.among(&[Tool::Curl, Tool::Kcat]).as_deref(), Some("needs kcat (no root)"));
        assert_eq!(missing.among(&[Tool::Curl]), None);
    }
}
