//! The applications of `compat applications`. The gate lacks the libraries of the programs in
//! `compat-tests/applications`, so the installation lints these programs.

use super::{GO_COMPILER_FLAGS, SLF4J_VERSION, Tools, download, javac};
use crate::shell::{Outcome, run, say, workspace};

const SOURCES: &str = "compat-tests/applications";

const FLINK_VERSION: &str = "2.2.1";
const FLINK: [(&str, &str, &str); 5] = [
    ("org.apache.flink", "flink-clients", FLINK_VERSION),
    ("org.apache.flink", "flink-streaming-java", FLINK_VERSION),
    ("org.apache.flink", "flink-connector-base", FLINK_VERSION),
    ("org.apache.flink", "flink-connector-kafka", "5.0.0-2.2"),
    ("org.slf4j", "slf4j-simple", SLF4J_VERSION),
];
const SPRING: (&str, &str, &str) = ("org.springframework.boot", "spring-boot-starter-kafka", "4.2.0");
const DEBEZIUM: (&str, &str, &str) = ("io.debezium", "debezium-connector-postgres", "3.7.1.Final");

impl Tools {
    /// Installs Flink, Spring Kafka, Debezium's connector and the OpenTelemetry Collector, and compiles our programs again.
    pub(super) fn install_applications(&self) -> Outcome {
        self.install_with_program("flink", &FLINK, "FlinkCopy.java")?;
        self.install_with_program("spring", &[SPRING], "SpringCopy.java")?;
        self.install_jars("debezium", &[DEBEZIUM])?;
        self.install_collector()
    }

    /// Puts the jars into `<name>/libs`, and the program into `<name>/classes`.
    fn install_with_program(&self, name: &str, artifacts: &[(&str, &str, &str)], program: &str) -> Outcome {
        self.install_jars(name, artifacts)?;
        let source = workspace().join(SOURCES).join(program);
        run(javac().args(["-cp", "libs/*", "-d", "classes"]).arg(source).current_dir(self.dir.join(name)))
    }

    /// Its `go.mod` has the versions. Go's cache makes a second build short.
    fn install_collector(&self) -> Outcome {
        let (module, bin) = (workspace().join(SOURCES).join("collector"), self.dir.join("collector"));
        say(&format!("Go: the OpenTelemetry Collector into {} (some minutes)", bin.display()));
        download(self.go_install(&bin)?.current_dir(&module))?;
        // With the same flags, vet compiles no library again.
        run(self.go()?.args(["vet", GO_COMPILER_FLAGS]).current_dir(&module))
    }
}
