//! Disks that are not mounted, are mounted on the wrong machine, or fill.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::Operator;
use crate::checks::stored::forgiving;
use crate::node::Machine;
use crate::produce::{PARTITIONS, TOPIC};
use crate::trouble::{self, Trouble};
use crate::volume::Volume;
use crate::world::up_to;
use crate::{files, host, process};

/// How long a node runs with the wrong disk.
const UNNOTICED_MAX: Duration = Duration::from_secs(8);
const FULL_MAX: Duration = Duration::from_secs(40);
/// The other program takes the free room at one of these intervals.
const FILL_AGAIN_MS: [u64; 2] = [2, 500];

impl Operator {
    /// The node runs on an empty mount point. The disk then hides what it has written there.
    pub(super) async fn mount_late(&mut self, id: i32) {
        let (disk, patience) = (self.cluster.machine(id).disk(), self.cluster.world.patience());
        let log_dirs = &files::log_dirs(&self.cluster.world)[usize::from(!self.may_forget(id))..];
        let Some(dir) = log_dirs.choose(&mut rand::rng()).map(Path::new) else { return };

        let (down, mut absent) = (self.interrupt(id).await, Volume::default());
        tracing::info!("OPERATOR forgets to mount {}", dir.display());
        forgiving(&self.cluster, || absent = Volume::default().mount(&disk, dir));
        drop(down);
        if rand::random_ratio(3, 4) {
            self.let_lead(id, patience).await;
        }
        self.pause(UNNOTICED_MAX).await;

        let _down = self.interrupt(id).await;
        tracing::info!("OPERATOR mounts {}", dir.display());
        forgiving(&self.cluster, || _ = absent.mount(&disk, dir));
    }

    /// Two nodes get each other's disk. Both must refuse it.
    pub(super) async fn swap_disks(&self, id: i32) {
        let other = (id - 1 + rand::random_range(1..self.cluster.world.nodes)) % self.cluster.world.nodes + 1;
        let dir = Path::new(files::log_dirs(&self.cluster.world).choose(&mut rand::rng()).expect("there is one"));
        let (_accident, machines) = (Trouble::Accident(other).begin(), [id, other].map(|id| self.cluster.machine(id)));
        let swap = || {
            let [one, other] = machines.map(Machine::disk);
            Volume::copy(&one, dir).mount(&other, dir).mount(&one, dir);
        };

        let down = self.take_down(&[id, other]).await;
        swap();
        drop(down);
        self.pause(UNNOTICED_MAX).await;
        assert!(machines.iter().all(|machine| machine.node().is_none()), "a node serves from the disk of another");
        let _down = self.take_down(&[id, other]).await;
        swap();
    }

    /// Another program takes all free room for a while. A follower then gives up its copy of tiered records.
    pub(super) async fn fill_disk(&self, id: i32) {
        let (disk, mut kept_since) = (self.cluster.machine(id).disk(), BTreeMap::new());
        let end = process::now() + up_to(FULL_MAX).min(self.cluster.trouble_left());
        let fill_again = Duration::from_millis(*FILL_AGAIN_MS.choose(&mut rand::rng()).expect("there are two"));
        while process::now() < end {
            disk.limit_free_space(Some(0));
            sleep(fill_again).await;
            let is_calm = self.all().into_iter().flat_map(trouble::of).eq([Trouble::Accident(host::of(id))]);
            for index in 0..PARTITIONS {
                let keeps_tiered = self.cluster.replica(id, TOPIC, index).is_some_and(|replica| {
                    let (start, end) = (replica.reader().log_start_offset(), replica.reader().log_end_offset());
                    start < end && replica.tier().is_some_and(|tier| end < tier.end())
                });
                if !(is_calm && keeps_tiered) {
                    kept_since.remove(&index);
                }
                let since = *kept_since.entry(index).or_insert(process::now());
                let is_late = process::now() > since + self.cluster.world.patience() / 2;
                assert!(!is_late, "the full disk of broker {id} keeps tiered records of {TOPIC}-{index}");
            }
        }
        disk.limit_free_space(None);
        // The metadata log's reserve may be used up.
        if let Some((complaint, _down)) = self.cluster.machine(id).take_complaint() {
            assert!(complaint.contains("no storage space"), "node {id} ends on a full disk: {complaint}");
        }
    }
}
