//! A small HTTP/1 server, for the metrics and the console.
//!
//! [`Bound::new`] takes the port, and [`Bound::serve`] answers on a thread of its own until the [`Server`] is dropped.
//! A handler gets a whole [`Request`] and returns a [`Response`]. [`Limits`] bound what a peer can cost.
//!
//! Absent: routing, HTTP/2, upgrades, compression.

mod connection;
mod message;
mod server;
mod socket;

pub use connection::Limits;
pub use message::{Chunks, Gone, Request, Response};
pub use server::{Address, Bound, Server};
