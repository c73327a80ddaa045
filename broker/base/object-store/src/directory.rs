//! A store in a directory.
//!
//! `put` writes an object under its final name. No manifest names it before it is synced, and a listing shows what a
//! crash has left of it, so that it can be removed. `put_whole` writes a temporary file, and renames it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::{Backend, Failure, StoreError};

/// The folders above an object that belong to its topic.
const OWN_FOLDERS: usize = 3;

#[derive(Debug)]
pub(super) struct Directory {
    root: PathBuf,
    /// The root is created once. If it is missing later, its file system may be unmounted.
    has_existed: AtomicBool,
}

impl Directory {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, has_existed: AtomicBool::new(false) }
    }

    fn at<T>(&self, name: &str, request: impl FnOnce(&Path) -> io::Result<T>) -> Result<T, StoreError> {
        let failure = |error: io::Error, path: &Path, missing| {
            let kind = match error.kind() {
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::AlreadyExists => missing,
                ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Failure::Denied,
                _ => Failure::Other,
            };
            kind.because(format_args!("{}: {error}", path.display()))
        };
        // Orders this request after the creation and the sync of the root by another thread.
        let has_existed = self.has_existed.load(Ordering::Acquire);
        let found =
            if has_existed { fs::metadata(self.root.join(".")).map(drop) } else { self.create_durably(&self.root) };
        found.map_err(|error| failure(error, &self.root, Failure::NoBucket))?;
        self.has_existed.store(true, Ordering::Release);

        let path = self.root.join(name);
        request(&path).map_err(|error| failure(error, &path, Failure::NotFound))
    }

    /// Creates a folder whose name survives a power cut. Users outside the group get no rights to a new root, or to a
    /// new folder directly in the root, which is often an existing mount point.
    fn create_durably(&self, folder: &Path) -> io::Result<()> {
        if folder.is_dir() {
            return Ok(());
        }
        let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        if parent != folder {
            self.create_durably(parent)?;
        }
        let mode = if folder == self.root || parent == self.root { 0o770 } else { 0o777 };
        DirBuilder::new().recursive(true).mode(mode).create(folder)?;
        File::open(parent)?.sync_all()
    }
}

impl Backend for Directory {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.at(name, |path| {
            let folder = path.parent().unwrap_or(&self.root);
            self.create_durably(folder)?;
            write_durably(path, &bytes)?;
            File::open(folder)?.sync_all()
        })
    }

    fn put_whole(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.at(name, |path| {
            let folder = path.parent().unwrap_or(&self.root);
            self.create_durably(folder)?;
            let temporary = path.with_added_extension("tmp");
            if let Err(error) = write_durably(&temporary, &bytes).and_then(|()| fs::rename(&temporary, path)) {
                _ = fs::remove_file(&temporary);
                return Err(error);
            }
            File::open(folder)?.sync_all()
        })
    }

    fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        self.at(name, |path| {
            let file = File::open(path)?;
            let mut bytes = Vec::with_capacity(file.metadata()?.len().min(bytes_max) as usize);
            file.take(bytes_max).read_to_end(&mut bytes)?;
            Ok(bytes.into())
        })
    }

    fn size(&self, name: &str, _: u64) -> Result<u64, StoreError> {
        self.at(name, |path| Ok(fs::metadata(path)?.len()))
    }

    fn list(&self, prefix: &str, visit: &mut dyn FnMut(&str, u64) -> bool) -> Result<(), StoreError> {
        self.at(prefix, |top| {
            let mut folders = vec![String::new()];
            while let Some(folder) = folders.pop() {
                let entries = match fs::read_dir(top.join(&folder)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    entries => entries?,
                };
                for entry in entries {
                    let entry = entry?;
                    let name = format!("{folder}{}", entry.file_name().to_string_lossy());
                    match entry.metadata() {
                        // It was removed after its folder was read.
                        Err(error) if error.kind() == ErrorKind::NotFound => {}
                        Err(error) => return Err(error),
                        Ok(found) if found.is_dir() => folders.push(name + "/"),
                        Ok(found) if visit(&name, found.len()) => {}
                        Ok(_) => return Ok(()),
                    }
                }
            }
            Ok(())
        })
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let outcomes = names.iter().map(|name| {
            self.at(name, |path| {
                match fs::remove_file(path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    removed => removed?,
                }
                // This ends at the first folder that is not empty.
                let folders = path.ancestors().skip(1).take(OWN_FOLDERS);
                _ = folders.take_while(|folder| *folder != self.root).try_for_each(fs::remove_dir);
                Ok(())
            })
        });
        outcomes.collect::<Vec<_>>().into_iter().collect()
    }
}

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::super::{Location, open};
    use super::*;

    #[tokio::test]
    async fn a_directory_keeps_objects_and_is_not_created_twice() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().join("store");
        let store = open(&Location::Directory(root.clone())).unwrap();
        let names = ["c/t/0/segments/a", "c/t/0/segments/b", "c/t/1/segments/a"].map(str::to_owned);
        for name in &names {
            store.put(name.clone(), Bytes::from(name.clone())).await.unwrap();
        }
        assert_eq!(store.get(names[1].clone(), 99).await.unwrap(), names[1]);
        assert_eq!(store.get(names[1].clone(), 3).await.unwrap(), "c/t");
        let listed = store.list("c/t/0/".to_owned(), Box::new(|name, _| name.ends_with('a')), 9).await;
        assert_eq!(listed.unwrap(), ["segments/a"]);
        assert_eq!(store.list("c/".to_owned(), Box::new(|_, _| true), 2).await.unwrap().len(), 2);

        store.delete([names.to_vec(), names.to_vec()].concat()).await.unwrap();
        assert!(!root.join("c/t").exists());
        assert_eq!(store.get(names[0].clone(), 99).await.unwrap_err().kind, Failure::NotFound);

        fs::remove_dir_all(&root).unwrap();
        assert_eq!(store.put(names[0].clone(), Bytes::new()).await.unwrap_err().kind, Failure::NoBucket);
    }
}
