//! Listeners with TLS, and clusters that secure their own traffic. Nodes and tools are processes of the real binary.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod check;
mod cluster;
mod identity_providers;
mod kdc;
mod kerberos;
mod listeners;
mod node;
mod options;
mod restarts;
