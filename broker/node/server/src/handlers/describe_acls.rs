//! DescribeAcls (key 29): the ACLs that match a filter, grouped by resource pattern.
//!
//! Versions 0-3 (v1 pattern types, KIP-290; v2 flexible). Source: `AclApis.handleDescribeAcls`.

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use milena_metadata::acl::{Acl, AclFilter, GROUPS_APPLY_TAG, PatternType, ResourceType};

use super::context::Context;
use super::support::acls;
use super::support::permission::OnCluster;
use super::support::wire::text;
use super::{Reply, respond};

pub(super) fn handle(context: &Context<'_>, body: BytesMut, describe: OnCluster) -> Reply {
    match acls::decode_known(context, body, codes) {
        Ok(request) => respond(context, &list(context, &request, describe)),
        Err(reply) => reply,
    }
}

fn codes(request: &DescribeAclsRequest) -> Vec<[i8; 4]> {
    vec![[request.resource_type_filter, request.pattern_type_filter, request.operation, request.permission_type]]
}

fn list(context: &Context<'_>, request: &DescribeAclsRequest, describe: OnCluster) -> DescribeAclsResponse {
    let mut response = DescribeAclsResponse::default();
    if let Err((code, message)) = describe.require(context) {
        return response.with_error_code(code).with_error_message(message);
    }
    if context.node.config.authorizer.is_none() {
        return response
            .with_error_code(ResponseError::SecurityDisabled.code())
            .with_error_message(Some(text("No Authorizer is configured on the broker")));
    }
    let (image, filter) = (context.node.image(), AclFilter::from(request));
    if request.unknown_tagged_fields.contains_key(&GROUPS_APPLY_TAG) && image.applies_group_acls() {
        response.unknown_tagged_fields.insert(GROUPS_APPLY_TAG, Bytes::new());
    }
    let found: Vec<&Acl> = image.acls.iter().filter(|acl| filter.matches(acl)).collect();
    let resources = found.chunk_by(|one, other| pattern(one) == pattern(other)).map(|acls| {
        let (resource_type, pattern_type, name) = pattern(acls[0]);
        DescribeAclsResource::default()
            .with_resource_type(resource_type.id())
            .with_pattern_type(pattern_type.id())
            .with_resource_name(text(name))
            .with_acls(acls.iter().copied().map(entry).collect())
    });
    response.with_resources(resources.collect())
}

fn pattern(acl: &Acl) -> (ResourceType, PatternType, &str) {
    (acl.resource_type, acl.pattern_type, &acl.resource_name)
}

fn entry(acl: &Acl) -> AclDescription {
    AclDescription::default()
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.id())
        .with_permission_type(acl.permission.id())
}
