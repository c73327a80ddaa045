//! Tests that run the `milena` binary as a user does.
//!
//! They are apart from `in_process`, because a new child process briefly holds the locks and ports of its parent.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod cli;
#[expect(dead_code, reason = "each test program uses another part of the client")]
#[path = "../client/mod.rs"]
mod client;
mod local_cluster;
mod producers;
mod secured_upgrade;
