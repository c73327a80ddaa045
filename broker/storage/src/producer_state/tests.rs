//! Sequences, epochs and transactions of the producers of one log.

use milena_protocol::record_batch::Attributes;

use super::*;

const PRODUCER: ProducerId = 7;

fn batch(base_offset: Offset, producer_epoch: ProducerEpoch, base_sequence: i32, count: i32) -> BatchHeader {
    BatchHeader {
        base_offset,
        batch_length: 49,
        leader_epoch: 0,
        crc: 0,
        attributes: Attributes::default(),
        last_offset_delta: count - 1,
        base_timestamp: 100,
        max_timestamp: 100 + base_offset,
        producer_id: PRODUCER,
        producer_epoch,
        base_sequence,
        records_count: count,
    }
}

fn transactional(mut header: BatchHeader) -> BatchHeader {
    header.attributes = header.attributes.with_transactional(true);
    header
}

fn after(batches: &[BatchHeader]) -> ProducerState {
    let mut state = ProducerState::default();
    for header in batches {
        assert_eq!(state.check_data(header, AppendOrigin::Client), Ok(Checked::New));
        state.apply_data(header);
    }
    state
}

#[test]
fn recognises_each_of_the_last_five_batches_and_no_sixth() {
    let batches: Vec<_> = (0..6).map(|index| batch(index * 2, 0, index as i32 * 2, 2)).collect();
    let state = after(&batches);
    for header in &batches[1..] {
        let expected = Checked::Duplicate(BatchMetadata::of(header));
        assert_eq!(state.check_data(header, AppendOrigin::Client), Ok(expected));
    }
    let oldest = state.check_data(&batches[0], AppendOrigin::Client);
    assert!(matches!(oldest, Err(ProducerStateError::OutOfOrderSequence(_))), "{oldest:?}");
}

#[test]
fn rejects_a_batch_with_a_gap_in_sequence() {
    let state = after(&[batch(0, 0, 0, 3)]);
    let gap = state.check_data(&batch(3, 0, 4, 1), AppendOrigin::Client);
    assert!(matches!(gap, Err(ProducerStateError::OutOfOrderSequence(error)) if error.last_sequence == 2));
    assert_eq!(state.check_data(&batch(3, 0, 4, 1), AppendOrigin::Coordinator), Ok(Checked::New));
}

#[test]
fn an_unknown_producer_may_begin_anywhere_and_a_new_epoch_at_zero() {
    let state = after(&[batch(0, 3, 17, 1)]);
    assert_eq!(state.check_data(&batch(1, 4, 0, 1), AppendOrigin::Client), Ok(Checked::New));
    let late = state.check_data(&batch(1, 4, 1, 1), AppendOrigin::Client);
    assert!(matches!(late, Err(ProducerStateError::OutOfOrderSequence(_))));
    let old = state.check_data(&batch(1, 2, 18, 1), AppendOrigin::Client);
    assert!(matches!(old, Err(ProducerStateError::InvalidProducerEpoch(_))));
}

#[test]
fn sequences_wrap_also_inside_a_batch() {
    let wrapping = batch(0, 0, i32::MAX - 1, 4);
    let state = after(&[wrapping]);
    assert_eq!(state.producer(PRODUCER).unwrap().last_sequence(), 1);
    assert_eq!(state.check_data(&batch(4, 0, 2, 1), AppendOrigin::Client), Ok(Checked::New));
    let again = state.check_data(&wrapping, AppendOrigin::Client);
    assert_eq!(again, Ok(Checked::Duplicate(BatchMetadata::of(&wrapping))));
    let state = after(&[batch(0, 0, i32::MAX, 1)]);
    assert_eq!(state.check_data(&batch(1, 0, 0, 1), AppendOrigin::Client), Ok(Checked::New));
}

