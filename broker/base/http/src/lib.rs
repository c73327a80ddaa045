//! A small HTTP/1 server, for the metrics and the console.
//!
//! [`Bound::new`] binds the port, and [`Bound::serve`] serves requests on its own thread until the [`Server`] is
//! dropped. A handler gets a complete [`Request`] and returns a [`Response`]. [`Limits`] bound the resources that a
//! peer can use.
//!
//! The server does not support routing, HTTP/2, upgrades or compression.

mod connection;
mod message;
mod server;
mod socket;

pub use connection::Limits;
pub use message::{Chunks, Gone, Request, Response};
pub use server::{Address, Bound, Server};
