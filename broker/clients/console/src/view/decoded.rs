//! Chooses how to show a key or a value: by its schema, as an integer or a UUID, or as its bytes.

use maud::{Markup, Render, html};
use milena_schema::{
    Format,
    wire::{SchemaId, plain_key},
};

use super::{badge, payload::snippet, text::Text};
use crate::decoder::{Basis, Reading};

/// Which part of a record some bytes are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Key,
    Value,
}

/// The start of a key or a value, for one line of a table.
#[derive(Debug)]
pub(crate) struct Snippet {
    label: Option<String>,
    text: String,
}

impl Snippet {
    pub(crate) fn new(part: Part, bytes: &[u8], reading: Option<&Reading>) -> Self {
        let (label, text) = interpret(part, bytes, reading);
        Self { label, text: snippet(text.as_ref().map_or(bytes, String::as_bytes)) }
    }
}

impl Render for Snippet {
    fn render(&self) -> Markup {
        html! { @if let Some(label) = &self.label { (badge("plain", label)) " " } (Text(&self.text)) }
    }
}

/// Returns a label for the format of the bytes, and the text to show for them. A label that ends with `?` is a guess.
pub(crate) fn interpret(part: Part, bytes: &[u8], reading: Option<&Reading>) -> (Option<String>, Option<String>) {
    let Some(reading) = reading.filter(|it| it.content.is_some() || !matches!(it.basis, Basis::Mismatch(_))) else {
        let key = Some(bytes).filter(|_| part == Part::Key).and_then(plain_key);
        return key.map(|(label, text)| (label.to_owned(), text)).unzip();
    };
    let format = reading.content.as_ref().map_or("Schema", |(format, _)| format_name(*format));
    let id = match reading.id {
        SchemaId::Id(id) => id.to_string(),
        guid @ SchemaId::Guid(_) => guid.to_string().chars().take(8).collect(),
    };
    let doubt = if reading.basis == Basis::Schema { "" } else { "?" };
    (Some(format!("{format} {id}{doubt}")), reading.content.as_ref().map(|(_, json)| json.clone()))
}

pub(crate) fn format_name(format: Format) -> &'static str {
    match format {
        Format::Avro => "Avro",
        Format::Protobuf => "Protobuf",
        Format::Json => "JSON",
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_a_key_that_is_no_text_becomes_an_integer_or_a_uuid() {
        let shown = |part, bytes: &[u8]| {
            let Snippet { label, text } = Snippet::new(part, bytes, None);
            format!("{}|{text}", label.unwrap_or_default())
        };
        let uuid = "0f8fad5b-d9cb-469f-a165-70867728950e";
        assert_eq!(shown(Part::Key, Uuid::parse_str(uuid).unwrap().as_bytes()), format!("UUID|{uuid}"));
        assert_eq!(shown(Part::Key, &(-2_i32).to_be_bytes()), "int32|-2");
        assert_eq!(shown(Part::Key, &300_i64.to_be_bytes()), "int64|300");
        assert_eq!(shown(Part::Key, b"four"), "|four");
        assert_eq!(shown(Part::Value, &[0, 0, 0, 1]), "|00 00 00 01");
        assert!(shown(Part::Key, &[0; 16]).starts_with("|00 00"));
    }
}
