//! Formats names, numbers and times for display.

use std::fmt::{self, Write};

use jiff::Timestamp;
use maud::{Markup, Render, html};

const NAME_CHARS_MAX: usize = 300;

/// Displays untrusted text on one line. Makes hidden characters visible, and truncates a long text.
pub(crate) struct Text<'a>(pub(crate) &'a str);

/// Displays untrusted text with its line breaks and tabs. Makes other hidden characters visible.
pub(crate) struct Lines<'a>(pub(crate) &'a str);

impl fmt::Display for Text<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut characters = self.0.chars();
        characters.by_ref().take(NAME_CHARS_MAX).try_for_each(|character| write_visibly(formatter, character))?;
        characters.next().map_or(Ok(()), |_| formatter.write_char('…'))
    }
}

impl fmt::Display for Lines<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match character {
            '\n' | '\t' => formatter.write_char(character),
            _ => write_visibly(formatter, character),
        })
    }
}

impl Render for Text<'_> {
    fn render_to(&self, buffer: &mut String) {
        self.to_string().render_to(buffer);
    }
}

impl Render for Lines<'_> {
    fn render_to(&self, buffer: &mut String) {
        self.to_string().render_to(buffer);
    }
}

fn write_visibly(formatter: &mut fmt::Formatter<'_>, character: char) -> fmt::Result {
    match character {
        // Unicode has a visible symbol for each of these control characters.
        '\0'..='\x1f' => formatter.write_char(char::from_u32(0x2400 + character as u32).unwrap_or('?')),
        '\x7f'..='\u{9f}'
        | '\u{ad}'
        | '\u{61c}'
        | '\u{200b}'
        | '\u{200e}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}'
        | '\u{feff}' => write!(formatter, "⟨U+{:04X}⟩", character as u32),
        _ => formatter.write_char(character),
    }
}

/// Formats a number with thousands separators, such as `1,234,567`.
pub(crate) fn count(number: impl TryInto<i64>) -> String {
    let number: i64 = number.try_into().unwrap_or(i64::MAX);
    let digits = number.unsigned_abs().to_string();
    let mut grouped = String::from(if number < 0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        grouped.extend((index > 0 && (digits.len() - index).is_multiple_of(3)).then_some(','));
        grouped.push(digit);
    }
    grouped
}

