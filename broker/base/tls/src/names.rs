//! The names in a certificate, read as Java reads them: ACLs contain the subject letter by letter.

use std::net::Ipv6Addr;

use x509_parser::asn1_rs::{Any, Class, FromDer, Oid, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_COMMON_NAME;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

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

/// The tag of a DNS name among the alternative names.
const DNS_NAME: Tag = Tag(2);
const LABEL_BYTES_MAX: usize = 63;

/// The parts of a distinguished name, the most general first, in a form that can be compared.
pub(crate) type CanonicalName = Vec<String>;

pub(crate) fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, Error> {
    let parsed = X509Certificate::from_der(certificate).map(|(_, parsed)| parsed);
    parsed.map_err(|_| "a certificate cannot be read".into())
}

/// The distinguished name as `X500Principal.getName` writes it (RFC 2253).
pub(crate) fn subject(certificate: &X509Certificate<'_>) -> String {
    let mut parts = parts(certificate.subject());
    parts.reverse();
    parts.join(",")
}

pub(crate) fn alternative_names<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    certificate.subject_alternative_name().ok().flatten().map_or(&[], |names| &names.value.general_names)
}

/// The last common name of the subject.
pub(crate) fn common_name<'a>(certificate: &'a X509Certificate<'a>) -> Option<&'a Any<'a>> {
    let is_common_name = |attribute: &&AttributeTypeAndValue<'_>| *attribute.attr_type() == OID_X509_COMMON_NAME;
    let found = certificate.subject().iter().filter_map(|part| part.iter().find(is_common_name));
    found.last().map(AttributeTypeAndValue::attr_value)
}

/// Normalises a name. As in Java, it ignores case, repeated blanks, and the difference between `PrintableString` and
/// `UTF8String`. Unlike Java, it leaves characters beyond ASCII unchanged.
pub(crate) fn canonical(name: &X509Name<'_>) -> CanonicalName {
    let folded = |value: &Any<'_>| {
        let text = match value.tag() {
            Tag::PrintableString if text(value).is_some() => value.data.iter().copied().map(char::from).collect(),
            Tag::Utf8String => text(value)?,
            _ => return None,
        };
        Some(text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ").to_ascii_lowercase())
    };
    let parts = name.iter().map(|part| {
        let mut attributes: Vec<_> = part.iter().map(|it| attribute(it, folded)).collect();
        attributes.sort();
        attributes.join("+")
    });
    parts.collect()
}

/// The parts of a name in lower case, whatever their types of string.
pub(crate) fn in_lower_case(name: &X509Name<'_>) -> Vec<String> {
    parts(name).iter().map(|part| part.to_lowercase()).collect()
}

fn parts(name: &X509Name<'_>) -> Vec<String> {
    name.iter().map(|part| part.iter().map(|it| attribute(it, text)).collect::<Vec<_>>().join("+")).collect()
}

pub(crate) fn are_equal(one: &X509Name<'_>, other: &X509Name<'_>) -> bool {
    canonical(one) == canonical(other)
}

pub(crate) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    are_equal(certificate.subject(), certificate.issuer())
}

/// Whether Java can read an alternative name. If it cannot read one, it ignores all.
pub(crate) fn is_well_formed(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::URI(uri) => uri.split_once(':').is_some_and(|(scheme, rest)| {
            let consists_of =
                |text: &str, more: &str| text.chars().all(|it| it.is_ascii_alphanumeric() || more.contains(it));
            scheme.starts_with(|first: char| first.is_ascii_alphabetic())
                && consists_of(scheme, "+-.")
                && !rest.is_empty()
                && consists_of(rest, "-._~:/?#[]@!$&'()*+,;=%")
                && rest
                    .split('%')
                    .skip(1)
                    .all(|escape| escape.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2)
        }),
        GeneralName::RFC822Name(address) => !address.is_empty() && !address.ends_with('@') && !address.ends_with("@."),
        GeneralName::IPAddress(address) => matches!(address.len(), 4 | 16),
        GeneralName::Invalid(..) => false,
        _ => true,
    }
}

/// Whether each label has only letters, digits and hyphens, and no hyphen at its start.
pub(crate) fn is_host_name(text: &str) -> bool {
    text.split('.').all(|label| {
        label.starts_with(|first: char| first.is_ascii_alphanumeric())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}

/// Checks that the certificate is for this host. The common name counts if there is no DNS name (RFC 2818).
pub(crate) fn check_host(certificate: &X509Certificate<'_>, host: &str) -> Result<(), Error> {
    let names = alternative_names(certificate);
    let are_well_formed = names.iter().all(is_well_formed);
    let is_named = if let Some(address) = address(host) {
        are_well_formed && names.contains(&GeneralName::IPAddress(&address))
    } else {
        let host = host.strip_suffix('.').unwrap_or(host);
        if !is_host_name(host) || host.split('.').any(|label| label.ends_with('-') || label.len() > LABEL_BYTES_MAX) {
            return Err(format!("Illegal given domain name: {host}").into());
        }
        let is_common_name = common_name(certificate).and_then(text).is_some_and(|pattern| covers(&pattern, host));
        if names.iter().any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(DNS_NAME, _))) {
            let is_listed = names.iter().any(|name| matches!(name, GeneralName::DNSName(it) if covers(it, host)));
            is_listed && (are_well_formed || is_common_name)
        } else {
            is_common_name
        }
    };
    if is_named {
        return Ok(());
    }
    let hint = if are_well_formed { "" } else { ", whose subjectAltName is malformed" };
    Err(format!("No name matching {host} found in the certificate of {}{hint}", subject(certificate)).into())
}

