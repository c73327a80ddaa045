#![no_main]
//! Two Avro schemas, one in each line, and then a record of the second. The second schema may use the types of the first.
//!
//! What must hold: no panic; bounded time and memory; the text of a new schema parses; a decoded record is JSON.

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use milena_fuzz::write_seeds;
use milena_schema::{Format, Json, Origin, Reference, Schema};

fuzz_target!(
    init: write_seeds(seeds),
    |data: &[u8]| {
        let mut lines = data.splitn(3, |byte| *byte == b'\n');
        let Some(writer) = lines.next().and_then(|line| parse(line, &[])) else { return };
        let references = [Reference { name: "first".to_owned(), schema: Arc::clone(&writer) }];
        let Some(reader) = lines.next().and_then(|line| parse(line, &[]).or_else(|| parse(line, &references))) else { return };
        reader.problems_reading(&writer, false);

        let record = lines.next().unwrap_or_default();
        if let Ok(value) = reader.decode(record) {
            Json::parse(&value.to_string()).expect("a decoded record is JSON");
            _ = reader.encode(&value, None);
        }
        if let Ok(value) = Json::from_bytes(record) {
            _ = reader.encode(&value, None);
        }
    }
);

fn parse(text: &[u8], references: &[Reference]) -> Option<Arc<Schema>> {
    let with = |text: &str, origin| Schema::parse(Format::Avro, text, references, origin);
    let text = str::from_utf8(text).ok()?;
    let Ok(schema) = with(text, Origin::New) else { return with(text, Origin::Stored).ok().map(Arc::new) };
    for normalize in [false, true] {
        with(&schema.text(normalize), Origin::Stored).expect("the text of a new schema parses");
    }
    Some(Arc::new(schema))
}

fn seeds() -> Vec<(String, Vec<u8>)> {
    let schemas = [
        r#"{"type":"record","name":"n.A","fields":[{"name":"a","type":["null","A"],"default":null,"aliases":["b"]}]}"#,
        r#"{"type":"map","values":{"type":"enum","name":"E","symbols":["X","Y"],"default":"X","aliases":["F"]}}"#,
        r#"{"type":"array","items":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}} /* c */"#,
        r#"[{"type":"long","logicalType":"timestamp-micros"},"float",{"type":"fixed","name":"F","size":1},"n.A"]"#,
    ];
    let pairs = schemas.iter().flat_map(|writer| schemas.map(|reader| format!("{writer}\n{reader}\n")));
    let inputs = pairs.flat_map(|pair| ["\x02\0", "\x02\x02a\0\0", "[1.5]"].map(|record| format!("{pair}{record}")));
    inputs.enumerate().map(|(index, text)| (format!("pair-{index}"), text.into_bytes())).collect()
}
