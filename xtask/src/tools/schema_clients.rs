//! The clients of `compat schemas`, and the type checks of their programs. The gate needs only that for Python.

use std::{fs, process::Command};

use super::{CONFLUENT_KAFKA, TYPESCRIPT_VERSION, Tools, download};
use crate::shell::{Outcome, run, say, workspace};

const PYTHON_CODECS: [&str; 4] = ["fastavro==1.14.0", "avro==1.12.2", "protobuf==7.37.1", "jsonschema==4.26.0"];
const MYPY: &str = "mypy==2.5.0";
const NODE_PACKAGES: [&str; 4] = [
    "@confluentinc/schemaregistry@1.10.1",
    "@kafkajs/confluent-schema-registry@4.1.0",
    "@bufbuild/protobuf@2.17.0",
    "@types/node@26.6.12",
];

impl Tools {
    /// Installs confluent-kafka with its serializers.
    pub(super) fn install_python_serializers(&self) -> Outcome {
        let package = CONFLUENT_KAFKA.replace("==", "[avro,json,protobuf]==");
        self.install_python(&python_folder(), &package, &PYTHON_CODECS)
    }

    /// Installs the clients for Node and Go, and checks the types of all programs. Call [`Tools::install`] first.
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

        // TypeScript finds packages only above the file.
        fs::copy(sources.join("javascript/schemas.js"), node.join("schemas.js"))?;
        let mut tsc = Command::new(self.dir.join(format!("typescript-{TYPESCRIPT_VERSION}/node_modules/.bin/tsc")));
        tsc.args(["--noEmit", "--allowJs", "--checkJs", "--strict", "--skipLibCheck", "--module", "nodenext"]);
        run(tsc.arg("schemas.js").current_dir(&node))?;

        let folder = MYPY.replace("==", "-");
        self.install_python(&folder, MYPY, &[])?;
        let mut mypy = Command::new(self.dir.join(folder).join("bin/python"));
        mypy.args(["-m", "mypy", "--strict", "--cache-dir=/dev/null", "--disable-error-code=import-untyped"]);
        mypy.arg("--python-executable").arg(self.dir.join(python_folder()).join("bin/python"));
        run(mypy.arg(sources.join("python/schemas.py")))
    }
}

fn python_folder() -> String {
    CONFLUENT_KAFKA.replace("==", "-schemas-")
}
