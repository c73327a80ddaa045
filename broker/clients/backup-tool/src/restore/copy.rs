//! Sends the saved batches to the leaders. The next chunks are read meanwhile.

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use milena_backup::chunk::Chunk;
use milena_backup::object::Kind;
use milena_backup::restore::{Batches, Request};
use milena_client::Client;
use milena_client::restore::{self, Append, Seal};
use milena_utils::text::size;

use super::plan::PlannedTopic;
use crate::error::Error;
use crate::output::{Progress, offsets_in};
use crate::repository::Repository;

/// Small chunks share a request, up to these limits.
const REQUEST_BYTES: u64 = 8 << 20;
const CHUNKS_PER_REQUEST: usize = 16;
/// The requests whose chunks are read in advance.
const REQUESTS_AHEAD: usize = 4;

/// Appends the batches that the topics lack, and gives each partition its saved start and end.
pub(super) async fn fill(
    topics: &mut [&mut PlannedTopic],
    repository: &Repository,
    client: &mut Client,
) -> Result<(), Error> {
    let mut requests = Vec::new();
    for (position, topic) in topics.iter_mut().enumerate() {
        topic.replay.resume(restore::positions(client, &topic.target()).await?.into_iter().map(|log| log.end));
        requests.extend(grouped(topic.replay.chunks()).into_iter().map(|chunks| (position, chunks)));
    }

    let total: u64 = requests.iter().flat_map(|(_, chunks)| chunks).map(|chunk| chunk.object.size).sum();
    let mut done = 0;
    let mut progress = Progress::new();
    let reads = stream::iter(&requests).map(|(position, chunks)| {
        let reads = join_all(chunks.iter().map(|chunk| repository.prefetch(&chunk.object)));
        async move { (*position, chunks, reads.await) }
    });
    let mut reads = reads.buffered(REQUESTS_AHEAD);
    while let Some((position, chunks, contents)) = reads.next().await {
        let topic = &mut *topics[position];
        let mut request = Request::new();
        for (chunk, bytes) in chunks.iter().zip(contents) {
            let damaged = |error| repository.damaged(Kind::Chunk, chunk.object.name, error);
            let taken = bytes.and_then(|bytes| topic.replay.take(chunk, &bytes, &mut request).map_err(damaged));
            taken.map_err(|error| error.and(offsets_in(chunk)))?;
            done += chunk.object.size;
        }

        let append =
            |(partition, Batches { at, start, records })| Append { partition, start, at, records: records.into() };
        restore::append(client, &topic.target(), request.into_iter().map(append).collect()).await?;
        progress.show(|| format!("Restored {} of {}.", size(done), size(total)));
    }

    for topic in topics {
        let incomplete =
            |hole| Error::refused(format_args!("The restore of {} is incomplete: {hole}.", topic.new.name));
        let log_ends = topic.replay.check_complete().map_err(incomplete)?;
        let seals = topic.replay.ranges().zip(log_ends);
        let seals = seals.map(|((partition, saved), at)| Seal { partition, at, range: saved.start..saved.end });
        restore::seal(client, &topic.target(), seals.collect()).await?;
    }
    Ok(())
}

/// Groups consecutive chunks into requests.
fn grouped<'a>(chunks: impl Iterator<Item = &'a Chunk>) -> Vec<Vec<Chunk>> {
    let mut groups: Vec<Vec<Chunk>> = Vec::new();
    for chunk in chunks {
        let fits = |group: &&mut Vec<Chunk>| {
            group.len() < CHUNKS_PER_REQUEST
                && group.iter().chain([chunk]).map(|it| it.object.size).sum::<u64>() <= REQUEST_BYTES
        };
        match groups.last_mut().filter(fits) {
            Some(group) => group.push(chunk.clone()),
            None => groups.push(vec![chunk.clone()]),
        }
    }
    groups
}
