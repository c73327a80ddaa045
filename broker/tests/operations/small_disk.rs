//! A file system that a test can fill.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use milena_test_nodes::run;

/// A file system of 64 MiB.
pub(crate) struct SmallDisk(pub(crate) PathBuf);

impl SmallDisk {
    pub(crate) fn mount(path: PathBuf) -> Self {
        fs::create_dir(&path).expect("the directory is made");
        let ran = run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=64m", "tmpfs"]).arg(&path));
        assert_eq!(ran.code, Some(0), "this test needs root: {ran:?}");
        Self(path)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        run(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}
