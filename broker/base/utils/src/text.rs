//! Sizes, counts, lists and untrusted text in messages for people.

use std::fmt::Display;

/// Formats a number of bytes in powers of 1000, such as `1.5 GB`.
pub fn size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog10() / 3).min(4);
    let unit = ["B", "kB", "MB", "GB", "TB"][power as usize];
    format!("{:.*} {unit}", usize::from(power > 0), bytes as f64 / 1000_u64.pow(power) as f64)
}

/// Formats a number of bytes in powers of 1024, such as `1.5 GiB`.
pub fn binary_size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(3);
    let unit = ["bytes", "KiB", "MiB", "GiB"][power as usize];
    format!("{:.*} {unit}", usize::from(power > 0), bytes as f64 / 1024_u64.pow(power) as f64)
}

/// Formats a count with its noun: `1 topic`, or `2 topics`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Appends the number of omitted items, unless it is 0: `a and 2 more`, or `a`.
pub fn and_more(shown: impl Display, omitted: usize) -> String {
    if omitted == 0 { shown.to_string() } else { format!("{shown} and {omitted} more") }
}

/// Lists the first items and counts the others: `a, b and 2 more`. No items give an empty string.
pub fn short_list(items: impl IntoIterator<Item = impl Display>, count_max: usize) -> String {
    let mut items = items.into_iter();
    let shown: Vec<String> = items.by_ref().take(count_max).map(|item| item.to_string()).collect();
    and_more(shown.join(", "), items.count())
}

/// Keeps the first lines. If there are others, a last line counts them: `and 2 more`.
pub fn first_lines(lines: impl IntoIterator<Item = String>, count_max: usize) -> Vec<String> {
    let mut lines = lines.into_iter();
    let mut shown: Vec<String> = lines.by_ref().take(count_max).collect();
    match lines.count() {
        0 => {}
        omitted => shown.push(format!("and {omitted} more")),
    }
    shown
}

/// Escapes control, direction, invisible and combining characters as Rust does: `\n`, `\u{202e}`.
///
/// Untrusted text then cannot control a terminal or forge a line. Quotes and backslashes stay, so a second call changes
/// nothing.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\'' | '"' | '\\' => shown.push(character),
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_the_largest_unit_that_fits() {
        assert_eq!(
            [0, 999, 1000, 2_345_000_000, u64::MAX].map(size),
            ["0 B", "999 B", "1.0 kB", "2.3 GB", "18446744.1 TB"]
        );
        assert_eq!(
            [0, 1023, 1024, 3 << 19, 1 << 30, 1 << 40].map(binary_size),
            ["0 bytes", "1023 bytes", "1.0 KiB", "1.5 MiB", "1.0 GiB", "1024.0 GiB"]
        );
    }

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 2].map(|count| counted(count, "topic")), ["0 topics", "1 topic", "2 topics"]);
    }

    #[test]
    fn a_long_list_counts_the_omitted_items() {
        assert_eq!([0, 1, 2, 3].map(|count| short_list(0..count, 2)), ["", "0", "0, 1", "0, 1 and 1 more"]);

        let lines = |count: u8| first_lines((0..count).map(|line| line.to_string()), 2);
        assert_eq!(lines(2), ["0", "1"]);
        assert_eq!(lines(5), ["0", "1", "and 3 more"]);
    }

    #[test]
    fn untrusted_text_cannot_control_a_terminal_or_forge_a_line() {
        assert_eq!(printable("a\r\n\t\u{1b}[2J\u{7f}\u{9b}\u{2028}"), r"a\r\n\t\u{1b}[2J\u{7f}\u{9b}\u{2028}");
        assert_eq!(printable("\u{61c}\u{200b}\u{200f}\u{202e}\u{2066}"), r"\u{61c}\u{200b}\u{200f}\u{202e}\u{2066}");
    }

    #[test]
    fn ordinary_text_stays_as_it_is() {
        let text = r#"größe 日本 'a' "b" c\n"#;
        assert_eq!(printable(text), text);
    }
}
