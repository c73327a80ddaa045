//! Checks one path from a peer's certificate to a certificate of the truststore, the root (RFC 5280, section 6.1).
//!
//! As in Java, the dates and the path length of the root do not count, and neither does the extended key usage of an
//! issuer. Unlike in Java, the name constraints of the root count.
//!
//! A fault is the rest of a sentence that begins with "it" or "its issuer".

use rustls::pki_types::UnixTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::x509::X509Version;

use super::name_constraints::{AuthorityKind, Constraints};
use super::policies::Policies;
use super::{Path, Side, TrustError, algorithms, form};
use crate::names;

pub(super) fn check(
    path: Path<'_, '_>,
    root: &X509Certificate<'_>,
    side: Side,
    now: UnixTime,
) -> Result<(), TrustError> {
    let blame = |certificate: &X509Certificate<'_>, fault: String| {
        TrustError::Fault(if std::ptr::eq(certificate.as_raw(), path[0].as_raw()) {
            format!("it {fault}")
        } else {
            format!("its issuer {} {fault}", names::subject(certificate))
        })
    };

    // Signatures come first and from the root down, so the rules below read only what an authority has signed.
    let mut issuer = root;
    for certificate in path.iter().rev() {
        let key = algorithms::key_of(issuer).map_err(|fault| blame(issuer, fault))?;
        if !key.has_signed(certificate).map_err(|fault| blame(certificate, fault))? {
            return Err(TrustError::Foreign);
        }
        issuer = certificate;
    }

    // A root before version 3 cannot say that it is an authority.
    if root.version() != X509Version::V1 && root.version() != X509Version::V2 {
        check_authority(root).map_err(|fault| blame(root, fault))?;
    }
    let top = path[path.len() - 1];
    check_root_is_meant(top, root).map_err(|fault| blame(top, fault))?;

    let (mut of_root, mut of_intermediates) =
        (Constraints::new(AuthorityKind::Root), Constraints::new(AuthorityKind::Intermediate));
    of_root.add(root).map_err(|fault| blame(root, fault))?;
    let mut policies = Policies::new();
    for (position, certificate) in path.iter().enumerate().rev() {
        let below = &path[..position];
        let mut check = || {
            form::check(certificate)?;
            check_dates(certificate, now)?;
            if below.is_empty() || !names::is_self_issued(certificate) {
                of_root.check(certificate)?;
                of_intermediates.check(certificate)?;
            }
            if below.is_empty() {
                policies.check_last(certificate)?;
                return check_usage(certificate, side);
            }
            of_intermediates.add(certificate)?;
            policies.add_issuer(certificate)?;
            check_authority(certificate)?;
            check_path_length(certificate, below)
        };
        check().map_err(|fault| blame(certificate, fault))?;
    }
    Ok(())
}

/// A certificate can name the key identifier and the serial number of its issuer. Java compares them only with the root.
fn check_root_is_meant(certificate: &X509Certificate<'_>, root: &X509Certificate<'_>) -> Result<(), String> {
    let root_key = extensions(root).find_map(|extension| match extension {
        ParsedExtension::SubjectKeyIdentifier(key) => Some(key),
        _ => None,
    });
    let is_meant = extensions(certificate).all(|extension| {
        let ParsedExtension::AuthorityKeyIdentifier(meant) = extension else { return true };
        let has_serial = |serial: &[u8]| root.version() != X509Version::V3 || serial == root.raw_serial();
        meant.key_identifier.as_ref().zip(root_key).is_none_or(|(meant, key)| meant == key)
            && meant.authority_cert_serial.is_none_or(has_serial)
    });
    require(is_meant, "has an authorityKeyIdentifier that does not match the certificate in the truststore")
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), String> {
    let validity = certificate.validity();
    let seconds = validity.not_before.timestamp()..=validity.not_after.timestamp();
    require(seconds.contains(&(now.as_secs() as i64)), "has expired or is not valid yet")
}

fn check_authority(issuer: &X509Certificate<'_>) -> Result<(), String> {
    require(issuer.is_ca(), "is not a CA: its basicConstraints lack CA:TRUE")?;
    let may_sign = issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    require(may_sign, "is not a CA: its keyUsage lacks keyCertSign")
}

fn check_path_length(issuer: &X509Certificate<'_>, below: Path<'_, '_>) -> Result<(), String> {
    let authorities = below.iter().skip(1).filter(|authority| !names::is_self_issued(authority)).count();
    let limit = issuer.basic_constraints().ok().flatten().and_then(|found| found.value.path_len_constraint);
    require(
        limit.is_none_or(|limit| authorities <= limit as usize),
        "has more CAs below it in the chain than its pathlen allows",
    )
}

/// All our cipher suites sign the handshake, so both sides need `digitalSignature`.
fn check_usage(certificate: &X509Certificate<'_>, side: Side) -> Result<(), String> {
    for extension in extensions(certificate) {
        let lack = match (extension, side) {
            (ParsedExtension::KeyUsage(usage), _) if !usage.digital_signature() => "keyUsage lacks digitalSignature",
            (ParsedExtension::ExtendedKeyUsage(usage), Side::Server) if !usage.any && !usage.server_auth => {
                "extendedKeyUsage lacks serverAuth"
            }
            (ParsedExtension::ExtendedKeyUsage(usage), Side::Client) if !usage.any && !usage.client_auth => {
                "extendedKeyUsage lacks clientAuth"
            }
            (ParsedExtension::NSCertType(kind), Side::Server) if !kind.ssl_server() => "nsCertType lacks server",
            (ParsedExtension::NSCertType(kind), Side::Client) if !kind.ssl_client() => "nsCertType lacks client",
            _ => continue,
        };
        return Err(format!("is not valid for this side of a TLS connection: its extension {lack}"));
    }
    Ok(())
}

pub(super) fn extensions<'c>(certificate: &'c X509Certificate<'c>) -> impl Iterator<Item = &'c ParsedExtension<'c>> {
    certificate.extensions().iter().map(X509Extension::parsed_extension)
}

pub(super) fn require(holds: bool, fault: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(fault.to_owned()) }
}
