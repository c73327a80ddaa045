//! `golden/record.py` makes the descriptors and records of real clients that these tests read.

mod moves;
mod spellings;

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::binary::Raw;
use super::by_numbers;
use crate::{Error, Format, Json, Origin, Reference, Schema};

const COMMON: &str = include_str!("golden/common.proto");
const ORDER: &str = include_str!("golden/order.proto");

const NEWER: [(&str, &str); 3] = [
    ("groups.proto", include_str!("golden/groups.proto")),
    ("edition2023.proto", include_str!("golden/edition2023.proto")),
    ("edition2024.proto", include_str!("golden/edition2024.proto")),
];

fn recorded(source: &str, name: &str) -> &'static str {
    let prefix = format!("{source} {name} ");
    include_str!("golden/recorded.txt").lines().find_map(|line| line.strip_prefix(&prefix)).unwrap()
}

fn record(name: &str) -> Vec<u8> {
    STANDARD.decode(recorded("record", name)).unwrap()
}

fn parse(text: &str, references: &[Reference]) -> Result<Schema, Error> {
    Schema::parse(Format::Protobuf, text, references, Origin::New)
}

fn proto3(body: &str) -> Schema {
    parse(&format!("syntax = 'proto3'; {body}"), &[]).unwrap()
}

fn reference(name: &str, schema: Schema) -> [Reference; 1] {
    [Reference { name: name.to_owned(), schema: Arc::new(schema) }]
}

fn common() -> [Reference; 1] {
    reference("common.proto", parse(COMMON, &[]).unwrap())
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, Error>, words: &str) {
    let Error(text) = result.unwrap_err();
    assert!(text.contains(words), "{text:.300} lacks {words}");
}

/// Every form that the registry gives out must lead back to the schema.
fn assert_stable(schema: &Schema, references: &[Reference]) {
    let again = |text: &str| Schema::parse(Format::Protobuf, text, references, Origin::Stored).expect(text);
    let (text, normalized, serialized) = (schema.text(false), schema.text(true), schema.serialized().unwrap());
    assert_eq!(again(&text).text(false), text);
    assert_eq!(again(&normalized).text(true), normalized);
    assert_eq!(again(&serialized).serialized().unwrap(), serialized, "{text}");
}

#[test]
fn the_descriptors_of_real_clients_are_the_same_schema_as_the_text() {
    let references = common();
    for (name, text) in [("common.proto", COMMON), ("order.proto", ORDER)] {
        let schema = parse(text, &references).unwrap();
        assert_stable(&schema, &references);
        for descriptor in [recorded("python", name), recorded("buf", name), &schema.serialized().unwrap()] {
            let other = parse(descriptor, &references).unwrap();
            assert_eq!(other.compared(false), schema.compared(false));
            assert_eq!(other.compared(true), schema.compared(true));
            assert_stable(&other, &references);
            assert_eq!(other.serialized(), schema.serialized());
        }
    }
}

#[test]
fn the_text_has_one_spelling_and_normalisation_sorts_it() {
    let written = "package p; message A { oneof o { .p.A.B b = 1; } map<string, p.A> m = 3; message B {} // c
        int32 n = 0x2 [(x).y = 1, (confluent.field_meta).doc = 'd', deprecated = true]; }";
    let printed = r#"// Writers may or may not count maps in the message indexes of their records.
syntax = "proto3";
package p;

message A {
  map<string, A> m = 3;
  int32 n = 2 [deprecated = true, (confluent.field_meta) = {doc: "d"}, (x).y = 1];

  oneof o {
    B b = 1;
  }

  message B {
  }
}
"#;
    assert_eq!(proto3(written).text(false), printed);

    let one = proto3("message A { map<int32, A> b = 2; map<int32, E> a = 1; } enum E { X = 0; Z = 2; Y = -1; }");
    let other = proto3(
        "enum E { X = 0; Y = -1; Z = 2; } message A { repeated .A.AEntry a = 1; map<int32, A> b = 2;
        message AEntry { option map_entry = true; int32 key = 1; E value = 2; } }",
    );
    assert_ne!(one.compared(false), other.compared(false));
    assert_eq!(one.compared(true), other.compared(true));
    assert!(one.text(true).contains("  map<int32, .E> a = 1;\n  map<int32, .A> b = 2;\n"));
    assert_stable(&proto3("message string { .string a = 1; .message b = 2; } message message {}"), &[]);
}

