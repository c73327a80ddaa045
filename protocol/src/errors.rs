//! Every error code of Apache Kafka 4.4.0 but NONE, with its name, its exception and its standard message.
//!
//! `errors.txt` has a line for each value of `org.apache.kafka.common.protocol.Errors`, with the fields of [`KnownError`] between
//! tabs.

use std::sync::LazyLock;

/// One of Kafka's errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownError {
    /// The code on the wire.
    pub code: i16,
    /// Kafka's name, such as `NOT_LEADER_OR_FOLLOWER`.
    pub name: &'static str,
    /// Whether the same request may succeed a moment later.
    pub is_retriable: bool,
    /// The exception of Java's clients. It has its package only if that is not `org.apache.kafka.common.errors`.
    pub class: &'static str,
    /// The default message, for a response without its own.
    pub message: &'static str,
}

const TABLE: &str = include_str!("errors.txt");

/// All errors in the order of their codes. The first is UNKNOWN_SERVER_ERROR.
pub fn all() -> &'static [KnownError] {
    static ALL: LazyLock<Vec<KnownError>> = LazyLock::new(|| TABLE.lines().filter_map(parse).collect());
    &ALL
}

/// The error of a code. As in Kafka, a code of a newer release counts as UNKNOWN_SERVER_ERROR.
pub fn of_code(code: i16) -> &'static KnownError {
    all().iter().find(|error| error.code == code).unwrap_or(&all()[0])
}

/// Kafka's name of a code. That of 0 is `NONE`.
pub fn name(code: i16) -> &'static str {
    if code == 0 { "NONE" } else { of_code(code).name }
}

fn parse(line: &'static str) -> Option<KnownError> {
    let mut fields = line.split('\t');
    Some(KnownError {
        code: fields.next()?.parse().ok()?,
        name: fields.next()?,
        is_retriable: fields.next()? == "retry",
        class: fields.next()?,
        message: fields.next()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_table_is_read() {
        assert_eq!(all().len(), TABLE.lines().count());
        assert!(all().is_sorted_by(|before, after| before.code < after.code));
    }

    #[test]
    fn every_code_has_a_name() {
        assert_eq!(
            [0, 6, 136, 9999].map(name),
            ["NONE", "NOT_LEADER_OR_FOLLOWER", "CONTROLLER_ID_NOT_REGISTERED", "UNKNOWN_SERVER_ERROR"]
        );
    }
}
