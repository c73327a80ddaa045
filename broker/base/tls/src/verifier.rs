//! Verifies the peer's certificate and signatures. The verifiers of rustls cannot read certificates of version 1.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, SignatureScheme};

use crate::settings::{ClientAuth, Settings};
use crate::stores::der;
use crate::trust::algorithms::{self, Hash};
use crate::trust::{Side, Trust};
use crate::{Error, ecdsa, names, stores};

type Verdict<T = HandshakeSignatureValid> = Result<T, rustls::Error>;

/// Schemes for keys that Java accepts and we refuse: Ed448, and RSA-PSS with its three hashes. A listener offers
/// them last, so that a client shows such a certificate and the log can name it. Otherwise the client would show none,
/// and be ANONYMOUS with `ssl.client.auth=requested`. In TLS 1.2 rustls does not offer the RSA-PSS schemes.
const REFUSED_SCHEMES: [u16; 4] = [0x0808, 0x0809, 0x080a, 0x080b];

#[derive(Debug, Clone)]
pub(crate) struct Verifier {
    /// Without a truststore it is filled at its first use: most listeners never need it.
    trust: Arc<OnceLock<Trust>>,
    algorithms: WebPkiSupportedAlgorithms,
    client_auth: ClientAuth,
    verifies_host: bool,
    /// If set, the certificate must name this host instead of the server name that rustls was given.
    host: Option<String>,
}

impl Verifier {
    pub(crate) fn load(settings: &Settings, algorithms: WebPkiSupportedAlgorithms) -> Result<Self, Error> {
        let trust = Arc::new(match &settings.truststore {
            Some(source) => Trust::new(stores::trusted(source)?).into(),
            None => OnceLock::new(),
        });
        let Settings { client_auth, verifies_host, .. } = *settings;
        Ok(Self { trust, algorithms, client_auth, verifies_host, host: None })
    }

    pub(crate) fn for_host(&self, host: &str) -> Self {
        Self { host: Some(host.to_owned()), ..self.clone() }
    }

    pub(crate) fn trust(&self) -> &Trust {
        self.trust.get_or_init(|| Trust::new(stores::trusted_by_system()))
    }

    /// Checks that the certificate is for this host, unless the settings turn that off.
    pub(crate) fn check_host(&self, certificate: &[u8], host: &str) -> Result<(), Error> {
        if self.verifies_host { names::check_host(&names::parse(certificate)?, host) } else { Ok(()) }
    }

    fn check_tls12(&self, message: &[u8], signer: &[u8], signed: &DigitallySignedStruct) -> Verdict {
        let signer = names::parse(signer).map_err(refusal)?;
        let key = signer.public_key();
        let hash = match signed.scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => Some(Hash::Sha256),
            SignatureScheme::ECDSA_NISTP384_SHA384 => Some(Hash::Sha384),
            ecdsa::SCHEME => Some(Hash::Sha512),
            _ => None,
        };
        let beyond_ring =
            algorithms::key_of(&signer).ok().filter(|key| key.is_p521() || signed.scheme == ecdsa::SCHEME);
        if let Some((key, hash)) = beyond_ring.zip(hash) {
            return verdict(key.has_signed_with_ecdsa(hash, message, signed.signature()));
        }

        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        let mut of_key =
            algorithms.filter(|algorithm| der::field(key.raw, 0) == Some(algorithm.public_key_alg_id().as_ref()));
        verdict(of_key.any(|it| it.verify_signature(&key.subject_public_key.data, message, signed.signature()).is_ok()))
    }

    fn check_tls13(&self, message: &[u8], signer: &[u8], signed: &DigitallySignedStruct) -> Verdict {
        let signer = names::parse(signer).map_err(refusal)?;
        if signed.scheme == ecdsa::SCHEME {
            let key = algorithms::key_of(&signer).ok().filter(algorithms::Key::is_p521);
            return verdict(
                key.is_some_and(|key| key.has_signed_with_ecdsa(Hash::Sha512, message, signed.signature())),
            );
        }
        verify_tls13_signature_with_raw_key(message, &signer.public_key().raw.into(), signed, &self.algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        [&self.algorithms.supported_schemes()[..], &[ecdsa::SCHEME]].concat()
    }
}

fn verdict(is_valid: bool) -> Verdict {
    if is_valid { Ok(HandshakeSignatureValid::assertion()) } else { Err(CertificateError::BadSignature.into()) }
}

/// The peer gets the alert `certificate_unknown`, as from Java.
fn refusal(error: Error) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(error))).into()
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Verdict<ServerCertVerified> {
        self.trust().check(certificate, issuers, Side::Server, now).map_err(refusal)?;
        self.check_host(certificate, self.host.as_deref().unwrap_or(&host.to_str())).map_err(refusal)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, text: &[u8], by: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Verdict {
        self.check_tls12(text, by, signed)
    }

    fn verify_tls13_signature(&self, text: &[u8], by: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Verdict {
        self.check_tls13(text, by, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.client_auth != ClientAuth::None
    }

    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust().subjects
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        [self.schemes(), REFUSED_SCHEMES.map(SignatureScheme::from).into()].concat()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Verdict<ClientCertVerified> {
        self.trust().check(certificate, issuers, Side::Client, now).map_err(refusal)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, text: &[u8], by: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Verdict {
        self.check_tls12(text, by, signed)
    }

    fn verify_tls13_signature(&self, text: &[u8], by: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Verdict {
        self.check_tls13(text, by, signed)
    }
}
