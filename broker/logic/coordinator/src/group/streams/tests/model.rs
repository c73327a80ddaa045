//! Random histories: members come and go, answers are lost, the coordinator moves.

use proptest::prelude::*;

use super::*;

/// Three processes, with one or two threads each.
const PROCESSES: [&str; 5] = ["p", "p", "q", "q", "r"];

fn each(tasks: &[TaskIds]) -> impl Iterator<Item = (&str, i32)> {
    tasks.iter().flat_map(|it| it.partitions.iter().map(|index| (&*it.subtopology_id, *index)))
}

/// An active task has one owner, and no process has a task twice. A fenced thread no longer counts.
fn check(groups: &Groups, threads: &[Thread]) {
    let (mut active, mut of_processes) = (BTreeSet::new(), BTreeSet::new());
    for thread in threads.iter().filter(|it| group(groups).is_some_and(|group| group.members.contains_key(&it.id))) {
        for task in each(&thread.active) {
            assert!(active.insert(task), "{task:?} is active twice");
        }
        for task in each(&thread.active).chain(each(&thread.standby)) {
            assert!(of_processes.insert((&thread.process, task)), "{} has {task:?} twice", thread.process);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_task_is_run_twice_and_the_group_converges(
        steps in prop::collection::vec((0..16, 0..PROCESSES.len()), 0..120),
        standbys in 0..3_usize,
    ) {
        let topics = [("in", 5), ("log", 5), ("moved", 3)];
        let mut groups = groups(&topics);
        groups.settings.streams.assignment_interval_ms.value = 500;
        groups.settings.group_streams_initial_rebalance_delay_ms = 300;
        groups.settings.group_streams_num_standby_replicas.value = standbys as i32;
        let subtopologies = vec![part("0", &["in"], &[], &["moved"], &["log"]), part("1", &[], &[("moved", 3)], &[], &[])];
        let topology = Topology { epoch: 0, subtopologies };
        let thread = |at: usize| Thread { topology: topology.clone(), ..Thread::new(&at.to_string(), PROCESSES[at]) };
        let mut threads: Vec<_> = (0..PROCESSES.len()).map(thread).collect();

        for (step, at) in steps {
            match step {
                0..8 => _ = threads[at].beat(&mut groups),
                8 => threads[at].leave(&mut groups),
                // The answer is lost. The Java client then runs on, and reports its tasks again.
                9 => _ = threads[at].clone().beat(&mut groups),
                10..13 => groups.advance([300, 600, 1_000, 5_000, 21_000][at]),
                13 => groups.set_topics(&topics[..if at == 0 { 2 } else { 3 }]),
                _ => {
                    let facts = group(&groups).map(StreamsGroup::facts);
                    if step == 14 {
                        groups.compact();
                    }
                    groups.reload();
                    prop_assert_eq!(group(&groups).map(StreamsGroup::facts), facts);
                }
            }
            check(&groups, &threads);
        }

        // A member that has missed its tasks learns them only by joining again.
        groups.set_topics(&topics);
        threads = (0..PROCESSES.len()).map(thread).collect();
        for _ in 0..8 {
            groups.advance(1_000);
            for at in 0..threads.len() {
                threads[at].beat(&mut groups);
                check(&groups, &threads);
            }
        }
        prop_assert_eq!(state(&groups), "Stable");
        let count = |tasks: fn(&Thread) -> &Vec<TaskIds>| threads.iter().map(|it| each(tasks(it)).count()).sum::<usize>();
        prop_assert_eq!((count(|it| &it.active), count(|it| &it.standby)), (8, 5 * standbys));
        prop_assert!(threads.iter().all(|thread| each(&thread.active).count() <= 3));
    }
}
