//! Comma-separated values as Kafka's tools write and read them, with the Java library Jackson.
//!
//! Kafka's tools write line breaks within quotes but cannot read them. This reader accepts them.

/// Jackson always quotes longer texts.
const UNQUOTED_CHARS_MAX: usize = 24;

/// Quotes a field if Jackson would quote it.
pub(crate) fn quoted(text: &str) -> String {
    let needs_quotes = text.chars().count() > UNQUOTED_CHARS_MAX || text.contains(|char| char <= ',');
    if needs_quotes { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.to_owned() }
}

/// Whether a spreadsheet treats the field as a formula, even in quotes.
pub(crate) fn is_formula(text: &str) -> bool {
    text.trim_start().starts_with(['=', '+', '-', '@'])
}

/// The rows that are not blank, each with the number of its first line. `Err` is the line of a misplaced quote.
pub(crate) fn rows(text: &str) -> Result<Vec<(usize, Vec<String>)>, usize> {
    let (mut rest, mut line, mut rows) = (text.trim_start_matches('\u{feff}'), 1, Vec::new());
    while !rest.is_empty() {
        let mut fields = vec![take_field(&mut rest).ok_or(line)?];
        while let Some(after) = rest.strip_prefix(',') {
            rest = after;
            fields.push(take_field(&mut rest).ok_or(line)?);
        }
        rest = rest.strip_prefix('\r').unwrap_or(rest);
        rest = rest.strip_prefix('\n').unwrap_or(rest);

        let lines = 1 + fields.concat().matches('\n').count();
        if fields != [""] {
            rows.push((line, fields));
        }
        line += lines;
    }
    Ok(rows)
}

/// Takes the text up to the next comma or line end outside quotes. Whitespace around the field is dropped.
fn take_field(rest: &mut &str) -> Option<String> {
    let unquoted = |text| str::split_at(text, text.find([',', '\r', '\n']).unwrap_or(text.len()));
    let mut field = None::<String>;
    let mut text = rest.trim_start_matches([' ', '\t']);
    // Two quotes in a row end one part and begin the next, and stand for one quote.
    while let Some(opened) = text.strip_prefix('"') {
        let (part, after) = opened.split_once('"')?;
        field = Some(field.map_or_else(String::new, |field| field + "\"") + part);
        text = after;
    }
    let (plain, after) = unquoted(text);
    *rest = after;
    match field {
        Some(field) => plain.trim().is_empty().then_some(field),
        None => Some(plain.trim().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_quotes_and_line_breaks_survive() {
        let texts = ["a-b", "c,d", " \"e\",", "f\r\ng"];
        let line = texts.map(quoted).join(",");
        assert_eq!(line, "a-b,\"c,d\",\" \"\"e\"\",\",\"f\r\ng\"");
        let expected = vec![(1, texts.map(str::to_owned).to_vec()), (4, vec!["h".to_owned()])];
        assert_eq!(rows(&format!("{line}\r\n\nh")), Ok(expected));
        assert_eq!([rows("a\n\"b"), rows("a\n\"b\"c")], [Err(2), Err(2)]);
    }
}
