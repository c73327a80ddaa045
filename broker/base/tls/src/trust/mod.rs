//! Which certificates a truststore accepts: one set of rules for listeners, nodes, tools and identity providers.
//!
//! The rules are those of Java's PKIX validator (RFC 5280). `testdata/table` has Java's verdicts, and `docs/tls.md` the
//! differences. webpki cannot replace this module: it refuses certificates of the usual guides
//! (version 1, `CA:TRUE` on a host), and it ignores key usage and policies.
//!
//! A peer's certificate may be of version 1, or have `CA:TRUE`. If present, its `keyUsage` must include
//! `digitalSignature`, and its `extendedKeyUsage` and `nsCertType` must allow its role. An issuer needs `CA:TRUE`,
//! unless it is a certificate of version 1 in the truststore. Its `keyUsage`, if present, must include `keyCertSign`.
//!
//! This file finds the path from a certificate to the truststore, and `path` checks it. x509-parser reads the
//! certificates, `form` checks their encoding, and `algorithms` verifies the signatures.
//!
//! Absent: revocation, which Kafka does not check by default.

pub(crate) mod algorithms;
mod form;
mod name_constraints;
mod path;
mod policies;

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Name;

use crate::names::CanonicalName;
use crate::stores::Certificates;
use crate::{Error, names};

/// Java's `jdk.tls.maxCertificateChainLength`.
pub(crate) const CHAIN_LENGTH_MAX: usize = 10;
/// Java's `jdk.tls.maxHandshakeMessageSize`, which limits the message with the chain.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 * 1024;
/// Java searches a chain that is out of order for a path with at most five issuers.
const SEARCHED_PATH_LENGTH_MAX: usize = 6;
/// Bounds the work that a peer can cause with many issuers of the same name.
const SEARCH_STEPS_MAX: usize = 32;

/// Maximum size of the list of subjects. Its length field has 16 bits, and its message also holds the signature schemes.
const SUBJECTS_BYTES_MAX: usize = 65_000;

const EMPTY: &str = "the truststore is empty, or ssl.truststore.password is missing";

/// Which end of a connection shows a certificate.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Server,
    Client,
}

/// Why a path is refused.
enum TrustError {
    /// The signatures do not lead to the truststore.
    Foreign,
    /// The reason, as a sentence about "it" or "its issuer".
    Fault(String),
}

/// The content of a truststore.
#[derive(Debug)]
pub(crate) struct Trust {
    certificates: Vec<(CanonicalName, CertificateDer<'static>)>,
    /// The subjects of the certificates. A server sends them, so that clients can choose a certificate. Empty if they do not fit.
    pub(crate) subjects: Vec<DistinguishedName>,
}

impl Trust {
    pub(crate) fn new(trusted: Certificates) -> Self {
        let (mut certificates, mut subjects) = (Vec::new(), Vec::new());
        for certificate in trusted {
            let Ok(parsed) = names::parse(&certificate) else { continue };
            subjects.push(DistinguishedName::from(parsed.subject().as_raw().to_vec()));
            certificates.push((names::canonical(parsed.subject()), certificate));
        }
        if subjects.iter().map(|subject| 2 + subject.as_ref().len()).sum::<usize>() > SUBJECTS_BYTES_MAX {
            subjects.clear();
        }
        Self { certificates, subjects }
    }

    /// Checks a certificate with the `issuers` that came with it.
    pub(crate) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        // The message has a header of 4 bytes, and 5 bytes around each certificate.
        if 4 + issuers.iter().chain([certificate]).map(|it| 5 + it.len()).sum::<usize>() > MESSAGE_BYTES_MAX {
            return Err(format!("the certificate chain is rejected: it exceeds {MESSAGE_BYTES_MAX} bytes").into());
        }

