//! The clients of `compat schemas`, and the lints of the programs that test schemas.
//!
//! The gate lints Python and Java. The lints of JavaScript and Go need large downloads, so they run with those clients.

use std::{fs, process::Command};

use super::{CONFLUENT_KAFKA, KAFKA_VERSION, TYPESCRIPT_VERSION, Tools, download};
use crate::shell::{Outcome, run, say, workspace};

const PYTHON_CODECS: [&str; 4] = ["fastavro==1.14.0", "avro==1.12.2", "protobuf==7.37.1", "jsonschema==4.26.0"];
const MYPY: &str = "mypy==2.5.0";
/// The version of Java's Avro in `broker/schema/src/avro/golden/record.sh`.
const AVRO_VERSION: &str = "1.12.2";
const NODE_PACKAGES: [&str; 4] = [
    "@confluentinc/schemaregistry@1.10.1",
    "@kafkajs/confluent-schema-registry@4.1.0",
    "@bufbuild/protobuf@2.17.0",
    "@types/node@26.6.12",
];

impl Tools {
    /// Installs what the gate needs: confluent-kafka with its serializers, mypy, and Java's Avro.
    pub(super) fn install_schema_tools(&self) -> Outcome {
        let package = CONFLUENT_KAFKA.replace("==", "[avro,json,protobuf]==");
        self.install_python(&python_folder(), &package, &PYTHON_CODECS)?;
        self.install_python(&MYPY.replace("==", "-"), MYPY, &[])?;

        if self.dir.join(format!("avro/avro-{AVRO_VERSION}.jar")).exists() {
            return Ok(());
        }
        say(&format!("Maven: avro-{AVRO_VERSION}"));
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "dependency:copy"]);
        maven.arg(format!("-Dartifact=org.apache.avro:avro:{AVRO_VERSION}"));
        download(maven.arg(format!("-DoutputDirectory={}", self.dir.join("avro").display())))
    }

    /// The command that checks the types of `schemas.py`.
    pub(crate) fn mypy(&self) -> Command {
        let mut mypy = Command::new(self.dir.join(MYPY.replace("==", "-")).join("bin/python"));
        mypy.args(["-m", "mypy", "--strict", "--cache-dir=/dev/null", "--disable-error-code=import-untyped"]);
        mypy.arg("--python-executable").arg(self.dir.join(python_folder()).join("bin/python"));
        mypy.arg(workspace().join("compat-tests/python/schemas.py"));
        mypy
    }

    /// The command that lints `Verdicts.java`. Kafka's jars provide Jackson.
    pub(crate) fn avro_lints(&self) -> Command {
        let mut javac = Command::new("javac");
        javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-Xlint:all,-path,-classfile", "-Werror"]);
        let tools = self.dir.display();
        javac.arg("-cp").arg(format!("{tools}/avro/avro-{AVRO_VERSION}.jar:{tools}/kafka-{KAFKA_VERSION}/libs/*"));
        javac.arg("-d").arg(self.dir.join("avro"));
        javac.arg(workspace().join("broker/schema/src/avro/golden/Verdicts.java"));
        javac
    }

    /// Installs the clients for Node and Go, and lints their programs. Call [`Tools::install`] first.
    pub(crate) fn install_schema_clients(&self) -> Outcome {
        let (node, sources) = (self.dir.join("schema-clients"), workspace().join("compat-tests"));
        let (complete, packages) = (node.join("complete"), NODE_PACKAGES.join(" "));
        if !fs::read_to_string(&complete).is_ok_and(|installed| installed == packages) {
            say(&format!("npm: {packages} into {}", node.display()));
            let mut npm = Command::new("npm");
            npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"]).arg(&node);
            download(npm.args(NODE_PACKAGES))?;
            fs::write(complete, packages)?;
        }
        self.install_franz_go()?;
        run(self.go()?.args(["vet", "./..."]).current_dir(sources.join("go")))?;

        // TypeScript finds packages only above the file.
        fs::copy(sources.join("javascript/schemas.js"), node.join("schemas.js"))?;
        let mut tsc = Command::new(self.dir.join(format!("typescript-{TYPESCRIPT_VERSION}/node_modules/.bin/tsc")));
        tsc.args(["--noEmit", "--allowJs", "--checkJs", "--strict", "--skipLibCheck", "--module", "nodenext"]);
        run(tsc.arg("schemas.js").current_dir(&node))
    }
}

fn python_folder() -> String {
    CONFLUENT_KAFKA.replace("==", "-schemas-")
}
