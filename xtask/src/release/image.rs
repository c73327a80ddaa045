//! The image of a release: an OCI archive with one layer for each architecture. It needs no container engine.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use super::{VERSION, dockerfile};
use crate::{
    architecture::Architecture,
    shell::{Outcome, empty_dir, output_of, run, workspace},
    tools::Tools,
};

/// The second tag of every release. Testcontainers for Node and Python take the tag for a version of Confluent's platform,
/// and Node's module chooses KRaft from this one on.
const TESTCONTAINERS_TAG: &str = "8.0.0";

/// Writes `layer.tar`. The owners of its files exist only within one run of fakeroot.
const LAYER: &str = r#"
umask 022
bash docker/assemble.sh root "$@"
tar --sort=name --numeric-owner -cf layer.tar -C root ."#;

/// Writes the archive from stripped binaries. Intermediate files go below `parts`.
pub(super) fn build(binaries: &[PathBuf], licences: &Path, parts: &Path, archive: &Path) -> Outcome {
    let layout = Layout(parts.join("image"));
    fs::create_dir_all(layout.0.join("blobs/sha256"))?;

    let mut manifests = Vec::new();
    for binary in binaries {
        let architecture = Architecture::of(binary)?;
        let dir = empty_dir(parts.join(format!("image-{}", architecture.name())))?;
        run(Command::new("cp").arg("-r").arg(workspace().join("docker")).arg(&dir))?;
        run(Command::new("cp").arg("-r").arg(binary).arg(licences).arg(dir.join("docker")))?;
        let mut assemble = Command::new("fakeroot");
        assemble.args(["bash", "-ec", LAYER, "layer"]).arg(Tools::at_default().debian(architecture).join("root"));
        run(assemble.arg(architecture.emulator()).current_dir(&dir))?;
        manifests.push(layout.add_image(&dir.join("layer.tar"), architecture)?);
    }

    let index = layout.add_document("index", json!({ "manifests": manifests }))?;
    let tagged = [VERSION, TESTCONTAINERS_TAG].map(|tag| {
        let mut index = index.clone();
        index["annotations"] = json!({ "org.opencontainers.image.ref.name": tag });
        index
    });
    fs::write(layout.0.join("index.json"), json!({ "schemaVersion": 2, "manifests": tagged }).to_string())?;
    fs::write(layout.0.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-cf"]).arg(archive);
    run(tar.args(["oci-layout", "index.json", "blobs"]).current_dir(&layout.0))
}

/// The commit and the repository are left out where they are unknown.
fn labels() -> Value {
    let revision = output_of(Command::new("git").args(["rev-parse", "HEAD"]).current_dir(workspace()));
    let source =
        env::var("GITHUB_SERVER_URL").and_then(|server| Ok(format!("{server}/{}", env::var("GITHUB_REPOSITORY")?)));
    let labels = [
        ("title", Some("Milena".to_owned())),
        ("description", Some("A replacement for an Apache Kafka broker".to_owned())),
        ("version", Some(VERSION.to_owned())),
        ("revision", revision),
        ("source", source.ok()),
    ];
    labels.into_iter().filter_map(|(name, value)| Some((format!("org.opencontainers.image.{name}"), value?))).collect()
}

/// The folder of an OCI image layout. Each method stores a blob and returns its descriptor.
struct Layout(PathBuf);

impl Layout {
    fn add_image(&self, layer: &Path, architecture: Architecture) -> Outcome<Value> {
        let platform = json!({ "os": "linux", "architecture": architecture.name() });
        let mut config = platform.clone();
        config["config"] = dockerfile::configuration()?;
        config["config"]["Labels"] = labels();
        config["rootfs"] = json!({ "type": "layers", "diff_ids": [format!("sha256:{}", sha256(layer)?)] });
        let config = self.add_json("config", &config)?;

        run(Command::new("gzip").arg("--no-name").arg(layer))?;
        let layer = self.add_file("layer.v1.tar+gzip", &layer.with_extension("tar.gz"))?;
        let mut manifest = self.add_document("manifest", json!({ "config": config, "layers": [layer] }))?;
        manifest["platform"] = platform;
        Ok(manifest)
    }

    /// A manifest or an index. These name their own type.
    fn add_document(&self, kind: &str, mut document: Value) -> Outcome<Value> {
        document["schemaVersion"] = 2.into();
        document["mediaType"] = format!("application/vnd.oci.image.{kind}.v1+json").into();
        self.add_json(kind, &document)
    }

    fn add_json(&self, kind: &str, content: &Value) -> Outcome<Value> {
        let file = self.0.join("unnamed");
        fs::write(&file, content.to_string())?;
        self.add_file(&format!("{kind}.v1+json"), &file)
    }

    fn add_file(&self, kind: &str, file: &Path) -> Outcome<Value> {
        let (hash, size) = (sha256(file)?, fs::metadata(file)?.len());
        fs::rename(file, self.0.join("blobs/sha256").join(&hash))?;
        let media_type = format!("application/vnd.oci.image.{kind}");
        Ok(json!({ "mediaType": media_type, "digest": format!("sha256:{hash}"), "size": size }))
    }
}

fn sha256(file: &Path) -> Outcome<String> {
    let line = output_of(Command::new("sha256sum").stdin(fs::File::open(file)?)).ok_or("sha256sum has failed")?;
    Ok(line.trim_end_matches([' ', '-']).to_owned())
}
