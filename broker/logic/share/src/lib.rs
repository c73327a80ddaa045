//! The decisions of a partition's leader for share groups (KIP-932): which member gets which record, and which state
//! must be stored.
//!
//! A [`Window`] belongs to one group and one partition. [`Sessions`] knows which member fetches from which partitions. The
//! broker reads the log, waits, and calls the share coordinator.
//!
//! Absent on purpose: IO, clocks, randomness, hash order. The time is an argument.

mod config;
mod letters;
mod origin;
mod session;
mod window;

pub use config::{Bounded, DeadLetterConfig, ShareConfig, ShareSettings};
pub use letters::{Composed, Letters};
pub use origin::Origin;
pub use session::{FINAL_EPOCH, Member, Sessions};
pub use window::{
    AcknowledgeError, AcquireRequest, Batch, Cause, Change, Counted, DeadRecord, Window, are_well_formed,
};

/// Milliseconds on a clock that never jumps.
pub type Millis = i64;
