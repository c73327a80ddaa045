#![no_main]
//! Bytes into the JSON parser of schemas and records.
//!
//! What must hold: no panic; memory is proportional to the input; both printed forms of a value parse to that value.

use libfuzzer_sys::fuzz_target;
use milena_fuzz::allocations::allocated_by;
use milena_fuzz::write_seeds;
use milena_schema::Json;

fuzz_target!(
    init: write_seeds(seeds),
    |data: &[u8]| {
        let (parsed, allocated) = allocated_by(|| Json::from_bytes(data));
        assert!(allocated <= 256 * data.len() + 1024, "{allocated} bytes allocated for {} of input", data.len());
        let Ok(value) = parsed else { return };
        for text in [value.to_string(), format!("{value:#}")] {
            assert_eq!(Json::parse(&text).as_ref(), Ok(&value));
        }
    }
);

fn seeds() -> Vec<(String, Vec<u8>)> {
    let text = r#" {"a": [null, true, false, -0.5e+3, {}], "b": "é\u00e9\ud83d\ude00\n\/", "a": []} "#;
    vec![("values".to_owned(), text.into()), ("deep".to_owned(), ("[".repeat(128) + &"]".repeat(128)).into())]
}
