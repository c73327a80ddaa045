//! The active controller: it decides every change of the metadata, and watches the sessions of brokers.

mod balance;
mod batch;
mod forward;
mod late_copies;
mod propagation;
mod sessions;
mod takeover;
mod token_sweep;
mod unclean_elections;
mod upgrade;
pub(crate) mod writer;
