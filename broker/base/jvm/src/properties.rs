//! Java properties, as `java.util.Properties.load(InputStream)` reads them.
//!
//! Bytes are ISO-8859-1; other characters are `\uXXXX`, surrogate pairs included. A natural line ends at CR, LF or CRLF,
//! a comment starts with `#` or `!`, an odd number of backslashes continues a line, the first unescaped `=`, `:` or
//! blank ends the key. The last of two equal keys wins.
//!
//! Text is a slice of UTF-16 units, as in Java. The crate `java-properties` reads Windows-1252 and refuses surrogate
//! pairs, so it is not used.

use std::{collections::BTreeMap, ops::Range};

/// A `\u` escape without four hexadecimal digits. Java refuses nothing else.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed \\uxxxx encoding in line {line}; write \\\\ for a backslash")]
pub struct PropertiesError {
    /// The natural line, counted from 1, where the key starts.
    pub line: usize,
}

/// One key with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The natural line, counted from 1, where the key starts.
    pub line: usize,
    /// The key, without escapes.
    pub key: String,
    /// The value, without escapes.
    pub value: String,
}

/// Keys and values of a properties file.
pub fn parse(bytes: &[u8]) -> Result<BTreeMap<String, String>, PropertiesError> {
    Ok(entries(&latin_1(bytes))?.into_iter().map(|entry| (entry.key, entry.value)).collect())
}

/// Why a path or a pattern does not mean what a shell or an editor would make of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Literal {
    #[error("the comment is part of the value: move the comment to its own line")]
    Comment,
    #[error("the quotes are part of the value: remove the quotes")]
    Quotes,
    #[error("~ is not expanded: write the home directory in full")]
    Tilde,
}

/// Refuses a path or a pattern with a trailing comment, with quotes, or with a leading `~`.
pub fn check_literal(value: &str) -> Result<(), Literal> {
    let value = value.trim();
    if value.split_whitespace().any(|word| word.starts_with('#')) || value.contains("# ") {
        Err(Literal::Comment)
    } else if value.starts_with(['"', '\'']) || value.ends_with(['"', '\'']) {
        Err(Literal::Quotes)
    } else if value.starts_with('~') {
        Err(Literal::Tilde)
    } else {
        Ok(())
    }
}

