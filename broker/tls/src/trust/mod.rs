//! Which certificates a truststore accepts.
//!
//! webpki decides, except for three kinds of certificates that Java accepts and the usual guides produce:
//!
//! * one that is itself in the truststore (`keytool -genkeypair`, `openssl req -x509`). Its dates do not count, as in Java.
//! * one of version 1 (`openssl x509 -req` without extensions).
//! * one that is marked as an authority and used by a host.
//!
//! For the last two, [`Trust::check_chain`] follows the issuers. It refuses what it cannot check, such as name constraints.
//!
//! Absent: revocation, which Kafka does not check either.

use rustls::DistinguishedName;
use rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::x509::X509Version;

use crate::stores::Certificates;
use crate::{Error, names};

/// Java's `jdk.tls.maxCertificateChainLength`.
const CHAIN_LENGTH_MAX: usize = 10;

const EXPIRED: &str = "it has expired or is not valid yet";
const FOREIGN: &str = "no authority in the truststore has signed it";
const WRONG_USAGE: &str = "its extensions do not allow this use";

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// Which end of a connection shows a certificate.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Server,
    Client,
}

/// The content of a truststore.
#[derive(Debug)]
pub(crate) struct Trust {
    certificates: Certificates,
    anchors: Vec<TrustAnchor<'static>>,
    /// A server sends these, and clients choose their certificate by them.
    pub(crate) subjects: Vec<DistinguishedName>,
    algorithms: &'static [Algorithm],
}

impl Trust {
    pub(crate) fn new(certificates: Certificates, algorithms: &'static [Algorithm]) -> Self {
        let (mut anchors, mut subjects) = (Vec::new(), Vec::new());
        for certificate in &certificates {
            let Ok(parsed) = names::parse(certificate) else { continue };
            subjects.push(DistinguishedName::from(parsed.subject().as_raw().to_vec()));
            if is_authority(&parsed) {
                anchors.extend(webpki::anchor_from_trusted_cert(certificate).map(|anchor| anchor.to_owned()));
            }
        }
        Self { certificates, anchors, subjects, algorithms }
    }

    /// Checks a certificate with the `issuers` that came with it.
    pub(crate) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = names::parse(certificate)?;
        let checked = if self.certificates.contains(certificate) {
            Ok(())
        } else if self.certificates.is_empty() {
            Err("the truststore is empty, or ssl.truststore.password is missing".into())
        } else if issuers.len() >= CHAIN_LENGTH_MAX {
            Err("its chain is too long".into())
        } else if parsed.version() == X509Version::V1 || parsed.is_ca() {
            self.check_chain(parsed.clone(), issuers, side, now)
        } else {
            self.ask_webpki(certificate, issuers, side, now)
        };
        checked.map_err(|error| format!("the certificate of {} is refused: {error}", names::subject(&parsed)).into())
    }

    fn ask_webpki(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        let usage = match side {
            Side::Server => KeyUsage::server_auth(),
            Side::Client => KeyUsage::client_auth(),
        };
        let verified = EndEntityCert::try_from(certificate).and_then(|certificate| {
            certificate.verify_for_usage(self.algorithms, &self.anchors, issuers, now, usage, None, None).map(drop)
        });
        verified.map_err(|error| match error {
            webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. } => EXPIRED.into(),
            webpki::Error::UnknownIssuer
            | webpki::Error::InvalidSignatureForPublicKey
            | webpki::Error::EndEntityUsedAsCa => FOREIGN.into(),
            webpki::Error::RequiredEkuNotFoundContext(_) => WRONG_USAGE.into(),
            other => other.to_string().into(),
        })
    }

    /// Goes from issuer to issuer until the truststore has one. Each is used once, so the work is bounded.
    fn check_chain<'a>(
        &self,
        mut current: X509Certificate<'a>,
        issuers: &'a [CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        let mut issuers: Vec<_> = issuers.iter().filter_map(|issuer| names::parse(issuer).ok()).collect();
        let roots = self.certificates.iter().filter_map(|root| names::parse(root).ok()).filter(is_authority);
        let roots: Vec<_> = roots.filter(|root| matches!(root.name_constraints(), Ok(None))).collect();
        let mut authorities_below = 0;
        loop {
            check_alone(&current, side, now)?;
            if roots.iter().any(|root| self.has_signed(root, &current)) {
                return Ok(());
            }
            let is_next = |issuer| may_issue(issuer, authorities_below) && self.has_signed(issuer, &current);
            let next = issuers.iter().position(is_next).ok_or(FOREIGN)?;
            current = issuers.swap_remove(next);
            authorities_below += 1;
        }
    }

    fn has_signed(&self, issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
        let named = certificate.tbs_certificate.signature.algorithm.as_bytes();
        // An identifier begins with the tag and the length of its object id.
        let is_named = |it: &&Algorithm| it.signature_alg_id().get(2..).is_some_and(|id| id.starts_with(named));
        let (message, signature) = (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
        issuer.subject().as_raw() == certificate.issuer().as_raw()
            && self.algorithms.iter().filter(is_named).any(|it| is_signature_of(issuer, *it, message, signature))
    }
}

/// Whether the key of `signer` has made the signature.
pub(crate) fn is_signature_of(
    signer: &X509Certificate<'_>,
    algorithm: Algorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| key.verify_signature(algorithm, message, signature).is_ok())
}

/// The checks that need no issuer.
fn check_alone(certificate: &X509Certificate<'_>, side: Side, now: UnixTime) -> Result<(), Error> {
    let validity = certificate.validity();
    if !(validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&(now.as_secs() as i64)) {
        return Err(EXPIRED.into());
    }
    let is_allowed = certificate.extensions().iter().all(|extension| match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(usage) => match side {
            Side::Server => usage.any || usage.server_auth,
            Side::Client => usage.any || usage.client_auth,
        },
        ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::SubjectAlternativeName(_) => true,
        _ => !extension.critical,
    });
    if is_allowed { Ok(()) } else { Err(WRONG_USAGE.into()) }
}

/// Whether an entry of a truststore may sign others. One of version 1 cannot say so, and Java lets it.
fn is_authority(trusted: &X509Certificate<'_>) -> bool {
    trusted.version() == X509Version::V1 || may_issue(trusted, 0)
}

fn may_issue(issuer: &X509Certificate<'_>, authorities_below: u32) -> bool {
    let (Ok(Some(constraints)), Ok(usage)) = (issuer.basic_constraints(), issuer.key_usage()) else { return false };
    constraints.value.ca
        && constraints.value.path_len_constraint.is_none_or(|most| authorities_below <= most)
        && usage.is_none_or(|usage| usage.value.key_cert_sign())
}
