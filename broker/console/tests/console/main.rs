//! The console against real nodes: its safety rules over HTTP, and every action in Chromium.
//!
//! `MILENA_BIN=target/release/milena cargo test -p milena-console -- --include-ignored` runs them. They need `kcat` and
//! `chromium`.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod browser;
mod clicks;
mod http;
mod reading;
mod safety;
mod setup;
