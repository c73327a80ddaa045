//! A group commits at the source. Its offset in the copy only grows, stays within the copy, and is the source's in the end.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::pair::Pair;
use crate::checks::stored;
use crate::cluster::Cluster;
use crate::offsets;
use crate::produce::{self, TOPIC};

const PAUSE: Duration = Duration::from_millis(700);

/// Commits the end of the acknowledged records, which the copy may not have yet. It runs at the site of the source.
pub(super) async fn commit(pair: Arc<Pair>) {
    let (mut client, history) = (produce::client(pair.source.world.brokers), &pair.source.history);
    loop {
        sleep(PAUSE).await;
        let is_last = history.lock().is_calm;
        let offset = history.lock().end(0);
        pair.group_offsets.lock().insert(offset);
        offsets::commit(&mut client, offset).await;
        if is_last {
            return;
        }
    }
}

/// Checks the offset in the copy again and again.
pub(super) async fn watch(pair: Arc<Pair>) {
    let (mut client, mut before) = (produce::client(pair.copy.world.brokers), -1);
    loop {
        sleep(PAUSE).await;
        let found = offsets::fetch(&mut client).await;
        if found == before {
            continue;
        }
        assert!(found > before, "the group's offset in the copy falls from {before} to {found}");
        before = found;

        let committed = pair.group_offsets.lock().clone();
        let stop_offset = pair.observer.lock().stop_offset(TOPIC, 0).unwrap_or(i64::MAX);
        let ends = batch_ends(&pair.copy);
        let end = ends.iter().copied().max().unwrap_or(0).min(stop_offset);
        assert!(found <= end, "the group's offset in the copy is {found}, and its records end at {end}");
        let is_lowered = Some(&found) < committed.last() && (found == 0 || ends.contains(&found));
        assert!(committed.contains(&found) || is_lowered, "the group's offset {found} is none of {committed:?}");
    }
}

/// Returns when the copy has the offset that the group has committed last.
pub(super) async fn until_equal(pair: &Pair) {
    pair.begin("the group gets its last offset");
    let (mut client, last) = (produce::client(pair.copy.world.brokers), pair.group_offsets.lock().last().copied());
    while Some(offsets::fetch(&mut client).await) != last {
        sleep(PAUSE).await;
    }
}

/// The offsets after the batches of the group's partition, on all disks.
fn batch_ends(copy: &Cluster) -> Vec<i64> {
    let headers = copy.machines.iter().flat_map(|machine| stored::headers(&machine.disk(), TOPIC, 0));
    headers.map(|header| header.next_offset()).collect()
}
