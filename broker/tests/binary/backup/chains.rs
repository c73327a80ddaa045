//! What a backup makes of compaction and of the purges of Kafka Streams.

use std::fs;
use std::path::Path;
use std::process::Command;

use milena_protocol::record_batch::batches;
use milena_test_nodes::{Process, run, until};

use super::Site;
use crate::support::{lone_node, until_equal};

/// Every write closes a segment, and the cleaner takes it at once.
const COMPACTED: &str = "--config cleanup.policy=compact --config segment.ms=1 --config min.cleanable.dirty.ratio=0";

fn site_with_cleaner() -> Site {
    let mut nodes =
        lone_node("log.cleaner.backoff.ms=20\noffsets.topic.num.partitions=1\noffsets.topic.replication.factor=1");
    nodes.start(1);
    let store = nodes.dir().join("store");
    Site { nodes, store }
}

/// Writes lines such as `key:value`, or `key:NULL` for a tombstone, with one producer. The cleaner keeps the header of
/// an idempotent producer's last batch, so only a topic with that name gets such a producer.
fn write(site: &Site, topic: &str, lines: &str) {
    let reader = ["parse.key=true", "key.separator=:", "null.marker=NULL"].join(" --reader-property ");
    let producer = format!("enable.idempotence={}", topic == "idempotent");
    site.produce(&format!("{topic} --reader-property {reader} --command-property {producer}"), lines);
}

/// Waits until the cleaner has left these records at the start of partition 0.
fn until_begins_with(site: &Site, topic: &str, records: &str) {
    until_equal(&records.to_owned(), || site.consume(topic, records.matches('=').count()));
}

/// Makes a point, and returns the warnings.
#[track_caller]
fn save(site: &Site, words: &str) -> String {
    let ran = site.try_backup(words);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran.stderr
}

/// The number of objects in the store that contain this text.
fn copies(site: &Site, text: &str) -> usize {
    let contents = site.objects("").into_iter().filter_map(|path| fs::read(path).ok());
    contents.filter(|bytes| bytes.windows(text.len()).any(|it| it == text.as_bytes())).count()
}

fn has_delete_horizon(file: &Path) -> bool {
    batches(&fs::read(file).unwrap()).map_while(Result::ok).any(|batch| batch.header().delete_horizon_ms().is_some())
}

/// Each run from cron copied the whole topic, because compaction had changed or removed the last saved batch.
#[test]
fn a_compacted_topic_is_saved_once_through_runs_and_restarts() {
    const TOPICS: [&str; 2] = ["plain", "idempotent"];
    let mut site = site_with_cleaner();
    for topic in TOPICS {
        site.nodes.run(&format!("topics --create --topic {topic} {COMPACTED}"));
        write(&site, topic, "a:rarely-changed\n");
        write(&site, topic, "b:1\n");
    }
    site.backup("run");

    // The last saved batch is first of epoch 0, and then of the epoch that the restart has begun.
    site.nodes.restart(1);
    for offset in [2, 4] {
        for topic in TOPICS {
            write(&site, topic, &format!("b:{offset}\n"));
            write(&site, topic, &format!("b:{}\n", offset + 1));
            until_begins_with(&site, topic, &format!("0=rarely-changed {offset}={offset} "));
        }
        let warnings = save(&site, "run");
        assert_eq!(copies(&site, "rarely-changed"), TOPICS.len(), "{warnings}");
    }

    site.nodes.run("configs --alter --topic plain --add-config min.cleanable.dirty.ratio=1");
    site.backup("run");
    site.backup("restore --topics plain --as restored");
    assert_eq!(site.consume("restored", 6), "0=rarely-changed 1=1 2=2 3=3 4=4 5=5 ");
}

/// The new history has the same topic id and the same leader epoch, and compaction hides its different batches.
#[test]
fn a_node_that_is_set_back_to_a_copy_of_its_disk_gets_a_new_chain() {
    let mut site = site_with_cleaner();
    site.nodes.run(&format!("topics --create --topic t {COMPACTED}"));
    write(&site, "t", "a:both\n");
    site.nodes.stop(1);
    let (disk, copy) = (site.nodes.log_dir(1), site.nodes.dir().join("copy"));
    assert_eq!(run(Command::new("cp").arg("-a").arg(&disk).arg(&copy)).code, Some(0));

    site.nodes.start(1);
    write(&site, "t", "b:undone\n");
    write(&site, "t", "c:undone\n");
    site.backup("run");
    site.nodes.stop(1);
    fs::remove_dir_all(&disk).unwrap();
    fs::rename(&copy, &disk).unwrap();

    site.nodes.start(1);
    (1..=4).for_each(|offset| write(&site, "t", &format!("d:{offset}\n")));
    until_begins_with(&site, "t", "0=both 3=3 ");
    assert!(save(&site, "run").contains("Saving t-0 again"));
    site.backup("restore --topics t --as restored");
    assert!(!site.consume("restored", 2).contains("undone"));
}

