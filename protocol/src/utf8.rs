//! Decodes invalid UTF-8 as Java does, so that a name means the same group here as in Kafka's records.

/// Replaces each invalid sequence with U+FFFD. Unlike Rust, Java counts an encoded surrogate, or its first two bytes, as one sequence.
pub(crate) fn decode_as_java(mut bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    while let Some(chunk) = bytes.utf8_chunks().next() {
        text.push_str(chunk.valid());
        bytes = match &bytes[chunk.valid().len()..] {
            [] => break,
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, rest @ ..] | [0xed, 0xa0..=0xbf, rest @ ..] => rest,
            rest => &rest[chunk.invalid().len()..],
        };
        text.push(char::REPLACEMENT_CHARACTER);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_as_many_sequences_as_java() {
        for (bytes, expected) in [
            (&b"gr\xfcn \xc3\xbc"[..], "gr?n ü"),
            (b"\xc0\x80", "??"),
            (b"\xe0\x80\x80", "???"),
            (b"\xe2\x82a\xe2\x82", "?a?"),
            (b"\xed\xa0\xbd\xed\xb8\x80", "??"),
            (b"\xed\xa0a\xed\xa0", "?a?"),
            (b"\xf0\x9f\x98a", "?a"),
            (b"\xf4\x90\x80\x80", "????"),
        ] {
            assert_eq!(decode_as_java(bytes), expected.replace('?', "\u{fffd}"), "{bytes:x?}");
        }
    }
}
