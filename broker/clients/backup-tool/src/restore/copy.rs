//! Creates the topics, sends their saved batches to the leaders, and opens them. Many topics share each request.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use milena_backup::chunk::Chunk;
use milena_backup::object::Kind;
use milena_backup::restore::{Batches, Request};
use milena_client::Client;
use milena_client::restore::{self, Append, Seal, State, Target};
use milena_mirror::restore::{DELAYED, TOPICS_MAX};
use milena_utils::text::size;

use super::plan::PlannedTopic;
use crate::error::Error;
use crate::output::{Progress, offsets_in, warn};
use crate::repository::Repository;

/// Small chunks share a request, up to these limits.
const REQUEST_BYTES: u64 = 8 << 20;
const CHUNKS_PER_REQUEST: usize = 16;
/// The requests whose chunks are read in advance.
const REQUESTS_AHEAD: usize = 4;
/// How long a restore waits for disk space or uploads without any progress.
const WAIT_MINUTES_MAX: u64 = 10;

/// The chunks of one request, each with the index of its topic.
type Group = Vec<(usize, Chunk)>;

/// Creates the topics that are absent, and updates the status of all.
pub(super) async fn create(topics: &mut [PlannedTopic], client: &mut Client) -> Result<(), Error> {
    let (count, mut progress) = (topics.len(), Progress::new());
    for (number, batch) in topics.chunks_mut(TOPICS_MAX).enumerate() {
        progress.show(|| format!("Created {} of {count} topics.", number * TOPICS_MAX));
        let wanted: Vec<_> = batch.iter().map(|topic| topic.new.clone()).collect();
        let replaced = batch.iter().filter_map(|topic| Some((topic.new.name.clone(), topic.replaced?))).collect();
        let statuses = restore::begin_replacing(client, &wanted, &replaced).await?;
        for (topic, status) in batch.iter_mut().zip(statuses) {
            let planned = std::mem::replace(&mut topic.status, status?).state;
            // Consumers may have committed since then, so the planned offsets are no longer safe.
            if planned != topic.status.state && topic.status.state != State::Restoring {
                return Err(Error::refused(format_args!("Another process has restored {} meanwhile.", topic.new.name)));
            }
        }
    }
    Ok(())
}

/// Appends the batches that the topics lack, and gives each partition its saved start and end.
pub(super) async fn fill(
    topics: &mut [PlannedTopic],
    repository: &Repository,
    client: &mut Client,
) -> Result<(), Error> {
    let mut topics: Vec<_> = topics.iter_mut().filter(|topic| topic.status.state == State::Restoring).collect();
    let targets: Vec<Target> = topics.iter().map(|topic| topic.target()).collect();
    let positions = restore::positions(client, &targets).await?;
    for (topic, logs) in topics.iter_mut().zip(positions) {
        topic.replay.resume(logs.into_iter().map(|log| log.end));
    }

    let groups = grouped(&topics);
    let total = groups.iter().flatten().map(|(_, chunk)| chunk.object.size).sum();
    let mut sender = Sender { done: 0, total, progress: Progress::new(), has_waited: false };
    let reads = stream::iter(&groups).map(|group| {
        let reads = join_all(group.iter().map(|(_, chunk)| repository.prefetch(&chunk.object)));
        async move { (group, reads.await) }
    });
    let mut reads = reads.buffered(REQUESTS_AHEAD);
    while let Some((group, contents)) = reads.next().await {
        let mut requests = BTreeMap::<usize, Request>::new();
        for ((index, chunk), bytes) in group.iter().zip(contents) {
            let (replay, request) = (&mut topics[*index].replay, requests.entry(*index).or_default());
            let damaged = |error| repository.damaged(Kind::Chunk, chunk.object.name, error);
            let taken = bytes.and_then(|bytes| replay.take(chunk, &bytes, request).map_err(damaged));
            taken.map_err(|error| error.and(offsets_in(chunk)))?;
        }

        let request = requests.into_iter().map(|(index, batches)| (targets[index].clone(), appends(batches)));
        sender.send(client, &request.collect::<Vec<_>>()).await?;
        sender.on_sent(group.iter().map(|(_, chunk)| chunk.object.size).sum());
    }

    let mut all = Vec::new();
    for (topic, target) in topics.iter().zip(targets) {
        all.push((target, seals(topic)?));
    }
    sender.send(client, &all).await
}

