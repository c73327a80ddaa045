//! `host:port` lists of `--bootstrap-server`.

pub use milena_net::address::Address;

use super::Error;

/// Parses a comma-separated list of `host:port`. A protocol before an address (`PLAINTEXT://`) is ignored.
///
/// # Errors
/// An address lacks its port, or there is no address.
pub fn addresses(list: &str) -> Result<Vec<Address>, Error> {
    milena_net::address::addresses(list).map_err(|message| Error::local("ConfigException", message))
}
