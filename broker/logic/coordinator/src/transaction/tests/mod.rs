//! Each rule of the coordinator in a sentence.

mod driver;
mod fates;
mod model;

use std::sync::Arc;

use kafka_protocol::ResponseError as Error;
use milena_protocol::control_record::TransactionResult::{Abort, Commit};

use super::request::{TransactionEffect, TransactionFilter, TransactionReply, TransactionRequest};
use super::transition::LAST_EPOCH;
use crate::shard::{ProducerIdAndEpoch, Shard};
use driver::{Driver, ID, topic};

fn producer(producer_id: i64, producer_epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { producer_id, producer_epoch }
}

#[test]
fn a_new_id_begins_with_epoch_0_and_every_further_producer_fences_the_one_before() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    assert_eq!(first, producer(1000, 0));
    assert_eq!(driver.init(None), Ok(producer(1000, 1)));
    assert_eq!(driver.add(first, &[0], 2), Err(Error::ProducerFenced));
    assert_eq!(driver.end(first, Abort, 2), Err(Error::ProducerFenced));
    assert_eq!(driver.init(Some(first)), Err(Error::ProducerFenced));
}

#[test]
fn init_refuses_an_empty_id_and_a_timeout_out_of_range() {
    let mut driver = Driver::new(2);
    for (transactional_id, transaction_timeout_ms, error) in [
        ("", 60_000, Error::InvalidRequest),
        (ID, 0, Error::InvalidTransactionTimeout),
        (ID, -1, Error::InvalidTransactionTimeout),
        (ID, 900_001, Error::InvalidTransactionTimeout),
    ] {
        let transactional_id = transactional_id.into();
        let request = TransactionRequest::InitProducerId {
            transactional_id,
            transaction_timeout_ms,
            expected: None,
            new_producer_id: None,
        };
        assert_eq!(driver.submit(request), TransactionReply::Error(error));
    }
    assert_eq!(driver.log, []);
}

#[test]
fn a_producer_raises_its_own_epoch_and_may_repeat_that_until_somebody_else_has() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    let second = driver.init(Some(first)).unwrap();
    assert_eq!(second, producer(1000, 1));
    assert_eq!(driver.init(Some(first)), Ok(second));
    driver.reload();
    assert_eq!(driver.init(Some(first)), Ok(second));
    assert_eq!(driver.init(Some(producer(7, 0))), Err(Error::ProducerFenced));
    assert_eq!(driver.init(None), Ok(producer(1000, 2)));
    assert_eq!(driver.init(Some(first)), Err(Error::ProducerFenced));
    assert_eq!(driver.init(Some(second)), Err(Error::ProducerFenced));
}

#[test]
fn a_producer_of_a_forgotten_id_gets_a_new_producer_id_and_may_ask_for_it_again() {
    let mut driver = Driver::new(2);
    for _ in 0..3 {
        assert_eq!(driver.init(Some(producer(7, 3))), Ok(producer(1000, 0)));
    }
}

#[test]
fn a_late_or_fenced_epoch_bump_leaves_the_transaction_of_the_current_producer() {
    let mut driver = Driver::new(2);
    let fenced = driver.init(None).unwrap();
    let before = driver.init(None).unwrap();
    let current = driver.init(Some(before)).unwrap();
    driver.add(current, &[0], 0).unwrap();
    for state in ["Ongoing", "CompleteCommit"] {
        assert_eq!([fenced, before].map(|stale| driver.init(Some(stale))), [Err(Error::ProducerFenced); 2]);
        assert_eq!((driver.state(), driver.end(current, Commit, 0)), (state, Ok(current)));
        driver.settle();
    }
}

#[test]
fn a_producer_that_raises_its_epoch_in_a_transaction_does_not_fence_itself() {
    for server in [1, 2] {
        for (epoch, next) in [(0, producer(1000, 1)), (LAST_EPOCH, producer(1001, 0))] {
            let mut driver = Driver::new(server);
            driver.init(None).unwrap();
            let first = driver.set_epoch(epoch);
            driver.add(first, &[0], 0).unwrap();
            assert_eq!(driver.init(Some(first)), Err(Error::ConcurrentTransactions));
            driver.settle();
            assert_eq!([(); 3].map(|()| driver.init(Some(first))), [Ok(next); 3]);
        }
    }
}

