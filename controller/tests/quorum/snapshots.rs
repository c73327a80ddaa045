//! A node loses its power while Raft itself installs the leader's snapshot. `raft::crash_test.rs` plays Raft's part instead.

use milena_storage::disk::{Crash, Fault};

use super::*;

#[tokio::test]
async fn a_power_cut_at_every_operation_of_an_installation_leaves_a_node_that_catches_up() {
    let nodes = Nodes::new(1);
    let mut config = nodes.config(1);
    config.snapshot_entries = 4;
    let (controller, behind) = (nodes.start_with(1, config).await, empty_disk());
    let observer = nodes.start_observer(2, &behind).await;
    broker(&observer, ELSEWHERE).await;
    end(observer).await;
    for index in 0..20 {
        create_topic(&controller, &format!("topic-{index}")).await;
    }
    let mut config = ControllerConfig::new(2, directory(2, 0), None, PathBuf::from("/data"));
    config.voters.clone_from(&nodes.voters);
    config.is_controller = false;

    let mut cuts_of_transfers = 0;
    for dies_after in 0.. {
        let disk = behind.fork();
        let dies_at = disk.operations() + dies_after;
        disk.fail_after(dies_after, Fault::Stop);
        let started = try_to_start_on(&disk, 2, config.clone()).await;
        if let Ok(node) = started {
            wait_for(|| disk.operations() > dies_at || node.image() == controller.image()).await;
            end(node).await;
        }
        if disk.operations() <= dies_at {
            break;
        }
        cuts_of_transfers += usize::from(disk.files().keys().any(|file| file.to_string_lossy().contains(".received")));

        disk.crash(Crash::Power(dies_after));
        let node = start_on(&disk, 2, config.clone()).await;
        wait_for(|| node.image() == controller.image()).await;
        end(node).await;
    }
    assert!(cuts_of_transfers > 0, "the node needs a snapshot");
}
