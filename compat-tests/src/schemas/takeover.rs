//! A registry takes over the topic of another one through a mirror or an adoption. A third one copies it through the API.
//!
//! No other registry can be installed, so the case writes the topic itself, and a Milena at the source serves as the old server.

use std::process::Command;

use serde_json::{Value, json};

use super::{
    ONE, on,
    registry::{Registry, SCHEMAS, append_json, avro, version},
};
use crate::{
    Outcome,
    cluster::Tools,
    mirroring::{pair::Pair, program::Running, topics},
    moving::site::{Side, Site},
    testbed::nodes::until,
    zookeeper::setup::require,
};

/// Karapace has written its keys in this order.
const KARAPACE_KEY: &str = r#"{"subject":"karapace","version":1,"magic":1,"keytype":"SCHEMA"}"#;
const HIGHEST_ID: i64 = 60;
/// The error of a registry that only reads.
const NOT_PERMITTED: i64 = 42205;

pub(super) fn run(tools: &Tools, name: &str) -> Outcome {
    let mut pair = Pair::create(tools, Side::Milena, ONE, ONE)?;
    let (old, new) = (Registry::add_to(&pair.source)?.remove(0), Registry::add_to(&pair.target)?.remove(0));
    pair.attempt(name, |pair| {
        follow(pair, &old, &new)?;
        cut_over(pair, &old, &new)?;
        on(tools, name, ONE, |_, third| copy(&pair.target, &new, &third[0]))
    })
}

/// Leaves the directory of an Apache Kafka that has the topic.
pub(super) fn on_kafka(site: &mut Site) -> Outcome {
    site.format()?;
    site.start(Side::Kafka, &[1])?;
    topics::create(site, SCHEMAS, 1, &[("cleanup.policy", "compact"), ("compression.type", "gzip")])?;
    append_json(site, &history())?;
    site.stop(&[1])
}

/// The registry continues the ids of the adopted topic. After the release, Kafka serves the new record too.
pub(super) fn adopt_and_release(site: &mut Site, registries: &[Registry]) -> Outcome {
    require_history(&registries[0])?;
    let id = registries[0].register("fresh", "Fresh")?;
    require(id == HIGHEST_ID + 1, &format!("the id after the highest one, not {id}"))?;
    let written = topics::committed_records(site, SCHEMAS)?;
    let (key, _) = version("fresh", 1, id, "Fresh");
    require(written.last().is_some_and(|(last, _)| *last == key), &format!("the last key is {key}: {written:?}"))?;

    site.stop(&[1])?;
    site.release(&[1], "release")?;
    site.start(Side::Kafka, &[1])?;
    site.until_whole(&[SCHEMAS])?;
    require(topics::committed_records(site, SCHEMAS)? == written, "Kafka has the same records")
}

