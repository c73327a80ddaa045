//! SASL as Kafka speaks it: PLAIN, SCRAM, OAUTHBEARER and GSSAPI, for servers and clients.
//!
//! A [`Server`] is the configuration of one listener, a [`Login`] that of a client. [`ServerExchange`] and
//! [`ClientExchange`] take the frames of one authentication, without their lengths, and return the frames to send.
//!
//! Absent: sockets, files and clocks, except in [`kerberos`], which uses the system's library. Nonces come from the
//! operating system. No error or `Debug` output contains a secret.

pub mod aws;
mod client_exchange;
mod frames;
pub mod jaas;
mod jvm;
pub mod kerberos;
mod login;
mod mechanism;
pub mod mirror;
pub mod oauth;
mod plain;
mod scram;
mod secret;
mod server;
mod server_exchange;
mod settings;
#[cfg(test)]
mod tests;

pub use client_exchange::{ClientError, ClientExchange, ClientStep, Opening};
pub use jaas::JaasFile;
pub use login::Login;
pub use milena_jvm::JvmOptions;
pub use scram::random_text;
pub use server::{Server, reads_groups};
pub use server_exchange::{ServerExchange, ServerStep, Session};
pub use settings::{BUILT_IN_CLASSES, ConfigError, STRIMZIS_PRINCIPAL_BUILDER};
