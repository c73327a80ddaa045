//! Connects to one address as a client does, and finds the first step that fails.
//!
//! A port that expects TLS or SASL closes the connection without giving a reason. The doctor then opens more
//! connections, without credentials, to find out what the port expects.

use std::{collections::BTreeMap, fmt, io, net::IpAddr};

use milena_client::{
    Address, Client, Cluster, Error, Servers, Settings, To, access, check,
    configs::{self, Detail, ResourceType},
};
use milena_net::{Connector, PeerStream, look_up};
use tokio::time::timeout;

use crate::{errors::is_of_class, report::list};

const TLS_FAILURE: &str = "SslAuthenticationException";
/// Part of the error message of `milena-tls` when the peer's first response is not TLS.
const NOT_TLS: &str = "does not speak TLS";

/// The result of connecting to one address.
#[derive(Debug)]
pub(super) struct Walk {
    pub(super) address: Address,
    /// The IP addresses of the host. Empty if the name does not resolve.
    pub(super) resolved: Vec<IpAddr>,
    pub(super) end: Result<Cluster, Stop>,
}

/// The first step that fails, with the error's text.
#[derive(Debug)]
pub(super) enum Stop {
    Name(String),
    Tcp(String),
    /// The port closes the connection, or responds in another protocol.
    NotKafka(String),
    /// The port accepts the connection, and then sends nothing.
    NoResponse,
    Controller,
    OnlyTls,
    OnlyPlainText,
    Tls(String),
    /// The port requires SASL. Holds the mechanisms that it offers.
    OnlySasl(String),
    NoSasl,
    Mechanism(String),
    Credentials(String),
}

impl fmt::Display for Stop {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(reason) => write!(formatter, "the DNS lookup fails: {reason}"),
            Self::Tcp(reason) => write!(formatter, "the TCP connection fails: {reason}"),
            Self::NotKafka(reason) => write!(formatter, "TCP works, but a request fails: {reason}"),
            Self::NoResponse => formatter.write_str("TCP works, but the request times out"),
            Self::Controller => formatter.write_str("the port responds to ApiVersions, but does not serve Metadata"),
            Self::OnlyTls => {
                formatter.write_str("a plain-text request fails, but the port responds to a TLS handshake")
            }
            Self::OnlyPlainText => formatter.write_str("TLS fails, but the port responds to a plain-text request"),
            Self::Tls(reason) => write!(formatter, "TCP works, but TLS fails: {reason}"),
            Self::OnlySasl(mechanisms) => {
                write!(formatter, "a Metadata request fails, and the port offers SASL with {mechanisms}")
            }
            Self::NoSasl => formatter.write_str("the port rejects the SASL handshake"),
            Self::Mechanism(reason) | Self::Credentials(reason) => write!(formatter, "SASL fails: {reason}"),
        }
    }
}

pub(super) async fn walk(settings: &Settings, address: &Address) -> Walk {
    let resolved = timeout(settings.request_timeout, look_up(&address.host)).await;
    let resolved = match resolved.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(resolved) => resolved,
        Err(error) => {
            return Walk { address: address.clone(), resolved: Vec::new(), end: Err(Stop::Name(error.to_string())) };
        }
    };

    let port = Port { settings, address };
    let end = match port.client(settings.connector.clone()).cluster().await {
        Ok(cluster) => Ok(cluster.clone()),
        Err(error) => Err(port.explain(error).await),
    };
    Walk { address: address.clone(), resolved, end }
}

/// Returns the id of the broker at this address. A broker reports its own id in the error if a request is for the
/// configs of another broker.
pub(super) async fn identify(settings: &Settings, address: &Address, expected: i32) -> Result<i32, Error> {
    let mut client = Port { settings, address }.client(settings.connector.clone());
    let (name, keys) = (expected.to_string(), Detail::Keys(&["broker.id"]));
    for entry in configs::describe_each(&mut client, To::Any, ResourceType::Broker, [name], keys).await? {
        let rest = entry.error_message.as_ref().and_then(|it| it.strip_prefix("Unexpected broker id, expected "));
        if let Some(id) = rest.and_then(|rest| rest.split([' ', ',']).next()?.parse().ok()) {
            return Ok(id);
        }
        check(entry.error_code, None)?;
    }
    Ok(expected)
}

struct Port<'a> {
    settings: &'a Settings,
    address: &'a Address,
}

impl Port<'_> {
    /// Finds the step that caused a Metadata request to fail.
    async fn explain(&self, error: Error) -> Stop {
        match error.class.rsplit('.').next().unwrap_or_default() {
            TLS_FAILURE if !error.message.contains(NOT_TLS) => return Stop::Tls(error.message),
            "UnsupportedSaslMechanismException" => return Stop::Mechanism(error.message),
            "SaslAuthenticationException" => return Stop::Credentials(error.message),
            "IllegalSaslStateException" if error.message.starts_with("Unexpected handshake") => return Stop::NoSasl,
            "UnsupportedVersionException" => return Stop::Controller,
            _ => {}
        }

        let own = &self.settings.connector;
        if let Err(error) = PeerStream::connect(&self.address.host, self.address.port, own.setup.timeout).await {
            return Stop::Tcp(error.to_string());
        }

        // A port with another security protocol would have closed the connection. The login may have timed out instead.
        if error.message.ends_with("timed out") && own.log_in().await.is_ok() {
            return Stop::NoResponse;
        }

        let stop = match (self.mechanisms(Connector { sasl: None, ..own.clone() }).await, &own.tls) {
            (Ok(_), _) if own.sasl.is_some() => {
                own.log_in().await.err().map(|error| Stop::Credentials(error.to_string()))
            }
            (Ok(mechanisms), _) => (!mechanisms.is_empty()).then_some(Stop::OnlySasl(mechanisms)),
            (Err(_), Some(_)) => self.accepts_plain_text().await.then_some(Stop::OnlyPlainText),
            (Err(_), None) => self.accepts_tls().await.then_some(Stop::OnlyTls),
        };
        stop.unwrap_or(Stop::NotKafka(error.message))
    }

    async fn accepts_plain_text(&self) -> bool {
        let connector = Connector { tls: None, sasl: None, setup: self.settings.connector.setup.clone() };
        self.mechanisms(connector).await.is_ok()
    }

    /// Returns whether the port speaks TLS. A refused certificate also proves that it does.
    async fn accepts_tls(&self) -> bool {
        let properties = BTreeMap::from([("security.protocol".to_owned(), "SSL".to_owned())]);
        let Ok(Settings { connector, .. }) = Settings::read(&properties) else { return false };

        match self.mechanisms(connector).await {
            Ok(_) => true,
            Err(error) => is_of_class(&error, TLS_FAILURE) && !error.message.contains(NOT_TLS),
        }
    }

    async fn mechanisms(&self, connector: Connector) -> Result<String, Error> {
        Ok(list(access::sasl_mechanisms(&mut self.client(connector), "MILENA-DOCTOR").await?))
    }

    fn client(&self, connector: Connector) -> Client {
        let settings = Settings { connector, ..self.settings.clone() };
        Client::new(settings, vec![self.address.clone()], Servers::Brokers, |_| ())
    }
}