#[test]
fn init_aborts_an_open_transaction_first_and_has_the_producer_come_again() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    driver.add(first, &[0, 1], 2).unwrap();
    assert_eq!(driver.init(None), Err(Error::ConcurrentTransactions));
    assert_eq!(driver.init(None), Err(Error::ConcurrentTransactions));
    assert_eq!(driver.state(), "PrepareAbort");
    let effects = driver.settle();
    assert_eq!(
        effects,
        [TransactionEffect::WriteMarkers {
            transactional_id: ID.into(),
            producer: producer(1000, 1),
            coordinator_epoch: 1,
            result: Abort,
            transaction_version: 2,
            partitions: topic(&[0, 1]),
        }]
    );
    assert_eq!(driver.init(None), Ok(producer(1000, 2)));
}

#[test]
fn a_producer_without_epochs_left_goes_on_with_a_new_id_and_may_ask_for_it_again() {
    let mut driver = Driver::new(2);
    driver.init(None).unwrap();
    let last = driver.set_epoch(LAST_EPOCH);
    let next = driver.init(Some(last)).unwrap();
    assert_eq!(next, producer(1001, 0));
    assert_eq!(driver.init(Some(last)), Ok(next));
    assert_eq!(driver.init(None), Ok(producer(1001, 1)));
    assert_eq!(driver.init(Some(last)), Err(Error::ProducerFenced));
}

#[test]
fn partitions_join_once_and_only_for_the_present_producer() {
    let mut driver = Driver::new(2);
    assert_eq!(driver.add(producer(1000, 0), &[0], 0), Err(Error::InvalidProducerIdMapping));
    let first = driver.init(None).unwrap();
    driver.add(first, &[1], 0).unwrap();
    driver.add(first, &[0, 1], 0).unwrap();
    let written = driver.log.len();
    driver.add(first, &[1], 2).unwrap();
    assert_eq!(driver.log.len(), written);
    assert_eq!(driver.value().transaction_partitions, Some(topic(&[0, 1])));
    assert_eq!(driver.add(producer(1001, 0), &[0], 0), Err(Error::InvalidProducerIdMapping));
    assert_eq!(driver.add(producer(1000, 1), &[0], 0), Err(Error::ProducerFenced));
    driver.end(first, Commit, 0).unwrap();
    assert_eq!(driver.add(first, &[0], 0), Err(Error::ConcurrentTransactions));
}

/// A network cut hid the change of leader from a coordinator. It took the producer's next transaction for the one that it knew,
/// and agreed at once. The records then joined the earlier transaction, and its marker committed them.
#[test]
fn a_repeated_request_of_a_producer_that_keeps_its_epoch_is_answered_only_with_a_record() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    for result in [Commit, Abort] {
        driver.add(first, &[0, 1], 0).unwrap();
        let (written, began) = (driver.log.len(), driver.value().transaction_start_timestamp_ms);
        driver.now += 1000;
        driver.add(first, &[1], 0).unwrap();
        assert_eq!((driver.log.len(), driver.value().transaction_start_timestamp_ms), (written + 1, began));
        assert_eq!(driver.value().transaction_partitions, Some(topic(&[0, 1])));

        driver.end(first, result, 0).unwrap();
        driver.settle();
        let (written, ended) = (driver.log.len(), driver.value().clone());
        assert_eq!(driver.end(first, result, 0), Ok(first));
        assert_eq!((driver.log.len(), driver.value()), (written + 1, &ended));
        assert_eq!(driver.settle(), []);
    }
}

