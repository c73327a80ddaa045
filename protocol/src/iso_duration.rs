//! Durations as Java's `Duration.parse` reads them, such as `P2DT3H4M5.5S`.

/// The milliseconds of a duration, which may be negative. `None` if the text is no duration, or one that is too long.
pub fn parse_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let body = text.strip_prefix(['+', '-']).unwrap_or(&text).strip_prefix('P')?;
    let (days, mut time) = body.split_once('T').unwrap_or((body, ""));
    if body.is_empty() || body.ends_with('T') {
        return None;
    }

    let scaled = |number: &str, unit: i64| number.parse::<i64>().ok()?.checked_mul(unit);
    let mut total = if days.is_empty() { 0 } else { scaled(days.strip_suffix('D')?, 86_400_000)? };
    for (letter, unit) in [('H', 3_600_000), ('M', 60_000)] {
        if let Some((number, rest)) = time.split_once(letter) {
            total = total.checked_add(scaled(number, unit)?)?;
            time = rest;
        }
    }
    if !time.is_empty() {
        let seconds = time.strip_suffix('S')?;
        let (whole, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, ""));
        if fraction.len() > 9 || !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        let millis = scaled(&format!("{fraction:0<3.3}"), if whole.starts_with('-') { -1 } else { 1 })?;
        total = total.checked_add(scaled(whole, 1000)?)?.checked_add(millis)?;
    }
    total.checked_mul(sign)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_java_reads() {
        for (text, millis) in [
            ("PT1H", 3_600_000),
            ("p2dt3h4m5.5s", 183_845_500),
            ("PT0,0019S", 1),
            ("-PT1M", -60_000),
            ("PT1M-0.5S", 59_500),
            ("P1D", 86_400_000),
        ] {
            assert_eq!(parse_ms(text), Some(millis), "{text}");
        }
        for text in ["", "P", "PT", "P1DT", "1H", "P1H", "P1W", "PT1S1M", "PT1.5M", "PT.5S", "P9999999999999999D"] {
            assert_eq!(parse_ms(text), None, "{text}");
        }
    }
}
