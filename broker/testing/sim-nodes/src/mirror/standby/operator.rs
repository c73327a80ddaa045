//! The operator of both clusters. It recovers what the messages say, and exports the offsets that they name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use milena_mirror::api::{Change, Request, State, Topic};
use milena_mirror::failback::may_recover;
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::{BatchView, batches};
use milena_protocol::records::records;
use milena_storage::disk::{Disk, SimDisk};
use milena_storage::quarantine::{self, Fate, Quarantined, Sieve};
use tokio::time::sleep;

use super::application::TOPICS;
use crate::files::log_dirs;
use crate::mirror::commands::{ALL, ASK_AGAIN, Commands, MIRROR};
use crate::mirror::observer::bounds;
use crate::mirror::pair::{Pair, other};

pub(super) struct Operator {
    pair: Arc<Pair>,
    /// By site.
    commands: BTreeMap<i32, Commands>,
    /// By site, topic and partition: the first offset that may have been only there.
    named: BTreeMap<(i32, String, i32), i64>,
}

impl Operator {
    pub(super) fn new(pair: &Arc<Pair>) -> Self {
        let commands = pair.sites().map(|(site, _)| (site, Commands::new(pair, site))).into();
        Self { pair: Arc::clone(pair), commands, named: BTreeMap::new() }
    }

    fn at(&mut self, site: i32) -> &mut Commands {
        self.commands.get_mut(&site).expect("there are two sites")
    }

    pub(super) async fn start(&mut self, standby: i32) {
        self.at(standby).start().await;
    }

    /// Takes the next step of `--recover` for each topic that needs one. Returns the topics as they were.
    pub(super) async fn mend(&mut self, standby: i32) -> Vec<Topic> {
        sleep(ASK_AGAIN).await;
        let topics = self.at(standby).describe().await;
        let diverged: Vec<String> = self.at(standby).diverged.drain(..).map(|diverged| diverged.topic).collect();
        if !diverged.is_empty() {
            self.at(standby).send(&Request::FailDivergedTopics { mirror: MIRROR.to_owned(), topics: diverged }).await;
        }
        for topic in topics.iter().filter(|topic| may_recover(topic)) {
            for partition in &topic.partitions {
                let reason = topic.reason.as_deref().filter(|_| partition.own_from.is_some());
                if let Some(first) = reason.map_or(Some(0), |reason| first_named(reason, partition.index)) {
                    let known = self.named.entry((standby, topic.name.clone(), partition.index)).or_insert(first);
                    *known = first.min(*known);
                }
            }
            self.at(standby).change(&topic.name, Change::Recover).await;
        }
        topics
    }

    /// Returns when the standby has all records, and the offsets of the group.
    pub(super) async fn catch_up(&mut self, standby: i32) {
        self.pair.begin("the standby catches up");
        let pair = Arc::clone(&self.pair);
        let is_equal = |topic: &Topic| {
            let end = |site, index| bounds(pair.cluster(site), &topic.name, index).map(|(_, end)| end);
            topic.state == State::Mirroring
                && topic.lag_records() == Some(0)
                && topic.partitions.iter().all(|it| end(standby, it.index) == end(other(standby), it.index))
        };
        while self.mend(standby).await.iter().filter(|it| is_equal(it)).count() < TOPICS.len()
            || !self.at(standby).refresh().await
        {}
    }

    pub(super) async fn force(&mut self, standby: i32) {
        self.pair.begin("the forced cut-over");
        while !self.has_stopped(standby) {
            self.at(standby).change(ALL, Change::Force).await;
            sleep(ASK_AGAIN).await;
        }
    }

    pub(super) async fn stop(&mut self, standby: i32) {
        self.pair.begin("the planned cut-over");
        while !self.has_stopped(standby) {
            self.at(standby).stop(true).await;
            self.mend(standby).await;
        }
        while !self.at(standby).refresh().await {
            sleep(ASK_AGAIN).await;
        }
    }

    /// Whether every running broker knows that.
    fn has_stopped(&self, site: i32) -> bool {
        let mut images = self.pair.cluster(site).nodes().map(|node| node.image()).peekable();
        images.peek().is_some()
            && images.all(|image| {
                let id = |name| image.topics.by_name(name).map(|topic| topic.id);
                let takes_writes =
                    |id, partitions| (0..partitions).all(|index| image.mirrors.refuses_writes(id, index).is_none());
                TOPICS.iter().all(|(name, partitions)| id(name).is_some_and(|id| takes_writes(id, *partitions)))
            })
    }

    /// The keys that `storage aside --export --open-transactions` saves from the named offsets.
    pub(super) fn export(&self) -> BTreeSet<String> {
        let mut keys = BTreeSet::new();
        for (site, cluster) in self.pair.sites() {
            for disk in cluster.machines.iter().map(|machine| machine.disk()) {
                let lists = log_dirs(&cluster.world).iter().flat_map(|dir| quarantine::list(&disk, Path::new(dir)));
                for entry in lists.flatten() {
                    let name = entry.partition.as_ref().map(|it| (site, it.topic.to_string(), it.partition));
                    if let Some(first) = name.and_then(|name| self.named.get(&name)) {
                        export(&disk, &entry, *first, &mut keys);
                    }
                }
            }
        }
        keys
    }
}

/// Where "the offsets 3 to 5 of partition 1" or "any offset of partition 1" begins.
fn first_named(reason: &str, index: i32) -> Option<i64> {
    let (before, _) = reason.split_once(&format!(" of partition {index}"))?;
    Some(before.rsplit(' ').nth(2).and_then(|first| first.parse().ok()).unwrap_or(0))
}

fn export(disk: &SimDisk, entry: &Quarantined, first: i64, keys: &mut BTreeSet<String>) {
    let files: Vec<_> = entry.segments.iter().map(|file| disk.read(file).unwrap_or_default()).collect();
    let all: Vec<BatchView<'_>> = files.iter().flat_map(|bytes| batches(bytes).map_while(Result::ok)).collect();
    let mut sieve = Sieve::new(entry.own_from.unwrap_or(0));
    for (number, batch) in (0..).zip(&all) {
        let first = records(batch.record_bytes(), batch.header().records_count).next().and_then(Result::ok);
        sieve.note(number, batch.header(), first.and_then(|record| ControlRecordType::parse(record.key?)));
    }
    // Every batch has one record.
    for (_, batch) in (0..)
        .zip(&all)
        .filter(|(number, it)| matches!(sieve.fate(*number, it.header()), Fate::Committed(_) | Fate::Open))
    {
        let found = records(batch.record_bytes(), batch.header().records_count).map_while(Result::ok);
        let found = found.filter(|_| batch.header().base_offset >= first);
        keys.extend(found.filter_map(|record| Some(String::from_utf8_lossy(record.key?).into_owned())));
    }
}