#[test]
fn verification_tells_of_each_partition_whether_it_is_in_the_transaction() {
    let mut driver = Driver::new(2);
    let verify = |driver: &mut Driver, producer| {
        let transactional_id = ID.into();
        let partitions = topic(&[0, 1]);
        match driver.submit(TransactionRequest::VerifyPartitions { transactional_id, producer, partitions }) {
            TransactionReply::Verified(errors) => {
                errors.into_iter().map(|((_, partition), error)| (partition, error)).collect::<Vec<_>>()
            }
            reply => panic!("{reply:?}"),
        }
    };
    let all = |error| vec![(0, error), (1, error)];
    assert_eq!(verify(&mut driver, producer(1000, 0)), all(Error::InvalidProducerIdMapping));
    let first = driver.init(None).unwrap();
    assert_eq!(verify(&mut driver, first), all(Error::TransactionAbortable));
    driver.add(first, &[1], 0).unwrap();
    assert_eq!(verify(&mut driver, first), [(0, Error::TransactionAbortable)]);
    assert_eq!(verify(&mut driver, producer(1000, 1)), all(Error::ProducerFenced));
    driver.end(first, Commit, 0).unwrap();
    assert_eq!(verify(&mut driver, first), all(Error::ConcurrentTransactions));
}

#[test]
fn an_old_client_keeps_its_epoch_and_may_repeat_the_end_that_it_asked_for() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    assert_eq!(driver.end(first, Commit, 0), Err(Error::InvalidTxnState));
    for (result, opposite) in [(Commit, Abort), (Abort, Commit)] {
        driver.add(first, &[0], 0).unwrap();
        assert_eq!(driver.end(first, result, 0), Ok(first));
        assert_eq!(driver.end(first, result, 0), Err(Error::ConcurrentTransactions));
        assert_eq!(driver.end(first, opposite, 0), Err(Error::ConcurrentTransactions));
        assert_eq!(driver.end(producer(1000, 1), result, 0), Err(Error::ProducerFenced));
        driver.settle();
        assert_eq!(driver.end(first, result, 0), Ok(first));
        assert_eq!(driver.end(first, opposite, 0), Err(Error::InvalidTxnState));
    }
}

#[test]
fn with_kip_890_every_end_raises_the_epoch_and_a_repeated_request_hears_the_same() {
    let mut driver = Driver::new(2);
    let mut current = driver.init(None).unwrap();
    for (result, opposite, error) in [(Commit, Abort, Error::InvalidTxnState), (Abort, Commit, Error::ProducerFenced)] {
        driver.add(current, &[0], 2).unwrap();
        let next = driver.end(current, result, 2).unwrap();
        assert_eq!(next, producer(1000, current.producer_epoch + 1));
        assert_eq!(driver.end(current, result, 2), Err(Error::ConcurrentTransactions));
        driver.settle();
        assert_eq!(driver.end(current, result, 2), Ok(next));
        assert_eq!(driver.end(current, opposite, 2), Err(error));
        driver.reload();
        assert_eq!(driver.end(current, result, 2), Ok(next));
        current = next;
    }
}

/// franz-go aborts a transaction in which nothing was produced, often within the millisecond in which the one before was committed. It was
/// taken for fenced then, and gave up.
#[test]
fn while_markers_are_written_the_producer_and_everybody_else_come_again() {
    for epoch in [0, LAST_EPOCH] {
        let mut driver = Driver::new(2);
        driver.init(None).unwrap();
        let before = driver.set_epoch(epoch);
        driver.add(before, &[0], 2).unwrap();
        let next = driver.end(before, Commit, 2).unwrap();
        for client in [before, next, producer(1, 1)] {
            for result in [Commit, Abort] {
                assert_eq!(driver.end(client, result, 2), Err(Error::ConcurrentTransactions), "{client:?}");
            }
            assert_eq!(driver.add(client, &[0], 2), Err(Error::ConcurrentTransactions), "{client:?}");
            assert_eq!(driver.init(Some(client)), Err(Error::ConcurrentTransactions), "{client:?}");
        }
        driver.settle();
        assert!(driver.end(next, Abort, 2).is_ok());
    }
}

/// Kafka 4.3.1 takes the abort for one that was asked for before, and gives the fenced producer the epoch of the living one.
#[test]
fn who_was_fenced_by_an_older_client_is_not_taken_for_one_that_lost_its_answer() {
    let mut driver = Driver::new(2);
    let fenced = driver.init(None).unwrap();
    let living = driver.init(None).unwrap();
    driver.add(living, &[0], 0).unwrap();
    driver.end(living, Abort, 0).unwrap();
    driver.settle();
    assert_eq!(driver.end(fenced, Abort, 2), Err(Error::ProducerFenced));
}

