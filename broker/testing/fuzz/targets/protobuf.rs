#![no_main]
//! Two Protobuf schemas and a record of the second, with `~~` between them. A schema is a text or the bytes of a descriptor.
//! The second may import the first as `first`.
//!
//! What must hold: no panic; bounded time and memory; the text of a schema parses to the same text; a decoded record is JSON.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use libfuzzer_sys::fuzz_target;
use milena_fuzz::write_seeds;
use milena_schema::{Format, Json, Origin, Reference, Schema, wire};

fuzz_target!(
    init: write_seeds(seeds),
    |data: &[u8]| {
        let (first, rest) = cut(data);
        let (second, record) = cut(rest);
        _ = wire::guess(record);
        let Some(writer) = parse(first, &[]) else { return };
        let Some(reader) = parse(second, &[Reference { name: "first".to_owned(), schema: Arc::clone(&writer) }]) else { return };
        reader.problems_reading(&writer, false);

        if let Ok(value) = reader.decode(record) {
            Json::parse(&value.to_string()).expect("a decoded record is JSON");
            _ = reader.encode(&value, None);
        }
        if let Ok(value) = Json::from_bytes(record) {
            _ = reader.encode(&value, None);
        }
    }
);

fn cut(data: &[u8]) -> (&[u8], &[u8]) {
    data.windows(2).position(|pair| pair == b"~~").map_or((data, &[][..]), |at| (&data[..at], &data[at + 2..]))
}

fn parse(bytes: &[u8], references: &[Reference]) -> Option<Arc<Schema>> {
    let with = |text: &str, origin| Schema::parse(Format::Protobuf, text, references, origin);
    let text = String::from_utf8_lossy(bytes);
    let text = if with(&text, Origin::Stored).is_ok() { text.into_owned() } else { STANDARD.encode(bytes) };
    let Ok(schema) = with(&text, Origin::New) else { return with(&text, Origin::Stored).ok().map(Arc::new) };
    for normalize in [false, true] {
        let text = schema.text(normalize);
        assert_eq!(with(&text, Origin::Stored).expect("the text of a new schema parses").text(normalize), text);
    }
    schema.serialized();
    Some(Arc::new(schema))
}

fn seeds() -> Vec<(String, Vec<u8>)> {
    let common = include_str!("../../../logic/schema/src/protobuf/golden/common.proto");
    let order = include_str!("../../../logic/schema/src/protobuf/golden/order.proto").replace("common.proto", "first");
    let recorded = include_str!("../../../logic/schema/src/protobuf/golden/recorded.txt").lines();
    let recorded = recorded.filter_map(|line| STANDARD.decode(line.rsplit(' ').next()?).ok());

    let mut inputs = Vec::new();
    for bytes in recorded.chain([br#"{"id":1,"total":1.5,"wait":"1s","extra":{"a":[null]}}"#.to_vec()]) {
        inputs.push([common.as_bytes(), order.as_bytes(), &bytes[..]].join(&b"~~"[..]));
        inputs.push([&bytes[..], common.as_bytes()].join(&b"~~"[..]));
    }
    inputs.into_iter().enumerate().map(|(index, input)| (format!("input-{index}"), input)).collect()
}
