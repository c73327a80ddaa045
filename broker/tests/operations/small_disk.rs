//! A file system that a test can fill.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use milena_test_nodes::run;

/// A file system of 64 MiB.
pub(crate) struct SmallDisk(pub(crate) PathBuf);

impl SmallDisk {
    pub(crate) fn mount(path: PathBuf) -> Self {
        Self::mount_as(path, "tmpfs", "size=64m")
    }

    /// Mounts another file system instead.
    pub(crate) fn mount_as(path: PathBuf, kind: &str, options: &str) -> Self {
        fs::create_dir(&path).expect("the directory is made");
        let ran = run(Command::new("mount").args(["-t", kind, "-o", options, kind]).arg(&path));
        assert_eq!(ran.code, Some(0), "this test needs root: {ran:?}");
        Self(path)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        run(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}