#[test]
fn with_kip_890_a_transaction_without_partitions_is_complete_at_once() {
    for (result, state) in [(Commit, "CompleteCommit"), (Abort, "CompleteAbort")] {
        let mut driver = Driver::new(2);
        let first = driver.init(None).unwrap();
        let second = driver.end(first, result, 2).unwrap();
        assert_eq!((second, driver.state()), (producer(1000, 1), state));
        assert_eq!(driver.end(first, result, 2), Ok(second));
        assert_eq!(driver.end(second, Commit, 2), Ok(producer(1000, 2)));
        assert_eq!(driver.end(producer(1000, 2), Abort, 2), Ok(producer(1000, 3)));
        assert_eq!(driver.settle(), []);
    }
}

#[test]
fn the_last_epoch_ends_with_its_transaction_and_the_producer_goes_on_with_a_new_id() {
    let mut driver = Driver::new(2);
    driver.init(None).unwrap();
    let last = driver.set_epoch(LAST_EPOCH);
    driver.add(last, &[0], 2).unwrap();
    let next = driver.end(last, Commit, 2).unwrap();
    assert_eq!(next, producer(1001, 0));
    assert_eq!(driver.end(last, Commit, 2), Err(Error::ConcurrentTransactions));
    let [TransactionEffect::WriteMarkers { producer: marked, .. }] = &driver.settle()[..] else { panic!() };
    assert_eq!(*marked, producer(1000, i16::MAX));
    assert_eq!(driver.end(last, Commit, 2), Ok(next));
    assert_eq!(driver.add(last, &[0], 2), Err(Error::InvalidProducerIdMapping));
    driver.add(next, &[0], 2).unwrap();
}

#[test]
fn a_transaction_is_complete_when_its_last_partition_has_a_marker() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    driver.add(first, &[0, 1, 2], 0).unwrap();
    driver.end(first, Commit, 0).unwrap();
    let written = |coordinator_epoch, partitions: &[i32]| TransactionRequest::MarkersWritten {
        transactional_id: ID.into(),
        producer: first,
        coordinator_epoch,
        partitions: topic(partitions),
    };
    driver.submit(written(1, &[2, 0]));
    assert_eq!((driver.state(), driver.value().transaction_partitions.clone()), ("PrepareCommit", Some(topic(&[1]))));
    driver.submit(written(0, &[0, 1, 2]));
    assert_eq!(driver.state(), "PrepareCommit");
    driver.submit(written(1, &[1]));
    assert_eq!(driver.state(), "CompleteCommit");
    let written_records = driver.log.len();
    driver.submit(written(1, &[1]));
    assert_eq!(driver.log.len(), written_records);
}

#[test]
fn a_new_coordinator_sends_the_markers_of_prepared_transactions_again() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    driver.add(first, &[0, 1], 2).unwrap();
    driver.end(first, Commit, 2).unwrap();
    let sent = driver.effects.clone();
    driver.reload();
    let again = driver.settle();
    assert_eq!((sent.len(), again.len()), (1, 1));
    let TransactionEffect::WriteMarkers { coordinator_epoch, result, partitions, .. } = &again[0] else { panic!() };
    assert_eq!((*coordinator_epoch, *result, partitions), (2, Commit, &topic(&[0, 1])));
    assert_eq!(driver.state(), "CompleteCommit");
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted_and_its_producer_fenced() {
    for (server, epochs) in [(2, [0, LAST_EPOCH]), (0, [0, 5])] {
        for epoch in epochs {
            let mut driver = Driver::new(server);
            driver.init(None).unwrap();
            let first = driver.set_epoch(epoch);
            driver.add(first, &[0], 0).unwrap();
            driver.sleep(60_000);
            assert_eq!((driver.settle(), driver.state()), (vec![], "Ongoing"));
            driver.sleep(10_000);
            assert_eq!((driver.settle().len(), driver.state()), (2, "CompleteAbort"));
            assert!(driver.end(first, Commit, 0).is_err(), "epoch {epoch}");
            assert!(driver.init(None).unwrap() > first);
        }
    }
}

