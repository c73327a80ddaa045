//! A bounded cache whose readers share a download. The least recently used entry is evicted first.
//!
//! An evicted value stays usable for the readers that hold it. A failure is cached briefly, so that the readers that it
//! wakes see it.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::TierError;

const FAILURE_LIFE: Duration = Duration::from_secs(1);
const IDLE_LIFE: Duration = Duration::from_mins(2);

/// A value, or a failure with its time.
type Loaded<V> = Result<Arc<V>, (TierError, Instant)>;

#[derive(Debug)]
struct Entry<V> {
    cell: Arc<OnceCell<Loaded<V>>>,
    used: Instant,
}

#[derive(Debug)]
pub(super) struct Cache<K, V> {
    entries: Mutex<BTreeMap<K, Entry<V>>>,
    pub(super) weight_max: u64,
    pub(super) count_max: usize,
    weigh: fn(&V) -> u64,
}

impl<V> Entry<V> {
    fn new(loaded: Option<Loaded<V>>) -> Self {
        Self { cell: Arc::new(OnceCell::new_with(loaded)), used: Instant::now() }
    }

    fn value(&self) -> Option<&Arc<V>> {
        self.cell.get()?.as_ref().ok()
    }

    fn has_failed_long_ago(&self) -> bool {
        matches!(self.cell.get(), Some(Err((_, time))) if time.elapsed() >= FAILURE_LIFE)
    }
}

impl<K: Ord + Copy, V> Cache<K, V> {
    pub(super) fn new(weight_max: u64, count_max: usize, weigh: fn(&V) -> u64) -> Self {
        Self { entries: Mutex::default(), weight_max, count_max, weigh }
    }

    /// Returns the cached value or failure, or `NotYet` if there is none.
    pub(super) fn peek(&self, key: K) -> Result<Arc<V>, TierError> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(&key).filter(|entry| !entry.has_failed_long_ago()).ok_or(TierError::NotYet)?;
        entry.used = Instant::now();
        entry.cell.get().ok_or(TierError::NotYet)?.clone().map_err(|(error, _)| error)
    }

    /// The value with the highest key in a range.
    pub(super) fn last_in(&self, keys: impl RangeBounds<K>) -> Option<Arc<V>> {
        let mut entries = self.entries.lock();
        let (_, entry) = entries.range_mut(keys).rev().find(|(_, entry)| entry.value().is_some())?;
        entry.used = Instant::now();
        entry.value().cloned()
    }

    /// Runs `load`, unless the value is cached or another caller is loading it. Cancel-safe: the next caller then takes
    /// over.
    pub(super) async fn get(
        &self,
        key: K,
        load: impl Future<Output = Result<V, TierError>>,
    ) -> Result<Arc<V>, TierError> {
        let cell = {
            let mut entries = self.entries.lock();
            let entry = entries.entry(key).or_insert_with(|| Entry::new(None));
            if entry.has_failed_long_ago() {
                *entry = Entry::new(None);
            }
            Arc::clone(&entry.cell)
        };
        let load = || async { load.await.map(Arc::new).map_err(|error| (error, Instant::now())) };
        let loaded = cell.get_or_init(load).await.clone();
        self.evict_beside(key);
        loaded.map_err(|(error, _)| error)
    }

    pub(super) fn insert(&self, key: K, value: V) {
        self.entries.lock().insert(key, Entry::new(Some(Ok(Arc::new(value)))));
        self.evict_beside(key);
    }

    pub(super) fn contains(&self, key: K) -> bool {
        self.entries.lock().contains_key(&key)
    }

    pub(super) fn count(&self, counts: impl Fn(&V) -> bool) -> usize {
        self.entries.lock().values().filter_map(Entry::value).filter(|value| counts(value)).count()
    }

    pub(super) fn remove(&self, keys: impl RangeBounds<K>) {
        self.entries.lock().extract_if(keys, |_, _| true).for_each(drop);
    }

    pub(super) fn forget_if(&self, is_unwanted: impl Fn(&V) -> bool) {
        self.entries.lock().retain(|_, entry| !entry.value().is_some_and(|value| is_unwanted(value)));
    }

    pub(super) fn forget_failures(&self) {
        self.entries.lock().retain(|_, entry| entry.value().is_some() || Arc::strong_count(&entry.cell) > 1);
    }

    pub(super) fn forget_idle(&self) {
        let is_loading = |entry: &Entry<V>| Arc::strong_count(&entry.cell) > 1;
        let is_kept =
            |entry: &Entry<V>| is_loading(entry) || (entry.used.elapsed() < IDLE_LIFE && !entry.has_failed_long_ago());
        self.entries.lock().retain(|_, entry| is_kept(entry));
    }

    /// `newest` stays even if it alone is too large: its reader must make progress.
    fn evict_beside(&self, newest: K) {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get_mut(&newest) {
            entry.used = Instant::now();
        }
        let sized = |(key, entry): (&K, &Entry<V>)| Some((entry.used, *key, (self.weigh)(entry.value()?)));
        let mut values: Vec<_> = entries.iter().filter_map(sized).collect();
        let (mut count, mut weight) = (values.len(), values.iter().map(|(.., weight)| weight).sum::<u64>());
        if count <= self.count_max && weight <= self.weight_max {
            return;
        }

        values.sort_unstable();
        let mut evicted = Vec::new();
        for (_, key, own_weight) in values.into_iter().filter(|(_, key, _)| *key != newest) {
            if count > self.count_max || weight > self.weight_max {
                evicted.push(entries.remove(&key));
                (count, weight) = (count - 1, weight - own_weight);
            }
        }
        // Closing a file frees its pages, which takes a while.
        drop(entries);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    fn cache() -> Cache<u8, u64> {
        Cache::new(10, 3, |value| *value)
    }

    #[tokio::test(start_paused = true)]
    async fn the_least_recently_used_value_goes_and_stays_usable() {
        let cache = cache();
        let first = cache.get(1, async { Ok(4) }).await.unwrap();
        for (key, value, kept) in [(2, 4, [1, 2].as_slice()), (3, 4, &[2, 3]), (4, 99, &[4])] {
            advance(Duration::from_millis(1)).await;
            cache.insert(key, value);
            assert_eq!((1..5).filter(|key| cache.contains(*key)).collect::<Vec<_>>(), kept);
        }
        assert_eq!(*first, 4);

        advance(IDLE_LIFE).await;
        cache.forget_idle();
        assert!(!cache.contains(4));
    }

    #[tokio::test(start_paused = true)]
    async fn readers_share_a_download_and_its_failure_for_a_moment() {
        let cache = cache();
        let failing = cache.get(1, async {
            sleep(Duration::from_secs(5)).await;
            Err(TierError::local("broken"))
        });
        let (first, second) = tokio::join!(biased; failing, cache.get(1, async { Ok(1) }));
        assert!(first.is_err() && second.is_err() && matches!(cache.peek(1), Err(TierError::Local(_))));

        advance(FAILURE_LIFE).await;
        assert!(matches!(cache.peek(1), Err(TierError::NotYet)));
        assert_eq!(*cache.get(1, async { Ok(2) }).await.unwrap(), 2);
    }
}
