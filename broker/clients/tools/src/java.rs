//! Java's ways to split lists and to print numbers and dates.

use std::fmt::{Debug, LowerExp};

use jiff::Zoned;

/// Splits a list as Java's `String.split` does, which drops empty parts at the end.
pub(crate) fn split(list: &str, separator: char) -> impl Iterator<Item = &str> {
    let trimmed = list.trim_end_matches(separator);
    trimmed.split(separator).filter(move |_| list.is_empty() || !trimmed.is_empty())
}

/// A `float` or `double` as `toString` prints it.
pub(crate) fn decimal<T: Into<f64> + Copy + Debug + LowerExp>(number: T) -> String {
    let size = number.into().abs();
    if size == 0.0 || !size.is_finite() || (1e-3..1e7).contains(&size) {
        return format!("{number:?}").replace("inf", "Infinity");
    }
    let text = format!("{number:e}");
    text.replace('e', if text.contains('.') { "E" } else { ".0E" })
}

/// A time in a pattern of `SimpleDateFormat`, with its common letters.
pub(crate) fn format_date(pattern: &str, time: &Zoned) -> Result<String, String> {
    let (mut text, mut is_quoted) = (String::new(), false);
    for run in pattern.chars().collect::<Vec<_>>().chunk_by(|one, next| one == next) {
        let number = |number: i16| format!("{number:0width$}", width = run.len().min(20));
        let named = |format: &str| time.strftime(format).to_string();
        text += &match (run[0], run.len()) {
            ('\'', count) => {
                is_quoted ^= count % 2 == 1;
                "'".repeat(count / 2)
            }
            (other, _) if is_quoted || !other.is_ascii_alphabetic() => run.iter().collect(),
            ('y', 2) => number(time.year() % 100),
            ('y', _) => number(time.year()),
            ('M', ..3) => number(time.month().into()),
            ('M', count) => named(if count == 3 { "%b" } else { "%B" }),
            ('d', _) => number(time.day().into()),
            ('E', count) => named(if count < 4 { "%a" } else { "%A" }),
            ('H', _) => number(time.hour().into()),
            ('h', _) => number(((time.hour() + 11) % 12 + 1).into()),
            ('a', _) => named("%p"),
            ('m', _) => number(time.minute().into()),
            ('s', _) => number(time.second().into()),
            ('S', _) => number(time.millisecond()),
            ('Z', _) => named("%z"),
            (other, _) => return Err(format!("Illegal pattern character '{other}'")),
        };
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_follow_the_pattern() {
        let time = jiff::Timestamp::from_millisecond(1_700_000_002_030).unwrap().to_zoned(jiff::tz::TimeZone::UTC);
        assert_eq!(format_date("yyyy-MM-dd'T'HH:mm:ss:SSS", &time).unwrap(), "2023-11-14T22:13:22:030");
        assert!(format_date("q", &time).is_err());
    }

    #[test]
    fn numbers_are_printed_as_java_prints_them() {
        assert_eq!([1.0, 1e7, -1.5e-4, f64::INFINITY].map(decimal), ["1.0", "1.0E7", "-1.5E-4", "Infinity"]);
    }
}
