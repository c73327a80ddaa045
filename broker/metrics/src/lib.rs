//! Metrics: what counts them, what they are called, and how Prometheus reads them.
//!
//! [`table`] declares each metric once, with the MBean that Kafka has for it. A [`Scrape`] writes values under the names
//! of a [`Dialect`]. [`Meter`] and [`Histogram`] count with relaxed additions, and derive rates at a tick.
//!
//! Absent: files, sockets, clocks, and anything of the broker.

mod histogram;
mod meter;
mod rules;
mod scrape;
pub mod table;
mod value;

pub use histogram::{Counts, Histogram};
pub use meter::Meter;
pub use rules::Rules;
pub use scrape::{Allowlist, Dialect, Scrape};
pub use value::{Rates, Value};