#[test]
fn a_transaction_does_not_wait_for_a_clock_that_was_set_back() {
    for (difference, state) in [(50_000, "Ongoing"), (3_600_000, "CompleteAbort")] {
        let mut driver = Driver::new(2);
        let producer = driver.init(None).unwrap();
        driver.add(producer, &[0], 0).unwrap();
        driver.wall_start -= difference;
        driver.sleep(10_000);
        driver.settle();
        assert_eq!(driver.state(), state);
    }
}

#[test]
fn transactions_that_are_all_late_are_aborted_some_at_a_time() {
    let mut driver = Driver::new(2);
    for id in 0..2500 {
        let transactional_id: Arc<str> = format!("id-{id}").into();
        driver.submit(TransactionRequest::InitProducerId {
            transactional_id: Arc::clone(&transactional_id),
            transaction_timeout_ms: 60_000,
            expected: None,
            new_producer_id: None,
        });
        let added = driver.submit(TransactionRequest::AddPartitions {
            transactional_id,
            producer: producer(1000 + id, 0),
            partitions: topic(&[0]),
            client_transaction_version: 0,
        });
        assert_eq!(added, TransactionReply::Done);
    }
    driver.now += 70_000;
    let aborted = [0, 100, 100].map(|pause_ms| {
        driver.sleep(pause_ms);
        let effects = driver.settle();
        effects.iter().filter(|effect| matches!(effect, TransactionEffect::AbortTimedOut { .. })).count()
    });
    assert_eq!(aborted, [1000, 1000, 500]);
}

#[test]
fn a_producer_learns_at_its_commit_that_its_transaction_was_aborted() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    driver.add(first, &[0], 2).unwrap();
    driver.sleep(70_000);
    driver.settle();
    assert_eq!(driver.end(first, Commit, 2), Err(Error::ProducerFenced));
    assert_eq!(driver.end(first, Abort, 2), Ok(producer(1000, 1)));
}

#[test]
fn a_transaction_that_ended_just_in_time_is_not_aborted() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    driver.add(first, &[0], 0).unwrap();
    driver.sleep(70_000);
    driver.end(first, Commit, 0).unwrap();
    driver.settle();
    assert_eq!(driver.state(), "CompleteCommit");
}

#[test]
fn ids_that_nobody_uses_are_forgotten_but_never_with_an_open_transaction() {
    let mut driver = Driver::new(2);
    driver.settings.transaction_max_timeout_ms = i32::MAX;
    for id in 0..2500 {
        let request = TransactionRequest::InitProducerId {
            transactional_id: format!("id-{id}").into(),
            transaction_timeout_ms: i32::MAX,
            expected: None,
            new_producer_id: None,
        };
        driver.submit(request);
    }
    driver.submit(TransactionRequest::AddPartitions {
        transactional_id: "id-7".into(),
        producer: producer(1007, 0),
        partitions: topic(&[0]),
        client_transaction_version: 0,
    });
    driver.sleep(604_800_000 - 1);
    assert_eq!(driver.shard.transactions.len(), 2500);
    driver.sleep(3_600_000);
    driver.settle();
    assert_eq!(driver.shard.transactions.keys().map(|id| &**id).collect::<Vec<_>>(), ["id-7"]);
    driver.reload();
    assert_eq!(driver.shard.transactions.len(), 1);
}

#[test]
fn describes_what_is_under_way() {
    let mut driver = Driver::new(2);
    let describe = |id: &str| TransactionRequest::Describe { transactional_id: id.into() };
    assert_eq!(driver.submit(describe("")), TransactionReply::Error(Error::InvalidRequest));
    assert_eq!(driver.submit(describe(ID)), TransactionReply::Error(Error::TransactionalIdNotFound));
    let first = driver.init(None).unwrap();
    driver.add(first, &[3], 0).unwrap();
    let TransactionReply::Described(described) = driver.submit(describe(ID)) else { panic!() };
    assert_eq!((&*described.transaction_state, described.transaction_timeout_ms), ("Ongoing", 60_000));
    assert_eq!((&**described.topics[0].topic, &described.topics[0].partitions[..]), ("first", &[3][..]));
}