#[test]
fn normalisation_sorts_options_by_name() {
    let schema = proto3("option go_package = 'g'; option optimize_for = SPEED; option deprecated = true;");
    let options = "option deprecated = true;\noption go_package = \"g\";\noption optimize_for = SPEED;\n";
    assert!(schema.text(true).ends_with(options), "{}", schema.text(true));
    assert_stable(&schema, &[]);
}

#[test]
fn only_a_stored_schema_may_import_a_reference_by_another_name() {
    let text = "syntax = 'proto3'; import 'money.proto'; message Bill { Money due = 1; }";
    let references = reference("money", proto3("message Money { int32 cents = 1; }"));
    refused(parse(text, &references), "add a reference with this name");
    let stored = Schema::parse(Format::Protobuf, text, &references, Origin::Stored).unwrap();
    assert_eq!(stored.decode(&[0, 10, 2, 8, 5]).unwrap().to_string(), r#"{"due":{"cents":5}}"#);
}

#[test]
fn an_invalid_schema_is_refused_with_the_reason() {
    for (body, words) in [
        ("message A {\n int32 a = 1 }", "line 2, column 14: expected \";\""),
        ("message A { B b = 1; }", "the type B of A.b is unknown"),
        ("package p; message A { message p {} p.A a = 1; }", "the type p.A of p.A.a is unknown"),
        ("import '/etc/passwd';", "add a reference"),
        ("message A { google.protobuf.Timestamp t = 1; }", "import its file"),
        ("import 'google/type/color.proto'; message A { google.protobuf.BoolValue b = 1; }", "import its file"),
        ("message A {} enum A { X = 0; }", "A is declared twice"),
        ("enum A { X = 0; } enum B { X = 0; }", "X is declared twice"),
        ("message A { int32 a = 1; int32 b = 1; }", "A.b has the same number as a"),
        ("message A { int32 a = 0; }", "between 1 and"),
        ("message A { int32 a = 5; reserved 4 to 6; }", "A.a has the number 5"),
        ("message A { int32 a = 5; reserved 'a'; }", "reserved name"),
        ("message A { required int32 a = 1; }", "cannot be required"),
        ("message A { int32 a = 1 [default = 1]; }", "cannot have a default"),
        ("message A { int32 a = 1 [default = 'x']; }", "does not fit"),
        ("message A { map<float, A> a = 1; }", "key of a map"),
        ("message A { optional group G = 1 {} }", "only proto2 has groups"),
        ("enum E { X = 1; }", "must begin with the value 0"),
        ("enum E { X = 0; Y = 0; }", "allow_alias"),
        ("message A {} /* open", "expected a message"),
    ] {
        refused(parse(&format!("syntax = 'proto3'; {body}"), &[]), words);
    }
    refused(parse("edition = '2022';", &[]), "the edition must be");
    refused(parse(&STANDARD.encode(b"\x62\x08editions"), &[]), "the edition must be");
    refused(parse(&STANDARD.encode(b"\x22\x05\x0a\x03A{}"), &[]), "invalid name");
    refused(parse("message A { int32 a = 1; }", &[]), "for proto3, begin with");
    refused(parse(r#"{"type": "string"}"#, &[]), "expected a message");
    refused(parse(" ", &[]), "empty");
    assert!(Schema::parse(Format::Protobuf, "syntax = 'proto3'; enum E { X = 1; }", &[], Origin::Stored).is_ok());
}

#[test]
fn each_change_has_its_verdict() {
    let rules = |writer: &str, reader: &str| {
        let schema =
            |body| parse(&format!("package p; enum E {{ X = 0; }} message B {{}} message A {{ {body} }}"), &[]);
        let problems = schema(reader).unwrap().problems_reading(&schema(writer).unwrap(), false);
        assert!(problems.iter().all(|problem| problem.message.contains(&problem.path)));
        problems.iter().map(|problem| format!("{} {}", problem.rule, problem.path)).collect::<Vec<_>>().join(", ")
    };
    let (two, oneof) = ("optional int32 a = 1; optional int32 b = 2;", "oneof o { int32 a = 1; int32 b = 2; }");
    let half = "oneof o { int32 a = 1; } optional int32 b = 2;";
    for (writer, reader, expected) in [
        (two, "optional uint64 renamed = 1; optional string c = 3; message New {}", ""),
        (two, "optional E a = 1; repeated bool b = 2;", ""),
        ("repeated string a = 1; enum Gone { Y = 0; }", "optional bytes a = 1;", ""),
        ("map<string, B> a = 1; map<int32, B> b = 2;", "map<string, B> renamed = 1;", ""),
        (two, half, ""),
        (oneof, "oneof renamed { int32 a = 1; int32 b = 2; int32 c = 3; }", ""),
        (oneof, two, ""),
        ("message C {}", "", "MESSAGE_REMOVED A.C"),
        (two, "optional sint32 a = 1;", "FIELD_SCALAR_KIND_CHANGED A.a"),
        ("map<string, int32> a = 1;", "map<string, string> a = 1;", "FIELD_SCALAR_KIND_CHANGED A.AEntry.value"),
        (two, "optional B a = 1;", "FIELD_KIND_CHANGED A.a"),
        ("optional A a = 1;", "optional B a = 1;", "FIELD_NAMED_TYPE_CHANGED A.a"),
        ("repeated int32 a = 1 [packed = true];", two, "FIELD_NUMERIC_LABEL_CHANGED A.a"),
        (two, "required int32 a = 1; required int32 c = 3;", "REQUIRED_FIELD_ADDED A.a, REQUIRED_FIELD_ADDED A.c"),
        ("required int32 a = 1;", "", "REQUIRED_FIELD_REMOVED A.a"),
        (oneof, "oneof o { int32 a = 1; }", "ONEOF_FIELD_REMOVED A.b"),
        (two, oneof, "MULTIPLE_FIELDS_MOVED_TO_ONEOF A.a"),
        (half, oneof, "FIELD_MOVED_TO_EXISTING_ONEOF A.b"),
    ] {
        assert_eq!(rules(writer, reader), expected, "{writer} to {reader}");
    }
    assert_eq!(proto3("package a;").problems_reading(&proto3("package b;"), false)[0].rule, "PACKAGE_CHANGED");

    let with = |kind: &str| {
        let imported = reference("b", proto3(&format!("message B {{ {kind} x = 1; B next = 2; }}")));
        parse("import 'b'; message A { optional B b = 1; }", &imported).unwrap()
    };
    assert_eq!(with("int32").problems_reading(&with("int64"), false), []);
    assert_eq!(
        with("int32").problems_reading(&with("string"), false)[0].message,
        "B.x (number 1) is int32 in the reader, and string in the writer: keep the type, or add a field with a new number"
    );
}

#[test]
fn the_records_of_a_real_client_decode_and_encode_to_the_same_bytes() {
    let references = common();
    let (order, address) = (&parse(ORDER, &references).unwrap(), &*references[0].schema);
    let whole = r#"{"lines_by_sku": {"a": {"sku": "é", "count": 4000000000}}, "flags": {"true": "/w=="},
        "order_id": -9007199254740993, "gift_note": "",
        "address": {"city": "Bern", "codes": [1, -1], "marks": [7], "levels": {"-3": "HIGH"}},
        "state": "LOST", "deltas": [-1, 300], "weights": [0.5, "Infinity"], "placed": "1969-12-31T23:59:59.5Z",
        "wait": "-1.25s", "extra": {"k": [null, 1.5, {}]}, "big": 18446744073709551615, "total": -12.34, "ratio": 0.1,
        "offset": -2, "card": ""}"#;
    let extended =
        r#"{"city": "Bern", "codes": [], "marks": [], "levels": {}, "bell": 0, "[shop.common.note]": "ring"}"#;
    for (schema, name, json) in [
        (order, "Order", whole),
        (order, "Order.Refund", r#"{"line": {"sku": "", "count": 1}}"#),
        (order, "Line", "{}"),
        (address, "Address", extended),
    ] {
        let json = Json::parse(json).unwrap();
        assert_eq!(schema.decode(&record(name)).unwrap().to_string(), json.to_string());
        assert_eq!(schema.encode(&json, Some(name)).unwrap(), record(name), "{name}");
    }

    let encode = |json: &str| order.encode(&Json::parse(json).unwrap(), None);
    assert_eq!(encode(r#"{"id": "7", "giftNote": null, "state": 2, "ratio": 0}"#).unwrap(), b"\0\x08\x07\x48\x02");
    refused(
        encode(r#"{"parent": {"lines_by_sku": {"a": {"count": -1}}}}"#),
        "field parent.lines_by_sku.a.count: expected uint32",
    );
    refused(encode(r#"{"typo": 1}"#), "field typo: shop.orders.Order has no such field");
    refused(encode(r#"{"address": {}}"#), "field address.city: it is required");
    refused(encode(r#"{"card": "", "cash": {}}"#), "oneof");
    refused(order.encode(&Json::Null, Some("Missing")), "no message Missing");
}

#[test]
fn decoding_follows_the_rules_of_the_wire_format() {
    let schema = proto3(
        "message A { repeated int32 n = 1; B b = 2; oneof o { bool x = 3; bool y = 4; } map<int32, B> m = 5;
        message B { int32 p = 1; string q = 2; } }",
    );
    let decode = |payload: &[u8]| schema.decode(payload).map(|json| json.to_string());
    assert_eq!(
        decode(b"\0\x08\x01\x0a\x02\x02\x03\x12\x02\x08\x01\x12\x03\x12\x01q\x20\x01\x18\x01\x2a\0\x48\x09").unwrap(),
        r#"{"n":[1,2,3],"b":{"p":1,"q":"q"},"m":{"0":{"p":0,"q":""}},"x":true,"9":9}"#
    );
    for position in [0, 2] {
        assert_eq!(decode(&[4, 0, position, 8, 1]).unwrap(), r#"{"p":1,"q":""}"#);
    }
    assert_eq!(decode(b"\x08\x05").unwrap(), r#"{"n":[5],"m":{}}"#, "a record without indexes");
    refused(decode(b""), "invalid message indexes");
    refused(decode(b"\x02\x02"), "no message with the indexes [1]");
    refused(decode(b"\0\x12\x05"), "ends inside");
    refused(decode(b"\0\x12\x02\x10\x01"), "field b.q: the data has another type");
}

#[test]
fn a_record_without_a_schema_shows_its_numbers() {
    let json = by_numbers(b"\0\x08\x01\x08\x02\x12\x02hi\x1a\x03\x0a\x01x\x22\x01\xff\x2d\0\0\xc0\x3f").unwrap();
    assert_eq!(json.to_string(), r#"{"1":[1,2],"2":"hi","3":{"1":"x"},"4":"/w==","5":1.5}"#);
    for payload in [&b""[..], b"\0", b"\0\0\0", b"\x01\x08\x01", b"\0\x0a\x05x", b"hello"] {
        assert_eq!(by_numbers(payload), None);
    }
}

fn wrapped(number: i32, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Raw::Bytes(bytes).put_field(number, &mut out);
    out
}

#[test]
fn depth_and_output_have_limits() {
    refused(parse(&"message A {".repeat(50_000), &[]), "too deeply");
    refused(parse(&format!("option a = {}", "{a".repeat(50_000)), &[]), "too deeply");
    refused(parse(&format!("option a{} = 1;", ".a".repeat(50_000)), &[]), "too deeply");
    let nested = (0..500).fold(Vec::new(), |inner, _| [wrapped(1, b"A"), wrapped(3, &inner)].concat());
    refused(parse(&STANDARD.encode(wrapped(4, &nested)), &[]), "too deeply");
    let many = |count, item: fn(usize) -> String| (1..=count).map(item).collect::<Vec<_>>().concat();
    let messages = many(20_000, |number| format!("message A{number} {{}}"));
    refused(parse(&format!("package {}; {messages}", "p".repeat(500)), &[]), "too large");
    refused(parse(&format!("extend a{} {{}}", ".a".repeat(500)), &[]), "too long");
    refused(parse(&format!("option a = {{ b: [{}] }};", "'',".repeat(50_000)), &[]), "too many values");
    let chain = (0..200).try_fold(proto3(""), |inner, _| parse("import public 'a';", &reference("a", inner)));
    refused(chain, "chain");

    let schema = proto3(&format!("message A {{ repeated A a = 1; int32 {} = 2; }}", "n".repeat(500)));
    refused(schema.decode(&[&[0][..], &b"\x0a\0".repeat(60_000)].concat()), "too large");
    let deep = [vec![0], (0..500).fold(Vec::new(), |inner, _| wrapped(1, &inner))].concat();
    refused(schema.decode(&deep), "too deeply");
    assert!(Json::parse(&by_numbers(&deep).unwrap().to_string()).is_ok());
}

fn mutated(random: &mut SmallRng, valid: &[u8]) -> Vec<u8> {
    let mut bytes = valid.to_vec();
    for _ in 0..random.random_range(1..3) {
        let (at, from) = (random.random_range(0..bytes.len()), random.random_range(0..valid.len()));
        match random.random_range(0..4) {
            0 => bytes[at] = random.random_range(0..20),
            1 => bytes[at] ^= 1 << random.random_range(0..8),
            2 => _ = bytes.splice(at..at, valid[from..].iter().take(random.random_range(1..20)).copied()),
            _ => _ = bytes.remove(at),
        }
    }
    bytes
}

#[test]
fn damaged_schemas_and_records_are_refused_or_survive_a_round_trip() {
    let setting =
        |name, default| std::env::var_os(name).and_then(|text| text.to_str()?.parse().ok()).unwrap_or(default);
    let (seed, rounds) = (setting("MILENA_SEED", 20_260_711), setting("MILENA_ROUNDS", 250) as usize);
    eprintln!("MILENA_SEED={seed}");
    let (mut random, references) = (SmallRng::seed_from_u64(seed), common());
    let (order, record) = (parse(ORDER, &references).unwrap(), record("Order"));
    let (mut schemas, mut records) = (0, 0);
    for (name, text) in [("common.proto", COMMON), ("order.proto", ORDER)].into_iter().chain(NEWER).cycle().take(rounds)
    {
        let text = String::from_utf8_lossy(&mutated(&mut random, text.as_bytes())).into_owned();
        let descriptor = STANDARD.encode(mutated(&mut random, &STANDARD.decode(recorded("python", name)).unwrap()));
        for text in [text, descriptor] {
            let Ok(schema) = Schema::parse(Format::Protobuf, &text, &references, Origin::Stored) else { continue };
            schemas += 1;
            assert_stable(&schema, &references);
            _ = (parse(&text, &references), schema.decode(&record), order.problems_reading(&schema, false));
        }
        for _ in 0..5 {
            let payload = mutated(&mut random, &record);
            by_numbers(&payload);
            // A record with an unknown field cannot be encoded.
            let Ok(Ok(encoded)) = order.decode(&payload).map(|json| order.encode(&json, None)) else { continue };
            records += 1;
            let json = order.decode(&encoded).unwrap();
            assert_eq!(order.decode(&order.encode(&json, None).unwrap()).unwrap(), json);
        }
    }
    assert!(schemas > rounds / 10 && records > rounds / 10, "{schemas} schemas and {records} records are valid");
}