        let certificate = names::parse(certificate)?;
        self.judge(&certificate, issuers, side, now).map_err(|refusal| {
            let reason = match &refusal {
                TrustError::Foreign if self.certificates.is_empty() => EMPTY,
                TrustError::Foreign => "no authority in the truststore has signed it",
                TrustError::Fault(reason) => reason,
            };
            format!("the certificate of {} is rejected: {reason}", names::subject(&certificate)).into()
        })
    }

    fn judge(
        &self,
        certificate: &X509Certificate<'_>,
        issuers: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), TrustError> {
        if issuers.len() >= CHAIN_LENGTH_MAX {
            return Err(TrustError::Fault(format!("its chain has more than {CHAIN_LENGTH_MAX} certificates")));
        }
        let issuers: Result<Vec<_>, _> = issuers.iter().map(|issuer| names::parse(issuer)).collect();
        let issuers = issuers.map_err(|_| TrustError::Fault("a certificate of its chain cannot be read".to_owned()))?;
        algorithms::key_of(certificate).map_err(|fault| TrustError::Fault(format!("it {fault}")))?;

        // As in Java, neither the dates nor the extensions count if the truststore has the certificate itself.
        if self.named(certificate.subject()).any(|trusted| trusted.as_raw() == certificate.as_raw()) {
            return Ok(());
        }

        let chain: Vec<_> = [certificate].into_iter().chain(&issuers).collect();
        let paths = self.path_in_order(&chain).map_or_else(|| possible_paths(&chain), |path| vec![path.to_vec()]);
        let mut refusal = TrustError::Foreign;
        for path in paths {
            for root in self.named(path[path.len() - 1].issuer()) {
                match path::check(&path, &root, side, now) {
                    Ok(()) => return Ok(()),
                    Err(TrustError::Foreign) => {}
                    Err(fault) => refusal = fault,
                }
            }
        }
        Err(refusal)
    }

    /// The prefix of the chain that leads to the truststore without reordering. If there is one, Java tries no other path.
    fn path_in_order<'p, 'c>(&self, chain: Path<'p, 'c>) -> Option<Path<'p, 'c>> {
        for (length, issuer) in chain.iter().enumerate().skip(1) {
            if !names::are_equal(chain[length - 1].issuer(), issuer.subject()) {
                return None;
            }
            if self.named(issuer.subject()).any(|trusted| trusted.public_key().raw == issuer.public_key().raw) {
                return Some(&chain[..length]);
            }
        }
        self.named(chain.last()?.issuer()).next().map(|_| chain)
    }

    /// The trusted certificates with this subject.
    fn named(&self, subject: &X509Name<'_>) -> impl Iterator<Item = X509Certificate<'_>> {
        let subject = names::canonical(subject);
        let found = self.certificates.iter().filter(move |(name, _)| *name == subject);
        found.filter_map(|(_, certificate)| names::parse(certificate).ok())
    }
}

/// A peer's certificate, then its issuer, and so on. Never empty.
type Path<'p, 'c> = &'p [&'c X509Certificate<'c>];

/// The paths that the names in a chain allow, the shortest first.
fn possible_paths<'c>(chain: Path<'_, 'c>) -> Vec<Vec<&'c X509Certificate<'c>>> {
    let subjects: Vec<_> = chain.iter().map(|certificate| names::canonical(certificate.subject())).collect();
    let mut paths = vec![chain[..1].to_vec()];
    for step in 0..SEARCH_STEPS_MAX {
        let Some(path) = paths.get(step).filter(|path| path.len() < SEARCHED_PATH_LENGTH_MAX).cloned() else { break };
        let wanted = names::canonical(path[path.len() - 1].issuer());
        for (issuer, subject) in chain.iter().zip(&subjects) {
            if *subject == wanted && path.iter().all(|used| used.as_raw() != issuer.as_raw()) {
                paths.push([&path[..], &[*issuer]].concat());
            }
        }
    }
    paths.truncate(SEARCH_STEPS_MAX);
    paths
}
