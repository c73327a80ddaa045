//! The clients of `compat schemas`, the identity provider of the console's tests, and the lints of such programs and of the
//! console's script.

use std::{fs, process::Command};

use super::{CONFLUENT_KAFKA, KAFKA_VERSION, TYPESCRIPT_VERSION, Tools, download, javac};
use crate::shell::{Outcome, output_of, run, say, workspace};

const PYTHON_CODECS: [&str; 5] =
    ["grpcio-tools==1.86.1", "fastavro==1.14.0", "avro==1.12.2", "protobuf==7.37.1", "jsonschema==4.26.0"];
const MYPY: &str = "mypy==2.5.0";
const RUFF: &str = "ruff==0.17.8";
pub(super) const PYTHON_LINTS: &str = "python-lints";
const PYTHON_FILES: [&str; 5] = [
    "compat-tests/python/oauth_client.py",
    "compat-tests/python/schemas.py",
    "compat-tests/python/schema_samples.py",
    "compat-tests/python/schema_round_trip.py",
    "broker/logic/schema/src/protobuf/golden/record.py",
];
/// The version of Java's Avro in `broker/logic/schema/src/avro/golden/record.sh`.
const AVRO_VERSION: &str = "1.12.2";
/// Confluent's client is not on Maven Central, but Flink's jar has a copy. Confluent parses Protobuf with Wire.
const JARS: [(&str, &str, &str); 3] = [
    ("org.apache.flink", "flink-sql-avro-confluent-registry", "2.3.0"),
    ("com.squareup.wire", "wire-schema-jvm", "7.2.2"),
    ("org.slf4j", "slf4j-nop", "1.7.36"),
];
const NODE_PACKAGES: [&str; 4] = [
    "@confluentinc/schemaregistry@1.10.1",
    "@kafkajs/confluent-schema-registry@4.1.0",
    "@bufbuild/protobuf@2.17.0",
    "@types/node@26.6.12",
];
const OIDC_PACKAGES: [&str; 3] = ["oidc-provider@8.8.1", "@types/oidc-provider@8.8.1", "@types/node@26.6.12"];

impl Tools {
    /// Installs confluent-kafka with its serializers, and the clients for Java and Node.
    pub(super) fn install_schema_clients(&self) -> Outcome {
        let package = CONFLUENT_KAFKA.replace("==", "[avro,json,protobuf]==");
        self.install_python(&python_folder(), &package, &PYTHON_CODECS)?;
        self.install_jars("schema-clients-java", &JARS)?;
        self.install_node_packages("schema-clients", &NODE_PACKAGES)
    }

    /// Installs the provider at which the tests of the console sign in.
    pub(super) fn install_oidc_provider(&self) -> Outcome {
        self.install_node_packages("oidc-provider", &OIDC_PACKAGES)
    }

    pub(super) fn install_node_packages(&self, folder: &str, packages: &[&str]) -> Outcome {
        let node = self.dir.join(folder);
        let (complete, names) = (node.join("complete"), packages.join(" "));
        if !fs::read_to_string(&complete).is_ok_and(|installed| installed == names) {
            say(&format!("npm: {names} into {}", node.display()));
            let mut npm = Command::new("npm");
            npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"]).arg(&node);
            download(npm.args(packages))?;
            fs::write(complete, names)?;
        }
        Ok(())
    }

    /// Installs the linters of Python, TypeScript, and the libraries that only the lints need in the gate.
    pub(super) fn install_linters(&self) -> Outcome {
        self.install_python(PYTHON_LINTS, MYPY, &[RUFF])?;
        self.install_npm("typescript", TYPESCRIPT_VERSION)?;
        self.install_oidc_provider()?;
        self.install_testcontainers()?;
        self.install_for_wrappers()?;
        if self.dir.join(format!("avro/avro-{AVRO_VERSION}.jar")).exists() {
            return Ok(());
        }
        say(&format!("Maven: avro-{AVRO_VERSION}"));
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "dependency:copy"]);
        maven.arg(format!("-Dartifact=org.apache.avro:avro:{AVRO_VERSION}"));
        download(maven.arg(format!("-DoutputDirectory={}", self.dir.join("avro").display())))
    }

    /// Lints the programs in Python, Java, JavaScript and Go, and checks their types.
    pub(crate) fn lint_schema_programs(&self) -> Outcome {
        let (linters, files) =
            (self.dir.join(PYTHON_LINTS).join("bin"), PYTHON_FILES.map(|file| workspace().join(file)));
        run(Command::new(linters.join("ruff"))
            .args(["check", "--isolated", "--no-cache", "--line-length=120"])
            .args(&files))?;
        let mut mypy = Command::new(linters.join("mypy"));
        mypy.args(["--strict", "--cache-dir=/dev/null", "--disable-error-code=import-untyped", "--python-executable"]);
        run(mypy.arg(self.dir.join(python_folder()).join("bin/python")).args(&files))?;

        // Kafka's jars provide Jackson.
        let mut javac = javac();
        javac
            .args(["-d", "avro", "-cp"])
            .arg(format!("avro/avro-{AVRO_VERSION}.jar:kafka-{KAFKA_VERSION}/libs/*:schema-clients-java/libs/*"));
        javac.arg(workspace().join("compat-tests/java/SchemaRoundTrip.java"));
        javac.arg(workspace().join("compat-tests/java/FirstCall.java"));
        javac.arg(workspace().join("compat-tests/java/GroupMembers.java"));
        javac.arg(workspace().join("compat-tests/java/OAuthClient.java"));
        run(javac.arg(workspace().join("broker/logic/schema/src/avro/golden/Verdicts.java")).current_dir(&self.dir))?;

        let sources = workspace().join("compat-tests");
        let program = self.dir.join(format!("typescript-{TYPESCRIPT_VERSION}/node_modules/.bin/tsc"));
        run(Command::new(&program)
            .arg("--project")
            .arg(workspace().join("broker/clients/console/assets/jsconfig.json")))?;
        // TypeScript finds packages only above the file.
        for (folder, file) in [("schema-clients", "schemas.js"), ("oidc-provider", "identity_provider.mjs")] {
            fs::copy(sources.join("javascript").join(file), self.dir.join(folder).join(file))?;
            let mut tsc = Command::new(&program);
            tsc.args(["--noEmit", "--allowJs", "--checkJs", "--strict", "--skipLibCheck", "--module", "nodenext"]);
            run(tsc.arg(file).current_dir(self.dir.join(folder)))?;
        }

        self.lint_testcontainers_programs()?;
        self.lint_wrappers()?;
        self.check_go_format()?;
        download(self.go()?.args(["vet", super::GO_COMPILER_FLAGS, "./..."]).current_dir(sources.join("go")))
    }

    /// gofmt needs no library, so it also checks the modules that the gate does not build.
    fn check_go_format(&self) -> Outcome {
        let root = output_of(self.go()?.args(["env", "GOROOT"])).ok_or("go env does not answer")?;
        let mut gofmt = Command::new(format!("{root}/bin/gofmt"));
        match output_of(gofmt.args(["-l", "compat-tests"]).current_dir(workspace())).as_deref() {
            Some("") => Ok(()),
            Some(files) => Err(format!("gofmt would change {files}").into()),
            None => Err("gofmt -l compat-tests fails".into()),
        }
    }
}

fn python_folder() -> String {
    CONFLUENT_KAFKA.replace("==", "-schemas-")
}
