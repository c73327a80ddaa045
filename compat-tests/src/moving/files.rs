//! Copies and checksums of directories.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{Outcome, zookeeper::setup::require};

/// Each directory, and the length and the checksum of each file. Lock files are left out.
pub(super) struct Files(BTreeMap<PathBuf, Option<(usize, u32)>>);

impl Files {
    pub(super) fn read(dirs: impl Iterator<Item = PathBuf>) -> Outcome<Self> {
        let (mut files, mut left) = (BTreeMap::new(), dirs.collect::<Vec<_>>());
        while let Some(path) = left.pop() {
            if path.is_dir() {
                left.extend(fs::read_dir(&path)?.map(|entry| Ok(entry?.path())).collect::<Outcome<Vec<_>>>()?);
                files.insert(path, None);
            } else if !path.ends_with(".lock") {
                let bytes = fs::read(&path)?;
                files.insert(path, Some((bytes.len(), crc32c::crc32c(&bytes))));
            }
        }
        Ok(Self(files))
    }

    pub(super) fn require_equal(&self, other: &Self) -> Outcome {
        let paths = self.0.keys().chain(other.0.keys());
        let changed: BTreeSet<_> = paths.filter(|path| self.0.get(*path) != other.0.get(*path)).collect();
        require(changed.is_empty(), &format!("no byte changes, but these did: {changed:?}"))
    }
}

/// Replaces a directory with a copy of another.
pub(super) fn replace(dir: &Path, original: &Path) -> Outcome {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(dir)?;
    let copied = Command::new("cp").arg("-aT").arg(original).arg(dir).status()?;
    require(copied.success(), &format!("a copy of {}", original.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_but_a_lock_file_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let is_noticed = |change: fn(&Path) -> std::io::Result<()>| {
            let read = || Files::read([dir.path().to_owned()].into_iter()).unwrap();
            let before = read();
            change(dir.path()).unwrap();
            before.require_equal(&read()).is_err()
        };
        assert!(is_noticed(|dir| fs::create_dir(dir.join("a"))));
        assert!(is_noticed(|dir| fs::write(dir.join("a/b"), "1")));
        assert!(is_noticed(|dir| fs::write(dir.join("a/b"), "2")));
        assert!(is_noticed(|dir| fs::remove_file(dir.join("a/b"))));
        assert!(!is_noticed(|dir| fs::write(dir.join("a/.lock"), "")));
    }
}
