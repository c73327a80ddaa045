//! Access control entries (ACLs) and the filters that select them (KIP-140, KIP-290).

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use kafka_protocol::messages::DescribeAclsRequest;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;

use crate::network;

/// As a literal resource name it matches every resource of its type; as a host it matches every host.
pub const WILDCARD: &str = "*";
/// The name of the only resource of the type `Cluster`.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// A tagged field of DescribeAcls without content. A request has it to ask whether ACLs apply to groups, and the
/// response has it if they do.
pub const GROUPS_APPLY_TAG: i32 = 127;

/// Declares an enum with Kafka's numbers and names. Each has `Unknown`, and `Any` for filters.
macro_rules! codes {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $id:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            /// A number that this release does not know.
            Unknown = 0,
            /// In a filter, matches every value.
            Any = 1,
            $(#[doc = concat!("`", $text, "`")] $variant = $id,)*
        }

        impl $name {
            /// All values, in the order of their numbers.
            pub const ALL: &[Self] = &[Self::Unknown, Self::Any, $(Self::$variant),*];

            /// The value with this number, or `Unknown`.
            pub fn from_id(id: i8) -> Self {
                Self::ALL.iter().copied().find(|value| value.id() == id).unwrap_or(Self::Unknown)
            }

            /// Kafka's number.
            pub const fn id(self) -> i8 {
                self as i8
            }

            /// Kafka's name.
            pub const fn name(self) -> &'static str {
                match self {
                    Self::Unknown => "UNKNOWN",
                    Self::Any => "ANY",
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(self.name())
            }
        }
    };
}

codes! {
    /// The kind of resource that an ACL protects.
    ResourceType {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

codes! {
    /// How a resource name is compared. `Match` is for filters: it selects every ACL that applies to the name.
    PatternType {
        Match = 2 "MATCH",
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

codes! {
    /// An action on a resource.
    AclOperation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

codes! {
    /// Whether an ACL allows or denies.
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// Allows or denies one operation on some resources to a principal that connects from a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// A name, a prefix or [`WILDCARD`].
    pub resource_name: Arc<str>,
    /// `Literal` or `Prefixed`.
    pub pattern_type: PatternType,
    /// `type:name`; `User:*` matches every principal.
    pub principal: Arc<str>,
    /// An IP address, a network in CIDR form, or [`WILDCARD`].
    pub host: Arc<str>,
    pub operation: AclOperation,
    /// `Allow` or `Deny`.
    pub permission: Permission,
}

impl Acl {
    /// The group's name, if the principal is `Group:NAME`.
    pub fn group(&self) -> Option<&str> {
        self.principal.strip_prefix("Group:")
    }

    /// Whether this is a DENY for a group.
    pub fn denies_group(&self) -> bool {
        self.permission == Permission::Deny && self.group().is_some()
    }

    /// Whether the host is meant as a network. It need not be a valid one.
    pub fn names_network(&self) -> bool {
        self.host.contains('/')
    }

    /// The host, if it is one IP address.
    pub fn address(&self) -> Option<IpAddr> {
        if self.names_network() { None } else { network::address(&self.host) }
    }

    /// Whether the host is an address that Java would write differently. Kafka up to 4.4.0 ignores such an ACL.
    pub fn has_other_spelling(&self) -> bool {
        self.address().is_some_and(|address| *self.host != host_address(address))
    }

    /// Whether the pattern includes the resource with this name.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Prefixed => name.starts_with(&*self.resource_name),
            _ => [name, WILDCARD].contains(&&*self.resource_name),
        }
    }
}

/// Formats an address as it appears in ACLs. Java writes all eight groups of an IPv6 address.
pub fn host_address(host: IpAddr) -> String {
    match host.to_canonical() {
        IpAddr::V4(host) => host.to_string(),
        IpAddr::V6(host) => host.segments().map(|group| format!("{group:x}")).join(":"),
    }
}

/// Returns the ACLs whose host is in one IP family, and that have no equal ACL for the other family. DENYs come first.
pub fn of_one_ip_family<'a>(acls: impl Iterator<Item = &'a Acl>) -> Vec<&'a Acl> {
    let mut by_rule: BTreeMap<Acl, Vec<&Acl>> = BTreeMap::new();
    for acl in acls {
        by_rule.entry(Acl { host: WILDCARD.into(), ..acl.clone() }).or_default().push(acl);
    }

    // A host name is in neither family, because it never matches.
    let is_ipv4 = |acl: &&Acl| acl.address().map_or(acl.names_network() && !acl.host.contains(':'), |it| it.is_ipv4());
    let is_ipv6 = |acl: &&Acl| acl.address().map_or(acl.names_network() && acl.host.contains(':'), |it| it.is_ipv6());
    let mut found = Vec::new();
    for same in by_rule.into_values() {
        if same.iter().all(|acl| &*acl.host != WILDCARD) && same.iter().any(is_ipv4) != same.iter().any(is_ipv6) {
            found.extend(same.into_iter().filter(|acl| is_ipv4(acl) || is_ipv6(acl)));
        }
    }
    found.sort_by_key(|acl| acl.permission != Permission::Deny);
    found
}

/// The request that describes all ACLs.
pub fn request_for_all() -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(ResourceType::Any.id())
        .with_resource_name_filter(None)
        .with_pattern_type_filter(PatternType::Any.id())
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(AclOperation::Any.id())
        .with_permission_type(Permission::Any.id())
}

/// Selects ACLs. `Any` and `None` match every value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AclFilter<'a> {
    pub resource_type: ResourceType,
    pub resource_name: Option<&'a str>,
    pub pattern_type: PatternType,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: AclOperation,
    pub permission: Permission,
}

impl AclFilter<'_> {
    /// Whether the filter selects `acl`.
    pub fn matches(&self, acl: &Acl) -> bool {
        let is_named = |name| match self.pattern_type {
            PatternType::Match => acl.covers(name),
            _ => name == &*acl.resource_name,
        };
        [ResourceType::Any, acl.resource_type].contains(&self.resource_type)
            && [PatternType::Any, PatternType::Match, acl.pattern_type].contains(&self.pattern_type)
            && [AclOperation::Any, acl.operation].contains(&self.operation)
            && [Permission::Any, acl.permission].contains(&self.permission)
            && self.resource_name.is_none_or(is_named)
            && self.principal.is_none_or(|principal| principal == &*acl.principal)
            && self.host.is_none_or(|host| host == &*acl.host)
    }
}

/// Two messages of the protocol contain a filter, with the same fields.
macro_rules! filter_from {
    ($($message:ty),*) => {$(
        impl<'a> From<&'a $message> for AclFilter<'a> {
            fn from(filter: &'a $message) -> Self {
                AclFilter {
                    resource_type: ResourceType::from_id(filter.resource_type_filter),
                    resource_name: filter.resource_name_filter.as_deref(),
                    pattern_type: PatternType::from_id(filter.pattern_type_filter),
                    principal: filter.principal_filter.as_deref(),
                    host: filter.host_filter.as_deref(),
                    operation: AclOperation::from_id(filter.operation),
                    permission: Permission::from_id(filter.permission_type),
                }
            }
        }
    )*};
}

filter_from!(DescribeAclsRequest, DeleteAclsFilter);
