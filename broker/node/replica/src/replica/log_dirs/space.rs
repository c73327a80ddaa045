//! The size of a log dir's disk. The query blocks while a network volume is unreachable.

use std::sync::Arc;
use std::time::Duration;

use milena_storage::disk::Space;
use tokio::time::timeout;

use super::Directories;
use crate::env;

/// How long a caller waits for the disk.
const SPACE_TIMEOUT: Duration = Duration::from_secs(2);

impl Directories {
    /// Queries the disk on another thread, one query at a time. The kept logs of deleted topics count as free. Returns
    /// `None` if the disk fails or does not respond. Cancel-safe.
    pub async fn space(&self, log_dir: usize) -> Option<Space> {
        let directory = &self.all[log_dir];
        if directory.health.progress.hangs() && directory.space_query.available_permits() == 0 {
            return None;
        }

        let query = async {
            let permit = Arc::clone(&directory.space_query).acquire_owned().await.ok()?;
            let all = self.shared();
            env::spawn_blocking(permit, move || all[log_dir].dir.read().as_ref()?.space().ok()).await.ok()?
        };
        timeout(SPACE_TIMEOUT, query).await.ok()?
    }
}
