//! A restore never lets an id name two schemas.

use super::{Registry, avro, body};
use crate::record::Record;
use crate::{Comparison, Contents};

fn schema(name: &str) -> String {
    body(&avro(name, "amount", "int"), "")
}

/// Each name is a subject with its own schema. The ids count from 1.
fn registry(names: &[&str]) -> Registry {
    let mut registry = Registry::default();
    for (id, name) in (1..).zip(names) {
        registry.register(name, &schema(name), id);
    }
    registry
}

fn contents(registry: &Registry) -> Contents {
    let mut contents = Contents::default();
    for (key, value) in &registry.log {
        contents.apply(key, value.as_deref());
    }
    contents
}

fn produce(registry: &mut Registry, records: &[Record]) {
    for (key, value) in records {
        registry.image.apply(key, value.as_deref());
    }
    registry.log.extend_from_slice(records);
}

fn lock(registry: &mut Registry) {
    let records = contents(registry).lock();
    produce(registry, &records);
}

#[test]
fn each_saved_id_is_equal_different_free_or_missing() {
    let saved = contents(&registry(&["a", "b"]));
    let mut erased = registry(&["a", "b"]);
    erased.erase("b");
    let mut respelled = registry(&["a"]);
    respelled.adopt("other", 1, 2, &avro("b", "amount", "int").replace(',', ", "), "");

    for (cluster, expected) in [
        (registry(&["a", "b", "c"]), ["", "", ""]),
        (respelled, ["", "", ""]),
        (registry(&["a", "c"]), ["2", "", ""]),
        (registry(&["c"]), ["1", "2", ""]),
        (erased, ["", "", "2"]),
    ] {
        let Comparison { different, free, missing } = saved.compare(&contents(&cluster));
        assert_eq!([different, free, missing].map(|ids| ids.join(",")), expected);
    }
}

#[test]
fn each_context_has_its_own_ids() {
    let mut saved = registry(&["a"]);
    saved.adopt(":.eu:a", 1, 1, &avro("b", "amount", "int"), "");
    assert_eq!(contents(&saved).compare(&contents(&registry(&["a", "b"]))).free, [":.eu:1"]);
}

#[test]
fn saved_schemas_fit_only_into_a_topic_that_has_never_had_one() {
    let saved = contents(&registry(&["a", "b"]));
    let mut erased = registry(&["a"]);
    erased.erase("a");
    let mut overtaken = registry(&["c"]);
    lock(&mut overtaken);
    for cluster in [registry(&["a"]), erased, overtaken] {
        assert!(!saved.fit_into(&contents(&cluster)), "{:?}", cluster.lines());
    }
}

#[test]
fn an_addition_continues_after_any_record_and_keeps_the_settings_of_the_cluster() {
    let mut source = registry(&["a", "b"]);
    assert_eq!(source.call("PUT /config", r#"{"compatibility":"NONE"}"#).status, 200);
    let saved = contents(&source);

    for written in 0..=3 {
        let mut cluster = Registry::default();
        cluster.append(r#"{"keytype":"NOOP","magic":0}"#, None);
        assert_eq!(cluster.call("PUT /config", r#"{"compatibility":"FULL"}"#).status, 200);
        for count in [written, usize::MAX] {
            assert!(saved.fit_into(&contents(&cluster)));
            lock(&mut cluster);
            let mut records = saved.additions(&contents(&cluster), 7);
            records.truncate(count);
            produce(&mut cluster, &records);
            for subject in ["c", ":.eu:c"] {
                cluster.check(&format!("POST /subjects/{subject}/versions"), &schema("c"), "42205");
            }
        }
        let records = contents(&cluster).unlock(Some(&saved));
        produce(&mut cluster, &records);

        assert_eq!(saved.compare(&contents(&cluster)), Comparison::default());
        cluster.check_field("GET /config", "", "compatibilityLevel", "FULL");
        cluster.register("c", &schema("c"), 100_003);
    }
}

#[test]
fn a_repeated_lock_ends_with_the_mode_from_before_the_first() {
    let mut cluster = Registry::default();
    cluster.append(r#"{"keytype":"MODE","subject":":.__GLOBAL:","magic":0}"#, Some(r#"{"mode":"IMPORT"}"#));
    lock(&mut cluster);
    lock(&mut cluster);
    let records = contents(&cluster).unlock(None);
    produce(&mut cluster, &records);
    cluster.check_field("GET /mode", "", "mode", "IMPORT");
}
