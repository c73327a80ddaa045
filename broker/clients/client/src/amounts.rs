//! Sizes and counts in the messages of the commands.

/// Formats a number of bytes with a unit, such as `1.5 GB`.
pub fn size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog10() / 3).min(4);
    let unit = ["B", "kB", "MB", "GB", "TB"][power as usize];
    format!("{:.*} {unit}", usize::from(power > 0), bytes as f64 / 1000_u64.pow(power) as f64)
}

/// Formats a count with its noun: `1 topic`, or `2 topics`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
