//! Remembers which ACLs for groups have decided a request, so that its audit lines can name the group.

use std::sync::Arc;

use milena_metadata::acl::{Acl, Permission, ResourceType};
use milena_metadata::authorizer::Rule;
use parking_lot::Mutex;

use super::Resource;

/// Maximum ACLs of one request. The lines of further resources name no group.
const ACLS_MAX: usize = 100;

/// The ACLs for groups that have allowed or denied the actions of one request. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct DecidingGroups(Arc<Mutex<Vec<Acl>>>);

impl DecidingGroups {
    /// Keeps the rule if it is an ACL for a group.
    pub(crate) fn add(&self, rule: Rule<'_>) {
        let Some(acl) = rule.group_acl() else { return };
        let mut acls = self.0.lock();
        if acls.len() < ACLS_MAX && !acls.contains(acl) {
            acls.push(acl.clone());
        }
    }

    /// The group whose ACL has given this permission for a line's resource. An ACL on the resource itself comes before
    /// one on another type of resource, such as the cluster.
    pub(super) fn of(&self, (resource_type, name): Resource<'_>, permission: Permission) -> Option<String> {
        let own_type = match resource_type {
            "topic" => ResourceType::Topic,
            "group" => ResourceType::Group,
            "transactional-id" => ResourceType::TransactionalId,
            _ => ResourceType::Unknown,
        };
        let acls = self.0.lock();
        let mut given = acls.iter().filter(|acl| acl.permission == permission);
        let on_resource = given.clone().find(|acl| acl.resource_type == own_type && acl.covers(name));
        on_resource.or_else(|| given.find(|acl| acl.resource_type != own_type))?.group().map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::acl::{AclOperation, PatternType};

    use super::*;

    #[test]
    fn each_resource_gets_the_group_that_has_decided_it() {
        let deciding = DecidingGroups::default();
        let add = |principal: &str, permission, resource_type, prefix: &str| {
            deciding.add(Rule::MatchingAcl(&Acl {
                resource_type,
                resource_name: prefix.into(),
                pattern_type: PatternType::Prefixed,
                principal: principal.into(),
                host: "*".into(),
                operation: AclOperation::Create,
                permission,
            }));
        };
        let of = |topic, permission| deciding.of(("topic", topic), permission);
        add("Group:shop", Permission::Allow, ResourceType::Topic, "orders");
        add("Group:guests", Permission::Deny, ResourceType::Topic, "wages");
        add("User:ann", Permission::Allow, ResourceType::Topic, "notes");
        assert_eq!(of("orders-1", Permission::Allow).as_deref(), Some("shop"));
        assert_eq!(of("wages", Permission::Deny).as_deref(), Some("guests"));
        assert_eq!([of("notes", Permission::Allow), of("orders", Permission::Deny)], [None, None]);

        add("Group:admins", Permission::Allow, ResourceType::Cluster, "kafka-cluster");
        assert_eq!(of("other", Permission::Allow).as_deref(), Some("admins"));
        assert_eq!(of("orders", Permission::Allow).as_deref(), Some("shop"));
    }
}
