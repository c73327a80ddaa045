//! `cargo xtask package`: the Debian package, from a binary and the files in `xtask/packaging`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    architecture::Architecture,
    release::{VERSION, version::Version},
    shell::{Outcome, empty_dir, output_of, run, say, workspace},
    tools::Tools,
};

/// Files of the workspace, their places in the package, and their modes.
const FILES: [(&str, &str, &str); 10] = [
    ("xtask/packaging/server.properties", "etc/milena/server.properties", "644"),
    ("xtask/packaging/milena.service", "lib/systemd/system/milena.service", "644"),
    ("broker/src/cli/completions/bash.sh", "usr/share/bash-completion/completions/milena", "644"),
    ("broker/src/cli/completions/milena.zsh", "usr/share/zsh/vendor-completions/_milena", "644"),
    ("broker/src/cli/completions/milena.fish", "usr/share/fish/vendor_completions.d/milena.fish", "644"),
    ("LICENSE", "usr/share/doc/milena/copyright", "644"),
    ("xtask/packaging/debian/conffiles", "DEBIAN/conffiles", "644"),
    ("xtask/packaging/debian/postinst", "DEBIAN/postinst", "755"),
    ("xtask/packaging/debian/prerm", "DEBIAN/prerm", "755"),
    ("xtask/packaging/debian/postrm", "DEBIAN/postrm", "755"),
];

/// The name keeps the hyphen of a pre-release, because GitHub renames a release's file that has a `~`.
pub(crate) fn file_name(architecture: Architecture) -> String {
    format!("milena_{VERSION}_{}.deb", architecture.name())
}

/// Builds the package for the architecture of `binary` in `dir`, and returns its path.
pub(crate) fn build(binary: &Path, licences: Option<&Path>, dir: &Path) -> Outcome<PathBuf> {
    let root = empty_dir(workspace().join("target/package/root"))?;
    for (file, place, mode) in FILES {
        run(Command::new("install").args(["-D", "-m", mode]).arg(workspace().join(file)).arg(root.join(place)))?;
    }
    if let Some(licences) = licences {
        run(Command::new("cp").arg("-r").arg(licences).arg(root.join("usr/share/doc/milena")))?;
    }
    let stripped = install_programs(binary, &root.join("usr/bin"))?;

    let architecture = Architecture::of(binary)?;
    let versions = output_of(Command::new("readelf").arg("--version-info").arg(binary)).ok_or("readelf has failed")?;
    let control = fs::read_to_string(workspace().join("xtask/packaging/debian/control"))?
        .replace("@VERSION@", &Version::current()?.debian())
        .replace("@ARCHITECTURE@", architecture.name())
        .replace("@LIBC@", newest_glibc(&versions).ok_or("the C library is not glibc")?)
        .replace("@KIB@", &(fs::metadata(&stripped)?.len() / 1024).to_string());
    fs::write(root.join("DEBIAN/control"), control)?;

    let package = dir.join(file_name(architecture));
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&root))?;
    run(Command::new("dpkg-deb").args(["--root-owner-group", "-Zgzip", "-z6", "--build"]).arg(&root).arg(&package))?;
    say(&format!("the package is {}", package.display()));
    Ok(package)
}

/// Puts the stripped binary and the links of Kafka's scripts into `dir`. Returns the path of the binary.
pub(crate) fn install_programs(binary: &Path, dir: &Path) -> Outcome<PathBuf> {
    let (architecture, stripped) = (Architecture::of(binary)?, dir.join("milena"));
    let (strip, mut milena) = if architecture.is_native() {
        (PathBuf::from("strip"), Command::new(&stripped))
    } else {
        let mut emulator = Command::new(architecture.emulator());
        emulator.arg("-L").arg(Tools::at_default().debian(architecture).join("libraries")).arg(&stripped);
        (architecture.tool("strip"), emulator)
    };
    run(Command::new("install").args(["-D", "--strip", "--strip-program"]).arg(strip).arg(binary).arg(&stripped))?;
    run(milena.arg("install-scripts").arg(dir))?;
    Ok(stripped)
}

/// The newest release of glibc in the output of `readelf --version-info`.
pub(crate) fn newest_glibc(versions: &str) -> Option<&str> {
    let releases = versions.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_"));
    releases.max_by_key(|release| release.split('.').map(|number| number.parse::<u32>().ok()).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_releases_of_glibc_as_numbers() {
        let versions = "Name: GLIBC_2.3.4 Name: GLIBC_2.17 Name: GCC_4.2.0 Name: GLIBC_PRIVATE Name: GLIBC_2.9";
        assert_eq!(newest_glibc(versions), Some("2.17"));
        assert_eq!(newest_glibc("No version information found in this file."), None);
    }
}