#[test]
fn a_transaction_is_unstable_until_its_marker_is_below_the_high_watermark() {
    let mut state = after(&[transactional(batch(5, 0, 0, 2))]);
    assert_eq!(state.first_unstable_offset(), Some(5));
    let outside = state.check_data(&batch(7, 0, 2, 1), AppendOrigin::Client);
    assert!(matches!(outside, Err(ProducerStateError::InvalidTxnState(_))));
    let marker = EndTxn { committed: false, coordinator_epoch: 1, timestamp: 200 };
    let aborted = state.apply_marker(&batch(7, 0, -1, 1), &marker).unwrap();
    assert_eq!((aborted.first_offset, aborted.last_offset, aborted.last_stable_offset), (5, 7, 8));
    state.on_high_watermark(7);
    assert_eq!(state.first_unstable_offset(), Some(5));
    state.on_high_watermark(8);
    assert_eq!(state.first_unstable_offset(), None);
}

#[test]
fn a_batch_is_no_duplicate_of_one_whose_transaction_has_ended() {
    for committed in [false, true] {
        let (old, new) = (transactional(batch(0, 0, 0, 2)), transactional(batch(3, 0, 2, 1)));
        let check = |state: &ProducerState, header| state.check_data(header, AppendOrigin::Client);
        let is_refused = |checked| matches!(checked, Err(ProducerStateError::OutOfOrderSequence(_)));
        let mut state = after(&[old]);
        assert_eq!(check(&state, &old), Ok(Checked::Duplicate(BatchMetadata::of(&old))));

        state.apply_marker(&batch(2, 0, -1, 1), &EndTxn { committed, coordinator_epoch: 0, timestamp: 200 });
        assert!(is_refused(check(&state, &old)));

        state.apply_data(&new);
        assert!(is_refused(check(&state, &old)));
        assert_eq!(check(&state, &new), Ok(Checked::Duplicate(BatchMetadata::of(&new))));
    }
}

#[test]
fn a_marker_of_a_replaced_coordinator_is_fenced() {
    let mut state = after(&[transactional(batch(0, 0, 0, 1))]);
    let marker = |coordinator_epoch| EndTxn { committed: true, coordinator_epoch, timestamp: 0 };
    assert_eq!(state.apply_marker(&batch(1, 0, -1, 1), &marker(4)), None);
    let zombie = state.check_marker(&batch(2, 0, -1, 1), &marker(3), 0);
    assert!(matches!(zombie, Err(ProducerStateError::TransactionCoordinatorFenced(_))));
    assert_eq!(state.check_marker(&batch(2, 1, -1, 1), &marker(4), 0), Ok(()));
}

#[test]
fn from_version_2_on_a_marker_never_ends_the_transaction_after_its_own() {
    let open = after(&[transactional(batch(0, 3, 0, 1))]);
    let marker = EndTxn { committed: true, coordinator_epoch: 0, timestamp: 0 };
    let late = open.check_marker(&batch(1, 3, -1, 1), &marker, 2);
    assert!(matches!(late, Err(ProducerStateError::InvalidProducerEpoch(_))));
    assert_eq!(open.check_marker(&batch(1, 3, -1, 1), &marker, 0), Ok(()));
    assert_eq!(open.check_marker(&batch(1, 4, -1, 1), &marker, 2), Ok(()));
    let mut ended = open;
    ended.apply_marker(&batch(1, 4, -1, 1), &marker);
    assert_eq!(ended.check_marker(&batch(2, 4, -1, 1), &marker, 2), Ok(()), "written once more");
}

/// Begins the verification of a batch and gives the origin with which it may then be appended.
fn verified(state: &mut ProducerState, header: &BatchHeader, kind: Verification) -> AppendOrigin {
    AppendOrigin::Verified(state.begin_verification(TransactionalWriter::of(header), kind, 0, 0).unwrap())
}

#[test]
fn a_transaction_begins_only_with_the_guard_of_its_own_verification() {
    let mut state = ProducerState::default();
    let refused = |checked| matches!(checked, Err(ProducerStateError::InvalidTxnState(_)));
    let first = transactional(batch(0, 0, 0, 1));
    assert!(refused(state.check_data(&first, AppendOrigin::Verified(None))));
    let stale = verified(&mut state, &first, Verification::Explicit);
    assert_eq!(verified(&mut state, &first, Verification::Explicit), stale);
    // A timeout ends the transaction while its coordinator is asked.
    let marker = EndTxn { committed: false, coordinator_epoch: 0, timestamp: 0 };
    state.apply_marker(&batch(0, 0, -1, 1), &marker);
    assert!(refused(state.check_data(&first, stale)));
    let fresh = verified(&mut state, &first, Verification::Explicit);
    assert!(refused(state.check_data(&first, stale)));
    assert_eq!(state.check_data(&first, fresh), Ok(Checked::New));
    state.apply_data(&first);
    let second = transactional(batch(1, 0, 1, 1));
    assert_eq!(verified(&mut state, &second, Verification::Explicit), AppendOrigin::Verified(None));
    assert_eq!(state.check_data(&second, AppendOrigin::Verified(None)), Ok(Checked::New));
}

