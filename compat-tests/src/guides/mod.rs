//! `compat guides`: runs the commands of the pages in `docs/guides` and of `docs/security.md`, exactly as they stand there.
//!
//! Each page gets an empty folder, and a network and processes of its own. So it may use port 9092, and nothing that it starts outlives
//! it. The guides that need a container engine are not run here, and neither is the one for Kubernetes.

pub(crate) mod page;

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::{Command, Stdio},
};

use crate::{
    Outcome,
    cluster::{Program, Release, Tools},
    logged_errors::LoggedErrors,
    run_command, side_by_side,
    verdict::needs,
};
use page::Page;

const GUIDES: [&str; 16] = [
    "a-consumer-lags",
    "back-up-and-restore",
    "erase-personal-data",
    "joining-kafka",
    "moving-from-a-hosted-kafka",
    "moving-from-kafka",
    "metrics-pipeline",
    "three-brokers-on-one-host",
    "losing-a-leader",
    "recovery-exercises",
    "secured-cluster",
    "see-and-steer",
    "sign-in",
    "small-disks",
    "standby-in-another-region",
    "../security",
];
/// The gate leaves these out. Most wait for a Kafka, or need Telegraf or an identity provider.
const SLOW: [&str; 8] = [
    "a-consumer-lags",
    "back-up-and-restore",
    "erase-personal-data",
    "joining-kafka",
    "moving-from-a-hosted-kafka",
    "metrics-pipeline",
    "secured-cluster",
    "sign-in",
];
/// Guides that cause a fault on purpose, each with parts of its ERROR lines. Any other ERROR line fails a guide.
const ERRORS: &[(&str, &[&str])] = &[
    ("recovery-exercises", &["The log of orders-0 is missing"]),
    ("see-and-steer", &["no longer has a registration for broker 4"]),
];
const TIMEOUT_SECONDS: &str = "300";

/// True if every guide does what its page says. Those in [`SLOW`] run with `all`, or if `only` names them.
pub(crate) fn run(tools: &Tools, only: Option<&str>, all: bool) -> bool {
    let pages = GUIDES.map(|path| (path.trim_start_matches("../"), path));
    let pages: Vec<_> = pages.into_iter().filter(|(name, _)| all || only.is_some() || !SLOW.contains(name)).collect();
    side_by_side::run("guides", &pages, only, |name, path| follow(name, &read(path)?, tools, Release::V4_4_0))
}

/// Reads a guide. `path` is relative to `docs/guides`, and has no extension.
pub(crate) fn read(path: &str) -> Outcome<Page> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides");
    Ok(Page::parse(&fs::read_to_string(folder.join(path).with_extension("md"))?))
}

/// Runs a page, with this release of Kafka in `KAFKA_HOME`.
pub(crate) fn follow(name: &str, page: &Page, tools: &Tools, kafka: Release) -> Outcome {
    needs("namespaces", run_command(&mut apart("true")))?;
    let (installed, folder, downloaded) = (tempfile::tempdir()?, tempfile::tempdir()?, tools.dir.canonicalize()?);
    symlink(tools.milena.canonicalize()?, installed.path().join("milena"))?;
    symlink(downloaded.join("telegraf/bin/telegraf"), installed.path().join("telegraf"))?;
    symlink(downloaded.join("oidc-provider/node_modules"), folder.path().join("node_modules"))?;
    install_kafka_scripts(
        &Program::kafka(&Tools { dir: downloaded, ..tools.clone() }, kafka),
        &installed.path().join("bin"),
    )?;
    let mut shell = apart(&page.script());
    shell.current_dir(&folder).env_clear().env("HOME", folder.path()).env("TMPDIR", installed.path());
    shell.env("PATH", format!("{}:{}", installed.path().display(), std::env::var("PATH")?));
    shell.env("KAFKA_HOME", installed.path());
    let checked = page.check(&String::from_utf8_lossy(&shell.output()?.stdout));

    let logs = broker_logs(folder.path())?;
    checked.map_err(|failure| format!("{failure}\nThe brokers logged:\n{logs}"))?;
    if logs.is_empty() {
        return Err("no broker's log is in the guide's folder".into());
    }
    let mut errors = LoggedErrors::default();
    ERRORS.iter().filter(|(guide, _)| *guide == name).for_each(|(_, texts)| errors.declare(texts));
    errors.check(&logs)
}

/// Two scripts of Apache Kafka's distribution, for its jars.
fn install_kafka_scripts(kafka: &Program, bin: &Path) -> Outcome {
    fs::create_dir(bin)?;
    for (name, words) in [("kafka-server-start.sh", kafka.broker()), ("kafka-storage.sh", kafka.storage())] {
        fs::write(bin.join(name), format!("#!/bin/sh\nexec '{}' \"$@\"\n", words.join("' '")))?;
        fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// The output of the brokers that `-daemon` or `milena cluster` started in this folder or below it.
fn broker_logs(folder: &Path) -> Outcome<String> {
    let mut logs = String::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() {
            logs += &broker_logs(&entry.path())?;
        } else if name == "kafkaServer.out" || name.starts_with("node-") && name.rsplit('.').next() == Some("log") {
            logs += &String::from_utf8_lossy(&fs::read(entry.path())?);
        }
    }
    Ok(logs)
}

/// A shell with a network and processes of its own.
fn apart(script: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args([
        "--foreground",
        "--signal=KILL",
        TIMEOUT_SECONDS,
        "unshare",
        "--net",
        "--pid",
        "--mount-proc",
        "--kill-child",
    ]);
    command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
    command.args(["bash", "-e", "-c", &format!("ip link set lo up\n{script}")]).stdin(Stdio::null());
    command
}
