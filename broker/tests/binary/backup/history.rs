//! The choice of the point: marks in the history of topics, and wrong clocks.

use std::fs;
use std::path::PathBuf;

use milena_backup::catalog::Point;
use milena_backup::object::{Kind, Name, seal, unseal};
use milena_test_nodes::run_line;
use serde_json::{Value, json};

use super::{Site, advised};

const DAY_MS: i64 = 86_400_000;

/// Runs the first advised command, and returns its output.
#[track_caller]
pub(super) fn follow_first(output: &str) -> String {
    let ran = run_line(advised(output).first().expect(output));
    assert_eq!(ran.code, Some(0), "{output}: {ran:?}");
    ran.stdout
}

/// Deletes `t`, lets a producer create it again, and makes a point.
fn recreate(site: &Site, lines: &str) {
    site.nodes.run("topics --delete --topic t");
    site.produce("t", lines);
    site.backup("run");
}

/// Deletes the records of `t` below an offset, and makes a point.
fn delete_records(site: &Site, offset: i64) {
    let file = site.nodes.dir().join("offsets.json");
    let offsets = json!({"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": offset}]});
    fs::write(&file, offsets.to_string()).unwrap();
    site.nodes.run(&format!("delete-records --offset-json-file {}", file.display()));
    site.backup("run");
}

fn points(site: &Site) -> Vec<(Name, Point)> {
    let read = |path: PathBuf| {
        let name = Name::in_path(path.to_str().unwrap()).unwrap();
        (name, unseal(name, &fs::read(path).unwrap()).unwrap())
    };
    site.objects("points").into_iter().map(read).collect()
}

fn write_point(site: &Site, name: Name, point: &Point) {
    fs::write(site.store.join("backup").join(Kind::Point.path(name)), seal(name, point)).unwrap();
}

