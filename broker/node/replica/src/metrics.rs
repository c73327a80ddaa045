//! What partitions and the log cleaner count.

mod cleaner;
pub mod traffic;

pub use cleaner::LogCleanerMetrics;
