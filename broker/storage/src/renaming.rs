//! Renames a partition's directory, also where the file system refuses that.
//!
//! Overlayfs returns EXDEV for a directory of a lower layer, such as a topic in a container image, but it renames files. So the files
//! move to a new directory, which can be renamed:
//!
//! ```text
//! each file: <old>/ -> <id>.renaming/<old>/ | remove the empty <old>/ | <id>.renaming/<old>/ -> <new>/ | remove <id>.renaming/
//! ```
//!
//! The third step is the rename. After an error or a crash before it, the files move back. No step removes a file.

use std::io;
use std::path::Path;

use crate::disk::Disk;
use crate::error::DiskError;
use crate::removal::{self, Reason};

const SUFFIX: &str = ".renaming";

/// Gives a directory another name in the same log dir. The caller syncs the log dir. After an error that
/// [is full](DiskError::is_full), the directory is unchanged.
pub(crate) fn rename_dir(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), DiskError> {
    match disk.rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => rename_by_files(disk, from, to),
        renamed => renamed,
    }
    .map_err(DiskError::new("rename", from))
}

/// Moves a partition's files back if a crash has interrupted the rename of its directory.
pub(crate) fn undo_interrupted(disk: &dyn Disk, log_dir: &Path) -> Result<(), DiskError> {
    let listing = disk.read_dir(log_dir).map_err(DiskError::new("list", log_dir))?;
    let is_id = |name: &str| name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    for entry in listing.iter().filter(|entry| entry.is_dir && entry.name.strip_suffix(SUFFIX).is_some_and(is_id)) {
        let holder = log_dir.join(&entry.name);
        undo(disk, &holder).map_err(DiskError::new("restore", &holder))?;
    }
    Ok(())
}

fn rename_by_files(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let holder = from.with_file_name(format!("{:032x}{SUFFIX}", rand::random::<u128>()));
    let new = holder.join(from.file_name().ok_or(io::ErrorKind::InvalidInput)?);
    if let Err(error) = move_files(disk, from, &new).and_then(|()| disk.rename(&new, to)) {
        if disk.exists(&holder).and_then(|exists| if exists { undo(disk, &holder) } else { Ok(()) }).is_err() {
            return Err(io::Error::other(format!("{error}. A restart moves the files back from {}", new.display())));
        }
        return Err(error);
    }

    // The next startup removes any leftover directory.
    _ = removal::remove(disk, &holder, Reason::NoRecords);
    Ok(())
}

fn undo(disk: &dyn Disk, holder: &Path) -> io::Result<()> {
    for entry in disk.read_dir(holder)? {
        move_files(disk, &holder.join(&entry.name), &holder.with_file_name(&entry.name))?;
    }
    removal::remove(disk, holder, Reason::NoRecords)
}

/// Moves all files of `from` into `to`, and removes `from`.
fn move_files(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    disk.create_dir_durably(to)?;
    for entry in disk.read_dir(from)? {
        let target = to.join(&entry.name);
        // A rename would replace that file.
        if disk.exists(&target)? {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("{} exists", target.display())));
        }
        disk.rename(&from.join(&entry.name), &target)?;
    }
    disk.sync_dir(to)?;
    removal::remove(disk, from, Reason::NoRecords)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::PathBuf;

    use super::*;
    use crate::disk::{Crash, Fault, SimDisk};

    const OLD: &str = "/data/t-0";
    const NEW: &str = "/data/t-0.0123456789abcdef0123456789abcdef-stray";

    fn files_in(dir: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        ["0.log", "5.log", "partition.metadata"].map(|name| (Path::new(dir).join(name), name.into())).into()
    }

    #[test]
    fn a_directory_of_a_lower_layer_is_renamed_whole_or_not_at_all() {
        for fault in [Fault::Stop, Fault::Broken, Fault::FullOnce, Fault::Full] {
            for step in 0.. {
                let disk = SimDisk::new(1);
                disk.create_dir_durably(Path::new(OLD)).unwrap();
                for (path, bytes) in files_in(OLD) {
                    disk.set_bytes(&path, &bytes);
                }
                disk.put_in_lower_layer(Path::new(OLD));

                let before = disk.operations();
                disk.fail_after(step, fault);
                let renamed = rename_dir(&disk, Path::new(OLD), Path::new(NEW));
                let has_met_fault = disk.operations() > before + step;
                assert!(has_met_fault || renamed.is_ok(), "{renamed:?}");
                if renamed.as_ref().is_err_and(DiskError::is_full) {
                    assert_eq!(disk.files(), files_in(OLD), "{fault:?} at {step}");
                }

                // The startup is interrupted, too.
                for step in 0.. {
                    disk.crash(Crash::Process);
                    disk.fail_after(step, Fault::Stop);
                    if undo_interrupted(&disk, Path::new("/data")).is_ok() {
                        break;
                    }
                    assert!(step < 100, "no startup succeeds");
                }
                assert_eq!(disk.files(), files_in(if renamed.is_ok() { NEW } else { OLD }), "{fault:?} at {step}");
                assert_eq!(disk.read_dir(Path::new("/data")).unwrap().len(), 1, "{fault:?} at {step}");
                if !has_met_fault {
                    break;
                }
            }
        }
    }
}
