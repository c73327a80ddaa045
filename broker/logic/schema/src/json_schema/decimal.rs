//! Exact numbers. An `f64` confuses the bounds of 64-bit integers, and does not find 0.3 a multiple of 0.1.

use std::cmp::Ordering;
use std::fmt;

/// `sign` × 0.`digits` × 10^`point`. Equal numbers have equal fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Decimal {
    sign: i8,
    point: i64,
    digits: String,
}

impl Decimal {
    /// Takes a JSON number. An exponent beyond 32 bits is cut to that range.
    pub(super) fn new(text: &str) -> Self {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent = exponent.parse().unwrap_or(if exponent.starts_with('-') { i32::MIN } else { i32::MAX });
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        let digits = digits.trim_start_matches(['-', '0']);
        if digits.is_empty() {
            return Self { sign: 0, point: 0, digits: String::new() };
        }
        Self {
            sign: if text.starts_with('-') { -1 } else { 1 },
            point: digits.len() as i64 - fraction.len() as i64 + i64::from(exponent),
            digits: digits.trim_end_matches('0').to_owned(),
        }
    }

    pub(super) fn sign(&self) -> i8 {
        self.sign
    }

    pub(super) fn is_integer(&self) -> bool {
        self.exponent() >= 0
    }

    /// `None` if a number has too many digits to tell.
    pub(super) fn is_multiple_of(&self, factor: &Self) -> Option<bool> {
        if self.sign == 0 || self == factor {
            return Some(true);
        }
        let zeros = self.exponent() - factor.exponent();
        let divisor = u128::from(factor.digits.parse::<u64>().ok()?);
        let rest = self.digits.parse::<u128>().ok()?.checked_rem(divisor)?;
        // The divisor has fewer than 64 factors 2 or 5, so further zeros change nothing.
        Some(zeros >= 0 && (0..zeros.min(64)).fold(rest, |rest, _| rest * 10 % divisor) == 0)
    }

    /// The power of ten of the last digit.
    fn exponent(&self) -> i64 {
        self.point - self.digits.len() as i64
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let size = (self.point, &self.digits).cmp(&(other.point, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { size.reverse() } else { size })
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, digits) = (if self.sign < 0 { "-" } else { "" }, &self.digits);
        match (self.point, self.exponent()) {
            _ if self.sign == 0 => out.write_str("0"),
            (_, zeros @ 0..=20) => write!(out, "{sign}{digits}{}", "0".repeat(zeros as usize)),
            (point @ -20..=0, _) => write!(out, "{sign}0.{}{digits}", "0".repeat(-point as usize)),
            (point @ 1.., ..0) => write!(out, "{sign}{}.{}", &digits[..point as usize], &digits[point as usize..]),
            (_, exponent) => write!(out, "{sign}{digits}e{exponent}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_and_printed_exactly() {
        let texts = "-1e30 -10.5 -2 -0.01 0 1e-30 0.5 1 1.25 100 9223372036854775806 9223372036854775807 12e99";
        let numbers: Vec<Decimal> = texts.split(' ').map(Decimal::new).collect();
        assert!(numbers.is_sorted_by(|one, next| one < next));
        assert_eq!(numbers.iter().map(Decimal::to_string).collect::<Vec<_>>().join(" "), texts);
        assert_eq!(["-0.0", "1.50E+1", "0.0010"].map(Decimal::new), ["0", "15", "1e-3"].map(Decimal::new));
    }

    #[test]
    fn multiples_are_exact() {
        let check = |number, factor| Decimal::new(number).is_multiple_of(&Decimal::new(factor));
        assert_eq!([check("0.3", "0.1"), check("-1e999", "1024"), check("0", "7")], [Some(true); 3]);
        assert_eq!([check("0.35", "0.1"), check("1e999", "3"), check("2", "20")], [Some(false); 3]);
        assert_eq!(check("1", "0.123456789012345678901"), None);
    }
}
