//! A directory with all that is in it, in an operator's hands. What the operator writes is synced.

use std::collections::BTreeMap;
use std::path::Path;

use milena_storage::disk::{Disk, SimDisk};

const WORKS: &str = "the disk works";

#[derive(Clone, Debug, Default)]
pub(crate) struct Volume {
    files: BTreeMap<String, Vec<u8>>,
    dirs: BTreeMap<String, Volume>,
}

impl Volume {
    /// `cp -a`. A missing directory is an empty one.
    pub(crate) fn copy(disk: &SimDisk, dir: &Path) -> Self {
        let mut volume = Self::default();
        for entry in disk.read_dir(dir).unwrap_or_default() {
            let path = dir.join(&entry.name);
            if entry.is_dir {
                volume.dirs.insert(entry.name, Self::copy(disk, &path));
            } else {
                volume.files.insert(entry.name, disk.bytes(&path).expect(WORKS));
            }
        }
        volume
    }

    /// Takes the place of `dir`, and returns what was there.
    pub(crate) fn mount(&self, disk: &SimDisk, dir: &Path) -> Self {
        let before = Self::copy(disk, dir);
        remove(disk, dir);
        disk.create_dir_all(dir).expect(WORKS);
        sync_parent(disk, dir);
        for (name, bytes) in &self.files {
            disk.set_bytes(&dir.join(name), bytes);
        }
        for (name, volume) in &self.dirs {
            volume.mount(disk, &dir.join(name));
        }
        before
    }
}

/// `rm -rf`
pub(crate) fn remove(disk: &SimDisk, path: &Path) {
    if disk.metadata(path).is_ok() {
        disk.remove_file(path).expect(WORKS);
        sync_parent(disk, path);
    }
}

fn sync_parent(disk: &SimDisk, path: &Path) {
    disk.sync_dir(path.parent().expect("it is not the root")).expect(WORKS);
}
