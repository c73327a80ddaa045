//! Maps, groups and editions: their spellings, their message indexes and their records.

use super::{NEWER, assert_stable, parse, proto3, record, recorded, refused};
use crate::{Format, Json, Origin, Schema};

const MESSAGES: &str = "message Paid { int32 cents = 1; } message Refunded { int32 back = 1; }";
const ENTRY: &str = "message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";

fn stored(text: &str) -> Schema {
    Schema::parse(Format::Protobuf, text, &[], Origin::Stored).unwrap()
}

fn decoded(schema: &Schema, payload: &[u8]) -> String {
    schema.decode(payload).unwrap().to_string()
}

#[test]
fn a_stored_text_keeps_the_message_indexes_of_the_client_that_sent_it() {
    let second = b"\x04\0\x02\x08\x07";
    let explicit = proto3(&format!("message Event {{ repeated TagsEntry tags = 1; {ENTRY} {MESSAGES} }}"));
    for sent in [explicit.text(false), explicit.serialized().unwrap()] {
        let text = parse(&sent, &[]).unwrap().text(false);
        assert!(text.contains("message TagsEntry {") && !text.contains("map<"), "{text}");
        assert_eq!(decoded(&stored(&text), second), r#"{"cents":7}"#);
    }

    let shorthand = format!("syntax = 'proto3'; message Event {{ map<string, string> tags = 1; {MESSAGES} }}");
    let new = stored(&parse(&shorthand, &[]).unwrap().text(false));
    refused(
        new.decode(second),
        "is Event.Paid if its writer counts map entries in the message indexes, and otherwise Event.Refunded",
    );
    assert_eq!(decoded(&new, b"\x04\0\0\x08\x07"), r#"{"cents":7}"#);
    assert_eq!(decoded(&new, b"\x04\0\x04\x08\x07"), r#"{"back":7}"#);
    assert_eq!(new.encode(&Json::parse(r#"{"back":7}"#).unwrap(), Some("Event.Refunded")).unwrap(), second);
    // Earlier releases have stored a descriptor in this form.
    assert_eq!(decoded(&stored(&shorthand), second), r#"{"cents":7}"#);
    assert_eq!(new.compared(false), explicit.compared(false));
}

#[test]
fn a_record_that_fits_only_the_other_way_of_counting_is_read_that_way() {
    let text =
        "syntax = 'proto3'; message E { map<int32, E> m = 1; message A { int32 a = 1; } message B { string b = 2; } }";
    assert_eq!(decoded(&stored(text), b"\x04\0\x02\x12\x01x"), r#"{"b":"x"}"#);
    assert_eq!(decoded(&stored(&stored(text).text(false)), b"\x04\0\x02\x08\x01"), r#"{"a":1}"#);
}

#[test]
fn the_order_in_which_wire_prints_is_the_same_schema() {
    for (served, printed) in [
        ("message Item {} map<string, Item> items = 1;", "map<string, Item> items = 1; message Item {}"),
        ("optional group G = 1 {} optional int32 a = 2;", "optional int32 a = 2; optional group G = 1 {}"),
        ("option (x) = {a: 1, b: 2, a: 3};", "option (x) = {a: [1, 3], b: 2};"),
    ] {
        let [served, printed] =
            [served, printed].map(|body| parse(&format!("message Cart {{ {body} }}"), &[]).unwrap());
        assert_eq!(served.compared(false), printed.compared(false));
    }
}

#[test]
fn groups_and_editions_are_the_same_schema_as_the_descriptors_of_protoc() {
    for (name, text) in NEWER {
        let (schema, compiled) = (parse(text, &[]).unwrap(), parse(recorded("python", name), &[]).unwrap());
        assert_eq!(schema.serialized(), compiled.serialized(), "{}\n{}", schema.text(false), compiled.text(false));
        for schema in [&schema, &compiled] {
            assert_stable(schema, &[]);
            assert_eq!(stored(&schema.text(false)).serialized(), schema.serialized());
            assert_eq!(stored(&schema.text(true)).message_indexes()[0], schema.message_indexes()[0]);
        }
    }
}

#[test]
fn the_records_of_groups_and_editions_decode_and_encode_to_the_same_bytes() {
    let [groups, of_2023, of_2024] = NEWER.map(|(name, _)| parse(recorded("python", name), &[]).unwrap());
    let search = r#"{"result": [{"url": "a", "preview": {"sizes": [1, 2]}}, {"url": "b"}], "counts": {}, "byname": {},
        "[shop.old.trace]": {"id": "t"}}"#;
    let item = r#"{"count": 0, "rank": 0, "sku": "", "packed": [1, 2], "expanded": [3, 4], "delimited": {"data": "ZA=="},
        "prefixed": {"data": "cA=="}, "parts": [{"data": ""}, {"data": ""}], "by_name": {"k": {"data": "dg=="}},
        "grade": "BEST", "shape": {"data": ""}}"#;
    for (schema, name, json) in [
        (&groups, "Search", search),
        (&groups, "Search.Page", r#"{"first": {"url": "c"}}"#),
        (&groups, "After", "{}"),
        (&of_2023, "Item", item),
        (&of_2024, "Parcel", r#"{"weight": 0, "labels": [{"text": "x"}]}"#),
    ] {
        let json = Json::parse(json).unwrap();
        assert_eq!(decoded(schema, &record(name)), json.to_string());
        assert_eq!(schema.encode(&json, Some(name)).unwrap(), record(name), "{name}");
    }
    refused(of_2023.encode(&Json::Object(Vec::new()), None), "field sku: it is required");
    refused(groups.decode(b"\0\x0b\x12\x01a\x14"), "different field numbers");
    refused(groups.decode(&[&[0][..], &b"\x0b".repeat(100_000)].concat()), "ends inside");
}

#[test]
fn compatibility_follows_the_encoding_and_not_the_syntax() {
    let old = parse("message A { required int32 a = 1; optional group G = 2 {} repeated int32 n = 3; }", &[]).unwrap();
    let rules = |a: &str, g: &str| {
        let text =
            format!("edition = '2023'; message A {{ int32 a = 1 {a}; G g = 2 {g}; int32 n = 3; message G {{}} }}");
        parse(&text, &[]).unwrap().problems_reading(&old, false).iter().map(|problem| problem.rule).collect::<Vec<_>>()
    };
    assert_eq!(
        rules("[features.field_presence = LEGACY_REQUIRED]", "[features.message_encoding = DELIMITED]"),
        [""; 0]
    );
    assert_eq!(rules("", ""), ["REQUIRED_FIELD_REMOVED", "FIELD_KIND_CHANGED"]);
}

#[test]
fn an_edition_refuses_what_protoc_refuses() {
    for (body, words) in [
        ("message A { optional int32 a = 1; }", "use features.field_presence"),
        ("message A { group G = 1 {} }", "only proto2 has groups"),
        ("message A { repeated int32 a = 1 [packed = true]; }", "in place of packed"),
        ("message A { repeated int32 a = 1 [features.field_presence = IMPLICIT]; }", "cannot choose its presence"),
        ("message A { int32 a = 1 [features.field_presence = IMPLICIT, default = 1]; }", "cannot have a default"),
        ("option features.message_encoding = DELIMTED;", "not a valid feature"),
        ("message A { int32 a = 1 [features = { presence: IMPLICIT }]; }", "not a valid feature"),
        ("enum E { X = 1; }", "must begin with the value 0"),
        ("import option 'a.proto';", "needs the edition 2024"),
        ("export message A {}", "expected a message"),
    ] {
        refused(parse(&format!("edition = '2023'; {body}"), &[]), words);
    }
}

#[test]
fn an_any_shows_a_message_of_the_schema_or_its_imports() {
    let schema = proto3(
        "package p; import 'google/protobuf/any.proto'; import 'google/protobuf/duration.proto';
        message A { repeated google.protobuf.Any all = 1; } message B { int32 b = 1; }",
    );
    let json = r#"{"all":[{"@type":"t/p.B","b":1},{"@type":"t/google.protobuf.Duration","value":"2s"},{"type_url":"t/p.C","value":"CAE="},{"type_url":"t/p.B","value":"/w=="}]}"#;
    let payload = schema.encode(&Json::parse(json).unwrap(), None).unwrap();
    assert!(payload.starts_with(b"\0\x0a\x0b\x0a\x05t/p.B\x12\x02\x08\x01"));
    assert_eq!(decoded(&schema, &payload), json);
}

#[test]
fn a_string_with_an_escape_stands_outside_braces() {
    let schema = proto3(r#"message A { int32 a = 1 [(confluent.field_meta) = {doc: "\\d", tags: ["x", "y"]}]; }"#);
    let options =
        r#"[(confluent.field_meta).doc = "\\d", (confluent.field_meta).tags = "x", (confluent.field_meta).tags = "y"]"#;
    assert!(schema.text(false).contains(options), "{}", schema.text(false));
    assert_stable(&schema, &[]);
}
