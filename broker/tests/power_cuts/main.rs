//! Whole nodes inside the test's process, whose disk fails at each step of an adoption, a release or an upgrade.
//!
//! These tests bind each port many times. So none of them may start a child process, which briefly holds its parent's ports.
#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod adoption;
#[expect(dead_code, reason = "each test program uses another part of the client")]
#[path = "../client/mod.rs"]
mod client;
mod migration;
#[expect(dead_code, reason = "each test program uses another part of it")]
#[path = "../support/mod.rs"]
mod support;
