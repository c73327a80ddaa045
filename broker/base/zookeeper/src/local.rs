//! The local roster: znodes as files, for the brokers of one user on one machine where no ZooKeeper listens.
//!
//! Milena's `zookeeper-server-start.sh` makes the folder `$TMPDIR/milena-<uid>/<network namespace>-<port>`. No process
//! serves it. Each request locks the folder, and an ephemeral znode exists while its owner holds the lock of its file.
//!
//! | file | content |
//! |---|---|
//! | `started` | the kernel's boot id; the stop script removes the file |
//! | `data-dir` | `dataDir` of the script's properties |
//! | the path of a znode, with `%` for `/` | a line with the version and the owner (0 for none), then the data |

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File, TryLockError},
    hash::{BuildHasher as _, RandomState},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::wire::{Lifetime, Znode};

const STARTED: &str = "started";
const DATA_DIR: &str = "data-dir";
/// A request fails if a frozen process holds the folder's lock for longer.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The local rosters of this user in this network namespace, one for each port.
#[derive(Debug, Clone)]
pub struct LocalRosters {
    /// Only the user may enter it.
    home: PathBuf,
    /// The prefix of each folder's name. Containers may share a temporary directory, and each has its own `localhost`.
    prefix: String,
    boot_id: Vec<u8>,
}

impl LocalRosters {
    /// The local rosters below `$TMPDIR`, or below `/tmp`.
    pub fn of_user() -> Self {
        Self::below(&std::env::temp_dir())
    }

    fn below(temp_dir: &Path) -> Self {
        Self {
            home: temp_dir.join(format!("milena-{}", rustix::process::geteuid().as_raw())),
            prefix: format!("{}-", milena_system::network_namespace()),
            boot_id: milena_system::boot_id(),
        }
    }

    /// Offers a roster instead of a ZooKeeper on this port, until [`Self::stop`] or a reboot. Returns its folder.
    ///
    /// As in ZooKeeper, the znodes of an earlier start stay unless `data_dir` is another one or was deleted.
    ///
    /// # Errors
    /// [`ErrorKind::AlreadyExists`] if another user could change the folder, or an error of the file system.
    pub fn start(&self, port: u16, data_dir: Option<&Path>) -> io::Result<PathBuf> {
        match DirBuilder::new().mode(0o700).create(&self.home) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => self.check_private()?,
        }
        let folder = self.folder(port);
        fs::create_dir_all(&folder)?;
        let lock = File::open(&folder)?;
        lock.lock()?;

        let was_deleted = data_dir.is_some_and(|dir| !dir.exists() && fs::create_dir_all(dir).is_ok());
        let data_dir = data_dir.map(std::path::absolute).transpose()?.unwrap_or_default();
        let data_dir = data_dir.as_os_str().as_encoded_bytes();
        if was_deleted || fs::read(folder.join(DATA_DIR)).is_ok_and(|earlier| earlier != data_dir) {
            remove_znodes_unless_used(&folder)?;
        }

        replace(&folder.join(DATA_DIR), data_dir)?;
        replace(&folder.join(STARTED), &self.boot_id)?;
        Ok(folder)
    }

    /// Withdraws the rosters of all ports, and keeps their znodes for the next start. Returns how many there were.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn stop(&self) -> io::Result<usize> {
        if if_found(self.check_private())?.is_none() {
            return Ok(0);
        }

        let mut stopped = 0;
        for name in names_after(&self.home, &self.prefix)? {
            let started = self.home.join(format!("{}{name}", self.prefix)).join(STARTED);
            stopped += usize::from(if_found(fs::remove_file(started))?.is_some());
        }
        Ok(stopped)
    }

    /// A session with the roster of this port, if it is started.
    pub(crate) fn open(&self, port: u16) -> io::Result<Option<LocalSession>> {
        let id = RandomState::new().hash_one(port).cast_signed() | 1;
        Ok(self.is_started(port)?.then(|| LocalSession { rosters: self.clone(), port, id, owned: BTreeMap::new() }))
    }

    fn is_started(&self, port: u16) -> io::Result<bool> {
        let boot_id = self.check_private().and_then(|()| fs::read(self.folder(port).join(STARTED)));
        Ok(if_found(boot_id)?.is_some_and(|boot_id| boot_id == self.boot_id))
    }

    /// Any user may create a name in `/tmp`, and a node trusts the addresses in its roster.
    fn check_private(&self) -> io::Result<()> {
        let found = fs::symlink_metadata(&self.home)?;
        if found.is_dir() && found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o777 == 0o700 {
            return Ok(());
        }
        let reason = format!("{} is not a directory that only this user can access", self.home.display());
        Err(io::Error::new(ErrorKind::AlreadyExists, reason))
    }

    fn folder(&self, port: u16) -> PathBuf {
        self.home.join(format!("{}{port}", self.prefix))
    }
}

