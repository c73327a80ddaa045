//! The Kafka requests that pages send. Requests that read never create a topic or join a group.

pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod dead_letter;
pub(crate) mod filter;
pub(crate) mod groups;
pub(crate) mod log;
pub(crate) mod oldest;
pub(crate) mod produce;
pub(crate) mod rights;
pub(crate) mod search;
pub(crate) mod security;
pub(crate) mod topics;
