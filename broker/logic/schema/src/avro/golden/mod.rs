//! Compares verdicts, texts and bytes with those of Java's Avro, on generated pairs of schemas.
//!
//! `verdicts.txt` has Java's results. After a change of the generator, run `record.sh`. It also prints each text that
//! differs.

pub(super) mod generator;

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::{env, fs};

use super::Schema;
use crate::{Format, Json, Origin, Reference};
use generator::{Dice, Generated};

const PAIRS: u64 = 3_000;
const PAIRS_PER_LINE: usize = 25;

/// One pair of schemas: the input of `Verdicts.java`, and its expected output.
#[derive(Default)]
struct Case {
    input: String,
    texts: String,
    verdicts: String,
}

#[test]
fn verdicts_texts_and_bytes_equal_those_of_java() {
    let cases: Vec<Case> = (0..PAIRS).map(case).collect();
    let inputs = |cases: &[Case]| cases.iter().map(|case| case.input.as_str()).collect::<String>();
    let texts = |cases: &[Case]| cases.iter().map(|case| case.texts.as_str()).collect::<String>();
    if let Some(dir) = env::var_os("MILENA_AVRO_CASES") {
        fs::write(Path::new(&dir).join("cases.txt"), inputs(&cases)).unwrap();
        fs::write(Path::new(&dir).join("ours.txt"), texts(&cases)).unwrap();
        return;
    }

    let lines: Vec<&str> = include_str!("verdicts.txt").lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(lines.len() * PAIRS_PER_LINE, cases.len());
    for (line, cases) in lines.into_iter().zip(cases.chunks(PAIRS_PER_LINE)) {
        let words: Vec<&str> = line.split(' ').collect();
        assert_eq!(words[0], digest(&inputs(cases)), "the generator has changed: run record.sh");
        assert_eq!(words[1], digest(&texts(cases)), "a text or a value differs: record.sh prints it");
        for (java, case) in words[2].as_bytes().chunks(2).zip(cases) {
            let is_equal = case.verdicts.bytes().zip(java).all(|(ours, java)| match (java, ours) {
                // Java does not report the cause inside a union.
                // It also reports a missing field as a type mismatch if the field's type is an enum with a default.
                (b'U', b'N' | b'F' | b'E' | b'D' | b'T') | (b'T', b'D') => true,
                _ => ours == *java,
            });
            assert!(is_equal, "{} instead of {} for {}", case.verdicts, java.escape_ascii(), case.input);
        }
    }
}

fn case(seed: u64) -> Case {
    let mut case = Case::default();
    let [first, second] = [0, 1].map(|variant| {
        let generated = generator::schema(seed, variant);
        let (origin, schema) = match parse(&generated, Origin::New) {
            Some(schema) => ("new", Some(schema)),
            None => ("stored", parse(&generated, Origin::Stored)),
        };
        let value = schema.as_ref().and_then(|schema| generator::value(schema, &mut Dice::new(seed)));
        let (reference, shown) = (generated.reference.as_deref(), value.as_ref().map(Json::to_string));
        writeln!(case.input, "{}\t{}\t{}", reference.unwrap_or_default(), generated.text, shown.unwrap_or_default())
            .unwrap();

        let text = schema.as_ref().map_or("invalid".to_owned(), |schema| format!("{origin} {}", schema.text(false)));
        case.texts += &text;
        if let Some((schema, value)) = schema.as_ref().zip(value) {
            let bytes = schema.encode(&value).unwrap_or_else(|error| panic!("{error}: {value} as {text}"));
            write!(case.texts, "\t{bytes:?}\t{}", schema.decode(&bytes).unwrap()).unwrap();
        }
        case.texts.push('\n');
        schema
    });
    case.verdicts = match first.zip(second) {
        Some((first, second)) => [verdict(&first, &second), verdict(&second, &first)].iter().collect(),
        None => "--".to_owned(),
    };
    case
}

pub(super) fn parse(generated: &Generated, origin: Origin) -> Option<Schema> {
    let mut references = Vec::new();
    if let Some(text) = &generated.reference {
        let schema = Arc::new(crate::Schema::parse(Format::Avro, text, &[], origin).ok()?);
        references.push(Reference { name: "other".to_owned(), schema });
    }
    Schema::parse(&generated.text, &references, origin).ok()
}

/// The letters are explained in `verdicts.txt`.
fn verdict(reader: &Schema, writer: &Schema) -> char {
    match reader.problems_reading(writer).first().map(|problem| problem.rule) {
        None => '.',
        Some("NAME_MISMATCH") => 'N',
        Some("FIXED_SIZE_MISMATCH") => 'F',
        Some("MISSING_ENUM_SYMBOLS") => 'E',
        Some("READER_FIELD_MISSING_DEFAULT_VALUE") => 'D',
        Some("TYPE_MISMATCH") => 'T',
        Some("MISSING_UNION_BRANCH") => 'U',
        Some("AMBIGUOUS_FIELD_ALIAS") => 'A',
        Some(_) => '?',
    }
}

/// Java's `String.hashCode`.
fn digest(text: &str) -> String {
    format!("{:08x}", text.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into())))
}