fn rows(site: &Site) -> Vec<Value> {
    site.backup("list --topics t --json").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn marks(site: &Site) -> String {
    rows(site).iter().map(|row| row["mark"].as_str().unwrap_or("-")).collect::<Vec<_>>().join(" ")
}

/// The restore brought back the topic that the producer had created again, and reported success.
#[test]
fn the_advice_leads_to_the_topic_that_a_producer_has_replaced() {
    let site = Site::with_topic();
    site.backup("run");
    recreate(&site, "x\n");
    recreate(&site, "y\n");
    assert_eq!(marks(&site), "- replaced replaced");
    assert_eq!(rows(&site)[0]["offsets"], json!([{"start": 0, "end": 2}]));
    assert!(site.backup("list --topics t").contains("-- t had 2 offsets, and was replaced"));

    let refusal = site.refuses("restore --topics t --as old", "was replaced");
    follow_first(&refusal);
    assert_eq!(site.consume("old", 2), "0=a 1=b ");
    let refusal = site.refuses("restore --topics t --as newest", "was replaced");
    follow_first(advised(&refusal).last().unwrap());
    assert_eq!(site.consume("newest", 1), "0=y ");

    // The last point that has the topic is not the right one.
    site.nodes.run("topics --delete --topic t");
    site.backup("run");
    follow_first(&site.refuses("restore --topics t", "no topic that matches"));
    assert_eq!(site.consume("t", 2), "0=a 1=b ");

    // The restore has undone the marks.
    site.produce("t", "c\n");
    site.backup("run");
    site.backup("restore --topics t --as again");
    assert_eq!(site.consume("again", 3), "0=a 1=b 2=c ");
}

#[test]
fn a_restore_of_everything_warns_first_and_goes_on() {
    let site = Site::with_topic();
    site.backup("run");
    recreate(&site, "x\n");
    site.nodes.run("topics --delete --topic t");

    // The marks are in the points, so the restore needs no earlier manifest to find them.
    let manifest = site.objects("manifests").remove(0);
    let hidden = site.nodes.dir().join("hidden");
    fs::rename(&manifest, &hidden).unwrap();
    let output = site.backup("restore");
    fs::rename(&hidden, &manifest).unwrap();

    assert!(output.lines().next().unwrap().contains("t had 2 offsets, and was replaced"), "{output}");
    assert_eq!(site.consume("t", 1), "0=x ");
    follow_first(&output);
    assert_eq!(site.consume("t.restored", 2), "0=a 1=b ");
}

/// The restore was empty without a warning. `delete-records` does here what the lowered retention does later.
#[test]
fn a_loss_over_two_points_is_restored_whole_and_with_the_earlier_retention() {
    let site = Site::with_topic();
    site.produce("t", "c\nd\ne\n");
    site.nodes.run("configs --alter --topic t --add-config retention.ms=777000000");
    site.backup("run");
    site.nodes.run("configs --alter --topic t --add-config retention.ms=1");
    site.backup("run");
    delete_records(&site, 2);
    delete_records(&site, 5);
    assert_eq!(marks(&site), "- - - lost_records");

    follow_first(&site.refuses("restore --topics t --as old", "lost 5 of them"));
    assert_eq!(site.consume("old", 5), "0=a 1=b 2=c 3=d 4=e ");
    assert!(site.nodes.run("configs --describe --topic old").contains("retention.ms=777000000 "));

    // Without an earlier point, there is nothing to choose.
    site.backup("prune --keep 0s");
    assert!(site.backup("restore --topics t --as empty").contains("no longer has a point"));
}

/// A prune keeps the last point that has topics, and removes the one that records their deletion.
#[test]
fn a_deleted_topic_is_found_before_pruned_points() {
    let site = Site::with_topic();
    site.backup("run");
    site.nodes.run("topics --delete --topic t");
    site.backup("run");
    site.backup("run");
    site.backup("prune --keep 0s");
    assert_eq!(points(&site).len(), 2);

    follow_first(&site.refuses("restore --topics t", "the last point that has it"));
    assert_eq!(site.consume("t", 2), "0=a 1=b ");
}

#[test]
fn marks_are_found_among_many_points_that_do_not_record_them() {
    let site = Site::with_topic();
    site.backup("run");
    delete_records(&site, 2);
    recreate(&site, "x\n");

    let written = points(&site);
    site.objects("points").iter().for_each(|path| fs::remove_file(path).unwrap());
    let name = |index: usize| Name { random: index as u64, ..written[0].0 };
    for index in 0..300 {
        let point = Point { parent: None, changes: None, ..written[index / 100].1.clone() };
        write_point(&site, name(index), &point);
    }
    assert_eq!(marks(&site).replace("- ", ""), "lost_records replaced -");

    let refusal = site.refuses("restore --topics t --as old", "lost 2 of them");
    assert!(advised(&refusal)[0].contains(&name(99).to_string()) && !refusal.contains("only some"), "{refusal}");
    follow_first(&refusal);
    assert_eq!(site.consume("old", 2), "0=a 1=b ");
}

/// One point from a clock that was behind was restored for a later time, and made a prune remove the points before it.
#[test]
fn a_wrong_clock_is_reported_and_costs_no_point() {
    let site = Site::with_topic();
    site.backup("run");
    site.produce("t", "c\n");
    site.backup("run");
    delete_records(&site, 3);
    site.backup("run");
    let set_clock = |position: usize, days: i64| {
        let (name, point) = points(&site).remove(position);
        write_point(&site, name, &Point { time_ms: point.time_ms + days * DAY_MS, ..point });
    };
    set_clock(2, -30);

    let second = rows(&site).remove(1);
    let restored = site.backup(&format!("restore --topics t --as old --at {}", second["time"].as_str().unwrap()));
    assert!(restored.contains("the clock went back"), "{restored}");
    assert_eq!(site.consume("old", 3), "0=a 1=b 2=c ");
    let yesterday = jiff::Timestamp::from_millisecond(points(&site)[0].1.time_ms - DAY_MS).unwrap();
    site.refuses(&format!("restore --topics t --as other --at {yesterday}"), "--at cannot choose");

    set_clock(3, 30);
    assert!(site.try_backup("run").stderr.contains("the clock went back"));
    site.backup("prune --keep 14d");
    assert_eq!(site.backup("list --json").lines().count(), 5);
    assert_eq!(site.backup("list").matches("the clock went back").count(), 2);
}
