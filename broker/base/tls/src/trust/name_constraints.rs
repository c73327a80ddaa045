//! Name constraints: the names that an authority may certify (RFC 5280, section 4.2.1.10).
//!
//! A name is refused if we cannot tell whether a constraint of its type contains it.

use std::collections::{BTreeSet, HashSet};
use std::mem::discriminant;

use icu_normalizer::DecomposingNormalizerBorrowed;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::x509::X509Name;

use super::form;
use super::path::require;
use crate::names;

/// Maximum comparisons with subtrees for one certificate. It bounds the work that an intermediate can cause.
const COMPARISONS_MAX: usize = 1 << 16;

/// Whether an authority is the root of a path or an intermediate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AuthorityKind {
    /// Java ignores the constraints of a root. We apply them, but not to the common name and the email address of the
    /// subject: clients such as `CN=alice` exist below roots that are limited to a domain. Nor do we apply those of
    /// a type that we cannot compare, such as the principal names of Windows.
    Root,
    Intermediate,
}

/// The constraints of the authorities above a certificate.
pub(super) struct Constraints<'c> {
    authority_kind: AuthorityKind,
    /// The subjects of the authorities that have constraints.
    authorities: Vec<String>,
    permitted: Vec<&'c GeneralName<'c>>,
    excluded: Vec<&'c GeneralName<'c>>,
}

impl<'c> Constraints<'c> {
    pub(super) fn new(authority_kind: AuthorityKind) -> Self {
        Self { authority_kind, authorities: Vec::new(), permitted: Vec::new(), excluded: Vec::new() }
    }

    /// Adds the constraints of the next authority on the way down.
    pub(super) fn add(&mut self, authority: &'c X509Certificate<'c>) -> Result<(), String> {
        const UNREADABLE: &str = "has nameConstraints that cannot be read";
        let Some(extension) = authority.iter_extensions().find(|it| it.oid == OID_X509_EXT_NAME_CONSTRAINTS) else {
            return Ok(());
        };
        let found = authority.name_constraints().ok().flatten().ok_or(UNREADABLE)?.value;
        let bases =
            |subtrees: &'c Option<Vec<GeneralSubtree<'c>>>| subtrees.iter().flatten().map(|subtree| &subtree.base);
        let (permitted, excluded) = (bases(&found.permitted_subtrees), bases(&found.excluded_subtrees));
        let are_well_formed =
            self.authority_kind == AuthorityKind::Root || permitted.clone().chain(excluded.clone()).all(is_well_formed);
        require(are_well_formed && form::NAME_CONSTRAINTS.describes(extension.value), UNREADABLE)?;

        self.authorities.push(names::subject(authority));
        self.excluded.extend(excluded);
        self.narrow(&permitted.collect::<Vec<_>>())
    }

