//! The resources and ACLs that the options of `kafka-acls.sh` describe.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use milena_metadata::{
    acl::{AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD},
    authorizer::operations_of,
};

use crate::{options::Options, shell::End};

/// ACLs by their resource.
pub(super) type Bindings = BTreeMap<Pattern, BTreeSet<Entry>>;

/// The resources of an ACL, or a filter for them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern {
    pub(super) resource_type: ResourceType,
    /// `None` in a filter for all names.
    pub(super) name: Option<String>,
    pub(super) kind: PatternType,
}

/// An ACL without its resources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) principal: String,
    pub(super) host: String,
    pub(super) operation: AclOperation,
    pub(super) permission: Permission,
}

const NAMED_RESOURCES: [(&str, ResourceType); 5] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("transactional-id", ResourceType::TransactionalId),
    ("delegation-token", ResourceType::DelegationToken),
    ("user-principal", ResourceType::User),
];

/// Options that stand for operations.
const ROLES: [(&str, ResourceType, &[AclOperation]); 5] = [
    ("producer", ResourceType::Topic, &[AclOperation::Write, AclOperation::Describe, AclOperation::Create]),
    ("producer", ResourceType::TransactionalId, &[AclOperation::Write, AclOperation::Describe]),
    ("idempotent", ResourceType::Cluster, &[AclOperation::IdempotentWrite]),
    ("consumer", ResourceType::Topic, &[AclOperation::Read, AclOperation::Describe]),
    ("consumer", ResourceType::Group, &[AclOperation::Read]),
];

impl Pattern {
    /// The filter for all resources.
    pub(super) const ANY: Self = Self { resource_type: ResourceType::Any, name: None, kind: PatternType::Any };

    pub(super) fn new(resource_type: ResourceType, name: &str, kind: PatternType) -> Self {
        Self { resource_type, name: Some(name.to_owned()), kind }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, name, kind } = self;
        let name = name.as_deref().unwrap_or("<any>");
        write!(formatter, "ResourcePattern(resourceType={resource_type}, name={name}, patternType={kind})")
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, host, operation, permission } = self;
        write!(formatter, "(principal={principal}, host={host}, operation={operation}, permissionType={permission})")
    }
}

/// The ACLs to add or to remove. Without a principal the resources have no entries.
pub(super) fn of(options: &Options) -> Result<Bindings, End> {
    let patterns = patterns(options)?;
    if patterns.is_empty() {
        return Err(options.usage(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or \
             --delegation-token <Delegation Token ID>",
        ));
    }
    let mut bindings = Bindings::new();
    for pattern in patterns {
        let resource_type = pattern.resource_type;
        let operations = operations(options, resource_type);
        let entries = entries(options, &operations)?;
        let supported = [operations_of(resource_type), &[AclOperation::All]].concat();
        if entries.iter().any(|entry| !supported.contains(&entry.operation)) {
            let names = supported.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            return Err(options.usage(format!("ResourceType {resource_type} only supports operations [{names}]")));
        }
        // A role has no operations for some types of resources.
        if !operations.is_empty() {
            bindings.insert(pattern, entries);
        }
    }
    Ok(bindings)
}

/// All resources that the options name.
pub(super) fn patterns(options: &Options) -> Result<Vec<Pattern>, End> {
    let kind = pattern_type(options)?;
    let mut patterns = Vec::new();
    for (option, resource_type) in NAMED_RESOURCES {
        for name in options.values(option) {
            let name = if resource_type == ResourceType::TransactionalId { name } else { name.trim() };
            patterns.push(Pattern::new(resource_type, name, kind));
        }
    }
    if options.has("idempotent") || options.has("cluster") && kind == PatternType::Literal {
        patterns.push(Pattern::new(ResourceType::Cluster, CLUSTER_NAME, PatternType::Literal));
    }
    Ok(patterns)
}

pub(super) fn pattern_type(options: &Options) -> Result<PatternType, End> {
    let name = options.value("resource-pattern-type")?.unwrap_or("literal");
    let mut known = PatternType::ALL.iter().copied().filter(|kind| *kind != PatternType::Unknown);
    known
        .find(|kind| kind.name().eq_ignore_ascii_case(name))
        .ok_or_else(|| failed(&format!("Cannot parse argument '{name}' of option resource-pattern-type")))
}

/// The values of an option that takes principals.
pub(super) fn principals<'a>(options: &'a Options, option: &str) -> Result<Vec<&'a str>, End> {
    let principals: Vec<&str> = options.values(option).into_iter().map(str::trim).collect();
    match principals.iter().find(|principal| !principal.contains(':')) {
        Some(wrong) => Err(failed(&format!("expected a string in format principalType:principalName but got {wrong}"))),
        None => Ok(principals),
    }
}

/// The exit for any error other than an invalid combination of options.
pub(super) fn failed(message: &str) -> End {
    End::failed_aloud(format!("Error while executing ACL command: {message}"))
}

fn operations(options: &Options, resource_type: ResourceType) -> Vec<AclOperation> {
    if options.has("producer") || options.has("consumer") {
        let roles = ROLES.iter().filter(|(role, of_type, _)| options.has(role) && *of_type == resource_type);
        return roles.flat_map(|(_, _, operations)| *operations).copied().collect();
    }
    let named = |name: &str| {
        let is_named = |operation: &&AclOperation| operation.name().replace('_', "").eq_ignore_ascii_case(name.trim());
        AclOperation::ALL.iter().find(is_named).copied().unwrap_or(AclOperation::Unknown)
    };
    values_or(options, "operation", "All").into_iter().map(named).collect()
}

/// An entry for each principal, host and operation.
fn entries(options: &Options, operations: &[AclOperation]) -> Result<BTreeSet<Entry>, End> {
    let mut entries = BTreeSet::new();
    for (word, permission) in [("allow", Permission::Allow), ("deny", Permission::Deny)] {
        for principal in principals(options, &format!("{word}-principal"))? {
            for host in values_or(options, &format!("{word}-host"), WILDCARD) {
                entries.extend(operations.iter().map(|&operation| Entry {
                    principal: principal.to_owned(),
                    host: host.trim().to_owned(),
                    operation,
                    permission,
                }));
            }
        }
    }
    Ok(entries)
}

fn values_or<'a>(options: &'a Options, option: &str, default: &'a str) -> Vec<&'a str> {
    if options.has(option) { options.values(option) } else { vec![default] }
}