/// The requests of a [`Session`](crate::session::Session), on files. The session ends when this is dropped.
#[derive(Debug)]
pub(crate) struct LocalSession {
    rosters: LocalRosters,
    pub(crate) port: u16,
    pub(crate) id: i64,
    /// The locked files of its ephemeral znodes.
    owned: BTreeMap<String, File>,
}

impl LocalSession {
    pub(crate) async fn get(&self, path: &str) -> io::Result<Option<Znode>> {
        let _lock = self.lock().await?;
        read(&self.file(path))
    }

    pub(crate) async fn children(&self, path: &str) -> io::Result<Vec<String>> {
        let _lock = self.lock().await?;
        let mut children = Vec::new();
        for name in names_after(&self.rosters.folder(self.port), &file_name(&format!("{path}/")))? {
            if !name.contains('%') && read(&self.file(&format!("{path}/{name}")))?.is_some() {
                children.push(name);
            }
        }
        Ok(children)
    }

    /// Writes a znode if it still has `version`, or is still absent if that is `None`. Returns whether it did.
    pub(crate) async fn write(
        &mut self,
        path: &str,
        version: Option<i32>,
        data: &[u8],
        lifetime: Lifetime,
    ) -> io::Result<bool> {
        let _lock = self.lock().await?;
        if read(&self.file(path))?.map(|znode| znode.version) != version {
            return Ok(false);
        }

        let owner = if lifetime == Lifetime::Ephemeral { self.id } else { 0 };
        let head = format!("{} {owner}\n", version.map_or(0, |version| version.wrapping_add(1)));
        let file = replace(&self.file(path), &[head.as_bytes(), data].concat())?;
        if lifetime == Lifetime::Ephemeral {
            file.lock()?;
            self.owned.insert(path.to_owned(), file);
        }
        Ok(true)
    }

    pub(crate) async fn delete(&self, path: &str) -> io::Result<()> {
        let _lock = self.lock().await?;
        if_found(fs::remove_file(self.file(path))).map(drop)
    }

    /// Where a znode is stored.
    pub(crate) fn file(&self, path: &str) -> PathBuf {
        self.rosters.folder(self.port).join(file_name(path))
    }

    async fn lock(&self) -> io::Result<File> {
        // Checked for each request: a cleaner of temporary files may remove the folder, and another user create it.
        if !self.rosters.is_started(self.port)? {
            return Err(io::Error::new(
                ErrorKind::NotFound,
                "the local roster (the file that replaces ZooKeeper) was stopped",
            ));
        }

        let (folder, deadline) = (File::open(self.rosters.folder(self.port))?, Instant::now() + LOCK_TIMEOUT);
        loop {
            match folder.try_lock() {
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => sleep(LOCK_RETRY_INTERVAL).await,
                locked => return Ok(locked.map(|()| folder)?),
            }
        }
    }
}

/// Whether the log dir is gone, or no longer has this `directory.id`. False if that cannot be told.
pub(crate) fn is_disk_gone(log_dir: &Path, directory_id: &str) -> bool {
    if_found(fs::read_to_string(log_dir.join("meta.properties")))
        .is_ok_and(|text| text.is_none_or(|text| !text.contains(directory_id)))
}

fn file_name(path: &str) -> String {
    path.replace('%', "%25").replace('/', "%")
}

/// The znode in this file; `None` also for an ephemeral one whose session has ended.
fn read(file: &Path) -> io::Result<Option<Znode>> {
    let Some(opened) = if_found(File::open(file))? else { return Ok(None) };
    let text = io::read_to_string(&opened).unwrap_or_default();
    // The caller reports a corrupt file as a roster that cannot be read.
    let znode = parse(&text).unwrap_or(Znode { data: Bytes::new(), version: 0, owner: None });

    match znode.owner.map(|_| opened.try_lock()) {
        None | Some(Err(TryLockError::WouldBlock)) => Ok(Some(znode)),
        Some(locked) => Ok(locked.map(|()| None)?),
    }
}

fn parse(text: &str) -> Option<Znode> {
    let (head, data) = text.split_once('\n')?;
    let (version, owner) = head.split_once(' ')?;
    let owner = Some(owner.parse().ok()?).filter(|owner| *owner != 0);
    Some(Znode { data: Bytes::copy_from_slice(data.as_bytes()), version: version.parse().ok()?, owner })
}

/// Replaces a file in one step. The caller holds the lock of its folder.
fn replace(path: &Path, content: &[u8]) -> io::Result<File> {
    let next = path.with_file_name("next");
    let mut file = File::create(&next)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(next, path)?;
    Ok(file)
}

/// Removes all znodes, unless a session owns one. A running node would restore its roster, but a new node could found a
/// cluster first.
fn remove_znodes_unless_used(folder: &Path) -> io::Result<()> {
    let files: Vec<PathBuf> = names_after(folder, "%")?.iter().map(|name| folder.join(format!("%{name}"))).collect();
    for file in &files {
        if read(file)?.is_some_and(|znode| znode.owner.is_some()) {
            return Ok(());
        }
    }
    files.iter().try_for_each(fs::remove_file)
}

