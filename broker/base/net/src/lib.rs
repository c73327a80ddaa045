//! Sockets: this is the only crate that uses `TcpListener`, `TcpStream` and `sendfile`.
//!
//! * [`listener`] accepts connections, and [`peer`] connects nodes.
//! * [`frames`] splits a byte stream into length-prefixed frames, and [`send`] writes a response from memory and file
//!   ranges.
//! * [`socket`] abstracts over real and simulated sockets, and `tls` encrypts.
//! * [`hosts`] chooses among the addresses of a host, `names` looks hosts up, `attempts` tries their addresses, and
//!   `setup` limits the time to connect.
//! * `token` renews tokens, and [`activity`] detects idle connections.
//! * [`memory`] limits the memory of requests and responses by the rules of `budget`.
//! * [`kafka`] sends a client's requests.
//!
//! Nothing here decides what a frame means.

pub mod activity;
pub mod address;
mod attempts;
mod budget;
mod connector;
pub mod frames;
pub mod hosts;
pub mod https;
pub mod identity_provider;
pub mod kafka;
pub mod kubernetes;
pub mod listener;
pub mod memory;
mod names;
pub mod peer;
#[cfg_attr(all(target_os = "linux", not(feature = "portable")), path = "platform/linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), path = "platform/portable.rs")]
mod platform;
mod reservation;
pub mod rest;
pub mod route;
pub mod send;
mod setup;
pub mod socket;
mod ticket;
mod tls;
mod token;

pub use activity::Activity;
pub use budget::{MemoryLimits, RequestLimits};
pub use connector::{Connector, SaslClient};
pub use frames::{Frame, FrameError, FrameReader};
pub use listener::{Accepted, Incoming, Listener, ListenerError};
pub use memory::{Ended, Memory, MemoryAccount};
pub use names::look_up;
pub use peer::PeerStream;
pub use reservation::Reservation;
pub use send::Sender;
pub use setup::ConnectionSetup;
pub use tls::TlsFailure;
