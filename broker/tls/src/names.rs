//! The names in a certificate, read as Java reads them: ACLs contain the subject letter by letter.

use std::fmt::Write;
use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, FromDer, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::AttributeTypeAndValue;

use crate::Error;
use crate::stores::der;

/// The attributes that have a keyword in RFC 2253. All others, the email address too, are written in hex.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

pub(crate) fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, Error> {
    let parsed = X509Certificate::from_der(certificate).map(|(_, parsed)| parsed);
    parsed.map_err(|_| "a certificate cannot be read".into())
}

/// The distinguished name as `X500Principal.getName` writes it (RFC 2253).
pub(crate) fn subject(certificate: &X509Certificate<'_>) -> String {
    let parts = certificate.subject().iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

pub(crate) fn alternative_names<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    certificate.subject_alternative_name().ok().flatten().map_or(&[], |names| &names.value.general_names)
}

/// Checks that the certificate is for this host. The common name counts if there is no DNS name (RFC 2818).
pub(crate) fn check_host(certificate: &X509Certificate<'_>, host: &str) -> Result<(), Error> {
    let names = alternative_names(certificate);
    let is_named = match host.parse() {
        Ok(IpAddr::V4(address)) => names.contains(&GeneralName::IPAddress(&address.octets())),
        Ok(IpAddr::V6(address)) => names.contains(&GeneralName::IPAddress(&address.octets())),
        Err(_) if names.iter().any(|name| matches!(name, GeneralName::DNSName(_))) => {
            names.iter().any(|name| matches!(name, GeneralName::DNSName(pattern) if covers(pattern, host)))
        }
        Err(_) => {
            let common_name = certificate.subject().iter_common_name().last();
            common_name.and_then(|name| text(name.attr_value())).is_some_and(|pattern| covers(&pattern, host))
        }
    };
    if is_named {
        return Ok(());
    }
    Err(format!("No name matching {host} found in the certificate of {}", subject(certificate)).into())
}

/// A `*` in the first of several labels stands for any part of that label.
fn covers(pattern: &str, host: &str) -> bool {
    let (pattern, host) = (pattern.to_ascii_lowercase(), host.trim_end_matches('.').to_ascii_lowercase());
    match pattern.split_once('*') {
        Some((before, after)) if !before.contains('.') && after.contains('.') => {
            let middle = host.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
            middle.is_some_and(|middle| !middle.contains('.'))
        }
        _ => pattern == host,
    }
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let (id, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text(value)) {
        return format!("{keyword}={}", escaped(&text));
    }
    let mut written = format!("{}=#", keyword.unwrap_or(&id));
    for byte in der::value(value.tag().0 as u8, &[value.data]) {
        // Writing to a string cannot fail.
        let _ = write!(written, "{byte:02x}");
    }
    written
}

fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

/// No value can pose as several attributes.
fn escaped(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();
    let mut escaped = String::with_capacity(text.len());
    for (position, char) in text.char_indices() {
        match char {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(char) || !inner.contains(&position) => escaped.extend(['\\', char]),
            _ => escaped.push(char),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stays_within_the_first_label() {
        assert!(covers("*.Kafka.svc", "b-0.kafka.svc."));
        assert!(covers("b-*.kafka.svc", "b-0.kafka.svc"));
        for (pattern, host) in [("*.svc", "b.kafka.svc"), ("*.svc", "svc"), ("*", "b"), ("b.*.svc", "b.k.svc")] {
            assert!(!covers(pattern, host), "{pattern} {host}");
        }
    }

    #[test]
    fn a_value_cannot_pose_as_another_name() {
        assert_eq!(escaped("admin,OU=ops"), r"admin\,OU\=ops");
        assert_eq!(escaped("admin\0.evil"), r"admin\00.evil");
        assert_eq!(escaped(" a b "), r"\ a b\ ");
    }
}
