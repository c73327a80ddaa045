//! One id never names two schemas, and compaction changes no answer.

use std::collections::{BTreeMap, BTreeSet};

use milena_schema::Json;
use proptest::prelude::*;

use super::{Registry, avro, body, field, key, old_karapace_key, reference};
use crate::Losses;

const SUBJECTS: [&str; 4] = ["a", "b", "base", ":.eu:a"];
const TYPES: [&str; 4] = ["int", "long", "float", "bytes"];

/// What to do, a subject, a schema, an id, a version, and random bits.
type Step = (u8, usize, usize, i32, i32, u64);

fn steps(count: usize) -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec((0..12u8, 0..SUBJECTS.len(), 0..=TYPES.len(), 1..7, 1..3, any::<u64>()), 0..count)
}

#[derive(Default)]
struct Model {
    registry: Registry,
    /// The schemas that an id of a context may name. Once the id has been served, only one remains.
    meanings: BTreeMap<(&'static str, i32), BTreeSet<String>>,
}

impl Model {
    /// Another registry writes, with two spellings of keys, and gives ids out twice.
    fn adopt(&mut self, (action, subject, schema, id, version, bits): Step) {
        let subject = SUBJECTS[subject];
        let keys = [key(subject, version), old_karapace_key(subject, version)];
        if action < 7 {
            let text = Json::from(&*avro("Order", "amount", TYPES[schema % TYPES.len()]));
            let value = format!(r#"{{"id":{id},"schema":{text},"deleted":{}}}"#, action == 0);
            self.registry.append(&keys[bits as usize % 2], Some(&value));
            self.meanings.entry((context(subject), id)).or_default().insert(TYPES[schema % TYPES.len()].to_owned());
        } else if action < 10 {
            for key in keys {
                self.registry.append(&key, None);
            }
        } else {
            let key = format!(r#"{{"keytype":"DELETE_SUBJECT","subject":"{subject}","magic":0}}"#);
            self.registry.append(&key, Some(r#"{"version":2}"#));
        }
    }

    fn step(&mut self, (action, subject, schema, id, version, mut bits): Step) {
        let subject = SUBJECTS[subject];
        let path = format!("/subjects/{subject}");
        let submitted = |members: &str| match TYPES.get(schema) {
            Some(name) if bits % 2 == 0 => body(&avro("Order", "amount", name), members),
            Some(name) => body(&avro("Order", "amount", name).replace(',', " , "), members),
            None => body(&avro("Invoice", "order", "Order"), &(reference("Order", "base", 1) + members)),
        };
        match action {
            0..3 => self.register(subject, schema, &submitted("")),
            3..5 => {
                self.registry.call(&format!("PUT /mode/{subject}?force=true"), r#"{"mode":"IMPORT"}"#);
                self.register(subject, schema, &submitted(&format!(r#","id":{id},"version":{version}"#)));
                self.registry.call(&format!("DELETE /mode/{subject}"), "");
            }
            5..10 => {
                let path = if bits % 2 == 0 { path } else { format!("{path}/versions/{version}") };
                self.registry.call(&format!("DELETE {path}"), "");
                if action > 5 {
                    self.registry.call(&format!("DELETE {path}?permanent=true"), "");
                }
            }
            _ => {
                let before = self.responses();
                self.registry.compact(|| {
                    bits = bits.rotate_left(1);
                    action == 10 || bits % 2 == 0
                });
                assert_eq!(self.responses(), before);
            }
        }
    }

    fn register(&mut self, subject: &str, schema: usize, body: &str) {
        let response = self.registry.call(&format!("POST /subjects/{subject}/versions"), body);
        if response.status == 200 {
            let meaning = self.meaning(context(subject), field(&response, "id").parse().unwrap()).unwrap();
            assert!(meaning.starts_with(TYPES.get(schema).unwrap_or(&"Order")), "{meaning} for {body}");
        }
    }

    /// The type of the field, followed by the meaning of the reference.
    fn meaning(&mut self, context: &str, id: i32) -> Option<String> {
        let response = self.registry.call(&format!("GET /schemas/ids/{id}/schema?subject={context}"), "");
        let schema = Json::parse(&response.body).unwrap();
        let name = schema.get("fields")?.as_array()?[0].get("type")?.as_str()?;
        if name != "Order" {
            return Some(name.to_owned());
        }
        let base = self.registry.call(&format!("GET /subjects/{context}base/versions/1/schema?deleted=true"), "");
        Some(format!("{name} {}", TYPES.iter().find(|name| base.body.contains(*name)).unwrap()))
    }

    fn check_meanings(&mut self) {
        let ids: BTreeSet<_> =
            self.registry.image.all().map(|version| (context(version.subject()), version.id)).collect();
        for (context, id) in ids {
            let meaning = self.meaning(context, id).unwrap();
            let earlier = self.meanings.insert((context, id), [meaning.clone()].into());
            assert!(earlier.is_none_or(|earlier| earlier.contains(&meaning)), "{:#?}", self.registry.lines());
        }
    }

    fn responses(&mut self) -> [String; 2] {
        ["/schemas?deleted=true", "/contexts"].map(|path| self.registry.call(&format!("GET {path}"), "").body)
    }
}

fn context(subject: &str) -> &'static str {
    if subject.starts_with(':') { ":.eu:" } else { "" }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn one_id_never_names_two_schemas(adopted in steps(12), is_cleared: bool, steps in steps(40)) {
        let mut model = Model::default();
        for step in adopted {
            model.adopt(step);
        }
        if is_cleared {
            model.registry.append(r#"{"keytype":"CLEAR_SUBJECT","subject":null,"magic":0}"#, Some("{}"));
        }
        // The first write also reserves the ids that the other registry has deleted.
        model.registry.call("PUT /config/:.__GLOBAL:", r#"{"compatibility":"NONE"}"#);
        model.check_meanings();
        for step in steps {
            model.step(step);
            model.check_meanings();
        }
    }
}

#[test]
fn each_forced_stop_of_a_mirror_leaves_one_gap_for_the_lost_ids() {
    let mut registry = Registry::default();
    let text = |kind: &str| body(&format!("\"{kind}\""), "");
    registry.register("a", &text("int"), 1);
    registry.forced_stop_ms = Some(5);
    registry.register("b", &text("int"), 1);
    registry.register("c", &text("long"), 100_002);
    registry.compact(|| true);
    registry.register("d", &text("float"), 100_003);
    registry.forced_stop_ms = Some(6);
    registry.register("e", &text("bytes"), 200_004);
}

#[test]
fn a_log_that_has_lost_its_start_gives_no_new_id_until_an_operator_skips_the_lost_ones() {
    let mut registry = Registry::default();
    registry.adopt("orders", 1, 5, &avro("Order", "to", "Address"), &reference("Address", "address", 1));
    registry.adopt("kept", 1, 6, "\"int\"", "");
    registry.image.set_log_start(4);
    registry.register("other", &body("\"int\"", ""), 6);
    let address = body(&avro("Address", "city", "string"), "");
    for subject in ["address", ":.lost:address"] {
        let refusal = field(&registry.call(&format!("POST /subjects/{subject}/versions"), &address), "message");
        assert!(refusal.contains("POST /ids/skip"), "{refusal}");
    }

    for _ in 0..2 {
        registry.check("POST /ids/skip", "", r#"{"highestId":100010}"#);
    }
    registry.compact(|| true);
    registry.image.set_log_start(4);
    registry.register(":.lost:address", &address, 100_011);
    // The order still refers to the lost version 1.
    registry.check_field("POST /subjects/address/versions", &address, "version", "2");

    registry.image.set_log_start(5);
    registry.check("POST /subjects/later/versions", &body("\"long\"", ""), "42205");
    registry.check("POST /ids/skip", r#"{"highestId":200000}"#, r#"{"highestId":200000}"#);
    registry.register("later", &body("\"long\"", ""), 200_001);
}

#[test]
fn the_ids_that_the_log_loses_at_its_end_stay_reserved_for_their_schemas() {
    let mut registry = Registry::default();
    let text = |kind: &str, members: &str| body(&format!("\"{kind}\""), members);
    for (id, kind) in (1..).zip(TYPES) {
        registry.register(kind, &text(kind, ""), id);
    }
    registry.log.truncate(1);
    registry.adopt("other", 1, 2, "\"string\"", "");
    registry.image.restart(true);
    for (key, value) in &registry.log {
        registry.image.apply(key, value.as_deref());
    }
    assert_eq!(registry.image.finish_load(), Losses { missing: 2, changed: 1 });

    for (key, value) in registry.image.owed_records(7) {
        registry.append(str::from_utf8(&key).unwrap(), Some(str::from_utf8(&value.unwrap()).unwrap()));
    }
    assert_eq!(registry.image.owed_records(7), []);
    registry.compact(|| true);
    registry.register("new", &text("null", ""), 100_005);
    registry.call("PUT /mode/float", r#"{"mode":"IMPORT"}"#);
    registry.check("POST /subjects/float/versions", &text("double", r#","id":3"#), "42205");
    registry.register("float", &text("float", r#","id":3"#), 3);
}

#[test]
fn lost_ids_that_were_counted_downwards_need_the_operators_own_figure() {
    let mut registry = Registry::default();
    registry.adopt("top", 1, i32::MAX, "\"int\"", "");
    registry.image.set_log_start(2);
    for given in ["", r#"{"highestId":2147483647}"#] {
        registry.check("POST /ids/skip", given, "422");
    }
    registry.check_field("POST /ids/skip", r#"{"highestId":500}"#, "highestId", "500");
    registry.register("a", &body("\"long\"", ""), 501);
    registry.register("b", &body("\"float\"", ""), 502);
}
