//! Name constraints: the names that an authority may certify (RFC 5280, section 4.2.1.10).
//!
//! A name is refused if we cannot tell whether a constraint of its type contains it.

use std::mem::discriminant;
use std::net::Ipv6Addr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::x509::X509Name;

use crate::names;
use crate::stores::der;

/// The place of an authority in a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// Java ignores the constraints of a root. We apply them, but not to the common name and the email address of the
    /// subject: clients such as `CN=alice` exist below roots that are limited to a domain.
    Root,
    Intermediate,
}

pub(super) fn check(
    certificate: &X509Certificate<'_>,
    authority: &X509Certificate<'_>,
    place: Place,
) -> Result<(), String> {
    let Some(extension) = authority.iter_extensions().find(|it| it.oid == OID_X509_EXT_NAME_CONSTRAINTS) else {
        return Ok(());
    };
    let whose = || format!("the nameConstraints of {}", names::subject(authority));
    let unreadable = || format!("is limited by {}, which cannot be read", whose());
    let constraints = authority.name_constraints().ok().flatten().ok_or_else(unreadable)?.value;
    let permitted = constraints.permitted_subtrees.as_deref().unwrap_or_default();
    let excluded = constraints.excluded_subtrees.as_deref().unwrap_or_default();
    // x509-parser skips fields that it does not understand, such as the `minimum` and `maximum` of a subtree.
    let is_whole = count_fields(extension.value) == Some(permitted.len() + excluded.len());
    if !is_whole || place == Place::Intermediate && !permitted.iter().chain(excluded).all(is_well_formed) {
        return Err(unreadable());
    }

    let check_name = |name: &GeneralName<'_>| {
        let verdicts = |subtrees: &[GeneralSubtree<'_>]| -> Vec<_> {
            let of_type = subtrees.iter().filter(|subtree| discriminant(&subtree.base) == discriminant(name));
            of_type.map(|subtree| contains(&subtree.base, name)).collect()
        };
        let (permitted, excluded) = (verdicts(permitted), verdicts(excluded));
        let is_permitted = permitted.is_empty() || permitted.contains(&Some(true));
        if is_permitted && excluded.iter().all(|verdict| *verdict == Some(false)) {
            return Ok(());
        }
        Err(format!("has the name {name}, which {} do not allow", whose()))
    };

    let (subject, alternative_names) = (certificate.subject(), names::alternative_names(certificate));
    if subject.iter().next().is_some() {
        check_name(&GeneralName::DirectoryName(subject.clone()))?;
    }
    alternative_names.iter().try_for_each(check_name)?;
    if place == Place::Root {
        return Ok(());
    }
    if !alternative_names.iter().all(names::is_well_formed) {
        return Err(format!("has a malformed subjectAltName, so {} cannot be checked", whose()));
    }

    // The subject can hold an email address, and a host in its common name. They are checked unless alternative
    // names replace them.
    let text = |value| names::text(value).ok_or("has a subject that cannot be read");
    for email in subject.iter_email().filter(|_| alternative_names.is_empty()) {
        check_name(&GeneralName::RFC822Name(&text(email.attr_value())?))?;
    }
    let Some(common_name) = names::common_name(certificate).map(text).transpose()? else { return Ok(()) };
    let address = address(&common_name);
    let guess = match &address {
        // Java reads a plain number neither as an address nor as a host.
        Some(_) if !common_name.contains(['.', ':']) => return Ok(()),
        Some(address) => GeneralName::IPAddress(address),
        None if names::is_host_name(&common_name.replace('*', "z")) => GeneralName::DNSName(&common_name),
        None => return Ok(()),
    };
    let is_replaced = alternative_names.iter().any(|name| discriminant(name) == discriminant(&guess));
    if is_replaced { Ok(()) } else { check_name(&guess) }
}

/// The number of fields in all subtrees of the extension.
fn count_fields(extension: &[u8]) -> Option<usize> {
    let mut count = 0;
    for list in der::values(der::values(extension)?.first()?.data)? {
        for subtree in der::values(list.data)? {
            count += der::values(subtree.data)?.len();
        }
    }
    Some(count)
}

fn is_well_formed(subtree: &GeneralSubtree<'_>) -> bool {
    match subtree.base {
        GeneralName::URI(host) => names::is_host_name(host.strip_prefix('.').unwrap_or(host)),
        GeneralName::IPAddress(network) => matches!(network.len(), 8 | 32),
        ref other => names::is_well_formed(other),
    }
}

/// Whether the subtree at `base` contains a name of the same type; `None` if we cannot tell.
fn contains(base: &GeneralName<'_>, name: &GeneralName<'_>) -> Option<bool> {
    match (base, name) {
        (GeneralName::DNSName(base), GeneralName::DNSName(name)) if !base.is_empty() => {
            let is_inside = is_at(base, name) || is_at(&format!(".{base}"), name);
            // A wildcard outside the subtree can stand for a host inside it.
            (is_inside || !names::covers(name, base)).then_some(is_inside)
        }
        (GeneralName::RFC822Name(base), GeneralName::RFC822Name(name)) => {
            Some(name.eq_ignore_ascii_case(base) || is_at(base, name.rsplit_once('@')?.1))
        }
        (GeneralName::URI(base), GeneralName::URI(name)) => Some(is_at(base, host_of(name)?)),
        (GeneralName::IPAddress(base), GeneralName::IPAddress(address)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let is_inside =
                address.iter().zip(mask).zip(network).all(|((byte, mask), network)| byte & mask == *network);
            // Java 17 compares IPv4 with IPv6 byte by byte, and refuses the name if the first four agree.
            (!is_inside || address.len() == mask.len()).then_some(is_inside)
        }
        (GeneralName::DirectoryName(base), GeneralName::DirectoryName(name)) => directory_contains(base, name),
        _ => None,
    }
}

/// A base with a leading dot stands for the hosts in that domain, any other for one host.
fn is_at(base: &str, host: &str) -> bool {
    let (base, host) = (base.to_ascii_lowercase(), host.to_ascii_lowercase());
    if base.starts_with('.') { host.ends_with(&base) } else { host == base }
}

/// `None` unless the URI has a DNS name, at most a port, and no user.
fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, "0"));
    let is_name = host.rsplit('.').next()?.starts_with(|first: char| first.is_ascii_alphabetic());
    (is_name && names::is_host_name(host) && port.parse::<u16>().is_ok()).then_some(host)
}

/// Java normalises Unicode before it compares, so a difference is certain only if both parts are ASCII.
fn directory_contains(base: &X509Name<'_>, name: &X509Name<'_>) -> Option<bool> {
    let (base, name) = (names::canonical(base), names::canonical(name));
    if name.starts_with(&base) {
        return Some(true);
    }
    let is_plain = |part: &String| part.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
    let differs = base.iter().zip(&name).any(|(base, name)| base != name && is_plain(base) && is_plain(name));
    (differs || name.len() < base.len()).then_some(false)
}

/// The address that Java reads in a common name. In IPv4 the last number fills the remaining bytes: `10.1` is 10.0.0.1.
fn address(text: &str) -> Option<Vec<u8>> {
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
