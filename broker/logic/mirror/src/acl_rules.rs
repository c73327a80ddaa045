//! The key `mirror.acl.include`: rules of the form `resourceType;resourceName;operation;permissionType;principal` (KIP-1279).
//!
//! Commas separate rules. The name is a regular expression. A field that is `*` or missing matches everything.

use milena_metadata::acl::{Acl, AclOperation, Permission, ResourceType, WILDCARD};

use crate::patterns::{Patterns, check_count, items};

/// The types of resource whose ACLs are copied. An ACL on any other type gives power over this cluster or its users.
pub const COPIED_TYPES: [ResourceType; 3] = [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId];

/// Selects ACLs of the source. Without the key it selects all.
#[derive(Debug, Clone, Default)]
pub struct AclRules(Option<Vec<Rule>>);

#[derive(Debug, Clone)]
struct Rule {
    resource_type: Option<ResourceType>,
    name: Option<Patterns>,
    operation: Option<AclOperation>,
    permission: Option<Permission>,
    principal: Option<String>,
}

impl AclRules {
    pub(crate) fn parse(list: &str) -> Result<Self, String> {
        let rules = items(list);
        check_count(rules.len())?;
        Ok(Self(Some(rules.into_iter().map(Rule::parse).collect::<Result<_, _>>()?)))
    }

    /// Whether the key is empty, so that the mirror leaves all ACLs alone.
    pub fn is_off(&self) -> bool {
        self.0.as_ref().is_some_and(Vec::is_empty)
    }

    /// Whether the key is set.
    pub(crate) fn is_set(&self) -> bool {
        self.0.is_some()
    }

    /// Whether a rule matches this ACL.
    pub fn selects(&self, acl: &Acl) -> bool {
        self.0.as_ref().is_none_or(|rules| rules.iter().any(|rule| rule.matches(acl)))
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Self, String> {
        let fields: Vec<&str> = text.splitn(5, ';').map(str::trim).collect();
        let field = |index: usize| fields.get(index).copied().filter(|field| *field != WILDCARD);
        let (operations, permissions) = (&AclOperation::ALL[2..], &Permission::ALL[2..]);
        if field(4).is_some_and(|principal| !principal.contains(':')) {
            return Err("a principal must have the form User:name".to_owned());
        }
        Ok(Self {
            resource_type: field(0).map(|text| one_of(text, &COPIED_TYPES, ResourceType::name)).transpose()?,
            name: field(1).map(|text| Patterns::new(&[text])).transpose()?,
            operation: field(2).map(|text| one_of(text, operations, AclOperation::name)).transpose()?,
            permission: field(3).map(|text| one_of(text, permissions, Permission::name)).transpose()?,
            principal: field(4).map(str::to_owned),
        })
    }

    fn matches(&self, acl: &Acl) -> bool {
        self.resource_type.is_none_or(|resource_type| resource_type == acl.resource_type)
            && self.operation.is_none_or(|operation| operation == acl.operation)
            && self.permission.is_none_or(|permission| permission == acl.permission)
            && self.principal.as_deref().is_none_or(|principal| principal == &*acl.principal)
            && self.name.as_ref().is_none_or(|name| name.includes(&acl.resource_name))
    }
}

fn one_of<T: Copy>(text: &str, values: &[T], name: fn(T) -> &'static str) -> Result<T, String> {
    values.iter().copied().find(|value| name(*value).eq_ignore_ascii_case(text)).ok_or_else(|| {
        let names: Vec<&str> = values.iter().copied().map(name).collect();
        format!("'{text:.100}' is not one of {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use milena_metadata::acl::PatternType;

    use super::*;

    #[test]
    fn each_field_of_a_rule_must_match() {
        let acl = Acl {
            resource_type: ResourceType::Topic,
            resource_name: "orders-1".into(),
            pattern_type: PatternType::Literal,
            principal: "User:alice".into(),
            host: WILDCARD.into(),
            operation: AclOperation::Read,
            permission: Permission::Allow,
        };
        let selects = |rules: &str| AclRules::parse(rules).unwrap().selects(&acl);
        for rules in ["*", "GROUP, topic", "TOPIC;orders-.*", "*;*;READ;ALLOW;User:alice"] {
            assert!(selects(rules), "{rules}");
        }
        for rules in ["", "GROUP", "TOPIC;orders", "*;*;WRITE", "*;*;*;DENY", "*;*;*;*;User:bob"] {
            assert!(!selects(rules), "{rules}");
        }
        for rules in ["CLUSTER", "TOPIC;(", "*;*;ANY", "*;*;*;MAYBE", "*;*;*;*;alice"] {
            assert!(AclRules::parse(rules).is_err(), "{rules}");
        }
    }
}
