//! Reads Java's [`properties`] files and the options of the JVM.
//!
//! Kafka takes part of its security from the JVM: the JAAS file, the default truststore, disabled algorithms.
//! [`JvmOptions`] finds these options. The crates for TLS and SASL decide what they mean.

mod options;
pub mod properties;
mod proxy;
mod words;

pub use options::{JvmOptions, OptionsError};
