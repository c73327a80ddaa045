//! What `compat oauth` needs beside Kafka and its clients: Keycloak, and Strimzi's OAuth library.

use std::{fs, process::Command};

use super::{Tools, download};
use crate::shell::{Outcome, run, say};

const KEYCLOAK_VERSION: &str = "26.7.3";
/// The release that decision 22 follows.
const STRIMZI_VERSION: &str = "0.18.1";

impl Tools {
    pub(super) fn install_for_oauth(&self) -> Outcome {
        let jars = ["kafka-oauth-client", "kafka-oauth-server"].map(|name| ("io.strimzi", name, STRIMZI_VERSION));
        self.install_jars("strimzi-oauth", &jars)?;

        let dir = self.dir.join("keycloak");
        let complete = dir.join("complete");
        if fs::read_to_string(&complete).is_ok_and(|installed| installed == KEYCLOAK_VERSION) {
            return Ok(());
        }
        say(&format!("Maven: Keycloak {KEYCLOAK_VERSION} into {}", dir.display()));
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "dependency:copy"]);
        maven.arg(format!("-Dartifact=org.keycloak:keycloak-quarkus-dist:{KEYCLOAK_VERSION}:tar.gz"));
        download(maven.arg(format!("-DoutputDirectory={}", dir.display())))?;

        let archive = dir.join(format!("keycloak-quarkus-dist-{KEYCLOAK_VERSION}.tar.gz"));
        run(Command::new("tar").args(["--strip-components=1", "-xzf"]).arg(&archive).current_dir(&dir))?;
        fs::remove_file(archive)?;
        run(Command::new(dir.join("bin/kc.sh")).args(["build", "--db=dev-mem"]))?;
        Ok(fs::write(complete, KEYCLOAK_VERSION)?)
    }
}