/// Writes keys and values so that [`parse`] reads them back.
pub fn write(values: &BTreeMap<String, String>) -> String {
    let escaped = |text: &str, special: &[u8]| -> String {
        let escape = |(at, unit): (usize, u16)| match u8::try_from(unit) {
            Ok(byte) if special.contains(&byte) || byte == b' ' && at == 0 => format!("\\{}", char::from(byte)),
            Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        text.encode_utf16().enumerate().map(escape).collect()
    };
    let lines = values.iter().map(|(key, value)| format!("{}={}", escaped(key, b"\\=: #!"), escaped(value, b"\\")));
    lines.collect::<Vec<_>>().join("\n")
}

/// Decodes ISO-8859-1.
pub fn latin_1(bytes: &[u8]) -> Vec<u16> {
    bytes.iter().copied().map(u16::from).collect()
}

/// The entries in their order, repeated keys included.
pub fn entries(text: &[u16]) -> Result<Vec<Entry>, PropertiesError> {
    let mut entries = Vec::new();
    let mut natural = natural_lines(text).zip(1..);
    while let Some((first, line)) = natural.next() {
        let first = skip_blanks(&text[first]);
        if is_comment_or_empty(first) {
            continue;
        }
        let mut logical = first.to_vec();
        while ends_in_continuation(&logical) {
            logical.pop();
            match natural.next() {
                Some((next, _)) => logical.extend_from_slice(skip_blanks(&text[next])),
                None => break,
            }
        }
        let (key, value) = split(&logical);
        let key = unescape(key).ok_or(PropertiesError { line })?;
        entries.push(Entry { line, key, value: unescape(value).ok_or(PropertiesError { line })? });
    }
    Ok(entries)
}

/// The ranges of the natural lines, without their line breaks.
pub fn natural_lines(text: &[u16]) -> impl Iterator<Item = Range<usize>> {
    let mut start = 0;
    std::iter::from_fn(move || {
        let rest = text.get(start..).filter(|rest| !rest.is_empty())?;
        let length = rest.iter().position(|unit| is(*unit, b'\r') || is(*unit, b'\n')).unwrap_or(rest.len());
        let line = start..start + length;
        let ends_in_crlf = rest.len() > length + 1 && is(rest[length], b'\r') && is(rest[length + 1], b'\n');
        start = line.end + if ends_in_crlf { 2 } else { 1 };
        Some(line)
    })
}

fn is(unit: u16, byte: u8) -> bool {
    unit == u16::from(byte)
}

/// Whether it is a space, a tab or a form feed.
pub fn is_blank(unit: u16) -> bool {
    is(unit, b' ') || is(unit, b'\t') || unit == 0x0c
}

/// The text without its leading blanks.
pub fn skip_blanks(text: &[u16]) -> &[u16] {
    let start = text.iter().position(|unit| !is_blank(*unit)).unwrap_or(text.len());
    &text[start..]
}

/// Whether a natural line is a comment or empty. The caller removes its leading blanks.
pub fn is_comment_or_empty(line: &[u16]) -> bool {
    line.first().is_none_or(|first| is(*first, b'#') || is(*first, b'!'))
}

/// Whether the line ends in an odd number of backslashes.
pub fn ends_in_continuation(line: &[u16]) -> bool {
    line.iter().rev().take_while(|unit| is(**unit, b'\\')).count() % 2 == 1
}

/// The key up to the first unescaped separator, and the value after it.
pub fn split(line: &[u16]) -> (&[u16], &[u16]) {
    let is_separator = |unit: u16| is(unit, b'=') || is(unit, b':');
    let mut escaped = false;
    let end = line.iter().position(|unit| {
        let ends = !escaped && (is_blank(*unit) || is_separator(*unit));
        escaped = !escaped && is(*unit, b'\\');
        ends
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = skip_blanks(rest);
    match rest.first() {
        Some(first) if is_separator(*first) => (key, skip_blanks(&rest[1..])),
        _ => (key, rest),
    }
}

/// Resolves the escapes; `None` for a malformed `\u`. A lone surrogate becomes U+FFFD.
pub fn unescape(text: &[u16]) -> Option<String> {
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut rest = text.iter().copied();
    while let Some(unit) = rest.next() {
        if !is(unit, b'\\') {
            units.push(unit);
            continue;
        }
        let Some(escaped) = rest.next() else { break };
        units.push(match u8::try_from(escaped) {
            Ok(b'u') => {
                let mut unit = 0;
                for _ in 0..4 {
                    let digit = char::from_u32(rest.next()?.into())?.to_digit(16)?;
                    unit = unit << 4 | digit as u16;
                }
                unit
            }
            Ok(b't') => u16::from(b'\t'),
            Ok(b'n') => u16::from(b'\n'),
            Ok(b'r') => u16::from(b'\r'),
            Ok(b'f') => 0x0c,
            _ => escaped,
        });
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_comments_and_a_tilde_are_found() {
        for (values, expected) in [
            (&["/a  # b", "/a\t#b", "/a# b", "# b", "\"/a\" # b"][..], Err(Literal::Comment)),
            (&["\"/a\"", "'a'", "\"a", "b\" "], Err(Literal::Quotes)),
            (&["~", "~/a", " ~ann/a"], Err(Literal::Tilde)),
            (&["", "/a#b/c d", "/~/it's", "[~]a[\"]", "a [#]"], Ok(())),
        ] {
            for value in values {
                assert_eq!(check_literal(value), expected, "{value}");
            }
        }
    }

    type Pairs = &'static [(&'static str, &'static str)];

    /// The expected values come from `java.util.Properties.load` of Java 17.
    const JAVA: &[(&[u8], Pairs)] = &[
        (b"a=b", &[("a", "b")]),
        (b"a:b", &[("a", "b")]),
        (b"a b", &[("a", "b")]),
        (b"a = b ", &[("a", "b ")]),
        (b"  a\t:\x0c= b", &[("a", "= b")]),
        (b"a", &[("a", "")]),
        (b"=b", &[("", "b")]),
        (b"a\\=b=c", &[("a=b", "c")]),
        (b"a\\ b c", &[("a b", "c")]),
        (b"a=b\\\n   c", &[("a", "bc")]),
        (b"a=b\\\\\nc=d", &[("a", "b\\"), ("c", "d")]),
        (b"#c\na=1", &[("a", "1")]),
        (b" !c\\\na=1", &[("a", "1")]),
        (b"a=1\r\nb=2\rc=3", &[("a", "1"), ("b", "2"), ("c", "3")]),
        (b"a=1\na=2", &[("a", "2")]),
        (b"a=\\u00e9\\uD83D\\uDE00", &[("a", "\u{e9}\u{1f600}")]),
        (b"a=\\t\\n\\r\\f\\q", &[("a", "\t\n\r\x0cq")]),
        (b"a=b\\", &[("a", "b")]),
        (b"a\\\n#b=c", &[("a#b", "c")]),
        (b"a=b\\\n\n c=d", &[("a", "b"), ("c", "d")]),
        (b"\\u0061=x", &[("a", "x")]),
        (b"k=\xe9", &[("k", "\u{e9}")]),
        (b"a==b", &[("a", "=b")]),
        (b"a=:b", &[("a", ":b")]),
        (b"a= \\ b", &[("a", " b")]),
        (b"\\\na=1", &[("a", "1")]),
        (b"a=1\\\n  \\\n  2", &[("a", "12")]),
    ];

    #[test]
    fn what_is_written_is_read_back() {
        let values =
            [("#a b=", " x\\\n\u{1f600}\\"), ("c", "")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        assert_eq!(parse(write(&values).as_bytes()), Ok(values));
    }

    #[test]
    fn reads_as_java_does() {
        for (bytes, expected) in JAVA {
            let expected = expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            assert_eq!(parse(bytes), Ok(expected), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn refuses_a_malformed_escape_by_its_line() {
        assert_eq!(parse(b"a=1\n#\nb=\\u12g4"), Err(PropertiesError { line: 3 }));
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            let _ = parse(&bytes);
        }
    }
}
