//! A broker as a follower: one fetch after the other.

use milena_partition_core::{FetchOutcome, FetchedBatches, FetchedPartition, FollowerAction, FollowerFetch};
use milena_storage::Replicated;

use super::Process;
use crate::contents::Contents;
use crate::messages::{Address, Message, Payload};
use crate::planted::Planted;
use crate::world::World;

const FETCH_TIMEOUT_MS: i64 = 60;

impl Process {
    pub(super) fn fetch_if_idle(&mut self, world: &mut World) {
        if self.fetch.take_if(|(_, sent)| world.now - *sent > FETCH_TIMEOUT_MS).is_some() {
            self.fetch_connection = world.next_connection();
        }
        if self.fetch.is_some() {
            return;
        }
        let next = self.run(world, |core, _, context| (core.next_fetch(context), Default::default()));
        if let Some((leader, fetch)) = next {
            self.fetch = Some((fetch, world.now));
            let (from, to) = (Address::Broker(self.id), Address::Broker(leader));
            world.send(
                from,
                to,
                self.fetch_connection,
                Message::Fetch { fetch, high_watermark: self.high_watermark() },
            );
        }
    }

    /// Whether this answer is the one that the follower waits for.
    pub(super) fn takes_answer(&mut self, connection: u64, fetch: &FollowerFetch) -> bool {
        self.fetch.take_if(|(sent, _)| connection == self.fetch_connection && sent == fetch).is_some()
    }

    pub(super) fn on_fetch_response(
        &mut self,
        fetch: &FollowerFetch,
        mut answer: FetchOutcome,
        records: Payload,
        contents: &mut Contents,
        world: &mut World,
    ) {
        // Bytes that are no batches were overtaken by a truncation while the leader sent them.
        let Some(bytes) = records.arrive() else { return };
        let Ok(replicated) = Replicated::new(&bytes) else { return };
        if let FetchOutcome::Records { batches, .. } = &mut answer {
            *batches = FetchedBatches::of(&replicated);
            self.forgets_epoch = batches.is_none() && world.has(Planted::ForgetLastFetchedEpoch);
        }
        let opened = self.run(world, |core, log, context| {
            let reader = log.reader();
            let row = FetchedPartition::new(fetch.position(), answer, &bytes);
            core.on_fetch_response(row, false, |epoch| reader.end_offset_for_epoch(epoch), context)
        });
        let Some((action, bytes)) = opened else { return };
        if world.profile.is_tiered && self.restarts_from_tier(action, contents, world) {
            return;
        }
        match action {
            FollowerAction::None if self.forgets_epoch => self.on_log_changed(world),
            FollowerAction::None => {}
            FollowerAction::Append => self.append_as_follower(bytes, contents, world),
            FollowerAction::StartAtAndAppend(offset) => {
                self.start_at(offset, contents, world);
                self.append_as_follower(bytes, contents, world);
            }
            FollowerAction::TruncateTo(offset) => self.truncate(offset, contents, world),
            FollowerAction::StartAt(offset) => self.start_at(offset, contents, world),
        }
    }

    fn append_as_follower(&mut self, bytes: &[u8], contents: &mut Contents, world: &mut World) {
        self.log.append_as_follower(bytes, world.now).expect("the records continue the log");
        if self.log.needs_write_back() {
            self.begin_sync(world);
        }
        contents.append(bytes);
        self.on_log_changed(world);
        self.fetch_if_idle(world);
    }
}
