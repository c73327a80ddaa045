//! The operator of the mirror: starts it, pauses it, recovers failed topics, and cuts over with the steps of the real command.

use std::sync::Arc;
use std::time::Duration;

use milena_metadata::ConfigResourceType;
use milena_metadata::mirror::MirrorState;
use milena_mirror::api::{Change, Request};
use rand::seq::IndexedRandom;
use tokio::time::{sleep, timeout};

use super::PRODUCERS;
use super::commands::{ALL, ASK_AGAIN, Commands, MIRROR};
use super::pair::Pair;
use super::source::{self, AGING, PLAIN};
use crate::client::Client;
use crate::configs::alter_resource;
use crate::host::{COPY, SOURCE, at};
use crate::world::{Kind, up_to};
use crate::{produce, transactions};

/// Between two jobs, and before the first one.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// How long a topic stays paused at most, and how long an interrupted cut-over runs.
const JOB_MAX: Duration = Duration::from_secs(14);
/// The mirror leaves these keys of a topic to each cluster.
const TIERED: [(&str, &str); 2] = [("local.retention.ms", "1000"), ("remote.storage.enable", "true")];
/// So many offsets of the transactions hold rows that later ones delete.
const LIVE_OFFSETS: i64 = 20;

/// How far a run of the cut-over goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// It waits before `Change::End`, because producers still write to the source.
    Stopping,
    Stopped,
}

pub(super) struct Operator {
    pair: Arc<Pair>,
    pub(super) commands: Commands,
    client: Client,
}

impl Operator {
    pub(super) fn new(pair: &Arc<Pair>) -> Self {
        Self {
            pair: Arc::clone(pair),
            commands: Commands::new(pair, COPY),
            client: produce::client(pair.copy.world.brokers),
        }
    }

    /// Does one job after the other until the trouble is over, or until the cut-over is forced.
    pub(super) async fn tend(&mut self) {
        let pair = Arc::clone(&self.pair);
        sleep(up_to(PAUSE_MAX)).await;
        self.commands.start().await;
        if pair.has(Kind::LateGaps) {
            self.until_copied(LIVE_OFFSETS).await;
            self.commands.change(transactions::TOPIC, Change::Pause).await;
            sleep(pair.source.trouble_left()).await;
        }

        pair.begin("the operator tends the mirror");
        let left_over = if pair.has(Kind::ForcedStop) { up_to(pair.source.trouble_left()) } else { Duration::ZERO };
        while pair.source.trouble_left() > left_over {
            let length = up_to(JOB_MAX).min(pair.source.trouble_left());
            match rand::random_range(0..4) {
                0 if pair.has(Kind::Pauses) => self.pause(length).await,
                1 if pair.has(Kind::InterruptedStops) => self.interrupt(Reach::Stopping, length).await,
                _ => self.mend().await,
            }
            sleep(up_to(PAUSE_MAX).min(pair.source.trouble_left())).await;
        }
        if pair.has(Kind::ForcedStop) {
            self.force().await;
        }
    }

    /// Returns when the copy has all that the source has.
    pub(super) async fn catch_up(&mut self) {
        self.pair.begin("the copy catches up");
        while self.pair.backlog().is_some() {
            self.mend().await;
            sleep(ASK_AGAIN).await;
        }
    }

    /// The planned cut-over. It begins while one last producer writes to the source.
    pub(super) async fn cut_over(&mut self) {
        let pair = Arc::clone(&self.pair);
        pair.begin("the planned cut-over");
        let last_writes = at(SOURCE, source::write_last(&pair.source));
        let early_run = async {
            self.run(Reach::Stopping).await;
            std::future::pending::<i64>().await
        };
        let acknowledged_end = tokio::select! {
            biased;
            end = last_writes => end,
            end = Box::pin(early_run) => end,
        };

        while !self.has_stopped() {
            let failed = pair.states().into_iter().find(|(_, state)| *state == MirrorState::Failed);
            assert_eq!(failed, None, "a topic that had caught up fails in the cut-over");
            if pair.has(Kind::InterruptedStops) && !pair.source.trouble_left().is_zero() {
                self.interrupt(Reach::Stopped, up_to(JOB_MAX)).await;
            } else {
                self.run(Reach::Stopped).await;
            }
        }
        while !self.commands.refresh().await {
            sleep(ASK_AGAIN).await;
        }
        let stop_offset = pair.observer.lock().stop_offset(PLAIN, 0);
        assert!(
            stop_offset >= Some(acknowledged_end),
            "{PLAIN}-0 stops at {stop_offset:?}, and the source has acknowledged records up to {acknowledged_end}"
        );
    }

