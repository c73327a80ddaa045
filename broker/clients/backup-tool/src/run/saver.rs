//! Makes a point, in rounds.
//!
//! 1. Read the topics, their configs and their log start offsets, and fetch up to their present ends.
//! 2. Read the group offsets. Hold commits, read the changed groups again and then the ends, and release the hold.
//! 3. Fetch up to these ends, and check that the topics are still the same.
//!
//! [`milena_backup::atomic`] judges the result. A round ends early if a partition fails, or needs new ends. During a
//! backlog, a checkpoint is written every minute.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_backup::atomic::{Attempts, Cut, Hold, Verdict, obstacle};
use milena_backup::catalog::Point;
use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_backup::partition::{Partition, doubt_indirect_proofs};
use milena_client::Client;
use milena_client::hold::{self, NotHeld};
use milena_protocol::LeaderEpoch;
use milena_utils::text::size;
use tokio::time::{Instant, sleep};

use super::brokers::Brokers;
use super::fetch::fetch_once;
use super::groups::Groups;
use super::metrics::Metrics;
use super::offsets::{read_ends, read_starts, report_losses};
use super::topics::{Layout, Selection, read_configs};
use super::writer::{Moment, Start, Writer};
use crate::error::Error;
use crate::output::{Progress, now, some, warn};
use crate::repository::Repository;
use crate::settings;

const CHECKPOINT_INTERVAL: Duration = Duration::from_mins(1);
/// The pause before a round that follows a failure.
const PAUSE: Duration = Duration::from_millis(500);
/// After the ends were read this often, the partitions that still need new ones are left out.
const CUTS_MAX: u32 = 10;
/// The same, for rounds without a backlog. Each failing partition has its own, shorter timeout.
const ROUNDS_MAX: u32 = 200;

/// A point that has been written.
#[derive(Debug)]
pub(super) struct Saved {
    pub(super) name: Name,
    pub(super) point: Point,
    /// The size of its new batches.
    pub(super) bytes: u64,
}

#[derive(Debug)]
pub(super) struct Saver<'a> {
    selection: &'a Selection,
    brokers: Brokers,
    pub(super) writer: Writer,
    pub(super) manifest: Manifest,
    settings: settings::Reader,
    attempts: Attempts,
    has_checked_selection: bool,
}

/// The limits of one point's rounds.
#[derive(Debug)]
struct Tries {
    began: Instant,
    rounds: u32,
    cuts: u32,
    next_checkpoint: Instant,
    progress: Progress,
}

impl<'a> Saver<'a> {
    pub(super) async fn load(
        repository: &Repository,
        client: Client,
        selection: &'a Selection,
        start: Start,
        metrics: Metrics,
    ) -> Result<Self, Error> {
        let (writer, mut manifest) = Writer::open(repository, start, metrics).await?;
        manifest.schemas_topic.clone_from(&selection.schemas_topic);
        Ok(Self {
            selection,
            brokers: Brokers::new(client),
            writer,
            manifest,
            settings: settings::Reader::default(),
            attempts: Attempts::default(),
            has_checked_selection: false,
        })
    }

    pub(super) fn client(&self) -> &Client {
        &self.brokers.client
    }

    /// After an error, the saver is ahead of the store, and must be dropped.
    pub(super) async fn make_point(&mut self) -> Result<Saved, Error> {
        let saved = self.try_point().await;
        if saved.is_err() {
            self.writer.discard().await;
        }
        saved
    }

    async fn try_point(&mut self) -> Result<Saved, Error> {
        let previous_ms = self.writer.parent().map_or(0, |parent| parent.started_ms);
        self.manifest.partitions_mut().for_each(|partition| partition.begin_point(previous_ms));
        if self.writer.parent().is_some_and(|parent| !parent.is_checkpoint) {
            self.manifest.losses.clear();
        }
        self.writer.bytes = 0;
        self.attempts.begin_point();

        let began = Instant::now();
        let next_checkpoint = began + CHECKPOINT_INTERVAL;
        let mut tries = Tries { began, rounds: 0, cuts: 0, next_checkpoint, progress: Progress::new() };
        let (layout, moment) = loop {
            let layout = self.survey().await?;
            if let Some(moment) = self.round(&layout, &mut tries).await? {
                break (layout, moment);
            }
            if tries.is_checkpoint_due(&self.writer) {
                self.write_checkpoint(&layout).await?;
                tries.next_checkpoint = Instant::now() + CHECKPOINT_INTERVAL;
            } else if self.manifest.partitions().any(|(_, _, it)| it.waits() && it.stale.is_none()) {
                sleep(PAUSE).await;
            }
        };

        self.settings.read(&mut self.brokers.client, &mut self.manifest).await?;
        report_losses(&mut self.manifest);
        self.finish_partitions();
        let (name, point) = self.writer.write(&mut self.manifest, &layout.cluster_id, moment).await?;
        Ok(Saved { name, point, bytes: self.writer.bytes })
    }

