//! Certificate policies (RFC 5280, section 6.1). Any policy is acceptable, so they matter only where an issuer requires
//! one.
//!
//! The RFC keeps a tree of policies. The verdict needs only its lowest level.

use std::collections::BTreeSet;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, PolicyMapping};

use super::path::{extensions, require};
use crate::names;

/// 2.5.29.32.0
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The state on the way down from the root. Each counter is the number of certificates until its rule begins.
pub(super) struct Policies<'c> {
    /// The policies that the next certificate can continue.
    expected: BTreeSet<&'c [u8]>,
    require_explicit_policy: u32,
    inhibit_policy_mapping: u32,
    inhibit_any_policy: u32,
}

impl<'c> Policies<'c> {
    pub(super) fn new() -> Self {
        Self {
            expected: [ANY_POLICY].into(),
            require_explicit_policy: u32::MAX,
            inhibit_policy_mapping: u32::MAX,
            inhibit_any_policy: u32::MAX,
        }
    }

    pub(super) fn add_issuer(&mut self, issuer: &'c X509Certificate<'c>) -> Result<(), String> {
        let is_self_issued = names::is_self_issued(issuer);
        self.narrow(issuer, self.inhibit_any_policy > 0 || is_self_issued)?;
        for extension in extensions(issuer) {
            if let ParsedExtension::PolicyMappings(found) = extension {
                self.map(&found.mappings)?;
            }
        }
        if !is_self_issued {
            self.count_down();
        }
        self.take_limits(issuer);
        Ok(())
    }

    pub(super) fn check_last(&mut self, certificate: &'c X509Certificate<'c>) -> Result<(), String> {
        self.narrow(certificate, self.inhibit_any_policy > 0)?;
        self.count_down();
        self.take_limits(certificate);
        let is_enough = self.require_explicit_policy > 0 || !self.expected.is_empty();
        require(is_enough, "lacks a policy that the policyConstraints of its chain require")
    }

    /// Keeps the policies that this certificate continues.
    fn narrow(&mut self, certificate: &'c X509Certificate<'c>, takes_any_policy: bool) -> Result<(), String> {
        let expected = std::mem::take(&mut self.expected);
        for extension in certificate.extensions() {
            let ParsedExtension::CertificatePolicies(policies) = extension.parsed_extension() else { continue };
            for policy in policies {
                let is_plain = !extension.critical || policy.policy_qualifiers.is_none() || expected.is_empty();
                require(is_plain, "has critical certificatePolicies with qualifiers, which is not supported")?;
                match policy.policy_id.as_bytes() {
                    ANY_POLICY if takes_any_policy => self.expected.extend(&expected),
                    id if id != ANY_POLICY && (expected.contains(id) || expected.contains(ANY_POLICY)) => {
                        self.expected.insert(id);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn map(&mut self, mappings: &'c [PolicyMapping<'c>]) -> Result<(), String> {
        let mut mapped = Vec::new();
        for mapping in mappings {
            let (from, to) = (mapping.issuer_domain_policy.as_bytes(), mapping.subject_domain_policy.as_bytes());
            require(from != ANY_POLICY && to != ANY_POLICY, "has anyPolicy in its policyMappings")?;
            if self.inhibit_policy_mapping > 0 && self.expected.contains(from) {
                mapped.push(to);
            }
        }
        for mapping in mappings {
            self.expected.remove(mapping.issuer_domain_policy.as_bytes());
        }
        self.expected.extend(mapped);
        Ok(())
    }

    fn count_down(&mut self) {
        for counter in
            [&mut self.require_explicit_policy, &mut self.inhibit_policy_mapping, &mut self.inhibit_any_policy]
        {
            *counter = counter.saturating_sub(1);
        }
    }

    fn take_limits(&mut self, certificate: &X509Certificate<'_>) {
        let lower = |counter: &mut u32, limit: Option<u32>| *counter = limit.unwrap_or(u32::MAX).min(*counter);
        for extension in extensions(certificate) {
            match extension {
                ParsedExtension::PolicyConstraints(limits) => {
                    lower(&mut self.require_explicit_policy, limits.require_explicit_policy);
                    lower(&mut self.inhibit_policy_mapping, limits.inhibit_policy_mapping);
                }
                ParsedExtension::InhibitAnyPolicy(limit) => lower(&mut self.inhibit_any_policy, Some(limit.skip_certs)),
                _ => {}
            }
        }
    }
}
