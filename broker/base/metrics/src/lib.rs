//! Counts and names metrics, and formats them for Prometheus.
//!
//! [`table`] declares each metric once, with the MBean that Kafka has for it. A [`Scrape`] writes values under the
//! names of a [`Dialect`]. [`Meter`] and [`Histogram`] count with relaxed atomic additions, and derive rates at each
//! tick. [`activity`] has the values that the console and the doctor request from a broker.
//!
//! This crate uses no files, sockets or clocks, and does not depend on the broker.

pub mod activity;
mod families;
mod histogram;
mod meter;
mod rules;
mod scrape;
pub mod table;
mod value;
pub mod verification;

pub use histogram::{Counts, Histogram};
pub use meter::Meter;
pub use rules::Rules;
pub use scrape::{Allowlist, Dialect, Scrape};
pub use value::{Rates, Value};
