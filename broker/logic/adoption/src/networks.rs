//! ACLs for networks that were stored before `metadata.version` 32. A migration can change their effect.

use milena_metadata::MetadataImage;

use crate::Findings;
use crate::names::Names;

/// Warns of these ACLs, for an adoption and for a release.
pub(crate) fn check(image: &MetadataImage, findings: &mut Findings) {
    let acls = image.acls.iter().filter(|acl| acl.names_network() && !image.features.has_network_acls());
    let names: Names = acls.map(|acl| format!("{} {} from {}", acl.permission, acl.principal, acl.host)).collect();
    names.warn(
        findings,
        "Some ACLs have a network (CIDR) as their host. Below metadata.version 32, Milena applies such DENY ACLs, but \
         not such ALLOW ACLs. Kafka 4.4 applies both, and earlier Kafka versions apply neither. Check these ACLs",
    );
}
