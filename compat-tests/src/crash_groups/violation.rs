//! The promises to groups and transactions, each as it looks when it is broken.

use std::{error::Error, fmt, time::Duration};

use super::event::{Copied, Place};

/// A broken promise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Violation {
    /// A group's committed offset is below one that had been promised or told before.
    CommitWentBack { group: &'static str, next: Place, before: i64 },
    /// Nobody ever asked that the group go on here.
    CommitInvented { group: &'static str, next: Place },
    /// A member began somewhere else than where its group goes on.
    BeganElsewhere { group: &'static str, member: usize, at: Place, committed: i64 },
    /// A member read something else than the record after its last one.
    NotTheNext { group: &'static str, member: usize, at: Place, expected: i64 },
    /// One place holds two different records.
    Changed { at: Place, before: usize, now: usize },
    /// A copy is visible though the end of its transaction forbids it.
    VisibleTooSoon { at: Place, copied: Copied },
    /// A copy of an aborted transaction is visible.
    VisibleThoughAborted { at: Place, copied: Copied },
    /// A producer that had lost its transactional id committed a transaction.
    Zombie { transaction: usize, producer: usize },
    /// Of a transaction some copies are visible and others are not, or a committed one is not visible.
    Torn { transaction: usize, visible: usize, copies: usize },
    /// A reader saw another sink than the one that is there at the end.
    SinkChanged { partition: i32, seen: Option<(Place, Copied)>, there: Option<(Place, Copied)> },
    /// An acknowledged record is not where its acknowledgement said.
    Lost { name: usize, at: Place },
    /// An idempotent producer was told that its record will not be taken.
    Refused { name: usize, error: String },
    /// A record stands in the source twice, or was never sent.
    NotOnce { name: usize, at: Place },
    /// A record of the source has no visible copy, or several.
    NotCopiedOnce { of: Place, copies: usize },
    /// A group took too long to become stable.
    Unstable { group: &'static str, after: Duration },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CommitWentBack { group, next, before } => {
                write!(f, "group {group} had committed {before}, and goes on at {next}")
            }
            Self::CommitInvented { group, next } => {
                write!(f, "group {group} goes on at {next}, which nobody asked for")
            }
            Self::BeganElsewhere { group, member, at, committed } => {
                write!(f, "member {member} of group {group} began at {at}, committed was {committed}")
            }
            Self::NotTheNext { group, member, at, expected } => {
                write!(f, "member {member} of group {group} read {at}, offset {expected} was next")
            }
            Self::Changed { at, before, now } => write!(f, "record {before} stood at {at}, now it is {now}"),
            Self::VisibleTooSoon { at, copied } => write!(f, "{copied} at {at} was visible before its commit"),
            Self::VisibleThoughAborted { at, copied } => write!(f, "{copied} at {at} was aborted, and is visible"),
            Self::Zombie { transaction, producer } => write!(
                f,
                "producer {producer} committed transaction {transaction} after another had taken its transactional id"
            ),
            Self::Torn { transaction, visible, copies } => {
                write!(f, "of the {copies} copies of transaction {transaction} {visible} are visible")
            }
            Self::SinkChanged { partition, seen, there } => {
                write!(f, "sink partition {partition}: a reader saw {seen:?}, there is {there:?}")
            }
            Self::Lost { name, at } => write!(f, "record {name} was acknowledged at {at}, and is not there"),
            Self::Refused { name, error } => write!(f, "record {name} was refused: {error}"),
            Self::NotOnce { name, at } => write!(f, "record {name} at {at} stands there twice, or nobody sent it"),
            Self::NotCopiedOnce { of, copies } => write!(f, "the record at {of} has {copies} visible copies"),
            Self::Unstable { group, after } => write!(f, "group {group} was not stable {after:?} after the restart"),
        }
    }
}

impl Error for Violation {}
