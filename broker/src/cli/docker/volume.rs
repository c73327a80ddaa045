//! Inspects a directory of a container, and checks whether the container's user may take it over from Apache Kafka.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use milena_config::properties;
use milena_controller::METADATA_DIRECTORY;
use rustix::{fs::Access, io::Errno};

use super::setup::Setup;

/// Names that show that Kafka may start on a directory.
const OF_KAFKA: [&str; 3] = ["__cluster_metadata-0", "bootstrap.checkpoint", "milena-released"];

/// A directory with a `meta.properties`, or one that this user may not look into.
pub(super) struct Formatted {
    /// Its path in the container.
    pub(super) dir: String,
    pub(super) node_id: Option<String>,
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Kafka wrote it, and Milena has not adopted it.
    OfKafka,
    /// It has the guard that prevents Kafka from starting.
    Guarded,
    /// Milena formatted it, or it has only partitions.
    Other,
}

impl Formatted {
    pub(super) fn read(setup: &Setup, dir: &str) -> Option<Self> {
        let path = setup.path(dir);
        let meta = match fs::read(path.join("meta.properties")) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return None,
            // Startup reports a corrupt file.
            read => read.map(|bytes| properties::parse(&bytes).unwrap_or_default()),
        };
        let is_denied = meta.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        let meta = meta.unwrap_or_default();

        let version = meta.get("version").map_or("", |version| version.trim());
        let has = |name: &str| path.join(name).exists();
        let kind = if version.contains("milena") {
            Kind::Guarded
        } else if !has(METADATA_DIRECTORY) && (is_denied || version == "0" || OF_KAFKA.into_iter().any(has)) {
            Kind::OfKafka
        } else {
            Kind::Other
        };
        let node_id = meta.get("node.id").or(meta.get("broker.id")).map(|id| id.trim().to_owned());
        Some(Self { dir: dir.to_owned(), node_id, kind })
    }
}

/// The container's user, and its access to files.
pub(super) struct User {
    pub(super) id: u32,
    pub(super) is_denied: fn(&Path) -> bool,
}

impl User {
    pub(super) fn of_this_process() -> Self {
        // A volume that is mounted read-only gives another error. It is enough for a dry run.
        let is_denied =
            |path: &Path| rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK) == Err(Errno::ACCESS);
        Self { id: rustix::process::geteuid().as_raw(), is_denied }
    }

    /// Refuses a log dir that this user cannot write. Returns a warning if it can, but the files are another user's.
    pub(super) fn check(&self, dir: &Path) -> Result<Option<String>, String> {
        // The root of a volume often belongs to root. The owner of `meta.properties` is the user that ran Kafka.
        let nearest = dir.join("meta.properties").ancestors().find_map(|path| fs::metadata(path).ok());
        let Some((owner, group)) = nearest.map(|file| (file.uid(), file.gid())) else { return Ok(None) };
        let (id, shown) = (self.id, dir.display());
        let remedy = format!("user: \"{owner}:{group}\" in a compose file, or docker run --user {owner}:{group}");

        // Kafka's own user needs no check of each partition.
        let depth = if owner == id { 0 } else { 2 };
        if let Some(path) = self.first_denied(dir, depth) {
            let path = path.display();
            return Err(if owner == id {
                format!(
                    "{shown} contains data of Apache Kafka, and user {id} cannot write to {path}. Run chown {id} {path}"
                )
            } else {
                format!(
                    "{shown} belongs to user {owner}, and user {id} cannot write to {path}. Run the container as that \
                     user: {remedy}"
                )
            });
        }
        Ok((owner != id && owner != 0).then(|| {
            format!(
                "{shown} contains data of user {owner}, and new files will belong to user {id}. If you later roll back \
                 to Apache Kafka (milena storage release), Kafka may be unable to write to those files. To avoid that, \
                 set {remedy}"
            )
        }))
    }

    fn first_denied(&self, path: &Path, depth: u32) -> Option<PathBuf> {
        if (self.is_denied)(path) {
            return Some(path.to_owned());
        }
        let depth = depth.checked_sub(1)?;
        let entries = fs::read_dir(path).ok()?.flatten();
        // The guard replaces `meta.properties`, and Kafka ignores `lost+found`.
        let mut written =
            entries.filter(|entry| entry.file_name() != "lost+found" && entry.file_name() != "meta.properties");
        written.find_map(|entry| self.first_denied(&entry.path(), depth))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_another_user_are_used_if_they_are_writable() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["meta.properties", "t-0/0.log", "lost+found/x"] {
            let file = dir.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let meta = dir.path().join("meta.properties");
        // Only root may do this. Another user is the owner already.
        let _ = std::os::unix::fs::chown(&meta, Some(1001), None);
        let (owner, group) = fs::metadata(meta).map(|file| (file.uid(), file.gid())).unwrap();
        let remedy = format!("--user {owner}:{group}");
        let check = |id, is_denied| User { id, is_denied }.check(dir.path());

        assert_eq!(check(owner, |_| false), Ok(None));
        assert!(check(owner, |_| true).unwrap_err().contains("chown"));
        assert!(check(owner + 1, |path| path.ends_with("lost+found")).unwrap().unwrap().ends_with(&remedy));
        let refusal = check(owner + 1, |path| path.ends_with("0.log")).unwrap_err();
        assert!(refusal.contains("t-0/0.log") && refusal.ends_with(&remedy), "{refusal}");
    }
}
