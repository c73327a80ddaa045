//! `milena doctor`: finds out why a client cannot connect, and what is wrong with a cluster.
//!
//! Each part first gathers facts with Kafka's requests. Pure rules then turn the facts into [`Finding`]s. `way`
//! connects to every bootstrap and advertised address as a client does, `access` checks the client's permissions, and
//! `cluster` checks the rest. `kinds` lists all findings. The doctor works against Milena and against Apache Kafka.
//!
//! The doctor changes nothing, and never causes a topic to be created. It has no access to the broker's internals.

mod access;
mod cluster;
mod command;
mod diagnosis;
mod errors;
mod kinds;
mod librdkafka;
mod output;
mod report;
mod way;

pub use cluster::examine;
pub use command::{Arguments, INVALID_OPTIONS, ReadProperties, run};
pub use diagnosis::{Diagnosis, diagnose};
pub use report::{Finding, Report, Severity, Skipped};

/// The default `client.id`.
const CLIENT_ID: &str = "milena-doctor";
