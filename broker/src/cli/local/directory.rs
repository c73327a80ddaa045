//! The directory of a local cluster. Its launcher holds the lock of the file `.lock` in it.
//!
//! In a temporary directory that file contains the directory's name. So a launcher can remove the directory of one that was killed,
//! and never takes a user's directory or a renamed copy for it.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use milena_storage::disk::{Disk as _, OsDisk};

const LOCK: &str = ".lock";
const PREFIX: &str = "milena-dev-";

/// A locked directory. Dropping a temporary one removes it, or all of it except the logs.
pub(in crate::cli) struct Directory {
    path: PathBuf,
    is_temporary: bool,
    keeps_logs: bool,
    lock: File,
}

impl Directory {
    /// A directory that stays. It is created if it is missing.
    ///
    /// # Errors
    /// `ResourceBusy` if another launcher uses it.
    pub(in crate::cli) fn kept(path: &Path) -> io::Result<Self> {
        let open = || {
            OsDisk.create_private_dir(path)?;
            File::options().write(true).create(true).truncate(false).open(path.join(LOCK))
        };
        let lock = open().map_err(|error| unusable(path, &error))?;
        if lock.try_lock().is_err() {
            let advice = "use --dir to start a second cluster in another directory";
            let message = format!("a cluster is already running in {}; {advice}", path.display());
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, message));
        }
        // It may have been temporary, and is now the user's.
        lock.set_len(0)?;
        Ok(Self { path: path.to_owned(), is_temporary: false, keeps_logs: false, lock })
    }

    /// A new directory below `parent`. Removes those that killed launchers have left there.
    pub(in crate::cli) fn temporary(parent: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            drop(Self::abandoned(&entry));
        }

        let name = format!("{PREFIX}{:016x}", rand::random::<u64>());
        let path = parent.join(&name);
        DirBuilder::new().mode(0o700).create(&path).map_err(|error| unusable(parent, &error))?;
        let mut directory = Self { lock: File::create(path.join(LOCK))?, path, is_temporary: true, keeps_logs: false };
        directory.lock.lock()?;
        directory.lock.write_all(name.as_bytes())?;
        Ok(directory)
    }

    pub(in crate::cli) fn path(&self) -> &Path {
        &self.path
    }

    pub(in crate::cli) fn is_temporary(&self) -> bool {
        self.is_temporary
    }

    /// From now on, no launcher removes the files `*.log`.
    pub(super) fn keep_logs(&mut self) -> io::Result<()> {
        self.keeps_logs = true;
        self.lock.set_len(0)
    }

    /// Takes over the entry if it is this user's temporary directory, and has no launcher.
    fn abandoned(entry: &fs::DirEntry) -> Option<Self> {
        let name = entry.file_name().into_string().ok().filter(|name| name.starts_with(PREFIX))?;
        // This does not follow a link.
        entry.metadata().ok().filter(|it| it.is_dir() && it.uid() == rustix::process::geteuid().as_raw())?;
        let lock = File::open(entry.path().join(LOCK)).ok()?;
        lock.try_lock().ok()?;
        let content = io::read_to_string((&lock).take(name.len() as u64 + 1)).ok()?;
        (content == name).then(|| Self { path: entry.path(), is_temporary: true, keeps_logs: false, lock })
    }

    /// The lock file goes last, so that the next launcher finishes a removal that was interrupted.
    fn remove(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let is_log = entry.path().extension().is_some_and(|extension| extension == "log");
            let stays = if self.keeps_logs { is_log } else { entry.file_name() == LOCK };
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if !stays {
                fs::remove_file(entry.path())?;
            }
        }
        if self.keeps_logs { Ok(()) } else { fs::remove_dir_all(&self.path) }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.is_temporary {
            _ = self.remove();
        }
    }
}

fn unusable(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("cannot write to {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Imitates the directory of a killed launcher.
    fn left(parent: &Path, name: &str, lock: &str) -> PathBuf {
        let path = parent.join(name);
        fs::create_dir_all(path.join("node-1")).unwrap();
        fs::write(path.join(LOCK), lock).unwrap();
        path
    }

    #[test]
    fn only_abandoned_temporary_directories_are_removed() {
        let (parent, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let parent = parent.path();
        let running = Directory::temporary(parent).unwrap();
        let abandoned = left(parent, "milena-dev-1", "milena-dev-1");
        let copy = left(parent, "milena-dev-1.saved", "milena-dev-1");
        let adopted = left(parent, "milena-dev-2", "milena-dev-2");
        drop(Directory::kept(&adopted).unwrap());
        let linked = left(elsewhere.path(), "milena-dev-3", "milena-dev-3");
        std::os::unix::fs::symlink(&linked, parent.join("milena-dev-3")).unwrap();

        let next = Directory::temporary(parent).unwrap().path().to_owned();
        assert!(!abandoned.exists() && !next.exists());
        assert!(running.path().exists() && [copy, adopted, linked].iter().all(|it| it.join("node-1").exists()));
        assert!(Directory::kept(running.path()).is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy));
    }
}
