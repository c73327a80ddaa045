//! The coordinator tells a result only for the very transaction that a partition asks about.

use std::sync::Arc;

use milena_protocol::control_record::TransactionResult::{Abort, Commit};

use super::driver::Driver;
use crate::shard::ProducerIdAndEpoch;
use crate::transaction::request::Fate::{self, Completed, InProgress, MayBeInProgress, Unknown};
use crate::transaction::request::{OpenTransaction, TransactionReply, TransactionRequest};
use crate::transaction::transition::LAST_EPOCH;

/// Runs the steps of a client with this `transaction.version`. Returns the fate of the transaction that was in progress at
/// the step `write`, in partition 0.
fn fate_after(version: i16, steps: &str) -> Option<Fate> {
    let mut driver = Driver::new(2);
    let mut producer = driver.init(None).unwrap();
    let mut writer = ProducerIdAndEpoch { producer_id: 7, producer_epoch: 0 };
    for step in steps.split(' ') {
        match step {
            "add" => driver.add(producer, &[0], version).unwrap(),
            "add-other" => driver.add(producer, &[1], version).unwrap(),
            "write" => writer = producer,
            "commit" => producer = driver.end(producer, Commit, version).unwrap(),
            "abort" => producer = driver.end(producer, Abort, version).unwrap(),
            "markers" => _ = driver.settle(),
            "timeout" => driver.sleep(600_000),
            "init" => producer = driver.init(None).unwrap(),
            "claim" => {
                driver.log.clear();
                driver.reload();
                producer = driver.init(Some(producer)).unwrap();
            }
            "last-epoch" => producer = driver.set_epoch(LAST_EPOCH),
            "reload" => driver.reload(),
            "compact" => _ = driver.log.drain(..driver.log.len() - 1).count(),
            "forget" => _ = driver.log.pop(),
            _ => panic!("unknown step {step}"),
        }
    }

    let open = OpenTransaction { producer: writer, topic: "first".into(), partition: 0 };
    let reply = driver.submit(TransactionRequest::FindFates(Arc::from([open])));
    let TransactionReply::Fates(fates) = reply else { panic!("{reply:?}") };
    fates.get(&0).copied()
}

#[test]
fn a_result_is_told_only_for_the_only_transaction_of_an_epoch() {
    // The steps, the fate with `transaction.version` 2, and the fate with an older client.
    for (steps, new, old) in [
        ("add write", InProgress, InProgress),
        ("add write commit", InProgress, InProgress),
        ("add write commit markers", Completed(Commit), Unknown),
        ("add write abort markers reload", Completed(Abort), Unknown),
        ("add write timeout markers", Completed(Abort), Completed(Abort)),
        ("last-epoch add write commit markers", Completed(Commit), Unknown),
        // An earlier transaction.
        ("add commit markers add write", InProgress, MayBeInProgress),
        ("add commit markers add write abort", InProgress, MayBeInProgress),
        ("add commit markers add write timeout markers", Completed(Abort), Unknown),
        ("add commit markers init add write", InProgress, InProgress),
        // A later transaction.
        ("add write commit markers add", Completed(Commit), MayBeInProgress),
        ("add write commit markers add-other", Completed(Commit), Unknown),
        ("add write commit markers add abort", Completed(Commit), MayBeInProgress),
        ("add write commit markers add abort markers", Unknown, Unknown),
        ("add write abort markers add commit markers", Unknown, Unknown),
        ("add write commit markers add timeout markers", Unknown, Unknown),
        ("add write commit markers init add", Completed(Commit), Unknown),
        // The coordinator lacks records.
        ("add write compact reload", InProgress, MayBeInProgress),
        ("add write commit compact reload markers", Completed(Commit), Unknown),
        ("add write commit markers compact reload", Completed(Commit), Unknown),
        ("last-epoch add write commit markers compact reload", Completed(Commit), Unknown),
        ("add write commit markers add timeout markers compact reload", Unknown, Unknown),
        ("add write abort markers compact reload", Unknown, Unknown),
        ("add commit markers add write forget reload", Unknown, Unknown),
    ] {
        assert_eq!([2, 0].map(|version| fate_after(version, steps)), [Some(new), Some(old)], "{steps}");
    }
}

#[test]
fn another_producer_has_no_fate() {
    assert_eq!(fate_after(2, "add commit markers"), None);
    // A new transactional id names the writer as its previous producer.
    assert_eq!(fate_after(2, "add write claim"), None);
}
