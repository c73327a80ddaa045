//! Builds the rustls configurations from the settings and the content of their stores.

mod key_exchange;

use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ClientConnection, ServerConfig};

use crate::identity::Identity;
use crate::settings::{ClientAuth, Secret, Settings};
use crate::trust::Side;
use crate::verifier::Verifier;
use crate::{Error, names, stores};

/// The server and the client configuration. A broker connects to other brokers with the stores of its own listener.
#[derive(Debug)]
pub struct Configs {
    /// For connections that are accepted.
    pub server: Arc<ServerConfig>,
    /// For connections that are opened.
    pub client: Arc<ClientConfig>,
    settings: Settings,
    pub(crate) identity: Arc<Identity>,
    verifier: Arc<Verifier>,
}

impl Configs {
    /// Reads the stores.
    ///
    /// # Errors
    /// A store cannot be read, or its key cannot be used.
    pub fn load(settings: &Settings) -> Result<Self, Error> {
        let identity = match &settings.keystore {
            Some(source) => Identity::new(stores::keys(source, settings.key_password.as_ref().map(Secret::expose))?)?,
            None => Identity::default(),
        };
        Self::with_identity(settings, Arc::new(identity))
    }

    /// Keeps the keys, and takes everything else from `settings`.
    pub(crate) fn with_truststore_of(&self, settings: &Settings) -> Result<Self, Error> {
        Self::with_identity(settings, Arc::clone(&self.identity))
    }

    fn with_identity(settings: &Settings, identity: Arc<Identity>) -> Result<Self, Error> {
        #[expect(
            deprecated,
            reason = "ring has no post-quantum key exchange; see docs/internals/decisions/0004-libraries.md"
        )]
        let ring = rustls::crypto::ring::default_provider();
        let provider = CryptoProvider { cipher_suites: settings.cipher_suites.clone(), ..ring };
        let with_groups = |kx_groups| Arc::new(CryptoProvider { kx_groups, ..provider.clone() });
        let verifier = Arc::new(Verifier::load(settings, provider.signature_verification_algorithms)?);

        let mut server = ServerConfig::builder_with_provider(with_groups(key_exchange::server_groups()))
            .with_protocol_versions(&settings.versions)?
            .with_client_cert_verifier(Arc::<Verifier>::clone(&verifier))
            .with_cert_resolver(Arc::new(key_exchange::Resolver(Arc::clone(&identity))));
        server.ignore_client_order = true;
        // No session is resumed, so every connection shows a certificate that is valid now.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        let mut client = ClientConfig::builder_with_provider(with_groups(key_exchange::client_groups()))
            .with_protocol_versions(&settings.versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::<Verifier>::clone(&verifier))
            .with_client_cert_resolver(Arc::<Identity>::clone(&identity));
        client.resumption = Resumption::disabled();
        Ok(Self { server: Arc::new(server), client: Arc::new(client), settings: settings.clone(), identity, verifier })
    }

    /// Begins a handshake with a server.
    ///
    /// # Errors
    /// rustls cannot build the `ClientHello`.
    pub fn connect(&self, host: &str) -> Result<ClientConnection, Error> {
        let connection = if let Ok(name) = ServerName::try_from(host) {
            ClientConnection::new(Arc::clone(&self.client), name.to_owned())
        } else {
            // rustls refuses a name whose last label is a number, such as some container ids. Given an address
            // instead, it sends no server name, and the verifier still checks the real one.
            let mut config = ClientConfig::clone(&self.client);
            config.dangerous().set_certificate_verifier(Arc::new(self.verifier.for_host(host)));
            ClientConnection::new(Arc::new(config), Ipv4Addr::UNSPECIFIED.into())
        };
        Ok(connection?)
    }

    /// Checks that another node with the same settings accepts each certificate of the keystore: as a server
    /// certificate (for `host`, if given), and as a client certificate if the listener requests one.
    ///
    /// # Errors
    /// That node would refuse a certificate.
    pub fn check_own_certificate(&self, host: Option<&str>) -> Result<(), Error> {
        for (certificate, issuers) in self.identity.chains() {
            let check = |side| self.verifier.trust().check(certificate, issuers, side, UnixTime::now());
            check(Side::Server)?;
            if let Some(host) = host {
                self.verifier.check_host(certificate, host)?;
            }
            if self.settings.client_auth != ClientAuth::None {
                check(Side::Client)?;
            }
        }
        Ok(())
    }

    /// The subject of the keystore's first certificate, from which a broker derives the principal.
    pub fn subject(&self) -> Option<String> {
        Some(names::subject(&names::parse(self.identity.chains().next()?.0).ok()?))
    }

    /// The validity of the keystore's certificate that expires first, in seconds since 1970.
    pub fn validity(&self) -> Option<std::ops::Range<i64>> {
        let certificates = self.identity.chains().flat_map(|(own, issuers)| issuers.iter().chain([own]));
        let validities = certificates.filter_map(|it| Some(names::parse(it).ok()?.validity().clone()));
        validities.map(|it| it.not_before.timestamp()..it.not_after.timestamp()).min_by_key(|times| times.end)
    }

    /// Checks that a node with these stores accepts the certificate of a node with the `other` ones, whatever its host.
    ///
    /// # Errors
    /// The reason why that node refuses the certificate.
    pub fn check_trusts(&self, other: &Self) -> Result<(), Error> {
        let Some((certificate, issuers)) = other.identity.chains().next() else { return Ok(()) };
        let check = |side| self.verifier.trust().check(certificate, issuers, side, UnixTime::now());
        check(Side::Server)?;
        if self.settings.requires_client_certificate() { check(Side::Client) } else { Ok(()) }
    }

    /// Checks that `next` keeps the names that clients and ACLs know, as Kafka's `SslFactory` does.
    ///
    /// # Errors
    /// The subject changes or an alternative name is lost, and the settings do not allow that.
    pub fn check_names_are_kept(&self, next: &Self) -> Result<(), Error> {
        let (Some((old, _)), Some((new, _))) = (self.identity.chains().next(), next.identity.chains().next()) else {
            return Ok(());
        };
        let (old, new) = (names::parse(old)?, names::parse(new)?);
        let (before, after) = (names::subject(&old), names::subject(&new));
        if !self.settings.allows_dn_changes && !before.eq_ignore_ascii_case(&after) {
            return Err(format!("Keystore DistinguishedName does not match: existing={before}, new={after}").into());
        }
        match names::alternative_names(&old).iter().find(|name| !names::alternative_names(&new).contains(name)) {
            Some(lost) if !self.settings.allows_san_changes => {
                Err(format!("Keystore SubjectAltNames do not match: the new certificate lacks {lost}").into())
            }
            _ => Ok(()),
        }
    }
}
