//! The topic as other registries write and read it.

use milena_schema::Json;

use super::{Registry, avro, body, field, key, old_karapace_key, order, reference};
use crate::Notes;

#[test]
fn records_have_the_bytes_that_other_registries_write() {
    let mut registry = Registry::default();
    registry.register("s", &body(r#""int""#, ""), 1);
    registry.register(":.eu:j", &body("{ }", r#","schemaType":"JSON""#), 1);
    registry.call("PUT /config", r#"{"compatibility":"FULL"}"#);
    registry.call("PUT /mode/s", r#"{"mode":"READWRITE"}"#);
    registry.call("DELETE /subjects/s", "");
    registry.call("DELETE /subjects/s?permanent=true", "");
    let mut lines = registry.lines();
    assert!(lines.remove(6).starts_with(r#"{"keytype":"NOOP","subject":"__milena_id_1","magic":0} {"fingerprint":""#));
    let expected = [
        r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1} {"subject":"s","version":1,"id":1,"schema":"\"int\"","deleted":false}"#,
        r#"{"keytype":"CONTEXT","tenant":"default","context":".eu","magic":0} {"tenant":"default","context":".eu"}"#,
        r#"{"keytype":"SCHEMA","subject":":.eu:j","version":1,"magic":1} {"subject":":.eu:j","version":1,"id":1,"schemaType":"JSON","schema":"{}","deleted":false}"#,
        r#"{"keytype":"CONFIG","subject":null,"magic":0} {"compatibilityLevel":"FULL"}"#,
        r#"{"keytype":"MODE","subject":"s","magic":0} {"mode":"READWRITE"}"#,
        r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0} {"subject":"s","version":1}"#,
        r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1} -"#,
        r#"{"keytype":"MODE","subject":"s","magic":0} -"#,
    ];
    assert_eq!(lines, expected);
}

#[test]
fn a_rewritten_record_keeps_its_key_and_its_unknown_members() {
    let mut registry = Registry::default();
    let guid = "00000000-0000-0000-0000-0000000000ab";
    let value = format!(r#"{{"guid":"{guid}","id":4,"schema":"no schema"}}"#);
    registry.append(&old_karapace_key("s", 1), Some(&value));
    registry.check_field(&format!("GET /schemas/guids/{guid}"), "", "schema", "no schema");
    registry.check_field("POST /subjects/s", &body("no schema", ""), "id", "4");
    let refusal = field(&registry.call("POST /subjects/s/versions", &order("int", "")), "message");
    assert!(refusal.contains("The old schema (version 1) cannot be parsed"), "{refusal}");

    registry.call("DELETE /subjects/s/versions/1", "");
    let value = format!(r#"{{"subject":"s","version":1,"id":4,"schema":"no schema","deleted":true,"guid":"{guid}"}}"#);
    assert_eq!(registry.lines()[1..], [format!("{} {value}", old_karapace_key("s", 1))]);
}

#[test]
fn bad_records_are_counted_and_their_ids_stay_taken() {
    let mut registry = Registry::default();
    registry.adopt("s", 1, 1, r#""int""#, "");
    registry.append("no key", None);
    registry.append(&key("s", 1), Some("no value"));
    registry.append(&key("s", 2), Some(r#"{"id":8,"schema":3}"#));
    registry.append(r#"{"keytype":"CONFIG","subject":null,"magic":0}"#, Some(r#"{"compatibilityLevel":"some"}"#));
    registry.append(r#"{"keytype":"ASSOC","magic":0}"#, Some("{}"));
    registry.append(r#"{"keytype":"NOOP","magic":0}"#, None);
    let Notes { subjects, schemas, unknown_keys, bad_records, conflicts, .. } = registry.image.notes();
    assert_eq!((subjects, schemas, unknown_keys, bad_records, conflicts), (1, 1, 1, 4, 0));
    registry.register("s", &body(r#""long""#, ""), 9);
    registry.check("GET /subjects/s/versions", "", "[1,3]");
}

#[test]
fn a_client_finds_the_text_that_another_registry_printed_without_parsing_the_rest() {
    let mut registry = Registry::default();
    let sorted = |text: &str| {
        let mut json = Json::parse(text).unwrap();
        json.sort();
        format!("{json:#}").replace('é', "\\u00e9")
    };
    let text = |number| {
        format!(
            r#"{{"type":"record","name":"shop.Order{number}","doc":"céder","z":1,"a":2,"fields":[{{"name":"n","type":{{"type":"int"}}}}]}}"#
        )
    };
    for number in 1..=300 {
        registry.adopt(&format!("s{number}"), 1, number, &sorted(&text(number)), "");
    }
    let parsed = |registry: &Registry| registry.image.all().filter(|version| version.digests.get().is_some()).count();
    assert_eq!((registry.image.notes().schemas, parsed(&registry)), (300, 0));

    registry.check_field("POST /subjects/s299", &body(&text(299), ""), "id", "299");
    registry.register("s298", &body(&text(298), ""), 298);
    assert_eq!(registry.log.len(), 300);
    registry.register("other", &body(&text(297), ""), 297);
    registry.register("new", &body(&text(301), ""), 301);
    assert!(parsed(&registry) < 20);
}

#[test]
fn an_id_with_two_schemas_names_the_first_until_the_second_is_gone() {
    let mut registry = Registry::default();
    registry.adopt("first", 1, 1, r#""int""#, "");
    registry.adopt("same", 1, 1, r#"{"type":"int"}"#, "");
    assert_eq!(registry.image.notes().conflicts, 0);
    registry.adopt("a", 1, 1, r#""long""#, "");
    assert_eq!(registry.image.notes().conflicts, 1);
    registry.check("GET /schemas/ids/1/schema?subject=a", "", r#""int""#);
    registry.register("a", &body(r#""long""#, ""), 2);
    registry.check("DELETE /subjects/first/versions/1", "", "42205");
    registry.check("DELETE /subjects/a/versions/1", "", "1");
    registry.check("DELETE /subjects/a/versions/1?permanent=true", "", "1");
    assert_eq!(registry.image.notes().conflicts, 0);
    registry.check("DELETE /subjects/first/versions/1", "", "1");
}

#[test]
fn a_deleted_id_can_be_imported_only_with_its_own_schema() {
    let mut registry = Registry::default();
    registry.register("s", &order("int", ""), 1);
    registry.call("DELETE /subjects/s", "");
    registry.call("DELETE /subjects/s?permanent=true", "");
    registry.compact(|| true);
    registry.call("PUT /mode", r#"{"mode":"IMPORT"}"#);
    registry.check("POST /subjects/s/versions", &order("long", r#","id":1"#), "42205");
    registry.register("s", &body(&avro("Order", "amount", "int").replace(',', ", "), r#","id":1"#), 1);
}

#[test]
fn references_in_circles_chains_and_diamonds_take_bounded_work() {
    let mut registry = Registry::default();
    let json = |members: &str| format!(r#","schemaType":"JSON"{members}"#);
    registry.adopt("circle", 1, 1000, "{}", &json(&reference("self", "circle", 1)));
    registry.adopt("chain", 1, 1, "{}", &json(""));
    for version in 1..100 {
        let link = |name| format!(r#"{{"name":"{name}","subject":"chain","version":{version}}}"#);
        let twice = format!(r#","references":[{},{}]"#, link("left"), link("right"));
        registry.adopt("chain", version + 1, version + 1, "{}", &json(&twice));
    }
    for (subject, version) in [("circle", 1), ("chain", 100)] {
        let response =
            registry.call("POST /subjects/s/versions", &body("{}", &json(&reference("r", subject, version))));
        assert!(response.body.contains("a cycle, or a chain of more than 64"), "{}", response.body);
    }
    registry.register("s", &body("{}", &json(&reference("r", "chain", 64))), 1001);
}
