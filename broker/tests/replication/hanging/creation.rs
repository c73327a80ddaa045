//! New logs in a log dir that has just begun to hang.

use std::path::Path;

use super::*;

impl Hanging {
    /// Has node 1 lead the topic in one log dir, and lets the other one hang, which the next new log gets. Returns the latter.
    fn hang_empty_log_dir(&self) -> PathBuf {
        self.lead();
        let used = self.log_dir_of(TOPIC, 0);
        let empty = used.with_file_name(if used.ends_with("node-1") { "node-1-second" } else { "node-1" });
        self.disk.hang(&empty, Calls::All);
        empty
    }

    /// Creates a topic on node 1, and waits until the creation of its log blocks.
    fn create_stuck(&self, name: &str, log_dir: &Path) {
        self.create(name, 1, &[1]);
        until("the creation blocks", || self.disk.has_blocked(&log_dir.join(format!("{name}-0"))).then_some(()));
    }

    /// Waits until node 1 has acted on all earlier metadata.
    fn until_acted(&self, new_topic: &str) {
        self.create(new_topic, 1, &[1]);
        self.until_served(1, new_topic, 0);
    }
}

/// The creation kept the broker from all later metadata.
#[test]
fn a_broker_acts_on_metadata_while_a_creation_is_blocked() {
    let node = Hanging::start();
    let stuck_dir = node.hang_empty_log_dir();
    node.create_stuck("late", &stuck_dir);

    let request = config_change(ConfigResourceType::Topic, "late", "max.message.bytes", Some("1"));
    let altered: IncrementalAlterConfigsResponse =
        node.cluster.call(2, ApiKey::IncrementalAlterConfigs, 1, &request).unwrap();
    assert_eq!(altered.responses[0].error_code, 0);
    node.until_acted("healthy");
    node.until_served(1, TOPIC, 0);

    node.disk.resume();
    let too_large = ResponseError::MessageTooLarge.code();
    until("the late log leads with the new config", || {
        (error_of(node.send(1, "late", 0, 1)) == too_large).then_some(())
    });
}

#[test]
fn a_late_log_of_a_deleted_topic_is_removed_before_its_name_is_used_again() {
    let node = Hanging::start();
    let stuck_dir = node.hang_empty_log_dir();
    node.create_stuck("late", &stuck_dir);

    assert_eq!(Client::connect(node.cluster.address(2)).delete_topic("late"), 0);
    node.create("late", 1, &[1]);
    node.until_acted("healthy");
    assert!(!node.log_dir_of(TOPIC, 0).join("late-0").exists());

    node.disk.resume();
    node.until_served(1, "late", 0);
    let names = std::fs::read_dir(&stuck_dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(names.filter(|name| name.starts_with("late-0.") && name.ends_with("-delete")).count(), 1);
}

#[test]
fn a_large_topic_blocks_few_threads_and_its_other_logs_go_to_the_healthy_log_dir() {
    const PARTITIONS: i32 = 100;
    const THREADS: usize = 16;
    let node = Hanging::start();
    let stuck_dir = node.hang_empty_log_dir();

    node.create("large", PARTITIONS, &[1]);
    let is_blocked = |index: &i32| node.disk.has_blocked(&stuck_dir.join(format!("large-{index}")));
    until("the creations block", || ((0..PARTITIONS).filter(is_blocked).count() >= THREADS).then_some(()));
    let (stuck, free): (Vec<i32>, Vec<i32>) = (0..PARTITIONS).partition(is_blocked);
    for index in free {
        node.until_served(1, "large", index);
    }
    assert_eq!(stuck.len(), THREADS);

    node.disk.resume();
    for index in stuck {
        node.until_served(1, "large", index);
    }
}

/// After two seconds the new replicas were reported as lost, and a new leader waited for the threads of the creations.
#[test]
fn slow_creations_cost_no_replica_and_delay_no_failover() {
    let node = Hanging::start_with(&format!("{NEVER_HANGS}log.dirs=DIR\n"));
    node.create(TOPIC, 1, &[2, 1]);
    node.until_served(2, TOPIC, 0);
    node.disk.hang(&node.log_dir_of(TOPIC, 0), Calls::All);
    node.create("slow", 40, &[2, 1]);
    until("the creations block", || (node.disk.blocked_threads_max() >= 16).then_some(()));
    node.disk.let_new_calls_pass();

    node.cluster.reassign(&[1]);
    node.until_served(1, TOPIC, 0);
    let described = node.cluster.run("topics --describe --topic slow");
    assert_eq!(described.matches("Isr: 2,1").count(), 40, "{described}");
}
