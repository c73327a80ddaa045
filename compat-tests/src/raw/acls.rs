//! ACLs for the principal of plaintext connections. Scenarios tell their clients apart by loopback address.

use std::net::Ipv4Addr;

use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation,
    delete_acls_request::DeleteAclsFilter,
};

use super::text;

/// Kafka's codes for types of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum On {
    Topic = 2,
    Group,
    Cluster,
    TransactionalId,
    DelegationToken,
    User,
}

/// Kafka's codes for operations.
#[derive(Clone, Copy, Debug)]
pub(crate) enum May {
    All = 2,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
    CreateTokens,
    DescribeTokens,
}

/// An ALLOW for the clients at an address. A name that ends with `-` is a prefix.
pub(crate) fn allow(host: Ipv4Addr, operation: May, resource_type: On, name: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(resource_type as i8)
        .with_resource_name(text(if resource_type == On::Cluster { "kafka-cluster" } else { name }))
        .with_resource_pattern_type(if name.ends_with('-') { 4 } else { 3 })
        .with_principal(text("User:ANONYMOUS"))
        .with_host(text(&host.to_string()))
        .with_operation(operation as i8)
        .with_permission_type(3)
}

/// As [`allow`], for a DENY.
pub(crate) fn deny(host: Ipv4Addr, operation: May, resource_type: On, name: &str) -> AclCreation {
    allow(host, operation, resource_type, name).with_permission_type(2)
}

/// CreateAcls.
pub(crate) fn create_acls(acls: &[AclCreation]) -> CreateAclsRequest {
    CreateAclsRequest::default().with_creations(acls.to_vec())
}

/// DescribeAcls for exactly this ACL.
pub(crate) fn describe_acl(acl: &AclCreation) -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(acl.resource_type)
        .with_resource_name_filter(Some(acl.resource_name.clone()))
        .with_pattern_type_filter(acl.resource_pattern_type)
        .with_principal_filter(Some(acl.principal.clone()))
        .with_host_filter(Some(acl.host.clone()))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission_type)
}

/// DeleteAcls for all that a DescribeAcls finds.
pub(crate) fn delete_acls(found: DescribeAclsRequest) -> DeleteAclsRequest {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(found.resource_type_filter)
        .with_resource_name_filter(found.resource_name_filter)
        .with_pattern_type_filter(found.pattern_type_filter)
        .with_principal_filter(found.principal_filter)
        .with_host_filter(found.host_filter)
        .with_operation(found.operation)
        .with_permission_type(found.permission_type);
    DeleteAclsRequest::default().with_filters(vec![filter])
}
