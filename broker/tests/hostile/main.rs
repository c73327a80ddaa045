//! What a stranger on the port may do: each test is one kind of hostility. Whatever it is, no task of the broker panics,
//! memory stays bounded, and a well-behaved client is served meanwhile and afterwards.
//!
//! The tests of this program run one after the other, because each looks at the memory of the whole process.
//! Those of `compaction` are here because one of them looks at all threads of the process.

#![allow(clippy::unwrap_used, reason = "a failure is the test's answer")]

mod bombs;
#[expect(dead_code, reason = "each test program uses another part of the client")]
#[path = "../client/mod.rs"]
mod client;
#[path = "../compaction.rs"]
mod compaction;
mod connections;
mod cves;
mod frames;
mod harness;
#[expect(dead_code, reason = "each test program uses another part of it")]
#[path = "../support/mod.rs"]
mod support;
