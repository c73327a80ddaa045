//! HTTPS for ureq with the TLS of `milena-tls`, so that an identity provider's certificate is verified like any other.

use std::io::{self, Read, Write};
use std::sync::Arc;

use milena_tls::Configs;
use rustls::{ClientConnection, StreamOwned};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, TcpConnector,
    Transport, TransportAdapter,
};
use ureq::{Agent, Error};

use crate::hosts;

/// Without `configs` the agent refuses `https` addresses.
pub fn agent(config: Config, configs: Option<Configs>) -> Agent {
    let connector = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(Tls(configs));
    Agent::with_parts(config, connector, Hosts)
}

/// Gives ureq the addresses of a host in the same order as all other connections use.
#[derive(Debug)]
struct Hosts;

impl Resolver for Hosts {
    fn resolve(&self, uri: &Uri, config: &Config, timeout: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        let found = DefaultResolver::default().resolve(uri, config, timeout)?;
        let mut addresses = self.empty();
        for address in hosts::to_try(found.iter().copied()) {
            addresses.push(address);
        }
        Ok(addresses)
    }
}

#[derive(Debug)]
struct Tls(Option<Configs>);

impl<In: Transport> Connector<In> for Tls {
    type Out = Either<In, Encrypted>;

    fn connect(&self, details: &ConnectionDetails<'_>, plain: Option<In>) -> Result<Option<Self::Out>, Error> {
        let Some(plain) = plain else { return Ok(None) };
        let Some(configs) = self.0.as_ref().filter(|_| details.needs_tls()) else { return Ok(Some(Either::A(plain))) };

        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let mut connection = configs.connect(host).map_err(io::Error::other)?;
        let mut socket = TransportAdapter::new(plain.boxed(), Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        connection.complete_io(&mut socket).map_err(explained)?;
        // Each write is sent at once, and is no larger than the output buffer.
        connection.set_buffer_limit(None);

        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(Encrypted { stream: StreamOwned::new(connection, socket), buffers })))
    }
}

struct Encrypted {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for Encrypted {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        let (connection, socket) = (&mut self.stream.conn, self.stream.sock.get_mut());
        connection.writer().write_all(&self.buffers.output()[..amount])?;
        // The adapter would send each TLS record of 16 KiB by itself.
        while connection.wants_write() {
            let encrypted = connection.write_tls(&mut socket.buffers().output())?;
            socket.transmit_output(encrypted, timeout)?;
        }
        Ok(())
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf()).map_err(explained)?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for Encrypted {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Encrypted").finish_non_exhaustive()
    }
}

fn explained(error: io::Error) -> io::Error {
    error
        .downcast::<rustls::Error>()
        .map_or_else(|other| other, |error| crate::tls::failure(milena_tls::Error::from(error)))
}