#[test]
fn lists_by_state_producer_duration_and_pattern() {
    let mut driver = Driver::new(2);
    let first = driver.init(None).unwrap();
    driver.add(first, &[0], 0).unwrap();
    driver.now += 1000;
    let mut check = |states: &[&str], producer_ids: &[i64], duration_ms, pattern, is_listed: bool| {
        let (filter, _) =
            TransactionFilter::new(states.iter().copied(), producer_ids.iter().copied(), duration_ms, pattern).unwrap();
        let filter = Arc::new(filter);
        let TransactionReply::Listed(listed) = driver.submit(TransactionRequest::List(Arc::clone(&filter))) else {
            panic!()
        };
        let listed: Vec<_> = listed.iter().filter(|listed| filter.matches(&listed.transactional_id)).collect();
        assert_eq!(listed.len(), usize::from(is_listed), "{states:?} {producer_ids:?} {duration_ms} {pattern:?}");
    };
    check(&[], &[], -1, None, true);
    check(&["Empty", "Ongoing"], &[1000], 999, Some("or.*"), true);
    check(&["Empty"], &[], -1, None, false);
    check(&["Nonsense"], &[], -1, None, false);
    check(&[], &[1], -1, None, false);
    check(&[], &[], 1000, None, false);
    check(&[], &[], -1, Some("order"), false);
    check(&[], &[], -1, Some("x|order|orders"), true);
    check(&[], &[], -1, Some(""), true);
    let (_, unknown) = TransactionFilter::new(["Ongoing", "ongoing"], [], -1, None).unwrap();
    assert_eq!(unknown, ["ongoing"]);
    for pattern in ["(", "a)(b", r"(a)\1", "(((x{1000}){1000}){1000})"] {
        assert!(TransactionFilter::new([], [], -1, Some(pattern)).is_err(), "{pattern}");
    }
}

#[test]
fn a_pattern_for_ids_has_the_syntax_of_re2_and_knows_all_characters() {
    let matches = |pattern, id| TransactionFilter::new([], [], -1, Some(pattern)).unwrap().0.matches(id);
    for pattern in [r"\Qorders.eu\E.*", r"[\w-.]+", "orders.*|{job}.*", "orders.eu-[[0]", "orders.eu-[0&&1]"] {
        assert!(matches(pattern, "orders.eu-0") && !matches(pattern, "other id"), "{pattern}");
    }
    for pattern in ["z.rich", "z[^u]rich", r"z\Wrich", r"\pL+"] {
        assert!(matches(pattern, "zürich"), "{pattern}");
    }
}

#[test]
fn ids_that_clients_make_up_take_no_more_than_the_memory_that_is_left_and_others_go_on() {
    let mut driver = Driver::new(2);
    let producer = driver.init(None).unwrap();
    driver.memory_available = 1_000;
    let made_up = TransactionRequest::InitProducerId {
        transactional_id: "made up".into(),
        transaction_timeout_ms: 60_000,
        expected: None,
        new_producer_id: None,
    };
    assert_eq!(driver.submit(made_up.clone()), TransactionReply::Error(Error::CoordinatorNotAvailable));
    assert_eq!(driver.add(producer, &[0], 2), Err(Error::CoordinatorNotAvailable));
    let producer = driver.init(None).unwrap();
    driver.memory_available = 100_000;
    driver.add(producer, &[0], 2).unwrap();
    assert!(matches!(driver.submit(made_up), TransactionReply::Producer(_)));
}

#[test]
fn the_clock_of_sessions_and_the_wall_clock_are_not_mixed_up() {
    let driver = Driver::new(2);
    assert_eq!(driver.shard.deadline(), Some(10_000));
}

/// It needs no marker, so it completes at once. The check of decisions must not take that for a bug.
#[test]
fn a_transaction_without_partitions_ends() {
    let mut driver = Driver::new(0);
    let producer = driver.init(None).unwrap();
    let (transactional_id, partitions) = (ID.into(), Default::default());
    driver.submit(TransactionRequest::AddPartitions {
        transactional_id,
        producer,
        partitions,
        client_transaction_version: 0,
    });
    assert_eq!(driver.state(), "Ongoing");
    driver.end(producer, Commit, 0).unwrap();
    assert_eq!(driver.state(), "CompleteCommit");
}
