//! Tells the operator of a joined broker which replicas it withholds, and how each wait ends.

use std::collections::BTreeSet;

use milena_protocol::TopicPartition;
use tokio::time::Instant;

use super::logs::{WARN_EVERY, WARN_OF_LOG_DIR_AFTER};
use crate::node::ReplicaNode;
use crate::replica::repair::election_guard::{Withheld, consent_command};

const TARGET: &str = "state.change.logger";

/// Remembers what was logged.
#[derive(Debug, Default)]
pub(super) struct WithheldWarnings {
    /// The replicas for which a warning was logged, and whether their partitions had a leader then.
    named: BTreeSet<(TopicPartition, bool)>,
    /// When the warning of partitions without a leader is due. `None` while there are none.
    warn_at: Option<Instant>,
}

impl WithheldWarnings {
    /// Whether [`WithheldWarnings::log`] must be called again, even if nothing changes.
    pub(super) fn is_pending(&self) -> bool {
        self.warn_at.is_some()
    }

    pub(super) fn log(&mut self, node: &ReplicaNode) {
        if !node.image().is_joined() {
            return;
        }

        let withheld = node.replicas.withheld();
        let named_before = std::mem::take(&mut self.named);
        for replica in &withheld {
            let key = (replica.name.clone(), replica.has_leader);
            if !named_before.contains(&key) {
                tracing::warn!(target: TARGET, "{}", explain(replica));
            }
            self.named.insert(key);
        }

        // Kafka's controller compares no logs, so only the operator can end these waits.
        let leaderless: Vec<_> = withheld.iter().filter(|it| !it.has_leader).collect();
        let Some(example) = leaderless.first() else {
            self.warn_at = None;
            return;
        };
        let now = Instant::now();
        if *self.warn_at.get_or_insert(now + WARN_OF_LOG_DIR_AFTER) <= now {
            self.warn_at = Some(now + WARN_EVERY);
            tracing::warn!(
                target: TARGET,
                "{} partition(s), such as {}, have no leader, and their replicas on this broker have lost records. If \
                 another replica has the records, start its broker, and elect it with kafka-leader-election.sh \
                 --election-type unclean (see docs/joining.md). Otherwise, accept the loss for all these partitions \
                 with: {}",
                leaderless.len(), example.name, consent_command(node.id, node.broker_epoch)
            );
        }
    }
}

fn explain(Withheld { name, has_leader, defect, is_unreadable, is_copied_again }: &Withheld) -> String {
    let reason = match defect {
        Some(defect) => defect,
        None if *is_copied_again => "it copies the whole partition again after an unclean election",
        None => "its newest records may be missing",
    };
    let way_out = match (has_leader, defect.is_some()) {
        (true, false) => "It returns by itself when it has copied them from the leader",
        (true, true) => "Reassign it to another broker, or away and back",
        (false, _) if *is_unreadable => {
            "The partition has no leader. If no other replica has the records, stop this broker, run \"milena repair\" \
             on the partition's directory, and start the broker"
        }
        (false, _) if *is_copied_again => {
            "The partition has no leader. Start its last leader if you can: the records that this replica has not \
             copied yet are only in its quarantined log, which \"milena storage aside\" lists and exports"
        }
        (false, _) => "The partition has no leader: run \"milena recover-partitions\" to see the ways out",
    };
    format!("This broker reports its replica of {name} as offline, because {reason}. {way_out} (see docs/joining.md)")
}