    /// Intersects the permitted subtrees as Java does, which refuses more than RFC 5280. It keeps only the first inner
    /// subtree of each outer one. An outer subtree without any is an error, unless one of its type is unchanged or
    /// is still to be narrowed.
    fn narrow(&mut self, inner: &[&'c GeneralName<'c>]) -> Result<(), String> {
        let outer = std::mem::take(&mut self.permitted);
        require(outer.len() * inner.len() <= COMPARISONS_MAX, "has too many nameConstraints")?;
        let types =
            |bases: &[&GeneralName<'c>]| -> HashSet<_> { bases.iter().map(|base| discriminant(*base)).collect() };
        let (outer_types, inner_types) = (types(&outer), types(inner));

        let (mut unchanged_types, mut lost_types) = (HashSet::new(), HashSet::new());
        for base in outer {
            let kind = discriminant(base);
            let narrower =
                |&other| if is_within(base, other) { Some(base) } else { is_within(other, base).then_some(other) };
            let Some(kept) = (if inner_types.contains(&kind) { inner.iter().find_map(narrower) } else { Some(base) })
            else {
                lost_types.insert(kind);
                continue;
            };
            lost_types.remove(&kind);
            unchanged_types.extend((kept == base).then_some(kind));
            self.permitted.push(kept);
        }

        self.permitted.extend(inner.iter().filter(|base| !outer_types.contains(&discriminant(**base))));
        require(
            lost_types.is_subset(&unchanged_types),
            "has nameConstraints that Java cannot combine with those of the CAs above it in the chain",
        )
    }

    pub(super) fn check(&self, certificate: &X509Certificate<'_>) -> Result<(), String> {
        if self.authorities.is_empty() {
            return Ok(());
        }
        let whose = || format!("the nameConstraints of {}", self.authorities.join(" and "));
        let check_name = |name: &GeneralName<'_>| {
            let verdicts = |bases: &[&GeneralName<'_>]| -> Vec<_> {
                let of_type = bases.iter().filter(|base| discriminant(**base) == discriminant(name));
                match self.authority_kind {
                    AuthorityKind::Root
                        if matches!(name, GeneralName::OtherName(..) | GeneralName::RegisteredID(_)) =>
                    {
                        Vec::new()
                    }
                    AuthorityKind::Root => of_type.map(|base| root_contains(base, name)).collect(),
                    AuthorityKind::Intermediate => of_type.map(|base| contains(base, name)).collect(),
                }
            };
            let (permitted, excluded) = (verdicts(&self.permitted), verdicts(&self.excluded));
            let is_permitted = permitted.is_empty() || permitted.contains(&Some(true));
            if is_permitted && excluded.iter().all(|verdict| *verdict == Some(false)) {
                return Ok(());
            }
            Err(format!("has the name {name}, which {} do not allow", whose()))
        };

        let (subject, alternative_names) = (certificate.subject(), names::alternative_names(certificate));
        if (alternative_names.len() + subject.iter_email().count()) * (self.permitted.len() + self.excluded.len())
            > COMPARISONS_MAX
        {
            return Err(format!("has too many names to check against {}", whose()));
        }
        if subject.iter().next().is_some() {
            check_name(&GeneralName::DirectoryName(subject.clone()))?;
        }
        alternative_names.iter().try_for_each(check_name)?;
        if self.authority_kind == AuthorityKind::Root {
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
        let address = names::address(&common_name);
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
}

fn is_well_formed(base: &GeneralName<'_>) -> bool {
    match base {
        GeneralName::URI(host) => names::is_host_name(host.strip_prefix('.').unwrap_or(host)),
        GeneralName::IPAddress(network) => matches!(network.len(), 8 | 32),
        other => names::is_well_formed(other),
    }
}

/// Whether the subtree at `outer` contains the whole subtree at `inner`.
fn is_within(inner: &GeneralName<'_>, outer: &GeneralName<'_>) -> bool {
    match (inner, outer) {
        (GeneralName::URI(inner), GeneralName::URI(outer)) => is_at(outer, inner),
        (GeneralName::RFC822Name(inner), GeneralName::RFC822Name(outer)) if !inner.contains('@') => is_at(outer, inner),
        (GeneralName::IPAddress(inner), GeneralName::IPAddress(base)) => {
            let (network, mask) = inner.split_at(inner.len() / 2);
            let is_longer = mask.iter().zip(&base[base.len() / 2..]).all(|(inner, outer)| inner & outer == *outer);
            is_longer && contains(outer, &GeneralName::IPAddress(network)) == Some(true)
        }
        _ => inner == outer || contains(outer, inner) == Some(true),
    }
}

/// Whether the subtree at `base` contains a name of the same type; `None` if we cannot tell.
fn contains(base: &GeneralName<'_>, name: &GeneralName<'_>) -> Option<bool> {
    match (base, name) {
        (GeneralName::DNSName(base), GeneralName::DNSName(name)) if !base.is_empty() && !name.contains("..") => {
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
            Some(is_inside && address.len() == mask.len())
        }
        (GeneralName::DirectoryName(base), GeneralName::DirectoryName(name)) => directory_contains(base, name),
        _ => None,
    }
}

/// As [`contains`], but also reads forms of constraints that real roots have. Java cannot use them in an intermediate.
fn root_contains(base: &GeneralName<'_>, name: &GeneralName<'_>) -> Option<bool> {
    match (base, name) {
        (GeneralName::DNSName(""), _) => Some(true),
        (GeneralName::RFC822Name(base), GeneralName::RFC822Name(name)) if base.starts_with('@') => {
            Some(name.to_ascii_lowercase().ends_with(&base.to_ascii_lowercase()))
        }
        (GeneralName::DirectoryName(base), GeneralName::DirectoryName(name)) => {
            Some(names::in_lower_case(name).starts_with(&names::in_lower_case(base)))
                .filter(|is_inside| *is_inside)
                .or_else(|| directory_contains(base, name))
        }
        _ => contains(base, name),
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

/// Java normalises Unicode before it compares, so a difference is certain only if both parts are ASCII, or
/// have other letters after any normalisation.
fn directory_contains(base: &X509Name<'_>, name: &X509Name<'_>) -> Option<bool> {
    let (base, name) = (names::canonical(base), names::canonical(name));
    if name.starts_with(&base) {
        return Some(true);
    }
    let is_plain = |part: &String| part.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
    let letters = |part: &str| {
        let decomposed = DecomposingNormalizerBorrowed::new_nfkd().normalize(part).to_lowercase().to_uppercase();
        decomposed.chars().filter(|char| char.is_alphanumeric()).collect::<BTreeSet<_>>()
    };
    let mut unequal = base.iter().zip(&name).filter(|(base, name)| base != name);
    let differs = unequal.any(|(base, name)| is_plain(base) && is_plain(name) || letters(base) != letters(name));
    (differs || name.len() < base.len()).then_some(false)
}
