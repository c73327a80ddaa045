//! Makes a point, in rounds.
//!
//! 1. Read the topics, their configs and their log start offsets, and fetch up to their present ends.
//! 2. Hold commits, read the group offsets and then the ends, and release the hold.
//! 3. Fetch up to these ends, and check that the topics are still the same.
//!
//! A round ends early if a partition fails, or needs new ends. During a backlog, a checkpoint is written every minute.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_backup::catalog::Point;
use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_backup::partition::{FAILURE_TIMEOUT_MS, Partition};
use milena_client::Client;
use milena_client::hold::{self, NotHeld};
use milena_protocol::LeaderEpoch;
use milena_utils::text::size;
use tokio::time::{Instant, sleep};

use super::brokers::Brokers;
use super::fetch::fetch_once;
use super::groups::Groups;
use super::metrics::Metrics;
use super::offsets::{read_ends, read_starts};
use super::topics::{Layout, Selection, read_configs};
use super::writer::{Moment, Start, Writer};
use crate::acls;
use crate::error::Error;
use crate::output::{Progress, now, some, warn};
use crate::repository::Repository;

const CHECKPOINT_INTERVAL: Duration = Duration::from_mins(1);
/// The pause before a round that follows a failure.
const PAUSE: Duration = Duration::from_millis(500);
/// After this many tries, a point no longer waits for a hold.
const HOLDS_MAX: u32 = 3;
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
    writer: Writer,
    manifest: Manifest,
    has_checked_selection: bool,
    has_warned_of_acls: bool,
}

/// The limits of one point's rounds.
#[derive(Debug)]
struct Tries {
    rounds: u32,
    holds: u32,
    cuts: u32,
    groups_failing_since: Option<Instant>,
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
            has_checked_selection: false,
            has_warned_of_acls: false,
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

        let next_checkpoint = Instant::now() + CHECKPOINT_INTERVAL;
        let mut tries = Tries {
            rounds: 0,
            holds: 0,
            cuts: 0,
            groups_failing_since: None,
            next_checkpoint,
            progress: Progress::new(),
        };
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

        self.read_acls().await?;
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
            topic.partitions.iter_mut().for_each(|partition| partition.renew(cleanup));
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
        if tries.waits_for_groups(groups.error.is_some() || layout.coordinators.contains(&None)).await {
            return Ok(None);
        }

        let had_transactions = self.has_transactions();
        let mut mirrored = BTreeSet::new();
        if had_transactions {
            mirrored = self.brokers.client.operation("listMirroredTopics", Client::copied_topics).await?;
        }
        let needs_hold = had_transactions && self.obstacle(&mirrored).is_none();
        let hold = if needs_hold { Some(hold::acquire(&mut self.brokers.client).await) } else { None };
        if let Some(Err(NotHeld::TooSoon(wait))) = &hold
            && tries.may_hold_again()
        {
            sleep(*wait).await;
            return Ok(None);
        }
        let started_ms = now();
        groups.read(&mut self.brokers, &mut self.manifest).await;
        read_ends(&mut self.brokers, layout, &mut self.manifest).await;
        let time_ms = now() + 1;
        let held = match hold {
            Some(Ok(hold)) => hold.release(&mut self.brokers.client).await,
            Some(Err(not_held)) => Err(not_held),
            None => Ok(()),
        };

        self.catch_up(layout, tries).await?;
        let after = Layout::read(&mut self.brokers, self.selection, &self.manifest).await?;
        after.fail_replaced(layout, &mut self.manifest);
        if after.cluster_id != layout.cluster_id {
            return Err(Error::failed("The brokers now belong to another cluster."));
        }
        tries.cuts += 1;
        if !self.all(layout, Partition::is_settled, tries.cuts >= CUTS_MAX) {
            return Ok(None);
        }

        let have_moved = after.coordinators != layout.coordinators || layout.coordinators.contains(&None);
        let groups_error =
            groups.error.map(|it| it.message).or(have_moved.then(|| "a coordinator has moved".to_owned()));
        if tries.waits_for_groups(groups_error.is_some()).await {
            return Ok(None);
        }

        // A new topic may have the results of a transaction whose offsets were read, or the schema of a saved record.
        // The ends must also come from the brokers that led during the hold.
        let is_outdated = after.has_more_than(layout)
            || needs_hold && after.has_other_leaders_than(layout)
            || !had_transactions && self.has_transactions();
        let not_atomic = match (self.obstacle(&mirrored), groups_error, held) {
            (Some(reason), _, _) => Some(reason),
            (_, Some(error), _) => {
                Some(format!("group offsets may be old or missing: {}", error.trim_end_matches('.')))
            }
            (_, _, Ok(())) if !is_outdated => None,
            (_, _, Err(not_held @ (NotHeld::Unsupported | NotHeld::Denied))) if !is_outdated => {
                Some(not_held.to_string())
            }
            _ if tries.may_hold_again() => return Ok(None),
            (_, _, Err(not_held)) => Some(not_held.to_string()),
            (_, _, Ok(())) => Some("topics or leaders changed while the offsets were read".to_owned()),
        };
        Ok(Some(Moment { is_checkpoint: false, started_ms, time_ms, not_atomic }))
    }

    /// Fetches until every partition is complete or waits, or a checkpoint is due.
    async fn catch_up(&mut self, layout: &Layout, tries: &mut Tries) -> Result<(), Error> {
        while fetch_once(&mut self.brokers, layout, &mut self.manifest, &mut self.writer).await? {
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

    async fn read_acls(&mut self) -> Result<(), Error> {
        self.manifest.acls = match acls::describe(&mut self.brokers.client).await {
            Ok(acls) => Some(acls),
            Err(error) if acls::is_disabled(&error) => None,
            Err(error) if error.is(kafka_protocol::ResponseError::ClusterAuthorizationFailed) => {
                if !std::mem::replace(&mut self.has_warned_of_acls, true) {
                    warn("ACLs are not saved, because the backup lacks the permission Describe on the cluster.");
                }
                None
            }
            Err(error) => return Err(error.into()),
        };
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

    /// Why not even a hold makes the point atomic. A mirror goes on copying markers during a hold.
    fn obstacle(&self, mirrored: &BTreeSet<String>) -> Option<String> {
        self.manifest.partitions().find_map(|(topic, index, partition)| {
            if partition.stale.is_some() {
                return Some(format!("{topic}-{index} could not be read"));
            }
            (partition.has_transactions() && mirrored.contains(topic)).then(|| format!("a mirror writes {topic}"))
        })
    }
}

impl Tries {
    fn is_checkpoint_due(&self, writer: &Writer) -> bool {
        Instant::now() >= self.next_checkpoint || writer.is_full()
    }

    fn may_hold_again(&mut self) -> bool {
        self.holds += 1;
        self.holds <= HOLDS_MAX
    }

    /// Pauses, and returns `true`, if the groups have failed, and may still recover in time.
    async fn waits_for_groups(&mut self, have_failed: bool) -> bool {
        let timeout = Duration::from_millis(FAILURE_TIMEOUT_MS as u64);
        let waits = have_failed && self.groups_failing_since.get_or_insert_with(Instant::now).elapsed() < timeout;
        if waits {
            sleep(PAUSE).await;
        }
        waits
    }
}
