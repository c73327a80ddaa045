//! Listeners with TLS, and clusters that secure their own traffic. Nodes and tools are processes of the real binary.

mod check;
mod cluster;
mod identity_providers;
mod kdc;
mod kerberos;
mod kubernetes;
mod listeners;
mod msk;
pub(crate) mod node;
mod options;
mod restarts;
mod strimzi;
