#![no_main]
//! Two JSON Schemas and a value, one in each line. The second schema may refer to the first as `a.json`.
//!
//! What must hold: no panic; bounded time and memory; a schema's text parses to the same schema; LENIENT allows what
//! STRICT allows; an encoded value decodes to itself.

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use milena_fuzz::write_seeds;
use milena_schema::{Format, Json, Origin, Reference, Schema};

fuzz_target!(
    init: write_seeds(seeds),
    |data: &[u8]| {
        let text = String::from_utf8_lossy(data);
        let mut lines = text.lines();
        let Some(writer) = lines.next().and_then(|line| parse(line, &[])) else { return };
        let references = [Reference { name: "a.json".to_owned(), schema: Arc::clone(&writer) }];
        let Some(reader) = lines.next().and_then(|line| parse(line, &references)) else { return };
        if reader.problems_reading(&writer, false).is_empty() {
            assert!(reader.problems_reading(&writer, true).is_empty());
        }
        let Some(value) = lines.next().and_then(|line| Json::parse(line).ok()) else { return };
        if let Ok(bytes) = reader.encode(&value, None) {
            assert_eq!(reader.decode(&bytes), Ok(value));
        }
    }
);

fn parse(text: &str, references: &[Reference]) -> Option<Arc<Schema>> {
    let with = |text: &str, origin| Schema::parse(Format::Json, text, references, origin).ok();
    let schema = with(text, Origin::New).or_else(|| with(text, Origin::Stored))?;
    let again = with(&schema.text(false), Origin::Stored).expect("the text of a schema parses");
    assert_eq!(again.text(true), schema.text(true));
    assert!(again.problems_reading(&schema, false).is_empty());
    Some(Arc::new(schema))
}

fn seeds() -> Vec<(String, Vec<u8>)> {
    let schemas = [
        r#"{"type":"object","properties":{"a":{"$ref":"a.json"},"b":{"default":1}},"required":["b"]}"#,
        r#"{"patternProperties":{"^a":{"enum":[1,"a"]}},"additionalProperties":false,"dependencies":{"a":["b"]}}"#,
        r##"{"$id":"http://a.invalid/b","items":[{"$ref":"#/$defs/c"}],"$defs":{"c":{"not":{"$ref":"../b#"}}}}"##,
        r#"{"oneOf":[{"minimum":1.5,"multipleOf":2},{"allOf":[{"pattern":"a+","maxLength":3},{"uniqueItems":true}]}]}"#,
    ];
    let pairs = schemas.iter().flat_map(|writer| schemas.map(|reader| format!("{writer}\n{reader}\n{{\"a\":[1]}}")));
    pairs.enumerate().map(|(index, text)| (format!("pair-{index}"), text.into_bytes())).collect()
}
