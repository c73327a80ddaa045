//! Checks that look into the nodes while the trouble lasts. Each panics at a violation.

pub(crate) mod deposed;
pub(crate) mod equal;
pub(crate) mod offsets;
pub(crate) mod progress;
pub(crate) mod promises;
pub(crate) mod replicas;
pub(crate) mod scrubs;
pub(crate) mod served;
pub(crate) mod stored;
