//! Percent-encoding, with the strictness of Java's decoders.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Encodes a part of a path or a query.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).collect()
}

/// Returns `None` if a `%` lacks its two digits, or if the result is not UTF-8.
pub fn decode(text: &str) -> Option<String> {
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    // The library keeps an invalid escape. Each valid one makes the text two bytes shorter.
    (decoded.len() + 2 * text.matches('%').count() == text.len()).then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unreserved_characters_stay() {
        let (plain, encoded) = ("a.b/c-d=e_f~*, ü%", "a.b%2Fc-d%3De_f~%2A%2C%20%C3%BC%25");
        assert_eq!(encode(plain), encoded);
        assert_eq!(decode(encoded).unwrap(), plain);
    }

    #[test]
    fn an_invalid_escape_is_refused() {
        for text in ["%", "a%2", "%+1", "%zz%20", "%%20", "%FF"] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}