    /// Reads the topics, their configs, and the starts and ends of their logs.
    async fn survey(&mut self) -> Result<Layout, Error> {
        let layout = Layout::read(&mut self.brokers, self.selection, &self.manifest).await?;
        self.writer.check_cluster(&layout.cluster_id)?;
        if !std::mem::replace(&mut self.has_checked_selection, true) {
            self.check_selection(&layout)?;
        }

        self.manifest.partitions_mut().for_each(Partition::begin_round);
        layout.apply(&mut self.manifest);
        read_configs(&mut self.brokers.client, &mut self.manifest).await?;
        read_starts(&mut self.brokers, &layout, &mut self.manifest).await;
        read_ends(&mut self.brokers, &layout, &mut self.manifest).await;
        for topic in self.manifest.topics.values_mut() {
            let cleanup = topic.cleanup();
            Partition::renew(&mut topic.partitions, cleanup);
        }
        Ok(layout)
    }

    fn check_selection(&self, layout: &Layout) -> Result<(), Error> {
        const HIDDEN: &str = "or the backup lacks the permission Describe on it";
        let included = &self.selection.included;
        let unmatched = included.iter().filter(|(_, pattern)| !layout.topics.keys().any(|name| pattern.matches(name)));
        let unmatched: Vec<&String> = unmatched.map(|(text, _)| text).collect();
        if !unmatched.is_empty() {
            let message = format!("No topic matches {}, {HIDDEN}.", some(&unmatched));
            if unmatched.len() == included.len() && self.writer.parent().is_none() {
                return Err(Error::Refused(message));
            }
            warn(message);
        } else if layout.topics.is_empty() {
            warn(format_args!("The cluster has no topic to save, {HIDDEN}."));
        }
        Ok(())
    }

    /// Returns the moment of the point, or `None` if it needs another round.
    async fn round(&mut self, layout: &Layout, tries: &mut Tries) -> Result<Option<Moment>, Error> {
        self.catch_up(layout, tries).await?;
        if tries.is_checkpoint_due(&self.writer) && self.has_backlog() {
            return Ok(None);
        }
        tries.rounds += 1;
        if !self.all(layout, Partition::is_caught_up, tries.rounds >= ROUNDS_MAX) {
            return Ok(None);
        }
        let mut groups = Groups::find(&mut self.brokers, &mut self.manifest).await;
        let lacks_groups = groups.error.is_some() || layout.coordinators.contains(&None);
        if lacks_groups && self.attempts.waits_for_groups(tries.began.elapsed()) {
            sleep(PAUSE).await;
            return Ok(None);
        }

        let mut mirrored = BTreeSet::new();
        if self.has_transactions() {
            mirrored = self.brokers.client.operation("listMirroredTopics", Client::copied_topics).await?;
        }
        let Some((hold, moment)) = Box::pin(self.read_cut(layout, &mut groups, &mirrored)).await else {
            return Ok(None);
        };
        groups.store(&mut self.manifest);

        self.catch_up(layout, tries).await?;
        let after = self.read_layout_again(layout).await?;
        tries.cuts += 1;
        if !self.all(layout, Partition::is_settled, tries.cuts >= CUTS_MAX) {
            return Ok(None);
        }

        let have_moved = after.coordinators != layout.coordinators || layout.coordinators.contains(&None);
        let moved = have_moved.then(|| "a coordinator has moved".to_owned());
        let cut = Cut {
            hold,
            obstacle: obstacle(&self.manifest, &mirrored),
            groups_error: groups.error.map(|error| error.message).or(moved),
            has_transactions: self.has_transactions(),
            has_new_partitions: after.has_more_than(layout),
            has_other_leaders: after.has_other_leaders_than(layout),
        };
        Ok(match self.attempts.judge(cut, tries.began.elapsed()) {
            Verdict::Atomic => Some(moment),
            Verdict::NotAtomic(reason) => Some(Moment { not_atomic: Some(reason), ..moment }),
            Verdict::AnotherRound => None,
            Verdict::WaitForGroups => {
                sleep(PAUSE).await;
                None
            }
        })
    }

    /// Reads the group offsets and then the ends, during a hold if that helps. `None` if it has waited for the brokers'
    /// rate limit instead.
    async fn read_cut(
        &mut self,
        layout: &Layout,
        groups: &mut Groups,
        mirrored: &BTreeSet<String>,
    ) -> Option<(Hold, Moment)> {
        let is_useless = !self.has_transactions() || obstacle(&self.manifest, mirrored).is_some();
        let skipped = if is_useless { Some(Hold::NotTried) } else { self.attempts.final_expiry() };
        if let Some(hold) = skipped {
            return Some((hold, self.read_offsets(layout, groups, None).await));
        }

        let watch = hold::watch(&mut self.brokers.client).await;
        if watch.is_some() {
            groups.read_all(&mut self.brokers).await;
        }
        let acquired = hold::acquire(&mut self.brokers.client).await;
        let changed = match (&acquired, &watch) {
            (Err(NotHeld::TooSoon(wait)), _) if self.attempts.waits_for_hold() => {
                sleep(*wait).await;
                return None;
            }
            (Ok(hold), Some(watch)) => hold.changed_groups(&mut self.brokers.client, watch).await,
            _ => None,
        };
        let moment = self.read_offsets(layout, groups, changed).await;
        let hold = outcome(match acquired {
            Ok(hold) => hold.release(&mut self.brokers.client).await,
            Err(not_held) => Err(not_held),
        });
        self.attempts.on_hold(&hold);
        Some((hold, moment))
    }

