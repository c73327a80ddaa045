//! Checks a right that the registry asks for against the cluster's ACLs.

use milena_metadata::acl::AclOperation::{AlterConfigs, Describe, Write};
use milena_metadata::acl::{CLUSTER_NAME, ResourceType};
use milena_registry::{Need, Response};
use milena_server::node::Node;
use milena_server::registry::Caller;

pub(super) fn authorize(node: &Node, caller: &Caller, need: &Need) -> Result<(), Response> {
    let (operation, resource_type, name) = match need {
        Need::Describe(topic) => (Describe, ResourceType::Topic, topic.as_str()),
        Need::Write(topic) => (Write, ResourceType::Topic, topic.as_str()),
        Need::AlterConfigs(topic) => (AlterConfigs, ResourceType::Topic, topic.as_str()),
        Need::AlterCluster => (AlterConfigs, ResourceType::Cluster, CLUSTER_NAME),
    };
    if caller.may(node, operation, resource_type, name) {
        return Ok(());
    }
    let message = format!("{} needs {operation:?} on {resource_type:?} {name:.300}.", caller.principal);
    Err(Response::error(403, 40301, message))
}
