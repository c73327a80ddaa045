//! Renders keys, values and headers as text, JSON or hex. Numbers in JSON keep their exact digits.

use std::fmt::Write;

use maud::{Markup, html};

use super::text::{Lines, bytes};

const PREVIEW_BYTES_MAX: usize = 64 * 1024;
pub(crate) const SNIPPET_BYTES_MAX: usize = 200;
/// Maximum indentation depth of JSON.
const INDENT_MAX: usize = 16;

/// Formats the start of a payload for one line of a table.
pub(crate) fn snippet(payload: &[u8]) -> String {
    let start = &payload[..payload.len().min(SNIPPET_BYTES_MAX)];
    let mut snippet = as_text(start, start.len() < payload.len()).map_or_else(|| hex_line(start), str::to_owned);
    snippet.extend((start.len() < payload.len()).then_some('…'));
    snippet
}

/// Returns the bytes as text if they are UTF-8 without NUL. If `is_cut`, ignores an incomplete last character.
fn as_text(payload: &[u8], is_cut: bool) -> Option<&str> {
    let text = match str::from_utf8(payload) {
        Err(error) if is_cut && error.error_len().is_none() => str::from_utf8(&payload[..error.valid_up_to()]),
        whole => whole,
    };
    text.ok().filter(|text| !text.contains('\0'))
}

/// Renders at most 64 KiB in the format `text` or `hex`. Any other format tries JSON, then text, then hex.
pub(crate) fn preview(payload: Option<&[u8]>, format: &str) -> Markup {
    let Some(payload) = payload else { return html! { pre.payload.faint { "null" } } };
    let start = &payload[..payload.len().min(PREVIEW_BYTES_MAX)];
    let is_cut = start.len() < payload.len();
    let is_json = |text: &str| !is_cut && serde_json::from_str::<serde_json::Value>(text).is_ok();
    html! {
        pre.payload {
            // Browsers drop the first line break.
            "\n"
            @match (format, as_text(start, is_cut)) {
                ("text", _) => (Lines(&String::from_utf8_lossy(start))),
                ("hex", _) | (_, None) => (hex_dump(start)),
                (_, Some(text)) if is_json(text) => (json(text)),
                (_, Some(text)) => (Lines(text)),
            }
        }
        @if is_cut { p.faint { "The first 64 KiB of " (bytes(payload.len() as f64)) ". Download it to see the rest." } }
    }
}

fn hex_line(payload: &[u8]) -> String {
    payload.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

fn hex_dump(payload: &[u8]) -> String {
    let mut dump = String::new();
    for (line, chunk) in payload.chunks(16).enumerate() {
        let text: String = chunk.iter().map(|byte| if byte.is_ascii_graphic() { *byte as char } else { '.' }).collect();
        _ = writeln!(dump, "{:04x}  {:<47}  {text}", line * 16, hex_line(chunk));
    }
    dump
}

/// Indents valid JSON, and copies each token unchanged.
fn json(text: &str) -> Markup {
    let (mut rest, mut depth, mut parts) = (text.trim(), 0_usize, Vec::new());
    while let Some(first) = rest.chars().next() {
        let (token, after) = rest.split_at(token_length(rest));
        rest = after.trim_start();
        let line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENT_MAX)));

        parts.push(match first {
            '{' | '[' if rest.starts_with(['}', ']']) => {
                let (close, after) = rest.split_at(1);
                rest = after.trim_start();
                (None, format!("{token}{close}"))
            }
            '{' | '[' => {
                depth += 1;
                (None, format!("{token}{}", line(depth)))
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                (None, format!("{}{token}", line(depth)))
            }
            ',' => (None, format!(",{}", line(depth))),
            ':' => (None, ": ".to_owned()),
            '"' => (Some(if rest.starts_with(':') { "name" } else { "string" }), token.to_owned()),
            _ => (Some("literal"), token.to_owned()),
        });
    }
    html! {
        @for (class, text) in &parts {
            @if let Some(class) = class { span class=(class) { (Lines(text)) } } @else { (text) }
        }
    }
}

/// Returns the length in bytes of the first token of valid JSON.
fn token_length(text: &str) -> usize {
    if text.starts_with(['{', '}', '[', ']', ',', ':']) {
        return 1;
    }
    if !text.starts_with('"') {
        return text.find([',', '}', ']', ' ', '\t', '\r', '\n']).unwrap_or(text.len());
    }
    let mut is_escaped = false;
    let end = text.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(text.len(), |end| end + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the text that a browser would show.
    fn shown(payload: &[u8], format: &str) -> String {
        let markup = preview(Some(payload), format).into_string();
        let text: String = markup.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect();
        text.replace("&quot;", "\"").trim().to_owned()
    }

    #[test]
    fn json_is_indented_and_keeps_its_digits() {
        let text = r#" {"id" :12345678901234567890123,"a\"\\":[1.10, { },"é,<"],"id":null} "#;
        let expected = "{\n  \"id\": 12345678901234567890123,\n  \"a\\\"\\\\\": [\n    1.10,\n    {},\n    \
                        \"é,&lt;\"\n  ],\n  \"id\": null\n}";
        assert_eq!(shown(text.as_bytes(), ""), expected);
        assert_eq!(shown(text.as_bytes(), "text"), text.trim().replace('<', "&lt;"));
        assert_eq!(shown(b"{\"cut\":", ""), "{\"cut\":");
    }

    #[test]
    fn other_bytes_are_hex_and_long_ones_are_cut() {
        assert_eq!(snippet(&[0, 1, 255]), "00 01 ff");
        assert!(shown(b"\xffA", "").starts_with("0000  ff 41"));

        let long = "€".repeat(100_000);
        assert_eq!(snippet(long.as_bytes()), "€".repeat(66) + "…");
        assert_eq!(shown(long.as_bytes(), "").matches('€').count(), PREVIEW_BYTES_MAX / 3);
    }
}