/// Formats a number with a noun, such as `1 topic` or `2 topics`.
pub(crate) fn counted(number: impl TryInto<i64>, noun: &str) -> String {
    let number = count(number);
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// Formats a number with about three digits and a unit. Each unit is a thousand times the previous one.
fn scaled(mut number: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while number >= 999.5 && unit + 1 < units.len() {
        (number, unit) = (number / 1000.0, unit + 1);
    }
    let digits = format!("{number:.*}", usize::from(number < 99.95));
    format!("{}{}", digits.trim_end_matches(".0").trim_start_matches('-'), units[unit])
}

pub(crate) fn amount(number: f64) -> String {
    scaled(number, &["", "k", "M", "G", "T"])
}

pub(crate) fn rate(number: f64) -> String {
    amount(number) + "/s"
}

pub(crate) fn bytes(number: f64) -> String {
    scaled(number, &[" B", " kB", " MB", " GB", " TB", " PB", " EB"])
}

pub(crate) fn byte_rate(number: f64) -> String {
    bytes(number) + "/s"
}

/// Formats a duration in the largest unit that fits.
pub(crate) fn span(milliseconds: f64) -> String {
    let units = [(86_400_000.0, " d"), (3_600_000.0, " h"), (60_000.0, " min"), (1000.0, " s"), (1.0, " ms")];
    let smallest = if milliseconds > 0.0 { (0.001, " µs") } else { (1.0, " ms") };
    let (size, unit) = units.into_iter().find(|(size, _)| milliseconds >= *size).unwrap_or(smallest);
    scaled(milliseconds.max(0.0) / size, &[unit])
}

pub(crate) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Formats the time that has passed since `then_ms`.
pub(crate) fn age(then_ms: i64) -> String {
    span((now_ms().saturating_sub(then_ms) / 1000) as f64 * 1000.0).replace("0 ms", "0 s")
}

/// Renders a timestamp in UTC, or as a plain number if it is out of range.
pub(crate) fn time(milliseconds: i64) -> Markup {
    html! {
        @match Timestamp::from_millisecond(milliseconds).ok().filter(|_| milliseconds >= 0) {
            Some(time) => time title=(milliseconds) { (time.strftime("%Y-%m-%d %H:%M:%S.%3f").to_string()) },
            None => span.faint { (milliseconds) },
        }
    }
}

/// Formats the time of day in UTC.
pub(crate) fn clock(milliseconds: i64) -> String {
    Timestamp::from_millisecond(milliseconds).map(|time| time.strftime("%H:%M:%S").to_string()).unwrap_or_default()
}

/// Renders a time with its zone. A time in the last twelve hours has no date.
pub(crate) fn moment(milliseconds: i64) -> Markup {
    let is_recent = now_ms().saturating_sub(milliseconds) < 12 * 3_600_000;
    html! {
        @if is_recent { time title=(milliseconds) { (clock(milliseconds)) } } @else { (time(milliseconds)) }
        " " span.zone { "UTC" }
    }
}

/// Parses a time in UTC or with an offset, milliseconds since 1970, or an age such as `15m`.
pub(crate) fn parse_time(text: &str, now_ms: i64) -> Option<i64> {
    // Times before 1970 are invalid here, and jiff panics on some negative years.
    let text = Some(text.trim()).filter(|text| !text.starts_with('-'))?;
    let since_1970 = || text.parse().ok();
    let exact = || text.parse::<Timestamp>().ok().map(Timestamp::as_millisecond);
    let utc = || {
        let time = text.parse::<jiff::civil::DateTime>().ok()?.to_zoned(jiff::tz::TimeZone::UTC).ok()?;
        Some(time.timestamp().as_millisecond())
    };
    let ago = || {
        let units = [('s', 1000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];
        let (number, size) = units.into_iter().find_map(|(unit, size)| Some((text.strip_suffix(unit)?, size)))?;
        Some(now_ms.saturating_sub(i64::from(number.trim().parse::<u32>().ok()?) * size).max(0))
    };
    since_1970().or_else(exact).or_else(utc).or_else(ago).filter(|time| *time >= 0)
}

/// The message that tells the user which formats [`parse_time`] accepts.
pub(crate) const TIME_FORMS: &str =
    "Enter a time in UTC such as 2026-01-31 12:00, or a duration such as 15m for 15 minutes ago.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_stays_text_and_hidden_characters_show() {
        assert_eq!(Text("<b a=\"&\">\n\u{202e}x").render().0, "&lt;b a=&quot;&amp;&quot;&gt;␊⟨U+202E⟩x");
        assert_eq!(Lines("<\n\t\r\x1b").render().0, "&lt;\n\t␍␛");
        assert_eq!(Text(&"é".repeat(1000)).to_string().chars().count(), NAME_CHARS_MAX + 1);
    }

    #[test]
    fn numbers_are_short() {
        assert_eq!([0, 999, 1000, -1_234_567].map(count), ["0", "999", "1,000", "-1,234,567"]);
        assert_eq!([0.0, 999.0, 999.9, 1250.0, 100e6].map(bytes), ["0 B", "999 B", "1 kB", "1.2 kB", "100 MB"]);
        assert_eq!([-5.0, 0.25, 1500.0, 604_800_000.0].map(span), ["0 ms", "250 µs", "1.5 s", "7 d"]);
    }

    #[test]
    fn reads_times() {
        let times = ["1970-01-01 00:01", "1970-01-01T01:01:00+01:00", "60000", "1m", "-1", "soon", "1970-13-01"];
        let minute = Some(60_000);
        assert_eq!(parse_time("-009999-01-02T01:59:58.5Z", 0), None);
        assert_eq!(times.map(|text| parse_time(text, 120_000)), [minute, minute, minute, minute, None, None, None]);
    }
}
