//! Metrics of the partitions and the log cleaner.

mod cleaner;
pub mod traffic;

pub use cleaner::LogCleanerMetrics;
