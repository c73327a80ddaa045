//! `milena doctor`: finds out why a client cannot connect, and what is wrong with a cluster.
//!
//! Each part first gathers facts with Kafka's requests. Pure rules then turn the facts into [`Finding`]s. `way` follows a
//! client from the host name to every advertised address, `access` checks its permissions, and `cluster` checks the rest.
//! `kinds` lists all findings. It works against Milena and against Apache Kafka.
//!
//! Absent: requests that change anything, also by creating a topic automatically; anything of the broker.

mod access;
mod cluster;
mod command;
mod diagnosis;
mod errors;
mod kinds;
mod output;
mod report;
mod way;

pub use cluster::examine;
pub use command::{Arguments, ReadProperties, run};
pub use diagnosis::{Diagnosis, diagnose};
pub use report::{Finding, Report, Severity, Skipped};

/// The default `client.id`.
const CLIENT_ID: &str = "milena-doctor";
