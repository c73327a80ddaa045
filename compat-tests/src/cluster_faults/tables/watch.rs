//! Asks the leaders again and again for log start and last stable offset. Neither may fall, except where the docs allow it.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use super::{
    ALL_TOPICS, DRAFTS,
    reading::{EARLIEST, LATEST, READ_COMMITTED},
};
use crate::{
    Outcome,
    raw::{
        Connection,
        requests::{list_offsets, metadata},
    },
};

const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// A node that stands still is left out.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
struct Seen {
    leader_epoch: i32,
    log_start: i64,
    last_stable: i64,
}

impl Seen {
    /// A new leader may have applied retention less far than the one before. Its last stable offset may then be lower too, if the
    /// earlier one was held at the log start.
    fn may_follow(self, earlier: Self) -> bool {
        let has_less_retention = self.leader_epoch > earlier.leader_epoch && self.log_start < earlier.log_start;
        (self.log_start >= earlier.log_start || has_less_retention)
            && (self.last_stable >= earlier.last_stable
                || has_less_retention && earlier.last_stable <= earlier.log_start)
    }
}

/// Watches until it is told to stop.
pub(super) fn run(bootstrap: &str, stop: &AtomicBool) -> Outcome {
    let mut latest: BTreeMap<(String, i32), Seen> = BTreeMap::new();
    while !stop.load(Ordering::Acquire) {
        // Nodes are down, and leaders change.
        for (partition, seen) in bootstrap.split(',').flat_map(|address| look(address).unwrap_or_default()) {
            let earlier = latest.entry(partition.clone()).or_insert(seen);
            if seen.leader_epoch < earlier.leader_epoch {
                // The node has not heard yet that another one leads.
                continue;
            }
            if !seen.may_follow(*earlier) {
                return Err(format!("the offsets of {partition:?} fell from {earlier:?} to {seen:?}").into());
            }
            *earlier = seen;
        }
        thread::sleep(LOOK_AGAIN);
    }
    if latest.is_empty() { Err("no leader has ever told its offsets".into()) } else { Ok(()) }
}

/// The offsets of the partitions that a node leads.
fn look(address: &str) -> Outcome<Vec<((String, i32), Seen)>> {
    let mut connection = Connection::open(address)?;
    connection.set_answer_timeout(ANSWER_WITHIN)?;
    let lasting: Vec<_> = ALL_TOPICS.into_iter().filter(|topic| *topic != DRAFTS).collect();
    let mut seen = Vec::new();
    for topic in connection.call(9, &metadata(&lasting))?.response().ok_or("no answer to a Metadata")?.topics {
        let name = topic.name.ok_or("a topic has no name")?.to_string();
        let mut ask = |time| -> Outcome<BTreeMap<i32, i64>> {
            let asked: Vec<_> = topic.partitions.iter().map(|row| (row.partition_index, time)).collect();
            let mut request = list_offsets(&name, &asked).with_isolation_level(READ_COMMITTED);
            for (asked, row) in request.topics[0].partitions.iter_mut().zip(&topic.partitions) {
                asked.current_leader_epoch = row.leader_epoch;
            }
            let answer = connection.call(5, &request)?.response().ok_or("no answer to a ListOffsets")?;
            let rows = answer.topics.iter().flat_map(|topic| &topic.partitions).filter(|row| row.error_code == 0);
            Ok(rows.map(|row| (row.partition_index, row.offset)).collect())
        };

        let (stable, starts) = (ask(LATEST)?, ask(EARLIEST)?);
        for row in &topic.partitions {
            let index = row.partition_index;
            if let (Some(&last_stable), Some(&log_start)) = (stable.get(&index), starts.get(&index)) {
                seen.push(((name.clone(), index), Seen { leader_epoch: row.leader_epoch, log_start, last_stable }));
            }
        }
    }
    Ok(seen)
}