/// The restored topic had a value and its expired tombstone. The cleaner removed both under a consumer that had read
/// only the value.
#[test]
fn a_restored_tombstone_does_not_keep_the_sources_delete_horizon() {
    let site = site_with_cleaner();
    site.nodes.run(&format!("topics --create --topic t {COMPACTED}"));
    write(&site, "t", "a:deleted\n");
    site.backup("run");
    write(&site, "t", "a:NULL\n");
    write(&site, "t", "b:other\n");
    until_begins_with(&site, "t", "1=null ");

    // The restored topic gets this config, and is not cleaned.
    site.nodes.run("configs --alter --topic t --add-config min.cleanable.dirty.ratio=1");
    site.backup("run");
    assert!(site.objects("chunks").iter().any(|chunk| has_delete_horizon(chunk)));
    site.backup("restore --topics t --as restored");
    assert_eq!(site.consume("restored", 3), "0=deleted 1=null 2=other ");
    let files = fs::read_dir(site.nodes.log_dir(1).join("restored-0")).unwrap().map(|entry| entry.unwrap().path());
    assert!(!files.filter(|path| path.extension().is_some_and(|it| it == "log")).any(|path| has_delete_horizon(&path)));

    let tombstone = |topic: &str| {
        let options = "--partition 0 --offset 1 --max-messages 1 --formatter-property print.timestamp=true";
        site.nodes.run(&format!("console-consumer --topic {topic} {options}"))
    };
    assert_eq!(tombstone("restored"), tombstone("t"));
}

#[test]
fn an_erased_value_leaves_the_store_after_a_whole_copy_and_a_prune() {
    const SECRET: &str = "date-of-birth";
    let site = site_with_cleaner();
    site.nodes.run(&format!("topics --create --topic users --partitions 2 {COMPACTED}"));
    // These keys are in the partitions 0 and 1, which then share a chunk.
    write(&site, "users", &format!("a:{SECRET}\nd:stays\n"));
    site.backup("run");
    assert_eq!(site.objects("chunks").len(), 1);
    site.refuses("run --copy-again users,user", "matches user.");

    let mut running = Process::spawn("backup", &mut site.command("run --every 200ms"));
    running.until_printed("Saved the point");
    write(&site, "users", "a:NULL\n");
    write(&site, "users", "b:other\n");
    until_begins_with(&site, "users", "1=null ");
    assert!(site.backup("run --copy-again us.*").contains("Copied 1 topic again"));

    // The running backup continues its own points, which would need the old chunk for ever.
    until("the running backup copies again", || running.stderr().contains("Saving users-1 again").then_some(()));
    let points = || running.stdout().matches("Saved the point").count();
    let before = points();
    until("it has written a point with its copy", || (points() > before).then_some(()));
    assert_eq!(running.stderr().matches("Saving users-1 again").count(), 1);
    drop(running);

    site.backup("prune --keep 0s");
    assert_eq!(copies(&site, SECRET), 1, "the chunk is younger than --min-age");
    site.backup("prune --keep 0s --min-age 0s");
    assert_eq!(copies(&site, SECRET), 0);
    assert!(copies(&site, "stays") > 0);
    site.backup("verify");
    assert!(!save(&site, "run").contains("again"));
}

/// Every purge counted as a loss, and the advice was to exclude the topic, which lost its unread records.
#[test]
fn a_purge_of_a_repartition_topic_is_a_loss_only_above_the_applications_offset() {
    const TOPIC: &str = "app-counts-repartition";
    let site = Site::with_topic();
    site.nodes.run(&format!("topics --create --topic {TOPIC}"));
    let commit = |topic: &str, offset: i64| {
        let options = format!("--topic {topic} --reset-offsets --to-offset {offset} --execute");
        site.nodes.run(&format!("consumer-groups --group app {options}"));
    };
    let purge = |offset: i64| {
        let file = site.nodes.dir().join("deletion.json");
        let partition = format!(r#"{{"topic":"{TOPIC}","partition":0,"offset":{offset}}}"#);
        fs::write(&file, format!(r#"{{"version":1,"partitions":[{partition}]}}"#)).unwrap();
        site.nodes.run(&format!("delete-records --offset-json-file {}", file.display()));
    };
    commit("t", 2);
    site.backup("run");

    site.produce(TOPIC, "a\nb\nc\n");
    commit(TOPIC, 2);
    purge(2);
    assert!(!save(&site, "run").contains("before they were saved"));
    assert!(!site.backup("list").contains("before they were saved"));

    site.produce(TOPIC, "d\ne\nf\n");
    commit(TOPIC, 4);
    purge(6);
    assert!(save(&site, "run").contains(&format!("the offsets 4 to 5 of {TOPIC}-0 before they were saved")));
    assert!(site.backup("list").contains("2 offsets deleted before they were saved"));

    let warnings = save(&site, "run --exclude-topics .*-repartition");
    assert!(warnings.contains(&format!("application app are saved, but its topic {TOPIC} is not")), "{warnings}");
}
