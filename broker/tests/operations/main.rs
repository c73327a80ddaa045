//! Tests of what operators use, against real nodes.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod console;
mod doctor;
mod metrics;
mod overlay;
mod rebalance;
mod restores;
mod small_disk;
