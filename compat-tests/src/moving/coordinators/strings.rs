//! Odd values for the fields of requests.

use std::sync::LazyLock;

use milena_protocol::wire::STRING_BYTES_MAX;
use rand::{Rng, seq::IndexedRandom};

/// The longest legal string. Most of its characters have two bytes.
pub(super) static LONGEST: LazyLock<String> = LazyLock::new(|| lengthened("x"));

/// `name`, filled up in front to the longest legal string.
pub(super) fn lengthened(name: &str) -> String {
    let room = STRING_BYTES_MAX - name.len();
    format!("{}{}{name}", "é".repeat(room / 2), "x".repeat(room % 2))
}

pub(super) fn one_of<T: Clone>(random: &mut impl Rng, all: &[T]) -> T {
    all.choose(random).expect("there is something to choose from").clone()
}

/// Mostly one of the usual strings.
pub(super) fn string(random: &mut impl Rng, usual: &[&str]) -> String {
    let usual = one_of(random, usual);
    match random.random_range(0..60) {
        0 => lengthened(usual),
        1 => one_of(random, &["", " ", "\0", "ü😀:", "-1"]).to_owned(),
        _ => usual.to_owned(),
    }
}

/// Up to three strings, which may repeat.
pub(super) fn strings(random: &mut impl Rng, usual: &[&str]) -> Vec<String> {
    let count = one_of(random, &[0, 1, 1, 1, 2, 2, 2, 3, 3]);
    (0..count).map(|_| string(random, usual)).collect()
}

/// Mostly the usual number.
pub(super) fn int32(random: &mut impl Rng, usual: i32) -> i32 {
    if random.random_ratio(1, 20) { one_of(random, &[i32::MIN, -2, -1, 0, 1, i32::MAX]) } else { usual }
}

/// Mostly a number below 20.
pub(super) fn offset(random: &mut impl Rng) -> i64 {
    if random.random_ratio(1, 5) {
        one_of(random, &[i64::MIN, -2, -1, i64::MAX - 1, i64::MAX])
    } else {
        random.random_range(0..20)
    }
}
