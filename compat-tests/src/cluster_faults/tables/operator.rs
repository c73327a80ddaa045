//! What the operator does to the tables between the faults.

use std::{thread, time::Duration};

use rand::{Rng, rngs::SmallRng, seq::IndexedRandom as _};

use super::{ALL_TOPICS, DRAFTS, EVENTS, TABLE, TOPICS, Tables};
use crate::{
    Outcome,
    testbed::{
        changes,
        nodes::{Nodes, ids},
    },
};

/// Long enough for a segment to roll, for its compaction, and for `delete.retention.ms` after that.
const ABSENCE: Duration = Duration::from_secs(5);
pub(super) const THROTTLED: [&str; 2] = [TABLE, EVENTS];
/// Bytes per second. The writers are faster, so a new replica catches up only when the throttle is lifted.
const THROTTLED_RATE: &str = "2000";

impl Tables {
    /// Makes one change, and names it. New replicas may still be copying when it returns.
    pub(in crate::cluster_faults) fn operate(
        &mut self,
        nodes: &mut Nodes<'_>,
        random: &mut SmallRng,
    ) -> Outcome<String> {
        self.until_whole(nodes)?;
        match random.random_range(0..6) {
            0 => {
                let policy = ["delete", "compact,delete"].choose(random).expect("there are policies");
                set_policy(nodes, policy)?;
                // The new replicas copy the gaps that compaction has left.
                changes::move_partitions(nodes, &[TABLE], random)?;
                Ok(format!("set cleanup.policy={policy} and move the table"))
            }
            1 => {
                let mut generation = self.shared.generation.write().map_err(|_| "a writer has panicked")?;
                let (name, partitions, config) = TOPICS.iter().find(|topic| topic.0 == DRAFTS).expect("it is listed");
                changes::delete_topic(nodes, name)?;
                nodes.create_topic_with(name, *partitions, config)?;
                *generation += 1;
                Ok("create a table again".to_owned())
            }
            2 => {
                changes::move_partitions(nodes, &ALL_TOPICS, random)?;
                Ok("move tables and internal topics".to_owned())
            }
            3 => {
                self.is_throttled = true;
                for side in ["leader", "follower"] {
                    changes::set_for_brokers(nodes, 1, &format!("{side}.replication.throttled.rate"), THROTTLED_RATE)?;
                }
                changes::throttle(nodes, &THROTTLED, "*")?;
                changes::move_partitions(nodes, &THROTTLED, random)?;
                self.until_committed(10)?;
                Ok("move tables with a throttle".to_owned())
            }
            _ => {
                let absent = random.random_range(ids());
                set_policy(nodes, "compact")?;
                if random.random() { nodes.kill(absent) } else { nodes.stop(absent) }?;
                self.until_committed(10)?;
                thread::sleep(ABSENCE);
                nodes.start_together(&[absent])?;
                Ok(format!("keep {absent} away beyond delete.retention.ms"))
            }
        }
    }
}

pub(super) fn set_policy(nodes: &Nodes<'_>, policy: &str) -> Outcome {
    changes::set_for_topic(nodes, TABLE, "cleanup.policy", policy)
}
