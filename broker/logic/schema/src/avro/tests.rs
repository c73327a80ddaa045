//! What the comparison with Java does not cover: messages, limits, references, and the readable form as input.

use std::sync::Arc;

use super::golden::generator::{self, Dice, Generated};
use super::{Schema, golden};
use crate::json::DEPTH_MAX;
use crate::{Format, Json, Origin, Reference};

fn schema(text: &str) -> Schema {
    Schema::parse(text, &[], Origin::New).unwrap()
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

fn field(name: &str, node: &str) -> String {
    format!(r#"{{"name":"{name}","type":{node}}}"#)
}

fn reference(text: &str, references: &[Reference]) -> Reference {
    let schema = Arc::new(crate::Schema::parse(Format::Avro, text, references, Origin::New).unwrap());
    Reference { name: "other".to_owned(), schema }
}

fn refusal(text: &str, references: &[Reference]) -> String {
    Schema::parse(text, references, Origin::New).unwrap_err().0
}

fn encode(text: &str, value: &str) -> Result<Vec<u8>, String> {
    schema(text).encode(&Json::parse(value).unwrap()).map_err(|error| error.0)
}

#[test]
fn an_invalid_schema_names_its_place() {
    for (fields, message) in [
        (field("a", "\"B\""), "the type B is not defined"),
        (field("a", r#"["int","int"]"#), "record A: field a: the union has int twice"),
        (field("a", "[[]]"), "field a: a union cannot contain a union"),
        (field("a-b", "\"int\""), "field a-b: the name \"a-b\" is invalid"),
        (
            field("a", r#""int","default":null"#),
            "field a: the default null is invalid: it is not of the type int; to allow",
        ),
        (field("a", r#""A","default":{}"#), "field a: the default {} is invalid"),
        (
            field("a", &format!(r#"{},"default":{{}}"#, record("B", &field("b", "\"int\"")))),
            "the default {} is invalid",
        ),
        (field("a", r#""int","order":"up""#), "\"order\" must be"),
        (field("a", r#"{"type":"fixed","name":"F","size":-1}"#), "fixed F: \"size\" must be"),
        (field("a", r#"{"type":"enum","name":"E","symbols":["X"],"default":"Y"}"#), "enum E: the default Y is not"),
        (field("a", &record("A", "")), "the type A has two different definitions"),
        (field("a", &record("int", "")), "cannot have the name int"),
        (field("a", "\"int\"") + "," + &field("a", "\"int\""), "record A: it has a twice"),
        (field(&"a".repeat(1_001), "\"int\""), "more than 1000 bytes"),
        ("/* open".to_owned(), "invalid JSON at byte 38"),
    ] {
        let refusal = refusal(&record("A", &fields), &[]);
        assert!(refusal.contains(message), "{refusal}");
    }
}

#[test]
fn a_schema_whose_text_would_not_parse_is_refused() {
    let text = format!("[{},{}]", record("A", &field("b", "\"n.B\"")), record("n.B", &field("a", "\"A\"")));
    assert!(refusal(&text, &[]).contains("at its first use: the type n.A is not defined"));
}

#[test]
fn spellings_of_one_schema_have_one_text() {
    let inner = record("B", "");
    let text = record("A", &[field("a", &inner), field("b", "\"B\"")].join(","));
    for second in [r#"{"type":"B"}"#, &inner, "\"B\" // again\n"] {
        assert_eq!(schema(&record("A", &[field("a", &inner), field("b", second)].join(","))).text(false), text);
    }

    let one = schema(&record("A", &field("a", r#""double","default":1,"aliases":["y","x"],"q":{"b":1,"a":2},"p":0"#)));
    let normal = record("A", &field("a", r#""double","default":1.0,"aliases":["x","y"],"p":0,"q":{"a":2,"b":1}"#));
    assert_ne!(one.text(false), normal);
    assert_eq!(one.text(true), normal);
}

#[test]
fn references_bring_their_own_references() {
    let zip = |node| reference(&record("n.Zip", &field("code", node)), &[]);
    let address = reference(&record("n.Address", &field("zip", "\"Zip\"")), &[zip("\"int\"")]);
    let text = record("Order", &[field("to", "\"n.Address\""), field("from", "\"n.Zip\"")].join(","));
    let order = Schema::parse(&text, &[address.clone(), zip("\"string\"")], Origin::New).unwrap();
    assert_eq!(order.text(false), text);
    assert_eq!(order.decode(&[2, 4]).unwrap().to_string(), r#"{"to":{"zip":{"code":1}},"from":{"code":2}}"#);
    assert!(refusal(&record("n.Zip", ""), &[address]).contains("two different definitions"));
}

#[test]
fn a_problem_names_the_field_the_rule_and_the_cure() {
    let order = |fields: &str| {
        let addresses = format!(r#"["null",{{"type":"array","items":{}}}]"#, record("Address", fields));
        schema(&record("shop.Order", &field("to", &addresses)))
    };
    let reader = order(&[field("zip", "\"int\""), field("city", "\"string\"")].join(","));
    let problems = reader.problems_reading(&order(&field("zip", "\"long\"")));
    let problems: Vec<_> = problems.iter().map(|one| format!("{} {} {}", one.path, one.rule, one.message)).collect();
    assert_eq!(
        problems,
        [
            "Order.to[].zip TYPE_MISMATCH the reader's int cannot read the writer's long: keep the type, or give the \
             reader a union of both types",
            "Order.to[].city READER_FIELD_MISSING_DEFAULT_VALUE the reader's field city has no default, and the writer \
             does not have the field: give the field a default, or an alias if it was renamed",
        ]
    );
}

/// Records that each name the next one, twice. The last one has `last`.
fn chain(length: usize, last: &str) -> Vec<String> {
    let link = |at: usize| {
        let next = if at + 1 == length { last.to_owned() } else { format!("\"R{}\"", at + 1) };
        record(&format!("R{at}"), &[field("a", &next), field("b", &next)].join(","))
    };
    (0..length).map(link).collect()
}

#[test]
fn deep_and_exponential_schemas_take_bounded_work() {
    for (length, message) in [(50, "fewer levels of nesting"), (2_000, "nested too deeply")] {
        assert!(refusal(&format!("[{}]", chain(length, "\"null\"").join(",")), &[]).contains(message));
    }

    let doubling = |last| schema(&format!("[{}]", chain(40, last).join(",")));
    assert_eq!(doubling("\"int\"").problems_reading(&doubling("\"long\"")).len(), 2);
    assert!(doubling("\"null\"").decode(&[0]).unwrap_err().0.contains("too large"));

    let cycle = schema(&format!("[{}]", chain(30, "\"R0\"").join(",")));
    assert_eq!(cycle.problems_reading(&cycle), []);

    let mut backwards = chain(300, "\"null\"");
    backwards.reverse();
    let long = schema(&format!("[{}]", backwards.join(",")));
    let start = Schema::parse("\"R0\"", &[reference(&long.text(false), &[])], Origin::New);
    let start = start.unwrap();
    assert_eq!(start.text(false), "\"R0\"");
    assert!(start.decode(&[0]).is_err());
    let last = backwards.iter().fold(Vec::new(), |references, text| vec![reference(text, &references)]);
    assert_eq!(last[0].schema.problems_reading(&last[0].schema, false)[0].rule, "TOO_COMPLEX");
}

#[test]
fn bad_bytes_are_refused() {
    let list = record("A", &field("a", r#"["null","A"]"#));
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
    for (text, bytes, message) in [
        (r#"{"type":"array","items":"null"}"#, &huge[..], "too large"),
        ("\"bytes\"", &huge, "end too early"),
        ("\"int\"", &huge, "not an int"),
        ("\"long\"", &[0xff; 10], "more than 64 bits"),
        ("\"string\"", &[1], "negative"),
        ("\"string\"", &[2, 0xff], "not UTF-8"),
        ("\"boolean\"", &[2], "not a boolean"),
        ("\"int\"", &[0, 0], "1 of 2 bytes are left"),
        (&list, &[2, 4], "A.a.a: there is no branch 2"),
        (&list, &[2; DEPTH_MAX], "nested too deeply"),
    ] {
        let error = schema(text).decode(bytes).unwrap_err().0;
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn blocks_may_have_their_sizes() {
    let array = schema(r#"{"type":"array","items":"int"}"#);
    assert_eq!(array.decode(&[3, 4, 2, 4, 2, 6, 0]).unwrap().to_string(), "[1,2,3]");
}

const DECIMAL: &str = r#"{"type":"bytes","logicalType":"decimal","precision":5,"scale":2}"#;
const TIMESTAMP: &str = r#"{"type":"long","logicalType":"timestamp-millis"}"#;

#[test]
fn people_may_write_values_in_several_ways() {
    let defaults = record("A", &[field("a", r#"["bytes","null"],"default":"abcd""#), field("b", "\"int\"")].join(","));
    let twins = format!("[{},{}]", record("n.A", ""), record("n.B", ""));
    for (text, value, bytes) in [
        (DECIMAL, "-1.28", &[2, 0x80][..]),
        (DECIMAL, "\"1.280\"", &[4, 0, 0x80]),
        (DECIMAL, "1e0", &[2, 100]),
        (DECIMAL, "-0.0", &[2, 0]),
        (TIMESTAMP, "\"1970-01-01T01:00:00.001+01:00\"", &[2]),
        (TIMESTAMP, "1", &[2]),
        ("\"float\"", "\"-Infinity\"", &[0, 0, 0x80, 0xff]),
        ("\"bytes\"", "\"/w==\"", &[2, 0xff]),
        (r#"["bytes","string"]"#, "\"abcd\"", b"\x02\x08abcd"),
        (r#"["double","long"]"#, "1", &[2, 2]),
        (&defaults, r#"{"b":1}"#, b"\0\x08abcd\x02"),
        (&twins, r#"{"B":{}}"#, &[2]),
    ] {
        assert_eq!(encode(text, value).as_deref(), Ok(bytes), "{value} as {text}");
    }
}

#[test]
fn a_value_that_does_not_fit_names_its_field() {
    let order = record("A", &field("a", r#"{"type":"array","items":["null","int"]}"#));
    for (text, value, message) in [
        (order.as_str(), r#"{"a":[1,"x"]}"#, "A.a[1]: expected the type int, but found \"x\""),
        (&order, r#"{"a":[{"int":1},{"int":1.5}]}"#, "A.a[1]: expected the type int, but found 1.5"),
        (&order, r#"{"a":[],"b":1}"#, "A.b: the schema has no such field"),
        (&order, "{}", "A.a: the field is missing"),
        (DECIMAL, "1.234", "at most 3 digits before the point and 2 after it"),
        (DECIMAL, "\"1000\"", "at most 3 digits"),
        (DECIMAL, "1e2000000000", "at most 3 digits"),
        (TIMESTAMP, "\"1970-01-01T00:00:00.0001Z\"", "a time such as"),
        ("\"float\"", "1e39", "expected the type float"),
    ] {
        let error = encode(text, value).unwrap_err();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn attempts_at_branches_are_bounded() {
    let inner = record("B", &field("a", r#"["int","A","B"]"#));
    let text = record("A", &field("a", &format!(r#"["int","A",{inner}]"#)));
    let value = format!("{}\"{}\"{}", "{\"a\":".repeat(60), "x".repeat(100_000), "}".repeat(60));
    assert!(encode(&text, &value).unwrap_err().contains("too complex"));
}

#[test]
fn texts_and_values_survive_a_round_trip() {
    for seed in 10_000..10_400 {
        let generated = generator::schema(seed, 0);
        let Some(schema) = golden::parse(&generated, Origin::Stored) else { continue };
        for normalize in [false, true] {
            let text = schema.text(normalize);
            let again = golden::parse(&Generated { reference: generated.reference.clone(), text }, Origin::Stored);
            assert_eq!(again.map(|again| again.text(normalize)), Some(schema.text(normalize)), "seed {seed}");
        }

        let Some(value) = generator::value(&schema, &mut Dice::new(seed)) else { continue };
        let readable = schema.decode(&schema.encode(&value).unwrap()).unwrap();
        let again = schema.encode(&readable).and_then(|bytes| schema.decode(&bytes));
        assert_eq!(again, Ok(readable), "seed {seed}");
    }
}

#[test]
fn damaged_schemas_and_records_cause_no_panic() {
    for seed in 20_000..20_300 {
        let dice = &mut Dice::new(seed);
        let generated = generator::schema(seed, 0);
        let Some(schema) = golden::parse(&generated, Origin::Stored) else { continue };
        let value = generator::value(&schema, dice).unwrap_or(Json::Null);
        let bytes = schema.encode(&value).unwrap_or_default();
        for _ in 0..5 {
            let mut text: Vec<char> = generated.text.chars().collect();
            let (to, from) = (dice.below(text.len()), dice.below(text.len()));
            text[to] = text[from];
            let corrupted = Generated { reference: generated.reference.clone(), text: text.into_iter().collect() };
            if let Some(corrupted) = golden::parse(&corrupted, Origin::Stored) {
                _ = (corrupted.problems_reading(&schema), corrupted.encode(&value), corrupted.decode(&bytes));
            }

            let mut bytes = bytes.clone();
            bytes.insert(dice.below(bytes.len() + 1), dice.roll() as u8);
            bytes.remove(dice.below(bytes.len()));
            if let Ok(value) = schema.decode(&bytes) {
                assert!(Json::parse(&value.to_string()).is_ok(), "seed {seed}");
            }
        }
    }
}
