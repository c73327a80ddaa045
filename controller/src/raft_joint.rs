//! Completes a change of the voters that an earlier leader began.
//!
//! A change takes two entries. Between them the quorum is joint: it needs a majority of the old voters and one of the new, and refuses
//! other changes. If the leader fails there, Raft's next leader leaves it so.

use std::time::Duration;

use crate::raft::RaftNode;

const TRY_AGAIN: Duration = Duration::from_millis(500);

impl RaftNode {
    /// Runs until it is dropped. In a static quorum the newcomer asks again instead.
    pub(crate) async fn complete_voter_changes(&self) {
        let mut watch = self.watch();
        loop {
            if !self.peers.is_static() && watch.led_term().is_some() && self.members().1 {
                // The first entry is committed once this node has applied an entry of its own term.
                let leads = self.leadership().await.is_ok();
                // A change of this leader holds the lock until it is complete.
                let one_at_a_time = self.admitting.lock().await;
                let (members, is_changing) = self.members();
                if leads
                    && is_changing
                    && let Err(error) = self.raft.change_membership(members.voters, true).await
                {
                    tracing::debug!("An interrupted change of the voters was not completed: {error}");
                }
                if is_changing {
                    // A leader that hears no majority refuses the entry, and no event tells when it hears one again.
                    drop(one_at_a_time);
                    tokio::time::sleep(TRY_AGAIN).await;
                    continue;
                }
            }
            if !watch.changed().await {
                return std::future::pending().await;
            }
        }
    }
}
