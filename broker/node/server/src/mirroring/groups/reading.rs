//! Reads the offsets of the source's groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::{join_all, try_join_all};
use kafka_protocol::ResponseError;
use milena_metadata::image::MetadataImage;
use milena_mirror::offsets::Offsets;
use milena_mirror::offsets::requests::{self, Committed, GroupResult, MANY_GROUPS, TOPIC_NAMES};
use uuid::Uuid;

use super::RoundErrors;
use super::listing::{BROKERS_AT_ONCE, BYTES_MAX, Listed, TOO_MANY};
use crate::mirroring::Link;
use crate::mirroring::source::SourceError;

const GROUPS_PER_REQUEST: usize = 200;
/// Maximum concurrent requests to a broker that supports only one group per request. The same number of connections
/// stays open.
const SINGLE_REQUESTS: usize = 4;
/// Estimated memory of an offset, without its metadata.
const OFFSET_BYTES: usize = 200;

/// A group with its offsets in mirrored partitions.
pub(super) struct Read {
    pub(super) name: Arc<str>,
    pub(super) is_share_group: bool,
    pub(super) committed: Committed,
}

/// Returns the groups whose offsets the source has returned. Share groups come last, because they are slower to write.
pub(super) async fn read(link: &Link, image: &MetadataImage, listed: Vec<Listed>, errors: &RoundErrors) -> Vec<Read> {
    let mut lists: BTreeMap<(bool, i32), Vec<Arc<str>>> = BTreeMap::new();
    for Listed { name, is_share_group, coordinator } in listed {
        lists.entry((is_share_group, coordinator)).or_default().push(name);
    }

    let reader = Reader { link, image, errors, bytes: AtomicUsize::new(0) };
    let (lists, mut read) = (lists.into_iter().collect::<Vec<_>>(), Vec::new());
    for some in lists.chunks(BROKERS_AT_ONCE) {
        let mut calls = Vec::with_capacity(some.len());
        for ((is_share_group, coordinator), groups) in some {
            calls.push(reader.read_at(*coordinator, *is_share_group, groups));
        }
        let results = join_all(calls).await;
        read.extend(results.into_iter().flatten());
    }
    read
}

struct Reader<'a> {
    link: &'a Link,
    image: &'a MetadataImage,
    errors: &'a RoundErrors,
    /// The memory of the offsets that have been read.
    bytes: AtomicUsize,
}

impl Reader<'_> {
    async fn read_at(&self, broker: i32, is_share_group: bool, mut groups: &[Arc<str>]) -> Vec<Read> {
        let (mut read, mut version) = (Vec::new(), MANY_GROUPS);
        while !groups.is_empty() {
            let some = &groups[..groups.len().min(GROUPS_PER_REQUEST)];
            let results = if is_share_group {
                self.start_offsets(broker, some).await
            } else {
                self.committed(broker, some, &mut version).await
            };
            let Ok(results) = results.inspect_err(|error| self.errors.of_all(error)) else { break };

            let (finished, rest) = groups.split_at(results.len());
            groups = rest;
            for (name, result) in finished.iter().zip(results) {
                match result {
                    Ok(committed) if self.reserve_memory(&committed.offsets) => {
                        read.push(Read { name: Arc::clone(name), is_share_group, committed });
                    }
                    Ok(_) => {
                        self.errors.of_all(TOO_MANY);
                        return read;
                    }
                    Err(ResponseError::GroupAuthorizationFailed) => self.errors.of_group(
                        name,
                        "the mirror's user needs the Describe permission on the group at the source. Grant it, or add \
                         the group to mirror.groups.exclude",
                    ),
                    Err(error) => self.errors.of_group(name, format_args!("the source returned {error}")),
                }
            }
        }
        read
    }

    /// Returns the results for the first groups, at least for one. `version` is the version of the last request to this
    /// broker.
    async fn committed(
        &self,
        broker: i32,
        groups: &[Arc<str>],
        version: &mut i16,
    ) -> Result<Vec<GroupResult>, SourceError> {
        let mut calls = Vec::new();
        if *version < MANY_GROUPS {
            for one in groups.chunks(1).take(SINGLE_REQUESTS) {
                calls.push(self.offset_fetch(broker, one));
            }
        } else {
            calls.push(self.offset_fetch(broker, groups));
        }

        let mut all = Vec::new();
        for (used, results) in try_join_all(calls).await? {
            *version = used;
            all.extend(results);
        }
        Ok(all)
    }

    /// Returns the version of the request, and the results.
    async fn offset_fetch(&self, broker: i32, groups: &[Arc<str>]) -> Result<(i16, Vec<GroupResult>), SourceError> {
        let mut used = 0;
        let make = |version: i16| {
            used = version;
            requests::committed_request(groups, version)
        };
        let response = self.link.source.call_up_to(Some(broker), TOPIC_NAMES, make).await?;
        Ok((used, requests::committed(groups, used, &response, &|topic, index| self.find(topic, index))))
    }

    async fn start_offsets(&self, broker: i32, groups: &[Arc<str>]) -> Result<Vec<GroupResult>, SourceError> {
        // For version 1 the source also asks every partition's leader, to compute the lag.
        let response =
            self.link.source.call_up_to(Some(broker), 0, |_| requests::start_offsets_request(groups)).await?;
        Ok(requests::start_offsets(groups, &response, &|topic, index| self.find(topic, index)))
    }

    /// The id of a topic here, if this mirror has copied or copies this partition of it.
    fn find(&self, topic: &str, index: i32) -> Option<Uuid> {
        let mirrors = &self.image.mirrors;
        let id = self.image.topics.by_name(topic).filter(|topic| topic.partitions.contains_key(&index))?.id;
        let is_own = mirrors.topic(id)?.mirror.as_ref() == Some(&self.link.name);
        let is_copy = mirrors.refuses_writes(id, index).is_some() || mirrors.partition(id, index).stop_offset.is_some();
        (is_own && is_copy).then_some(id)
    }

    fn reserve_memory(&self, offsets: &Offsets) -> bool {
        let bytes: usize = offsets.values().map(|offset| OFFSET_BYTES + offset.metadata.len()).sum();
        self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= BYTES_MAX
    }
}
