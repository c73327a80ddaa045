//! Tests of controllers. `slow_link` is a program of its own, because it replaces the network of its process.

#![expect(clippy::unwrap_used, reason = "helpers of tests stand outside of test functions")]

mod controller;
mod dynamic_quorum;
#[path = "quorum/main.rs"]
mod quorum;
