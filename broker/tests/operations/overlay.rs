//! A log dir in a lower layer of overlayfs, as in a container image with prepared topics.

use std::fs;

use milena_test_nodes::{Nodes, Voters, until};

use crate::small_disk::SmallDisk;

/// Renaming the directories failed with EXDEV. So they stayed, and new topics with their names were offline.
#[test]
#[ignore = "needs root"]
fn the_topics_of_an_image_can_be_deleted_and_quarantined() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let layers = SmallDisk::mount(nodes.dir().join("layers"));
    let [lower, upper, work] = ["lower", "upper", "work"].map(|name| layers.0.join(name).display().to_string());
    nodes.set(1, &format!("metadata.log.dir={}\nlog.dirs={lower}", nodes.log_dir(1).display()));
    nodes.start_all();
    nodes.run("topics --create --topic orders --partitions 1");
    nodes.run("producer-perf-test --topic orders --num-records 3 --record-size 9 --throughput -1");
    nodes.stop(1);

    // The metadata does not know this copy.
    let segment = "00000000000000000000.log";
    let records = fs::read(format!("{lower}/orders-0/{segment}")).unwrap();
    for dir in [&upper, &work, &format!("{lower}/unknown-0")] {
        fs::create_dir(dir).unwrap();
    }
    fs::write(format!("{lower}/unknown-0/{segment}"), &records).unwrap();
    fs::write(format!("{lower}/unknown-0/partition.metadata"), "version: 0\ntopic_id: 5L6g3nShT-eMCtK--X86sw").unwrap();

    let options = format!("lowerdir={lower},upperdir={upper},workdir={work},redirect_dir=off");
    let merged = SmallDisk::mount_as(nodes.dir().join("merged"), "overlay", &options);
    nodes.set(1, &format!("log.dirs={}", merged.0.display()));
    nodes.start_all();
    nodes.run("topics --delete --topic orders");
    nodes.run("topics --create --topic orders --partitions 1");
    let new_segment = merged.0.join("orders-0").join(segment);
    until("the new topic has an empty log", || fs::read(&new_segment).ok().filter(Vec::is_empty));
    nodes.run("producer-perf-test --topic orders --num-records 1 --record-size 9 --throughput -1");
    assert!(!fs::read(&new_segment).unwrap().is_empty());

    let mut paths = fs::read_dir(&merged.0).unwrap().map(|entry| entry.unwrap().path());
    let stray = paths.find(|path| path.to_string_lossy().ends_with("-stray")).unwrap();
    assert_eq!(fs::read(stray.join(segment)).unwrap(), records);
    assert!(!merged.0.join("unknown-0").exists() && !nodes.log(1).contains("cross-device"));
}
