use std::collections::BTreeMap;

use milena_object_store::{Filter, REQUEST_TIMEOUT};

use super::*;

/// A bucket that lets no object be overwritten, behind a link whose bandwidth all reads share.
#[derive(Debug, Default)]
struct Bucket(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    /// The time of a read that has the link for itself.
    read_time: Duration,
    /// The number of next responses that are lost.
    losses: usize,
    running: u32,
    /// For each read, the number of running reads when it began.
    concurrency: Vec<u32>,
}

impl State {
    fn respond<T>(&mut self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if self.losses == 0 {
            return result;
        }
        self.losses -= 1;
        Err(Failure::NoResponse.because("lost"))
    }
}

impl Store for Bucket {
    fn put(&self, name: String, bytes: Bytes) -> StoreFuture<()> {
        let mut state = self.0.lock();
        let result = if state.objects.contains_key(&name) { Err(Failure::Denied.because("denied")) } else { Ok(()) };
        state.objects.entry(name).or_insert(bytes);
        Box::pin(std::future::ready(state.respond(result)))
    }

    fn get(&self, name: String, _: u64) -> StoreFuture<Bytes> {
        let state = Arc::clone(&self.0);
        Box::pin(async move {
            state.lock().running += 1;
            // The requests of this moment all begin first.
            sleep(Duration::from_millis(1)).await;
            let time = {
                let state = &mut *state.lock();
                state.concurrency.push(state.running);
                state.read_time * state.running
            };
            sleep(time.min(REQUEST_TIMEOUT)).await;

            let mut state = state.lock();
            state.running -= 1;
            if time > REQUEST_TIMEOUT {
                return Err(Failure::NoResponse.because("timeout"));
            }
            let bytes = state.objects.get(&name).cloned().unwrap_or_default();
            state.respond(Ok(bytes))
        })
    }

    fn list(&self, _: String, _: Filter, _: usize) -> StoreFuture<Vec<String>> {
        unreachable!("no test lists objects")
    }

    fn delete(&self, _: Vec<String>) -> StoreFuture<()> {
        unreachable!("no test deletes objects")
    }
}

const NAME: Name = Name { time_ms: 1, random: 2 };

fn repository(state: State) -> (Repository, Arc<Mutex<State>>) {
    let state = Arc::new(Mutex::new(state));
    let store = Arc::new(Bucket(Arc::clone(&state)));
    let shared =
        Shared { store, root: String::new(), description: String::new(), is_bucket: true, turns: Turns::new() };
    (Repository(Arc::new(shared)), state)
}

/// Reads 200 chunks, up to 16 at a time. Returns the concurrency of each request.
async fn read_chunks(state: State) -> Vec<u32> {
    let (repository, state) = repository(state);
    let reads = stream::iter(0..200).map(|_| repository.get(Kind::Chunk, NAME, 1)).buffer_unordered(16);
    assert!(reads.collect::<Vec<_>>().await.iter().all(Result::is_ok));
    std::mem::take(&mut state.lock().concurrency)
}

/// After one lost response, a restore read all further chunks one at a time.
#[tokio::test(start_paused = true)]
async fn reads_are_concurrent_again_after_a_lost_response() {
    let concurrency = read_chunks(State { read_time: Duration::from_millis(50), losses: 1, ..State::default() }).await;
    assert!(concurrency.contains(&1), "{concurrency:?}");
    assert!(concurrency[100..].contains(&16), "{concurrency:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_has_no_timeout_after_the_first_ones() {
    let concurrency = read_chunks(State { read_time: REQUEST_TIMEOUT / 10, ..State::default() }).await;
    assert_eq!(concurrency.len(), 16 + 200, "{concurrency:?}");
}

/// Google denies the repetition of a write whose response was lost, which failed the point.
#[tokio::test(start_paused = true)]
async fn a_denied_write_succeeds_only_if_the_store_has_its_bytes() {
    let (repository, _) = repository(State { losses: 1, ..State::default() });
    repository.put(Kind::Chunk, NAME, Bytes::from_static(b"saved")).await.unwrap();
    let error = repository.put(Kind::Chunk, NAME, Bytes::from_static(b"other")).await.unwrap_err();
    assert!(error.to_string().contains("denied"), "{error}");
}
