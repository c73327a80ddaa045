//! The root file systems of the images: `docker/root`, the binary under test, and a few programs with their libraries.
//!
//! That is a part of what `docker/assemble.sh` makes. The script itself needs Debian's BusyBox and netcat.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use super::{
    network::run,
    volumes::{create_folder, set_mode},
};
use crate::{Outcome, cluster::SOURCES, run_command};

/// The user of the Dockerfile.
pub(super) const USER: u64 = 1000;
/// What containers see of the test's own root.
pub(super) const SHARED: [&str; 4] = ["/etc/hosts", "/proc", "/dev/null", "/dev/urandom"];
const PROGRAMS: [&str; 4] = ["/usr/bin/bash", "/usr/bin/df", "/usr/bin/env", "/usr/bin/sleep"];

/// The `milena` of the tag `bad`: its tools and hooks work, and its broker exits.
const BAD_MILENA: &str = "#!/bin/bash\n[ \"$1 $2\" != 'kubernetes start' ] && exec /usr/lib/milena \"$@\"\nexit 1\n";

/// Returns the root of an image. The chart's own tag and `next` are good.
pub(super) fn pull(image: &str) -> Option<&'static Path> {
    match image.strip_prefix("milena:")? {
        "bad" => Some(Path::new("bad-image")),
        tag => [env!("CARGO_PKG_VERSION"), "next"].contains(&tag).then_some(Path::new("image")),
    }
}

/// The arguments of the Dockerfile's last instruction of this kind.
pub(super) fn instruction(name: &str) -> &'static str {
    let dockerfile = include_str!("../../../docker/Dockerfile");
    dockerfile.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap_or_default()
}

/// Makes the roots in the current directory.
pub(super) fn build(milena: &Path) -> Outcome {
    let root = Path::new("image");
    run_command(Command::new("cp").arg("-r").arg(Path::new(SOURCES).join("docker/root")).arg(root))?;
    for folder in ["dev", "run", "var", "usr/bin", "usr/lib", "usr/lib64", instruction("WORKDIR")] {
        fs::create_dir_all(root.join(folder.trim_start_matches('/')))?;
    }
    for (target, link) in [("usr/bin", "bin"), ("usr/lib", "lib"), ("usr/lib64", "lib64"), ("../run", "var/run")] {
        symlink(target, root.join(link))?;
    }
    // The mount points of single files.
    for file in ["etc/hosts", "dev/null", "dev/urandom", "dev/termination-log"] {
        fs::write(root.join(file), "")?;
    }

    let listing = String::from_utf8(Command::new("ldd").args(PROGRAMS).arg(milena).output()?.stdout)?;
    let is_library = |word: &&str| word.starts_with('/') && word.contains(".so");
    for file in listing.split_whitespace().filter(is_library).chain(PROGRAMS) {
        run(&format!("cp --dereference --parents {file} image"))?;
    }
    fs::copy(milena, "image/usr/bin/milena")?;
    run("chmod -R u=rwX,go=rX image")?;
    create_folder(&root.join("tmp"), 0o1777)?;

    run("cp --archive --link image bad-image")?;
    fs::rename("bad-image/usr/bin/milena", "bad-image/usr/lib/milena")?;
    fs::write("bad-image/usr/bin/milena", BAD_MILENA)?;
    set_mode(Path::new("bad-image/usr/bin/milena"), 0o755)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dockerfile_has_the_form_that_is_read_here() {
        assert!(instruction("ENV").starts_with("PATH=") && !instruction("ENV").ends_with('\\'));
        assert!(instruction("WORKDIR").starts_with('/'));
        assert!(instruction("USER").starts_with(&format!("{USER}:")));
    }
}
