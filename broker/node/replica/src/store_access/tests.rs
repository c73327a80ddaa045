//! Requests to a store that refuses some of them.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::ready;
use milena_config::ServerConfig;
use milena_protocol::TopicIdPartition;
use milena_storage::SimDisk;

use super::*;

/// A store that responds to the first `refusals` writes and removals with 503, and has no object.
#[derive(Debug)]
struct Busy {
    refusals: usize,
    requests: AtomicUsize,
}

impl Busy {
    fn change(&self) -> StoreFuture<()> {
        let is_refused = self.requests.fetch_add(1, Ordering::Relaxed) < self.refusals;
        Box::pin(ready(if is_refused { Err(Failure::Other.because("SlowDown")) } else { Ok(()) }))
    }
}

impl Store for Busy {
    fn put(&self, _: String, _: Bytes) -> StoreFuture<()> {
        self.change()
    }

    fn get(&self, name: String, _: u64) -> StoreFuture<Bytes> {
        Box::pin(ready(Err(Failure::NotFound.because(name))))
    }

    fn list(&self, _: String, _: Filter, _: usize) -> StoreFuture<Vec<String>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn delete(&self, _: Vec<String>) -> StoreFuture<()> {
        self.change()
    }
}

const PARTITION: TopicIdPartition = TopicIdPartition::new(Uuid::nil(), 0);

fn remote(refusals: usize) -> Arc<Remote> {
    let keys = [("remote.log.storage.system.enable", "true"), ("rsm.config.dir", "/store")];
    let config = ServerConfig::from_properties(keys).unwrap();
    let (store, live) = (Busy { refusals, requests: AtomicUsize::new(0) }, Arc::new(LiveConfig::new(&config)));
    let cache = (Arc::new(SimDisk::new(1)) as Arc<dyn Disk>, PathBuf::from("/cache"), 1);
    Remote::new(Arc::new(store), config.remote.as_ref().unwrap(), "cluster", live, crate::env::system().clock, cache)
}

/// One refusal ended the upload of a whole segment, and its chunks were deleted.
#[tokio::test(start_paused = true)]
async fn a_write_outlasts_a_burst_of_refusals() {
    let object = ObjectId::default().object(Kind::Index);
    assert_eq!(remote(WRITE_PAUSES_MS.len()).put(PARTITION, object, Bytes::new()).await, Ok(()));
    assert!(remote(WRITE_PAUSES_MS.len() + 1).put(PARTITION, object, Bytes::new()).await.is_err());
}

/// One object under a legal hold prevented the deletion of all objects after the first thousand.
#[tokio::test]
async fn a_refused_removal_does_not_keep_the_other_objects() {
    let (names, mut removed) = (vec![String::new(); 2_500], Vec::new());
    assert!(remote(1).delete(&names, Reason::TopicDeleted, |range| removed.push(range)).await.is_err());
    assert_eq!(removed, [1_000..2_000, 2_000..2_500]);
}

/// A search by time for a record on the disk failed while the store was away.
#[tokio::test(start_paused = true)]
async fn an_idle_catalog_stays() {
    let (remote, id) = (remote(0), ObjectId::default());
    remote.keep_catalog(PARTITION, id, Catalog::default());
    tokio::time::advance(Duration::from_hours(1)).await;
    remote.forget_idle();
    assert!(remote.catalog(PARTITION, id).await.is_ok());
}

/// One bit that flipped in transit made a manifest count as lost, and another one replaced it.
#[tokio::test]
async fn an_object_is_lost_only_if_every_read_fails() {
    for (failures, is_lost) in [(READS_OF_A_LOST_OBJECT - 1, false), (READS_OF_A_LOST_OBJECT, true)] {
        let (id, reads) = (ObjectId::default(), AtomicUsize::new(0));
        let read = || {
            let is_corrupt = reads.fetch_add(1, Ordering::Relaxed) < failures;
            ready(if is_corrupt { Manifest::decode(id, b"corrupt").map(drop).map_err(TierError::from) } else { Ok(()) })
        };
        assert_eq!(reread(read).await.is_err_and(|error| error.is_lost()), is_lost);
    }
}