    /// Asks once. The stopped topics must not notice.
    pub(super) async fn delete_mirror(&mut self) {
        self.commands.send(&Request::DeleteClusterMirror { mirror: MIRROR.to_owned() }).await;
    }

    async fn run(&mut self, reach: Reach) {
        self.commands.stop(reach == Reach::Stopped).await;
    }

    /// Ends a run after this time. Half of them are undone, if that is still possible.
    async fn interrupt(&mut self, reach: Reach, length: Duration) {
        _ = timeout(length, Box::pin(self.run(reach))).await;
        if rand::random() {
            self.commands.change(ALL, Change::Resume).await;
        }
    }

    async fn pause(&mut self, length: Duration) {
        let Some((topic, _)) = self.pair.states().choose(&mut rand::rng()).cloned() else { return };
        self.commands.change(&topic, Change::Pause).await;
        sleep(length).await;
        self.commands.change(&topic, Change::Resume).await;
    }

    /// Resumes paused topics, recovers failed ones, and tiers a new copy. What is not confirmed waits for the next call.
    async fn mend(&mut self) {
        for (topic, state) in self.pair.states() {
            if state == MirrorState::Paused {
                self.commands.change(&topic, Change::Resume).await;
            } else if state == MirrorState::Failed {
                self.pair.observer.lock().recovered.insert(Arc::clone(&topic));
                self.commands.change(&topic, Change::Recover).await;
            }
        }

        let copy = &self.pair.copy;
        if copy.world.has(Kind::Tiering) && copy.image().is_some_and(|image| !image.is_tiered(AGING)) {
            let (broker, topic) = (rand::random_range(1..=copy.world.brokers), (ConfigResourceType::Topic, AGING));
            for (key, value) in TIERED {
                alter_resource(&mut self.client, broker, topic, &[key], Some(value)).await;
            }
        }
    }

    /// Forces the cut-over, at times while the source is out of reach.
    async fn force(&mut self) {
        self.until_copied(1).await;
        self.pair.begin("the forced cut-over");
        let _lost = rand::random::<bool>().then(|| self.pair.sever());
        self.pair.observer.lock().is_forced = true;
        while !self.has_stopped() {
            self.commands.change(ALL, Change::Force).await;
            sleep(ASK_AGAIN).await;
        }
    }

    /// Waits until all producers have written to the source, and the copy has so many offsets of the transactions.
    async fn until_copied(&mut self, offsets: i64) {
        self.pair.begin("the copy gets its first records");
        let pair = Arc::clone(&self.pair);
        let end = pair.source.history.lock().first_offset + offsets;
        let is_copied = || {
            let (ledger, observer) = (pair.ledger.lock(), pair.observer.lock());
            ledger.producer_ids(produce::TOPIC).len() == PRODUCERS as usize
                && (0..produce::PARTITIONS).any(|index| observer.end(produce::TOPIC, index) > 0)
                && (0..transactions::PARTITIONS).all(|index| observer.end(transactions::TOPIC, index) >= end)
        };
        // A recovery may be about to delete a failed copy.
        while !is_copied() || pair.state(transactions::TOPIC) == Some(MirrorState::Failed) {
            self.mend().await;
            sleep(ASK_AGAIN).await;
        }
    }

    fn has_stopped(&self) -> bool {
        self.pair.states().iter().all(|(_, state)| *state == MirrorState::Stopped)
    }
}
