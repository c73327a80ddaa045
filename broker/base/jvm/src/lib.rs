//! Reads Java's [`properties`] files, its regular expressions ([`Pattern`]) and the options of the JVM.
//!
//! Kafka takes part of its security from the JVM: the JAAS file, the default truststore, disabled algorithms.
//! [`JvmOptions`] finds these options. The crates for TLS and SASL decide what they mean.

mod options;
mod pattern;
pub mod percent;
pub mod properties;
mod proxy;
mod words;

pub use options::{JvmOptions, OptionsError};
pub use pattern::{Groups, Limits, Pattern, PatternError};
