//! ACLs for networks that were stored before `metadata.version` 32, and ACLs for other spellings of an address. A
//! migration can change their effect.

use milena_metadata::MetadataImage;
use milena_metadata::acl::Acl;

use crate::Findings;
use crate::names::Names;

/// Warns of these ACLs, for an adoption and for a release.
pub(crate) fn check(image: &MetadataImage, findings: &mut Findings) {
    let describe = |acl: &Acl| format!("{} {} from {}", acl.permission, acl.principal, acl.host);
    let acls = image.acls.iter().filter(|acl| acl.names_network() && !image.features.has_network_acls());
    let names: Names = acls.map(describe).collect();
    names.warn(
        findings,
        "Some ACLs have a network (CIDR) as their host. Below metadata.version 32, Milena applies such DENY ACLs, but \
         not such ALLOW ACLs. Kafka 4.4 applies both, and earlier Kafka versions apply neither. Check these ACLs",
    );

    let names: Names = image.acls.iter().filter(|acl| acl.has_other_spelling()).map(describe).collect();
    names.warn(
        findings,
        "Some ACLs spell their address differently from Java, such as ::1 for 0:0:0:0:0:0:0:1. Milena applies them, \
         and Kafka up to 4.4.0 does not. Check these ACLs",
    );
}
