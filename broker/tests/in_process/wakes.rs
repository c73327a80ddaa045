//! An append wakes only the tasks that can proceed, so its cost does not depend on how many producers wait.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};

use milena::replica::partition::{Acks, Preconditions};
use milena_partition_core::FollowerFetch;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_storage::{AppendOrigin, CompressionType, LogConfig};

use crate::partition::{Fixture, LOCAL, NOW, OTHER, append, batch, elect, first_fetch, run};

type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Runs tasks in the order in which they are woken, and counts the polls.
struct Executor<'a> {
    tasks: Vec<Option<Task<'a>>>,
    woken: Arc<Mutex<VecDeque<usize>>>,
    polls: usize,
}

struct TaskWaker {
    task: usize,
    woken: Arc<Mutex<VecDeque<usize>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.woken.lock().unwrap().push_back(self.task);
    }
}

impl<'a> Executor<'a> {
    fn new(tasks: impl Iterator<Item = Task<'a>>) -> Self {
        let tasks: Vec<_> = tasks.map(Some).collect();
        Self { woken: Arc::new(Mutex::new((0..tasks.len()).collect())), tasks, polls: 0 }
    }

    /// Polls until no task is woken, and returns how many have ended.
    fn run(&mut self) -> usize {
        loop {
            let Some(index) = self.woken.lock().unwrap().pop_front() else { break };
            let Some(task) = &mut self.tasks[index] else { continue };
            let waker = Waker::from(Arc::new(TaskWaker { task: index, woken: Arc::clone(&self.woken) }));
            self.polls += 1;
            if task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                self.tasks[index] = None;
            }
        }
        self.tasks.iter().filter(|task| task.is_none()).count()
    }
}

/// With one replica, each append woke all producers that waited for the append lock. With 3,000 of them, a request cost
/// 62 times as much as in Kafka, and the broker never caught up.
#[test]
fn a_producer_that_waits_for_the_append_lock_is_woken_once() {
    for producers in [10, 1_000] {
        let fixture = Fixture::new(i64::MAX);
        let partition = &fixture.partition;
        elect(partition, LOCAL, 1, &[LOCAL]);
        let produce =
            || async { drop(partition.append(batch("v"), AppendOrigin::Client, Acks::All, NOW).await.unwrap()) };
        let mut executor = Executor::new((0..producers).map(|_| Box::pin(produce()) as Task<'_>));

        partition.with_log_blocking(|_| assert_eq!(executor.run(), 0));
        assert_eq!((executor.run(), executor.polls), (producers, 2 * producers));
    }
}

/// Each new high watermark woke all producers that waited for a later one.
#[test]
fn a_producer_that_waits_for_its_acknowledgement_is_woken_once() {
    for producers in [10, 1_000] {
        let fixture = Fixture::new(i64::MAX);
        let partition = &fixture.partition;
        elect(partition, LOCAL, 1, &[LOCAL, OTHER]);
        let waits = (0..producers).map(|_| append(partition, "v", Acks::All).wait.unwrap());
        let mut executor = Executor::new(waits.map(|wait| Box::pin(async { wait.done().await.unwrap() }) as Task<'_>));
        assert_eq!(executor.run(), 0);

        for copied in 1..=producers {
            let fetch = FollowerFetch { fetch_offset: copied as i64, last_fetched_epoch: 1, ..first_fetch() };
            run(partition.on_follower_fetch(&fetch, 0)).unwrap();
            assert_eq!(executor.run(), copied);
        }
        assert_eq!(executor.polls, 2 * producers);
    }
}

/// On a compressed topic, a marker waited for a permit behind clients' batches, and a later marker overtook it.
#[tokio::test]
async fn markers_and_coordinators_do_not_queue_behind_slow_validations() {
    // This runtime has one thread, so each validation needs a permit, and there is one for each size.
    let fixture = Fixture::with_config(LogConfig { compression_type: CompressionType::Gzip, ..LogConfig::default() });
    let partition = &fixture.partition;
    elect(partition, LOCAL, 1, &[LOCAL]);
    let _large = partition.validator(&batch(&"v".repeat(100_000))).await;
    let small = partition.validator(&batch("v")).await;

    let marker = EndTransactionMarker { result: TransactionResult::Abort, coordinator_epoch: 0 }.batch(7, 0, NOW);
    let appends: [Task<'_>; 3] = [
        Box::pin(async {
            drop(partition.append(batch("client"), AppendOrigin::Client, Acks::All, NOW).await.unwrap());
        }),
        Box::pin(async { drop(partition.append(marker, AppendOrigin::PLAIN_MARKER, Acks::All, NOW).await.unwrap()) }),
        Box::pin(async {
            let prepared = partition.prepare_urgently(batch("v"), AppendOrigin::Coordinator, NOW);
            drop(partition.append_if(Preconditions::default(), prepared, Acks::All, NOW).await.unwrap());
        }),
    ];
    let mut executor = Executor::new(appends.into_iter());
    assert_eq!(executor.run(), 2);
    drop(small);
    assert_eq!(executor.run(), 3);
}
