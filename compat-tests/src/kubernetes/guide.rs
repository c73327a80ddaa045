//! Runs the commands of `docs/guides/kubernetes.md` as they are written, outside all pods.

use std::{env, fs, os::unix::fs::symlink, path::Path, process::Command};

use super::site::Site;
use crate::{Outcome, cluster::SOURCES, guides::page::Page};

const TIMEOUT_SECONDS: &str = "1800";

pub(super) fn follow(site: &Site) -> Outcome {
    let page = Page::parse(&fs::read_to_string(Path::new(SOURCES).join("docs/guides/kubernetes.md"))?);
    let here = env::current_dir()?;
    let (folder, installed) = (here.join("guide"), here.join("installed"));
    fs::create_dir(&folder)?;
    fs::create_dir(&installed)?;
    symlink(env::var("MILENA_BIN")?, installed.join("milena"))?;

    let mut shell = Command::new("timeout");
    shell.args(["--signal=KILL", TIMEOUT_SECONDS, "bash", "-c"]).arg(page.script()).current_dir(folder);
    shell.env("PATH", format!("{}:{}", installed.display(), env::var("PATH")?));
    // The page asks its reader to set these.
    shell.env("CHART", Path::new(SOURCES).join("docker/chart")).env("IMAGE", "milena");
    shell.env("TAG", env!("CARGO_PKG_VERSION")).env("NEXT_TAG", "next");

    let printed = String::from_utf8_lossy(&shell.output()?.stdout).into_owned();
    site.shared.log(&printed);
    Ok(page.check(&printed)?)
}
