//! Comma-separated values as Kafka's tools write and read them, with the Java library Jackson.

/// Jackson quotes longer texts without looking at them.
const UNQUOTED_CHARS_MAX: usize = 24;

/// A field, in quotes where Jackson sets them.
pub(crate) fn quoted(text: &str) -> String {
    let needs_quotes = text.chars().count() > UNQUOTED_CHARS_MAX || text.contains(|char| char <= ',');
    if needs_quotes { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.to_owned() }
}

/// The fields of a line.
pub(crate) fn fields(line: &str) -> Vec<String> {
    let mut is_in_quotes = false;
    let fields = line.split(|char| {
        is_in_quotes ^= char == '"';
        char == ',' && !is_in_quotes
    });
    let unquoted = |field: &str| Some(field.strip_prefix('"')?.strip_suffix('"')?.replace("\"\"", "\""));
    fields.map(str::trim).map(|field| unquoted(field).unwrap_or_else(|| field.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_and_quotes_survive() {
        let texts = ["a-b", "c,d", " \"e\","];
        let line = texts.map(quoted).join(",");
        assert_eq!(line, r#"a-b,"c,d"," ""e"",""#);
        assert_eq!(fields(&line), texts);
    }
}