/// The rest of each name in the folder that begins with `prefix`, in order.
fn names_after(folder: &Path, prefix: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        names.extend(entry?.file_name().to_str().and_then(|name| name.strip_prefix(prefix)).map(str::to_owned));
    }
    names.sort();
    Ok(names)
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use tempfile::TempDir;

    use super::{Lifetime::*, *};

    fn started() -> (TempDir, LocalRosters) {
        let temp_dir = tempfile::tempdir().unwrap();
        let rosters = LocalRosters::below(temp_dir.path());
        rosters.start(1, None).unwrap();
        (temp_dir, rosters)
    }

    fn session(rosters: &LocalRosters) -> LocalSession {
        rosters.open(1).unwrap().unwrap()
    }

    #[tokio::test]
    async fn only_one_of_two_writers_of_a_version_succeeds() {
        let (_temp_dir, rosters) = started();
        let (mut one, mut other) = (session(&rosters), session(&rosters));
        for version in [None, Some(0), Some(1)] {
            assert!(one.write("/a/b", version, b"one", Persistent).await.unwrap());
            assert!(!other.write("/a/b", version, b"other", Persistent).await.unwrap());
        }

        drop(one);
        assert_eq!(other.get("/a/b").await.unwrap(), Some(Znode { data: "one".into(), version: 2, owner: None }));
    }

    #[tokio::test]
    async fn an_ephemeral_znode_ends_with_its_session() {
        let (_temp_dir, rosters) = started();
        let (mut one, mut other) = (session(&rosters), session(&rosters));
        for path in ["/a/1", "/a/2/3", "/ab/4"] {
            assert!(one.write(path, None, b"", Ephemeral).await.unwrap());
        }
        assert!(!other.write("/a/1", None, b"", Ephemeral).await.unwrap());
        assert_eq!(other.get("/a/1").await.unwrap().unwrap().owner, Some(one.id));
        assert_eq!(other.children("/a").await.unwrap(), ["1"]);

        drop(one);
        assert!(other.children("/a").await.unwrap().is_empty());
        assert!(other.write("/a/1", None, b"", Ephemeral).await.unwrap());
    }

    #[tokio::test]
    async fn a_roster_serves_one_port_and_one_network_until_a_stop_or_a_reboot() {
        let (_temp_dir, rosters) = started();
        let container = LocalRosters { prefix: "other-".to_owned(), ..rosters.clone() };
        let rebooted = LocalRosters { boot_id: b"next".to_vec(), ..rosters.clone() };
        for (rosters, port) in [(&rosters, 2), (&container, 1), (&rebooted, 1)] {
            assert!(rosters.open(port).unwrap().is_none());
        }
        assert_eq!(container.stop().unwrap(), 0);

        let earlier = session(&rosters);
        assert_eq!(rosters.stop().unwrap(), 1);
        assert!(rosters.open(1).unwrap().is_none() && earlier.get("/a").await.is_err());
    }

    #[tokio::test]
    async fn znodes_last_as_long_as_the_data_dir_or_a_running_node() {
        let (temp_dir, rosters) = started();
        let (data_dir, mut node) = (temp_dir.path().join("data"), session(&rosters));
        let survives = async |data_dir: &Path| {
            session(&rosters).write("/a", None, b"", Persistent).await.unwrap();
            rosters.stop().unwrap();
            rosters.start(1, Some(data_dir)).unwrap();
            session(&rosters).get("/a").await.unwrap().is_some()
        };
        assert!(!survives(&data_dir).await);
        assert!(survives(&data_dir).await);
        fs::remove_dir(&data_dir).unwrap();
        assert!(!survives(&data_dir).await);
        assert!(!survives(temp_dir.path()).await);

        node.write("/running", None, b"", Ephemeral).await.unwrap();
        assert!(survives(&data_dir).await);
    }

    #[test]
    fn a_folder_that_another_user_could_change_is_not_used() {
        let is_refused = |rosters: &LocalRosters| {
            let errors = [rosters.open(1).err(), rosters.start(1, None).err(), rosters.stop().err()];
            errors.iter().all(|error| error.as_ref().is_some_and(|error| error.kind() == ErrorKind::AlreadyExists))
        };

        let (temp_dir, rosters) = started();
        fs::rename(&rosters.home, temp_dir.path().join("elsewhere")).unwrap();
        symlink("elsewhere", &rosters.home).unwrap();
        assert!(is_refused(&rosters));

        let (_temp_dir, rosters) = started();
        fs::set_permissions(&rosters.home, fs::Permissions::from_mode(0o770)).unwrap();
        assert!(is_refused(&rosters));

        // Only root can give a folder away.
        let (_temp_dir, rosters) = started();
        if chown(&rosters.home, Some(rustix::process::geteuid().as_raw() + 1), None).is_ok() {
            assert!(is_refused(&rosters));
        }
    }
}
