//! `cargo xtask package`: the Debian package, from a binary and the files in `xtask/packaging`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::shell::{Outcome, output_of, run, say, workspace};

/// Files of the workspace, their places in the package, and their modes.
const FILES: [(&str, &str, &str); 7] = [
    ("xtask/packaging/server.properties", "etc/milena/server.properties", "644"),
    ("xtask/packaging/milena.service", "lib/systemd/system/milena.service", "644"),
    ("LICENSE", "usr/share/doc/milena/copyright", "644"),
    ("xtask/packaging/debian/conffiles", "DEBIAN/conffiles", "644"),
    ("xtask/packaging/debian/postinst", "DEBIAN/postinst", "755"),
    ("xtask/packaging/debian/prerm", "DEBIAN/prerm", "755"),
    ("xtask/packaging/debian/postrm", "DEBIAN/postrm", "755"),
];

/// Builds the package in `target/package` and returns its path.
pub(crate) fn build(binary: &Path) -> Outcome<PathBuf> {
    let dir = workspace().join("target/package");
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    let root = dir.join("root");
    for (file, place, mode) in FILES {
        run(Command::new("install").args(["-D", "-m", mode]).arg(workspace().join(file)).arg(root.join(place)))?;
    }
    let stripped = root.join("usr/bin/milena");
    run(Command::new("install").args(["-D", "--strip"]).arg(binary).arg(&stripped))?;
    run(Command::new(&stripped).arg("install-scripts").arg(root.join("usr/bin")))?;

    let version = env!("CARGO_PKG_VERSION");
    let architecture = output_of(Command::new("dpkg").arg("--print-architecture")).ok_or("dpkg is not installed")?;
    let libc = output_of(Command::new("getconf").arg("GNU_LIBC_VERSION")).ok_or("the C library is not glibc")?;
    let control = fs::read_to_string(workspace().join("xtask/packaging/debian/control"))?
        .replace("@VERSION@", version)
        .replace("@ARCHITECTURE@", &architecture)
        .replace("@LIBC@", libc.trim_start_matches("glibc "))
        .replace("@KIB@", &(fs::metadata(&stripped)?.len() / 1024).to_string());
    fs::write(root.join("DEBIAN/control"), control)?;

    let package = dir.join(format!("milena_{version}_{architecture}.deb"));
    run(Command::new("dpkg-deb").args(["--root-owner-group", "-Zgzip", "-z6", "--build"]).arg(&root).arg(&package))?;
    say(&format!("the package is {}", package.display()));
    Ok(package)
}
