//! Moves a node's directories from Apache Kafka to Milena, and back (docs/moving.md).
//!
//! The controller's `adoption` module makes the nodes agree, and this module changes the files. The guard and these
//! files in the metadata log dir show the state:
//!
//! | guard | file | state |
//! |---|---|---|
//! | no | `__cluster_metadata-0` | Kafka's |
//! | yes | `milena-joined` | Milena's, under Kafka's controllers |
//! | yes | `milena-adopting` | adoption has marked its choice; `milena-metadata` appears when it finishes |
//! | any | `milena-metadata` | Milena's |
//! | yes | `milena-releasing` | a release has marked its choice; Milena does not start |
//! | yes | `milena-released` | the release is finishing; Milena does not start |
//! | no | `milena-released` | Kafka's |

mod adopt;
mod differences;
mod dirs;
pub(super) mod endpoints;
pub(super) mod join;
mod leave;
mod release;
mod repaired;
mod security;
mod survey;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use milena_adoption::{Blocker, Findings, kraft};
use milena_config::ServerConfig;
use milena_controller::adoption::{Choice, Error};
use milena_controller::{METADATA_DIRECTORY, QUARANTINE_DIRECTORY};
use milena_metadata::MetadataImage;
use milena_storage::disk::Disk;
use milena_storage::error::DiskError;

pub(super) use adopt::{adopt, finish_cleanup};
pub use dirs::non_root_owner;
pub use leave::Checks;
pub use release::dry_run_release;
pub use release::release;
pub(super) use survey::await_adoption_by_others;
pub use survey::{DryRunResult, dry_run_adoption};

use super::log_dirs::METADATA_LOST_FILE;

const ADOPTING: &str = "milena-adopting";
const RELEASING: &str = "milena-releasing";
/// Becomes `milena-metadata` when it is complete.
const FOUNDING: &str = "milena-metadata.tmp";

/// The key that lists the nodes for which a migration does not wait.
pub const GONE_NODES: &str = "adoption.gone.nodes";
/// The key with which an operator accepts that there is no way back to ZooKeeper.
const FROM_ZOOKEEPER: &str = "adoption.from.zookeeper";
const LOG: &str = "milena.moving";

/// Where Kafka has stored the metadata of these directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Kraft,
    ZooKeeper,
}

/// Returns the source of the metadata if the directories belong to Kafka. A node that has Milena's metadata keeps it.
fn source(config: &ServerConfig, disk: &dyn Disk) -> io::Result<Option<Source>> {
    let has = |name: &str| disk.exists(&config.metadata_log_dir.join(name));
    // Errors are ignored here. An unreadable log dir goes offline at startup, and stops a migration.
    let is_elsewhere = config.log_dirs.iter().any(|dir| disk.metadata(&dir.join(METADATA_DIRECTORY)).is_ok());
    if has(METADATA_DIRECTORY)? || has(QUARANTINE_DIRECTORY)? || is_elsewhere {
        return Ok(None);
    }
    let is_of_zookeeper = |dir: &Path| dirs::read_meta(disk, dir).is_some_and(|meta| meta.version == 0);
    if config.log_dirs.iter().any(|dir| is_of_zookeeper(dir)) && config.quorum.zookeeper.is_some() {
        return Ok(Some(Source::ZooKeeper));
    }
    Ok(has(kraft::DIRECTORY)?.then_some(Source::Kraft))
}

fn has_consent(config: &ServerConfig) -> bool {
    config.static_config.get(FROM_ZOOKEEPER).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The source from which startup adopts the directories. Without `adoption.from.zookeeper`, the check of the log dirs
/// fails and names that key.
pub(super) fn source_at_start(config: &ServerConfig, disk: &dyn Disk) -> io::Result<Option<Source>> {
    Ok(source(config, disk)?.filter(|source| *source == Source::Kraft || has_consent(config)))
}

/// Refuses startup if a release has begun, or if an earlier startup did not find Kafka's metadata and created an empty
/// metadata log.
pub(super) fn check_state(config: &ServerConfig, disk: &dyn Disk) -> Result<(), Error> {
    let metadata_dir = &config.metadata_log_dir;
    let has = |name: &str| disk.exists(&metadata_dir.join(name));
    if has(RELEASING)?
        || (has(crate::kafka_guard::RELEASED)? && dirs::read_meta(disk, metadata_dir).is_some_and(|it| it.is_guarded))
    {
        let reason = format!(
            "The release of {} to Apache Kafka (a rollback from Milena) has begun but is not finished",
            metadata_dir.display()
        );
        let remedy =
            "Run \"milena storage release\" on all nodes until it completes. Then you can start Kafka or Milena";
        return Err(Blocker::new(reason, remedy).into());
    }

    let has_waited = |dir: &&PathBuf| disk.metadata(&dir.join(METADATA_LOST_FILE)).is_ok();
    if let Some(dir) = config.log_dirs.iter().chain([metadata_dir]).find(has_waited)
        && has(kraft::DIRECTORY)?
    {
        let reason = format!(
            "An earlier startup did not find the metadata of Apache Kafka, and left files in {}",
            dir.display()
        );
        return Err(Blocker::new(
            reason,
            format!("Remove {METADATA_DIRECTORY} and {METADATA_LOST_FILE} from that directory"),
        )
        .into());
    }
    Ok(())
}

fn gone_nodes(config: &ServerConfig) -> Result<BTreeSet<i32>, Error> {
    let ids = config.static_config.get(GONE_NODES).map_or("", String::as_str).split(',').map(str::trim);
    let parse = |id: &str| {
        id.parse().map_err(|_| format!("{GONE_NODES} must list node ids, but {id:?} is not a node id").into())
    };
    ids.filter(|id| !id.is_empty()).map(parse).collect()
}

/// Reads the choice from a marker file. `None` if the file is missing or corrupt.
fn read_mark(disk: &dyn Disk, path: &Path) -> Result<Option<Choice>, DiskError> {
    match disk.read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => Ok(Choice::decode(bytes.map_err(DiskError::new("read", path))?.into())),
    }
}

/// Checks this node's log dirs and listeners against Kafka's metadata before an adoption.
fn check_node(config: &ServerConfig, dirs: &dirs::Dirs, image: &MetadataImage) -> Findings {
    let mut findings = milena_adoption::adopt::check_dirs(image, config.node_id, dirs.log_dirs());
    findings.refusals.extend(security::of_adoption(config, image));
    findings.warnings.extend(endpoints::renamed_by_adoption(config, image));
    findings
}

/// Returns the warnings, or an error if a finding blocks the migration.
fn accept(findings: Findings) -> Result<Vec<String>, Error> {
    if findings.refusals.is_empty() { Ok(findings.warnings) } else { Err(refuse(findings.refusals)) }
}

fn refuse(refusals: Vec<Blocker>) -> Error {
    refusals.iter().map(Blocker::to_string).collect::<Vec<_>>().join(". ").into()
}