/// The address that Java reads in a host or a common name. In IPv4 the last number fills the remaining bytes: `10.1` is 10.0.0.1.
pub(crate) fn address(text: &str) -> Option<Vec<u8>> {
    if let Ok(address) = text.parse::<Ipv6Addr>() {
        return Some(address.to_ipv4_mapped().map_or_else(|| address.octets().to_vec(), |old| old.octets().to_vec()));
    }
    if text.len() > "255.255.255.255".len() || text.contains('+') {
        return None;
    }
    let mut numbers = text.split('.');
    let last = numbers.next_back()?.parse::<u32>().ok()?.to_be_bytes();
    let first: Vec<u8> = numbers.map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let (overflow, rest) = last.split_at_checked(first.len()).filter(|(_, rest)| !rest.is_empty())?;
    overflow.iter().all(|byte| *byte == 0).then(|| [&first[..], rest].concat())
}

/// A `*` in the first of several labels matches any part of that label. If the label encodes Unicode, the `*` must match
/// the whole label (RFC 6125, 6.4.3).
pub(crate) fn covers(pattern: &str, host: &str) -> bool {
    let (pattern, host) = (pattern.to_ascii_lowercase(), host.trim_end_matches('.').to_ascii_lowercase());
    match pattern.split_once('*') {
        Some((before, after)) if !before.contains('.') && after.contains('.') => {
            let middle = host.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
            middle.is_some_and(|middle| !middle.contains('.'))
                && (pattern.starts_with("*.") || !host.starts_with("xn--"))
        }
        _ => pattern == host,
    }
}

/// Writes the value in hex if `text` returns `None` for it.
fn attribute(attribute: &AttributeTypeAndValue<'_>, text: fn(&Any<'_>) -> Option<String>) -> String {
    let (id, value) = (dotted(attribute.attr_type()), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text(value)) {
        return format!("{keyword}={}", escaped(&text));
    }
    format!("{}=#{}", keyword.unwrap_or(&id), hex::encode(der::encode(value)))
}

/// An object identifier in dotted form. One with a number above 128 bits, the size of a UUID, is written in hex.
pub(crate) fn dotted(id: &Oid<'_>) -> String {
    let number = |bytes: &[u8]| {
        bytes.iter().try_fold(0_u128, |number, byte| number.checked_mul(128).map(|it| it | u128::from(byte & 0x7f)))
    };
    let numbers: Option<Vec<_>> = id.as_bytes().split_inclusive(|byte| *byte < 0x80).map(number).collect();
    let Some([first, rest @ ..]) = numbers.as_deref() else { return format!("#{}", hex::encode(id.as_bytes())) };

    // The first number holds two arcs.
    let top = (first / 40).min(2);
    [top, first - 40 * top].iter().chain(rest).map(u128::to_string).collect::<Vec<_>>().join(".")
}

pub(crate) fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        _ if value.class() != Class::Universal || value.header.is_constructed() => None,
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

/// Escapes special characters, so that no value can pose as several attributes.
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
        for (pattern, host) in [
            ("*.svc", "b.kafka.svc"),
            ("*.svc", "svc"),
            ("*", "b"),
            ("b.*.svc", "b.k.svc"),
            ("x*.svc", "xn--bcher-kva.svc"),
        ] {
            assert!(!covers(pattern, host), "{pattern} {host}");
        }
    }

    #[test]
    fn large_numbers_of_an_identifier_are_written_in_decimal() {
        assert_eq!(dotted(&Oid::new([0x88, 0x37, 1][..].into())), "2.999.1");
        let uuid = [&[0x69, 0x83][..], &[0xff; 17], &[0x7f]].concat();
        assert_eq!(dotted(&Oid::new(uuid.into())), format!("2.25.{}", u128::MAX));
    }

    #[test]
    fn a_value_cannot_pose_as_another_name() {
        assert_eq!(escaped("admin,OU=ops"), r"admin\,OU\=ops");
        assert_eq!(escaped("admin\0.evil"), r"admin\00.evil");
        assert_eq!(escaped(" a b "), r"\ a b\ ");
    }
}