fn history() -> Vec<(String, Value)> {
    let with = |(key, mut value): (String, Value), member: &str, content: Value| {
        value[member] = content;
        (key, value)
    };
    let record = |key: &str, value: Value| (key.to_owned(), value);
    let order = r#"{"type":"record","name":"Order","fields":[{"name":"customer","type":"Customer"}]}"#;
    let references = json!([{"name": "Customer", "subject": "z/customer", "version": 1}]);
    let proto = with(version("proto", 1, 30, ""), "schema", json!("syntax = \"proto3\";  message A { int32 a = 1; }"));
    vec![
        record(r#"{"keytype":"NOOP","magic":0}"#, Value::Null),
        version("z/customer", 1, 10, "Customer"),
        with(version("orders-value", 1, 11, "Order"), "deleted", json!(true)),
        with(with(version("orders-value", 3, 12, ""), "schema", json!(order)), "references", references),
        record(KARAPACE_KEY, version("karapace", 1, 20, "Karapace").1),
        with(proto, "schemaType", json!("PROTOBUF")),
        version("erased", 1, 40, "Erased"),
        (version("erased", 1, 40, "Erased").0, Value::Null),
        version("hidden", 1, HIGHEST_ID, "Hidden"),
        record(
            r#"{"keytype":"DELETE_SUBJECT","subject":"hidden","magic":0}"#,
            json!({"subject": "hidden", "version": 1}),
        ),
        version(":.team:orders-value", 1, 10, "OtherContext"),
        record(r#"{"keytype":"CONFIG","subject":null,"magic":0}"#, json!({"compatibilityLevel": "FULL"})),
        record(r#"{"subject":"orders-value","magic":0,"keytype":"CONFIG"}"#, json!({"compatibilityLevel": "NONE"})),
        record(r#"{"keytype":"CONFIG","subject":":.__GLOBAL:","magic":0}"#, json!({"compatibilityLevel": "FORWARD"})),
        record(r#"{"keytype":"MODE","subject":"proto","magic":0}"#, json!({"mode": "READONLY"})),
        record(r#"{"keytype":"OF_A_LATER_RELEASE","magic":0}"#, json!({})),
    ]
}

/// The registry must answer as [`history`] says. `--verify` alone would not notice a mistake that both sides make.
fn require_history(registry: &Registry) -> Outcome {
    registry.require("/subjects/orders-value/versions", &json!([3]))?;
    registry.require("/subjects/orders-value/versions?deleted=true", &json!([1, 3]))?;
    registry.require("/subjects/z%2Fcustomer/versions/1/referencedby", &json!([12]))?;
    registry.require("/config", &json!({"compatibilityLevel": "FULL"}))?;
    registry.require("/config/orders-value", &json!({"compatibilityLevel": "NONE"}))?;
    registry.require("/mode", &json!({"mode": "READWRITE"}))?;
    registry.require("/config/:.team:?defaultToGlobal=true", &json!({"compatibilityLevel": "FORWARD"}))?;
    registry.require("/mode/proto", &json!({"mode": "READONLY"}))?;
    registry.require("/subjects?subjectPrefix=hidden", &json!([]))?;
    registry.require("/subjects?subjectPrefix=erased&deleted=true", &json!([]))?;
    for (id, query, name) in
        [(10, "", "Customer"), (10, "?subject=:.team:", "OtherContext"), (HIGHEST_ID, "", "Hidden")]
    {
        let found = registry.get(&format!("/schemas/ids/{id}{query}"))?;
        require(found["schema"] == avro(name), &format!("the id {id}{query} names {name}, not {found}"))?;
    }
    Ok(())
}

/// The new registry follows the old one, and only reads.
fn follow(pair: &mut Pair, old: &Registry, new: &Registry) -> Outcome {
    pair.boot()?;
    topics::create(&pair.source, SCHEMAS, 1, &[("cleanup.policy", "compact")])?;
    append_json(&pair.source, &history())?;
    pair.follow()?;
    pair.until_equal(SCHEMAS)?;
    require_history(new)?;

    let (_, refusal) = new.call("POST", "/subjects/early/versions", &json!({"schema": avro("Early")}))?;
    require(refusal["error_code"] == NOT_PERMITTED, &format!("a mirrored registry refuses a change, not {refusal}"))?;
    let known = new.register("karapace", "Karapace")?;
    require(known == 20, &format!("a producer gets the id 20 of its schema, not {known}"))?;

    old.register("late", "Late")?;
    pair.until_equal(SCHEMAS)?;
    schemas(&pair.target, "--verify", old, new)?.succeeds().map(drop)
}

/// After the cut-over, the new registry continues the ids, and deletes with the key that it has read.
fn cut_over(pair: &Pair, old: &Registry, new: &Registry) -> Outcome {
    pair.cut_over()?;
    let id = until("the new registry accepts changes", || new.register("fresh", "Fresh"))?;
    require(id == HIGHEST_ID + 2, &format!("the id after that of the subject late, not {id}"))?;

    new.erase("karapace")?;
    let records = topics::committed_records(&pair.target, SCHEMAS)?;
    let last = records.iter().rfind(|(key, _)| key == KARAPACE_KEY);
    require(
        last.is_some_and(|(_, value)| value.is_empty()),
        &format!("a tombstone with Karapace's key, not {last:?}"),
    )?;
    schemas(&pair.target, "--verify", old, new)?.refuses("karapace, version 1: it is missing from the new registry")
}

/// Copies the registry of `site`: once with a kill, once to the end, and once more.
fn copy(site: &Site, old: &Registry, new: &Registry) -> Outcome {
    let offsets = topics::offsets(site, SCHEMAS)?;
    let interrupted = schemas(site, "--copy-from", old, new)?;
    let has_begun = || require(new.get("/subjects?deleted=true")? != json!([]), "a subject");
    if let Err(error) = until("the copy begins", has_begun) {
        return interrupted.succeeds().and(Err(error));
    }
    drop(interrupted);

    schemas(site, "--copy-from", old, new)?.succeeds()?;
    require_history(new)?;
    schemas(site, "--verify", old, new)?.succeeds()?;
    schemas(site, "--verify", old, old)?.refuses("the same address")?;
    let output = schemas(site, "--copy-from", old, new)?.succeeds()?;
    require(output.contains("Copied 0 versions"), &format!("a repeated copy has nothing to do:\n{output}"))?;
    require(topics::offsets(site, SCHEMAS)? == offsets, "the copy writes nothing to its source")?;

    // Both registries now give the next id to different schemas.
    old.register("here", "Here")?;
    new.register("there", "There")?;
    schemas(site, "--copy-from", old, new)?.refuses("Nothing was changed")?;
    new.require("/mode", &json!({"mode": "READWRITE"}))
}

fn schemas(site: &Site, action: &str, old: &Registry, new: &Registry) -> Outcome<Running> {
    Running::start(Command::new(&site.tools.milena).args(["schemas", "--url", &new.url(), action, &old.url()]))
}
