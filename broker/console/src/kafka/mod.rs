//! The requests behind the pages. None of those that read creates a topic or joins a group.

pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod groups;
pub(crate) mod log;
pub(crate) mod search;
pub(crate) mod security;
pub(crate) mod topics;
