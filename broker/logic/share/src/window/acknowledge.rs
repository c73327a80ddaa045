//! Applies a member's acknowledgements. For one partition, either all acknowledgements of a request are applied, or
//! none.

use std::ops::Range;

use kafka_protocol::ResponseError;
use milena_protocol::Offset;
use milena_protocol::messages::share_fetch::AcknowledgementBatch;

use super::{Cause, State, Window};
use crate::{Millis, ShareConfig};

/// The types of acknowledgements. A gap is an offset without a record.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// Why acknowledgements were rejected: Kafka's error and its message.
pub type AcknowledgeError = (ResponseError, &'static str);

const NOT_FOUND: AcknowledgeError =
    invalid_state("Batch record not found. The request batch offsets are not found in the cache.");
const FIRST_TOO_HIGH: AcknowledgeError =
    (ResponseError::InvalidRequest, "Batch record not found. The first offset in request is past acquired records.");
const LAST_TOO_HIGH: AcknowledgeError =
    (ResponseError::InvalidRequest, "Batch record not found. The last offset in request is past acquired records.");
const BATCH_NOT_ACQUIRED: AcknowledgeError =
    invalid_state("The batch cannot be acknowledged. The batch is not in the acquired state.");
const OFFSET_NOT_ACQUIRED: AcknowledgeError =
    invalid_state("The offset cannot be acknowledged. The offset is not acquired.");
const BATCH_OF_OTHER: AcknowledgeError = invalid_state("Member is not the owner of batch record");
const OFFSET_OF_OTHER: AcknowledgeError = invalid_state("Member is not the owner of offset");
const NO_RENEWALS: AcknowledgeError = invalid_state("Renewing acquisition locks is not enabled for the group.");

const fn invalid_state(message: &'static str) -> AcknowledgeError {
    (ResponseError::InvalidRecordState, message)
}

/// The numbers of acknowledged offsets, by type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counted {
    pub gaps: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    pub renewed: u64,
}

impl Counted {
    /// Whether a delivery has ended. The response must then wait until the next change is stored.
    pub fn must_be_stored(&self) -> bool {
        self.gaps + self.accepted + self.released + self.rejected > 0
    }
}

/// Whether the batches ascend, and each has one known type, or one for each offset.
pub fn are_well_formed(batches: &[AcknowledgementBatch], may_renew: bool) -> bool {
    let types = GAP..=if may_renew { RENEW } else { REJECT };
    let mut lowest = -1;
    batches.iter().all(|AcknowledgementBatch { first_offset, last_offset, acknowledge_types }| {
        let count = acknowledge_types.len() as u64;
        (std::mem::replace(&mut lowest, *last_offset)..=*last_offset).contains(first_offset)
            && (count == 1 || count.checked_sub(1) == Some(last_offset.abs_diff(*first_offset)))
            && acknowledge_types.iter().all(|kind| types.contains(kind))
    })
}

impl Window {
    /// Takes acknowledgements that [are well-formed](are_well_formed). Those below the start offset are ignored.
    ///
    /// # Errors
    /// The member does not hold one of the records, or may not renew. Nothing has changed then.
    pub fn acknowledge(
        &mut self,
        member: &str,
        batches: &[AcknowledgementBatch],
        now: Millis,
        config: &ShareConfig,
    ) -> Result<Counted, AcknowledgeError> {
        let mut checked_until = self.start_offset;
        for batch in batches.iter().filter(|batch| batch.last_offset >= self.start_offset) {
            let offsets = batch.first_offset.max(self.start_offset)..batch.last_offset.saturating_add(1);
            self.check_held(member, offsets.clone())?;
            if offsets.start < std::mem::replace(&mut checked_until, offsets.end) {
                return Err(OFFSET_NOT_ACQUIRED);
            }
            if !config.renew_acknowledge_enable && batch.acknowledge_types.contains(&RENEW) {
                return Err(NO_RENEWALS);
            }
        }

        let mut counted = Counted::default();
        for (offsets, kind) in batches.iter().flat_map(stretches) {
            let offsets = offsets.start.max(self.start_offset)..offsets.end;
            if offsets.is_empty() {
                continue;
            }
            let (count, ending) = match kind {
                ACCEPT => (&mut counted.accepted, Some(State::Acknowledged)),
                RELEASE => (&mut counted.released, Some(State::Available)),
                REJECT => (&mut counted.rejected, Some(State::given_up(Cause::Rejected, config))),
                RENEW => (&mut counted.renewed, None),
                _ => (&mut counted.gaps, Some(State::Archived)),
            };
            *count += offsets.end.abs_diff(offsets.start);
            for run in self.runs_in(offsets) {
                if let Some(ending) = &ending {
                    run.end_delivery(ending.clone(), config);
                } else if let State::Acquired { lock_ends, .. } = &mut run.state {
                    *lock_ends = now + Millis::from(config.record_lock_duration_ms);
                }
            }
        }
        self.has_changed |= counted.must_be_stored();
        Ok(counted)
    }

    fn check_held(&self, member: &str, offsets: Range<Offset>) -> Result<(), AcknowledgeError> {
        self.runs.range(..=offsets.start).next_back().ok_or(NOT_FOUND)?;
        let end = self.runs.range(..offsets.end).next_back().map_or(Offset::MIN, |(_, run)| run.end);
        if end < offsets.end {
            return Err(if end <= offsets.start { FIRST_TOO_HIGH } else { LAST_TOO_HIGH });
        }

        let mut offset = offsets.start;
        while offset < offsets.end {
            // Unlike this code, Kafka skips a hole, and confirms an accept that it does not store.
            let (first, run) = self.run_at(offset).ok_or(OFFSET_NOT_ACQUIRED)?;
            match (run.holder(), run.portion == (first..run.end)) {
                (Some(holder), _) if holder == member => offset = run.end,
                (Some(_), true) => return Err(BATCH_OF_OTHER),
                (Some(_), false) => return Err(OFFSET_OF_OTHER),
                (None, true) => return Err(BATCH_NOT_ACQUIRED),
                (None, false) => return Err(OFFSET_NOT_ACQUIRED),
            }
        }
        Ok(())
    }
}

/// The adjacent offsets of a batch that have the same type.
fn stretches(batch: &AcknowledgementBatch) -> impl Iterator<Item = (Range<Offset>, i8)> {
    let mut end = batch.first_offset;
    batch.acknowledge_types.chunk_by(PartialEq::eq).map(move |same| {
        let start = end;
        end = match batch.acknowledge_types.len() {
            1 => batch.last_offset.saturating_add(1),
            _ => start.saturating_add(same.len() as i64),
        };
        (start..end, same[0])
    })
}
