//! Exponential backoff, and the formatting of messages.
//!
//! This crate has no dependencies, IO, clocks or randomness.

mod backoff;
pub mod text;

pub use backoff::Backoff;
