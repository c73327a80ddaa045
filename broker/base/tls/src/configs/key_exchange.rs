//! Chooses the key exchange group, so that a TLS 1.3 handshake needs no HelloRetryRequest.
//!
//! A client sends key shares for its first groups. A rustls server ignores the shares and the order of its own groups: it
//! takes P-384 whenever both sides have it, and otherwise the client's first group. So our server offers P-384 only to a
//! client that prefers it.
//!
//! rustls shows the `ClientHello` only to the certificate resolver. It chooses the group next, within the same call, so a
//! thread-local value carries the client's preference from one step to the other.

use std::cell::Cell;
use std::sync::Arc;

use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{ActiveKeyExchange, SupportedKxGroup};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{NamedGroup, ProtocolVersion};

use crate::identity::Identity;

thread_local! {
    /// Whether the last `ClientHello` on this thread lists P-384 before our other groups.
    static PREFERS_P384: Cell<bool> = const { Cell::new(true) };
}

/// Our client sends a key share for the first group, which is also Java's first.
pub(super) fn client_groups() -> Vec<&'static dyn SupportedKxGroup> {
    vec![X25519, SECP256R1, SECP384R1]
}

/// The groups for a server whose certificate resolver is [`Resolver`].
pub(super) fn server_groups() -> Vec<&'static dyn SupportedKxGroup> {
    vec![X25519, SECP256R1, &P384IfPreferred]
}

/// Records the client's preferred group, and takes the certificate from the identity.
#[derive(Debug)]
pub(super) struct Resolver(pub(super) Arc<Identity>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let ours = client_groups();
        let offered = hello.named_groups().unwrap_or_default();
        let preferred = offered.iter().find(|name| ours.iter().any(|group| group.name() == **name));
        PREFERS_P384.set(preferred == Some(&NamedGroup::secp384r1));
        self.0.resolve(hello)
    }
}

#[derive(Debug)]
struct P384IfPreferred;

impl SupportedKxGroup for P384IfPreferred {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, rustls::Error> {
        SECP384R1.start()
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp384r1
    }

    fn usable_for_version(&self, _version: ProtocolVersion) -> bool {
        PREFERS_P384.get()
    }
}