    /// Reads the offsets of the changed groups, or of all if these are unknown, and then the ends.
    async fn read_offsets(
        &mut self,
        layout: &Layout,
        groups: &mut Groups,
        changed: Option<BTreeMap<i32, Vec<String>>>,
    ) -> Moment {
        let started_ms = now();
        match changed {
            Some(changed) => groups.read(&mut self.brokers, changed).await,
            None => groups.read_all(&mut self.brokers).await,
        }
        read_ends(&mut self.brokers, layout, &mut self.manifest).await;
        Moment { is_checkpoint: false, started_ms, time_ms: now() + 1, not_atomic: None }
    }

    /// Reads the topics, and fails those that have been created again since `earlier`.
    async fn read_layout_again(&mut self, earlier: &Layout) -> Result<Layout, Error> {
        let layout = Layout::read(&mut self.brokers, self.selection, &self.manifest).await?;
        layout.fail_replaced(earlier, &mut self.manifest);
        if layout.cluster_id != earlier.cluster_id {
            return Err(Error::failed("The brokers now belong to another cluster."));
        }
        Ok(layout)
    }

    /// Fetches until every partition is complete or waits, or a checkpoint is due.
    async fn catch_up(&mut self, layout: &Layout, tries: &mut Tries) -> Result<(), Error> {
        while fetch_once(&mut self.brokers, layout, &mut self.manifest, &mut self.writer).await? {
            doubt_indirect_proofs(self.manifest.partitions_mut());
            let lag = self.manifest.partitions().fold(0_i64, |sum, (_, _, it)| sum.saturating_add(it.lag()));
            if lag > 0 {
                tries.progress.show(|| format!("Fetched {}; {lag} offsets are left.", size(self.writer.bytes)));
            }
            if tries.is_checkpoint_due(&self.writer) {
                break;
            }
        }
        Ok(())
    }

    /// Whether all partitions pass the test, or are stale. In the last try, the others become stale.
    fn all(&mut self, layout: &Layout, test: fn(&Partition, LeaderEpoch) -> bool, is_last_try: bool) -> bool {
        let mut failing = layout.failing(&mut self.manifest, test);
        if is_last_try {
            failing.drain(..).for_each(|partition| partition.give_up("it changes faster than it is saved"));
        }
        failing.is_empty()
    }

    async fn write_checkpoint(&mut self, layout: &Layout) -> Result<(), Error> {
        let now = now();
        let moment = Moment { is_checkpoint: true, started_ms: now, time_ms: now, not_atomic: None };
        self.writer.write(&mut self.manifest, &layout.cluster_id, moment).await?;
        if self.has_backlog() {
            self.manifest.partitions_mut().for_each(Partition::retry);
        }
        Ok(())
    }

    fn finish_partitions(&mut self) {
        for topic in self.manifest.topics.values_mut() {
            let cleanup = topic.cleanup();
            topic.partitions.iter_mut().for_each(|partition| partition.finish_point(cleanup));
            topic.cap_stale_groups();
        }

        let mut stale: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (topic, index, partition) in self.manifest.partitions() {
            if let Some(reason) = &partition.stale {
                stale.entry(reason).or_default().push(format!("{topic}-{index}"));
            }
        }
        for (reason, partitions) in stale {
            warn(format_args!("The new records of {} are not saved: {reason}.", some(partitions)));
        }
    }

    fn has_backlog(&self) -> bool {
        self.manifest.partitions().any(|(_, _, partition)| partition.lag() > 0)
    }

    fn has_transactions(&self) -> bool {
        self.manifest.partitions().any(|(_, _, partition)| partition.has_transactions())
    }
}

impl Tries {
    fn is_checkpoint_due(&self, writer: &Writer) -> bool {
        Instant::now() >= self.next_checkpoint || writer.is_full()
    }
}

fn outcome(held: Result<(), NotHeld>) -> Hold {
    let Err(not_held) = held else { return Hold::Held };
    let reason = not_held.to_string();
    match not_held {
        NotHeld::Unsupported | NotHeld::Denied => Hold::Refused(reason),
        NotHeld::TooSoon(_) => Hold::TooSoon(reason),
        NotHeld::Expired(_) => Hold::Expired(reason),
        NotHeld::Interrupted(_) => Hold::Interrupted(reason),
    }
}
