//! Combines the state batches of a share-partition. Source: `PersisterStateBatchCombiner`.
//!
//! The result does not depend on the order of the writes, so a late or repeated write undoes nothing.

use std::collections::BinaryHeap;

use milena_protocol::Offset;
use milena_protocol::messages::share_state::StateBatch;

pub(super) const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
pub(super) const ARCHIVED: i8 = 4;

/// Where batches overlap, the highest rank counts. Kafka compares only the count and the state, so that a late write with a higher
/// count makes an accepted record available again.
fn rank(batch: &StateBatch) -> (bool, i16, i8) {
    (is_finished(batch), batch.delivery_count, batch.delivery_state)
}

pub(super) fn is_finished(batch: &StateBatch) -> bool {
    matches!(batch.delivery_state, ACKNOWLEDGED | ARCHIVED)
}

/// Returns ascending batches without overlap, from `start_offset` on. Equal neighbours become one batch, and holes stay.
pub(super) fn combine<'a>(batches: impl IntoIterator<Item = &'a StateBatch>, start_offset: Offset) -> Vec<StateBatch> {
    let mut sorted: Vec<&StateBatch> = batches.into_iter().collect();
    sorted.sort_by_key(|batch| batch.first_offset);
    let mut coming = sorted.into_iter().peekable();

    let mut combined: Vec<StateBatch> = Vec::new();
    let mut begun = BinaryHeap::new();
    let mut next_offset = Some(start_offset.max(0));
    while let Some(first_offset) = next_offset {
        while let Some(batch) = coming.next_if(|batch| batch.first_offset <= first_offset) {
            begun.push((rank(batch), batch.last_offset));
        }
        while begun.peek().is_some_and(|(_, last_offset)| *last_offset < first_offset) {
            begun.pop();
        }
        next_offset = coming.peek().map(|batch| batch.first_offset);
        let Some(&(highest, last_offset)) = begun.peek() else { continue };

        let last_offset = next_offset.map_or(last_offset, |next| last_offset.min(next - 1));
        let (_, delivery_count, delivery_state) = highest;
        match combined.last_mut() {
            Some(last) if last.last_offset + 1 == first_offset && rank(last) == highest => {
                last.last_offset = last_offset;
            }
            _ => combined.push(StateBatch { first_offset, last_offset, delivery_state, delivery_count }),
        }
        next_offset = last_offset.checked_add(1);
    }
    combined.shrink_to_fit();
    combined
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    pub(in crate::share_state) fn batch(first: Offset, last: Offset, state: i8, count: i16) -> StateBatch {
        StateBatch { first_offset: first, last_offset: last, delivery_state: state, delivery_count: count }
    }

    /// Some of these end before they begin.
    pub(in crate::share_state) fn any_batches() -> impl Strategy<Value = Vec<StateBatch>> {
        let one = (0..40i64, -2..12i64, 0..3i8, 1..4i16);
        let one = one.prop_map(|(first, width, state, count)| batch(first, first + width, state * 2, count));
        prop::collection::vec(one, 0..8)
    }

    /// The model: the delivery state and count of each offset.
    pub(in crate::share_state) fn by_offset(batches: &[StateBatch], start: Offset) -> BTreeMap<Offset, (i8, i16)> {
        let mut offsets = BTreeMap::new();
        for batch in batches {
            let (state, count) = (batch.delivery_state, batch.delivery_count);
            for offset in batch.first_offset.max(start)..=batch.last_offset {
                let known = offsets.entry(offset).or_insert((state, count));
                let wins = if (known.0 == 0) == (state == 0) { (count, state) > (known.1, known.0) } else { state > 0 };
                if wins {
                    *known = (state, count);
                }
            }
        }
        offsets
    }

    proptest! {
        #[test]
        fn each_offset_gets_its_furthest_state(batches in any_batches(), start_offset in -1..30i64) {
            let combined = combine(&batches, start_offset);
            prop_assert_eq!(by_offset(&combined, 0), by_offset(&batches, start_offset));
            prop_assert!(combined.iter().all(|batch| batch.first_offset <= batch.last_offset));
            for pair in combined.windows(2) {
                let gap = pair[1].first_offset - pair[0].last_offset - 1;
                prop_assert!(gap > 0 || gap == 0 && rank(&pair[0]) != rank(&pair[1]));
            }
        }
    }

    #[test]
    fn the_widest_batches_cost_no_more_than_others() {
        let (min, max) = (Offset::MIN, Offset::MAX);
        let batches = [batch(min, max, 0, 1), batch(max, max, 2, 1), batch(max, min, 4, 1), batch(min, min, 4, 1)];
        assert_eq!(combine(&batches, min), [batch(0, max - 1, 0, 1), batch(max, max, 2, 1)]);
    }
}
