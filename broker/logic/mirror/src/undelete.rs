//! An undelete creates a topic from the kept logs of a deleted one, and opens it as a restore does.

pub mod api;
pub mod peer;
pub mod plan;
#[cfg(test)]
mod tests;