/// Lets the topics serve clients. Schemas are served before the records that need them.
pub(super) async fn open(topics: &[PlannedTopic], client: &mut Client) -> Result<(), Error> {
    let closed = topics.iter().filter(|topic| topic.status.state != State::Finished);
    let (schemas, others): (Vec<&PlannedTopic>, Vec<&PlannedTopic>) = closed.partition(|topic| topic.has_schemas);
    let (mut done, count, mut progress) = (0, schemas.len() + others.len(), Progress::new());
    for batch in schemas.chunks(1).chain(others.chunks(TOPICS_MAX)) {
        progress.show(|| format!("Finished {done} of {count} topics."));
        let ends = batch.iter().map(|it| (it.target(), it.replay.ranges().map(|(_, saved)| saved.end).collect()));
        let ends: Vec<(Target, Vec<i64>)> = ends.collect();
        restore::finish(client, &ends).await?;
        done += batch.len();
    }
    Ok(())
}

/// Appends batches, and reports the progress and the waits.
struct Sender {
    done: u64,
    total: u64,
    progress: Progress,
    has_waited: bool,
}

impl Sender {
    async fn send(&mut self, client: &mut Client, topics: &[(Target, Vec<Append>)]) -> Result<(), Error> {
        let wait_max = Duration::from_mins(WAIT_MINUTES_MAX);
        match Box::pin(restore::append(client, topics, wait_max, |reason| self.on_wait(reason))).await {
            Err(error) if error.is(DELAYED) => Err(Error::failed(format_args!(
                "The restore has waited for {WAIT_MINUTES_MAX} minutes without progress. {error} Free or add disk space, \
                 or repair the uploads."
            ))),
            outcome => Ok(outcome?),
        }
    }

    /// The first wait is reported at once.
    fn on_wait(&mut self, reason: &str) {
        let line = format!("The restore waits after {} of {}. {reason}", size(self.done), size(self.total));
        if std::mem::replace(&mut self.has_waited, true) {
            self.progress.show(|| line);
        } else {
            warn(line);
        }
    }

    fn on_sent(&mut self, bytes: u64) {
        self.done += bytes;
        self.progress.show(|| format!("Restored {} of {}.", size(self.done), size(self.total)));
    }
}

fn appends(request: Request) -> Vec<Append> {
    let append = |(partition, Batches { at, start, records })| Append { partition, start, at, records: records.into() };
    request.into_iter().map(append).collect()
}

fn seals(topic: &PlannedTopic) -> Result<Vec<Append>, Error> {
    let incomplete = |hole| Error::refused(format_args!("The restore of {} is incomplete: {hole}.", topic.new.name));
    let log_ends = topic.replay.check_complete().map_err(incomplete)?;
    let seals = topic.replay.ranges().zip(log_ends);
    Ok(seals.map(|((partition, saved), at)| Seal { partition, at, range: saved.start..saved.end }.into()).collect())
}

/// Groups consecutive chunks into requests.
fn grouped(topics: &[&mut PlannedTopic]) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for (index, topic) in topics.iter().enumerate() {
        for chunk in topic.replay.chunks() {
            let fits = |group: &&mut Group| {
                group.len() < CHUNKS_PER_REQUEST
                    && group.iter().map(|(_, it)| it.object.size).sum::<u64>() + chunk.object.size <= REQUEST_BYTES
            };
            match groups.last_mut().filter(fits) {
                Some(group) => group.push((index, chunk.clone())),
                None => groups.push(vec![(index, chunk.clone())]),
            }
        }
    }
    groups
}
