//! A cluster with `StandardAuthorizer`. All clients are `User:ANONYMOUS`, and ACLs tell them apart by their loopback address.
//! The nodes and the harness use 127.0.0.1, which may do everything.

mod admin;
mod clients;
mod coordinators;
mod matrix;
mod old_versions;
mod partitions;
mod rules;
mod share_and_streams;
mod users;

use std::net::Ipv4Addr;

use kafka_protocol::messages::create_acls_request::AclCreation;

use super::{Scenario, alone, with};
use crate::{
    Outcome,
    cluster::{Config, Placement, Release},
    context::Context,
    raw::{
        Connection,
        acls::{May, On, allow, create_acls, describe_acl},
    },
};

use self::{
    admin::{guard_cluster, guard_configs, guard_controller, guard_quotas, guard_topics},
    clients::{acls_tool, denied_java, denied_kcat},
    coordinators::{guard_groups, guard_transactions},
    old_versions::guard_old_versions,
    partitions::guard_partitions,
    rules::{acl_apis, acl_networks, acl_patterns, hidden_topics, mixed_requests},
    share_and_streams::{guard_share_groups, guard_share_state, guard_streams_groups},
    users::{DENY_BY_DEFAULT, guard_users},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("authorization/partitions", AUTHORIZER, guard_partitions),
    with("authorization/groups", AUTHORIZER, guard_groups),
    with("authorization/share-groups", AUTHORIZER, guard_share_groups),
    with("authorization/share-state", AUTHORIZER, guard_share_state),
    with("authorization/streams-groups", AUTHORIZER, guard_streams_groups),
    with("authorization/transactions", AUTHORIZER, guard_transactions),
    with("authorization/topics", AUTHORIZER, guard_topics),
    with("authorization/configs", AUTHORIZER, guard_configs).about_one_node(),
    with("authorization/cluster", AUTHORIZER, guard_cluster).about_one_node(),
    with("authorization/controller", AUTHORIZER, guard_controller).about_one_node(),
    with("authorization/quotas-and-users", AUTHORIZER, guard_quotas),
    with("authorization/acls", AUTHORIZER, acl_apis),
    with("authorization/patterns", AUTHORIZER, acl_patterns),
    with("authorization/networks", AUTHORIZER, acl_networks),
    with("authorization/hidden-topics", AUTHORIZER, hidden_topics),
    with("authorization/mixed-requests", AUTHORIZER, mixed_requests),
    alone("authorization/users", DENY_BY_DEFAULT, guard_users),
    with("authorization/kcat", AUTHORIZER, denied_kcat),
    with("authorization/java", AUTHORIZER, denied_java),
    Scenario {
        reference: Release::V3_9_1,
        ..with("old_apis/authorization", AUTHORIZER, guard_old_versions).about_one_node()
    },
    alone("cli/acls", AUTHORIZER, acls_tool).about_one_node(),
];

/// The cluster is open until the first ACLs cover all resources.
const AUTHORIZER: Config = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];

/// ACLs that allow everything from one address.
pub(super) fn allow_everything(host: Ipv4Addr) -> [AclCreation; 4] {
    [On::Cluster, On::Topic, On::Group, On::TransactionalId].map(|resource| allow(host, May::All, resource, "*"))
}

/// Closes the cluster to all addresses but 127.0.0.1, adds these ACLs, and waits until every node has them.
pub(super) fn enforce_acls(context: &Context<'_>, acls: &[AclCreation]) -> Outcome {
    for acls in [&allow_everything(Ipv4Addr::LOCALHOST), acls] {
        let response = context.demand(3, &create_acls(acls))?;
        if response.results.iter().any(|row| row.error_code != 0) {
            return Err(format!("CreateAcls: {response:?}").into());
        }
        until_acl_count(context, acls.last().ok_or("no ACLs")?, 1)?;
    }
    Ok(())
}

/// Waits until every node has an ACL (1), or none has it (0).
pub(super) fn until_acl_count(context: &Context<'_>, acl: &AclCreation, count: usize) -> Outcome {
    // Kafka's controller has an authorizer of its own. On three nodes its listener admits only the nodes.
    let controller = (context.cluster.placement() == Placement::OneNode).then(|| context.cluster.controller());
    for address in context.cluster.addresses().into_iter().chain(controller) {
        let mut connection = Connection::open(&address)?;
        context.until("a change of ACLs", |_| {
            let response = connection.call(3, &describe_acl(acl))?.response().ok_or("no DescribeAcls")?;
            Ok((response.error_code == 0 && response.resources.len() == count).then_some(()))
        })?;
    }
    Ok(())
}
