//! Sockets, and nothing but sockets: the only crate that names `TcpListener`, `TcpStream` and `sendfile`.
//!
//! One idea each: [`listener`] accepts, [`frames`] cuts length-prefixed frames out of a byte stream, [`send`] writes an
//! answer made of memory and file ranges, [`socket`] tells the machine's sockets from simulated ones, [`peer`] connects nodes,
//! [`hosts`] decides which addresses a host means, `names` looks hosts up, `attempts` tries their addresses,
//! `setup` limits the time to connect, `tls` encrypts, `token` renews tokens, [`activity`] tells when a connection is idle,
//! [`memory`] bounds the bytes under way by the rules of `budget`, [`kafka`] carries a client's requests. Nothing here decides what a frame means.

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