#[test]
fn while_a_batch_is_tried_again_a_later_one_does_not_take_its_place() {
    let mut state = ProducerState::default();
    let [first, second] = [0, 1].map(|sequence| transactional(batch(0, 0, sequence, 1)));
    verified(&mut state, &first, Verification::Explicit);
    let origin = verified(&mut state, &second, Verification::Explicit);
    assert!(matches!(state.check_data(&second, origin), Err(ProducerStateError::OutOfOrderSequence(_))));
    assert_eq!(state.check_data(&first, origin), Ok(Checked::New));
}

#[test]
fn a_producer_that_adds_partitions_by_writing_begins_at_zero_everywhere() {
    let fifth = transactional(batch(0, 0, 5, 1));
    for (kind, is_new) in [(Verification::Explicit, true), (Verification::Implicit, false)] {
        let mut state = ProducerState::default();
        let origin = verified(&mut state, &fifth, kind);
        assert_eq!(state.check_data(&fifth, origin).is_ok(), is_new, "{kind:?}");
    }
}

#[test]
fn a_late_marker_leaves_the_verification_of_the_next_transaction_alone() {
    let mut state = after(&[transactional(batch(0, 0, 0, 1))]);
    let next = transactional(batch(2, 1, 0, 1));
    let origin = verified(&mut state, &next, Verification::Implicit);
    let marker = EndTxn { committed: true, coordinator_epoch: 0, timestamp: 0 };
    state.apply_marker(&batch(1, 1, -1, 1), &marker);
    assert_eq!(state.check_data(&next, origin), Ok(Checked::New));
}

#[test]
fn a_marker_with_a_new_epoch_forgets_the_batches() {
    let mut state = after(&[transactional(batch(0, 0, 0, 1))]);
    let marker = EndTxn { committed: true, coordinator_epoch: 0, timestamp: 0 };
    state.apply_marker(&batch(1, 1, -1, 1), &marker);
    let entry = state.producer(PRODUCER).unwrap();
    assert_eq!((entry.producer_epoch, entry.last_sequence()), (1, -1));
    assert_eq!(state.check_data(&batch(2, 1, 0, 1), AppendOrigin::Client), Ok(Checked::New));
}

#[test]
fn producers_expire_after_their_last_timestamp_unless_a_transaction_is_open() {
    let mut state = after(&[batch(0, 0, 0, 1)]);
    state.expire(0, 100);
    state.expire(199, 100);
    assert!(!state.is_empty());
    state.expire(200, 100);
    assert!(state.is_empty());
    let mut state = after(&[transactional(batch(0, 0, 0, 1))]);
    state.expire(0, 100);
    state.expire(i64::MAX, 100);
    assert!(!state.is_empty());
}

/// A backfill wrote events that were two days old. Each check forgot its producer, and a retry was written twice.
#[test]
fn a_producer_with_old_timestamps_expires_only_when_it_is_idle() {
    const DAY: i64 = 86_400_000;
    let (mut state, mut now) = (ProducerState::default(), 2 * DAY);
    for sequence in 0..3 {
        now += 2 * IDLE_MS_MIN;
        let header = batch(sequence.into(), 0, sequence, 1);
        state.apply_data(&header);
        state.expire(now, DAY);
        state.expire(now + IDLE_MS_MIN - 1, DAY);
        assert_eq!(state.check_data(&header, AppendOrigin::Client), Ok(Checked::Duplicate(BatchMetadata::of(&header))));
    }
    state.expire(now + IDLE_MS_MIN, DAY);
    assert!(state.is_empty());
}
