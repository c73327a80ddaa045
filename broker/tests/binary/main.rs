//! Tests that run the `milena` binary as a user does.
//!
//! They are apart from `in_process`, because a new child process briefly holds the locks and ports of its parent.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod addresses;
mod audit;
mod authorization;
mod backup;
mod cli;
#[expect(dead_code, reason = "each test program uses another part of the client")]
#[path = "../client/mod.rs"]
mod client;
mod completions;
#[expect(dead_code, reason = "only the console's own tests use all of it")]
#[path = "../operations/console/http.rs"]
mod console_http;
#[path = "../data_path/main.rs"]
mod data_path;
mod dev;
mod fail_closed;
#[path = "../limits/main.rs"]
mod limits;
mod local_cluster;
mod min_isr;
mod oauth_groups;
mod older_controllers;
mod other_setups;
mod producers;
mod schema_registry;
mod secured_upgrade;
mod share_groups;
mod streams_groups;
#[expect(dead_code, reason = "each test program uses another part of it")]
#[path = "../support/mod.rs"]
mod support;
mod tiered_upgrade;
#[path = "../tls/main.rs"]
mod tls;
mod tools;
