//! Answers rustls's questions about the other side of a handshake. Its own verifiers cannot read certificates of version 1.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, SignatureScheme};

use crate::settings::{ClientAuth, Settings};
use crate::trust::{Side, Trust, is_signature_of};
use crate::{Error, names, stores};

type Verdict<T = HandshakeSignatureValid> = Result<T, rustls::Error>;

#[derive(Debug)]
pub(crate) struct Verifier {
    /// Without a truststore it is filled at its first use: most listeners never need it.
    trust: OnceLock<Trust>,
    algorithms: WebPkiSupportedAlgorithms,
    client_auth: ClientAuth,
    verifies_host: bool,
}

impl Verifier {
    pub(crate) fn load(settings: &Settings, algorithms: WebPkiSupportedAlgorithms) -> Result<Self, Error> {
        let trust = match &settings.truststore {
            Some(source) => Trust::new(stores::trusted(source)?, algorithms.all).into(),
            None => OnceLock::new(),
        };
        Ok(Self { trust, algorithms, client_auth: settings.client_auth, verifies_host: settings.verifies_host })
    }

    pub(crate) fn trust(&self) -> &Trust {
        self.trust.get_or_init(|| Trust::new(stores::trusted_by_system(), self.algorithms.all))
    }

    fn check_tls12(&self, message: &[u8], signer: &[u8], signed: &DigitallySignedStruct) -> Verdict {
        let signer = names::parse(signer).map_err(refusal)?;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| is_signature_of(&signer, *algorithm, message, signed.signature())) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn check_tls13(&self, message: &[u8], signer: &[u8], signed: &DigitallySignedStruct) -> Verdict {
        let signer = names::parse(signer).map_err(refusal)?;
        verify_tls13_signature_with_raw_key(message, &signer.public_key().raw.into(), signed, &self.algorithms)
    }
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
        if self.verifies_host {
            names::parse(certificate).and_then(|parsed| names::check_host(&parsed, &host.to_str())).map_err(refusal)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, text: &[u8], by: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Verdict {
        self.check_tls12(text, by, signed)
    }

    fn verify_tls13_signature(&self, text: &[u8], by: &CertificateDer<'_>, signed: &DigitallySignedStruct) -> Verdict {
        self.check_tls13(text, by, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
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
        self.algorithms.supported_schemes()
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
