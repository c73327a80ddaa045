//! Tests of brokers that run inside the test's process. They are one program, because each program links the whole broker.
//!
//! A test that measures or changes the whole process needs a program of its own, as `hostile` has.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod authorization;
mod broker_configs;
mod cleaner;
#[expect(dead_code, reason = "each test program uses another part of the client")]
#[path = "../client/mod.rs"]
mod client;
mod clock;
mod cluster;
mod cluster_mirrors;
mod commit_hold;
mod config;
mod coordinator_runtime;
mod disk_trouble;
mod dynamic_cluster;
mod fetch_sessions;
mod invariants;
mod metadata;
mod mirrored_partitions;
mod moves;
mod old_clients;
mod partition;
mod sasl;
mod separate_roles;
mod share_groups;
#[path = "../support/mod.rs"]
mod support;
mod telemetry;
mod wakes;
