//! Decides from the ACLs of an image whether a principal may do an operation on a resource.
//!
//! A super user may do everything. For all others a DENY wins over an ALLOW, and without either the operation is
//! denied. `allow.everyone.if.no.acl.found` opens only resources that no ACL of any principal covers. An ACL for
//! `Group:NAME` applies to each peer that has this group, and a DENY also to each peer whose groups are unknown.
//! Source: `StandardAuthorizerData`, `Authorizer.authorizeByResourceType`.
//!
//! A check of groups costs one lookup in a sorted set for each `Group:` ACL on the resource. Forwarded requests need no
//! groups: the node that receives a request authorizes it.
//!
//! A broker reports in its registration that it has the groups claim, or that it accepts OAuth without it. So other
//! nodes and a rollback know whether groups apply, even if their file lacks the key. A mirror asks its source with the
//! tagged field 127 of `DescribeAcls`. Apache Kafka does not return that field, so its `Group:` ACLs count as having no
//! effect.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use milena_protocol::principal::{Groups, Principal};

pub use crate::acl::host_address;
use crate::acl::{Acl, AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD};
use crate::image::{FeaturesImage, MetadataImage};
use crate::network::{Network, Zones};

/// The key which says that a token without the groups claim has no groups.
pub const OMITTED_IF_EMPTY: &str = "sasl.oauthbearer.groups.claim.omitted.if.empty";
/// Matches every principal, of any type.
const WILDCARD_PRINCIPAL: &str = "User:*";
/// The resource that Kafka tries first when it looks for any allowed resource.
const ARBITRARY_NAME: &str = "hardcode";

/// The settings of Kafka's `StandardAuthorizer`. The ACLs are in the image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    /// `super.users`
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_everyone_if_no_acl_found: bool,
}

/// An action to authorize, without the name of the resource.
#[derive(Debug, Clone, Copy)]
pub struct Action<'a> {
    /// The identity of the peer.
    pub principal: &'a Principal,
    /// The groups of the peer.
    pub groups: &'a Groups,
    /// The address of the peer.
    pub host: IpAddr,
    /// What the peer wants to do.
    pub operation: AclOperation,
    pub resource_type: ResourceType,
}

/// The reason for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule<'a> {
    /// The principal is in `super.users`.
    SuperUser,
    /// This ACL allows or denies the action.
    MatchingAcl(&'a Acl),
    /// This DENY is for a group, and the peer may be a member.
    UnknownGroups(&'a Acl),
    /// No ACL covers the resource, and such resources are open.
    DefaultAllow,
    /// No ACL allows the action.
    DefaultDeny,
    /// The node has not caught up with the ACLs since its start.
    NotReady,
}

/// A peer with its authorizer, for authorization after the peer's request has completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requester {
    /// The authorizer of this node.
    pub authorizer: Arc<Authorizer>,
    /// The identity of the peer.
    pub principal: Principal,
    /// The groups of the peer.
    pub groups: Groups,
    /// The address of the peer.
    pub host: IpAddr,
}

impl Authorizer {
    /// Whether the principal may do everything, whatever the ACLs say.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.super_users.contains(principal)
    }

    /// Decides an action on the resource with this name. The resource need not exist.
    pub fn decide<'a>(&self, image: &'a MetadataImage, action: Action<'_>, name: &str) -> Rule<'a> {
        if self.is_super_user(action.principal) {
            return Rule::SuperUser;
        }
        let mut acls = image.acls.for_resource(action.resource_type, name).peekable();
        if self.allow_everyone_if_no_acl_found && acls.peek().is_none() {
            return Rule::DefaultAllow;
        }
        let mut rule = Rule::DefaultDeny;
        for acl in acls.filter(|acl| action.matches(acl, image)) {
            match acl.permission {
                Permission::Allow if matches!(rule, Rule::UnknownGroups(_)) => {}
                Permission::Allow => rule = Rule::MatchingAcl(acl),
                _ if names(acl, action.principal, action.groups) => return Rule::MatchingAcl(acl),
                _ => rule = Rule::UnknownGroups(acl),
            }
        }
        rule
    }

    /// Whether the action is allowed on at least one resource of its type (KIP-679). Reads all ACLs of that type.
    pub fn allows_any(&self, image: &MetadataImage, action: Action<'_>) -> bool {
        let allows = |name: &str| self.decide(image, action, name).allows();
        let leaves_a_name = |acl: &Acl| {
            let name = &*acl.resource_name;
            match acl.pattern_type {
                // A literal DENY excludes only one name from a prefix. No topic has a name with a NUL.
                PatternType::Prefixed => allows(&format!("{name}\0")),
                _ => allows(name),
            }
        };
        let mut acls = image.acls.of_type(action.resource_type);
        allows(ARBITRARY_NAME) || acls.any(|acl| action.matches(acl, image) && leaves_a_name(acl))
    }

    /// Whether a peer may act as a node of the cluster.
    pub fn allows_cluster_action(
        &self,
        image: &MetadataImage,
        principal: &Principal,
        groups: &Groups,
        host: IpAddr,
    ) -> bool {
        let (operation, resource_type) = (AclOperation::ClusterAction, ResourceType::Cluster);
        self.decide(image, Action { principal, groups, host, operation, resource_type }, CLUSTER_NAME).allows()
    }
}

/// Whether an ACL applies to a peer, whatever its host and its operation.
///
/// Unknown groups count only if a broker reads groups. Otherwise an upgrade alone would put stored ACLs in force.
pub fn is_about(image: &MetadataImage, acl: &Acl, principal: &Principal, groups: &Groups) -> bool {
    names(acl, principal, groups) || *groups == Groups::Unknown && acl.denies_group() && image.applies_group_acls()
}

/// Whether an ACL names this principal, one of its known groups, or all principals.
fn names(acl: &Acl, principal: &Principal, groups: &Groups) -> bool {
    [principal.as_str(), WILDCARD_PRINCIPAL].contains(&&*acl.principal)
        || acl.group().is_some_and(|group| groups.contains(group))
}

/// Whether this is an ALLOW for another spelling of an address, and the cluster's level does not apply it yet.
pub fn is_dormant(acl: &Acl, features: &FeaturesImage) -> bool {
    acl.permission == Permission::Allow && !features.allows_address_spellings() && acl.has_other_spelling()
}

impl Action<'_> {
    /// Whether an ACL is about this principal, host and operation.
    fn matches(&self, acl: &Acl, image: &MetadataImage) -> bool {
        let is_implied = acl.permission == Permission::Allow && implies(acl.operation, self.operation);
        (acl.operation == self.operation || acl.operation == AclOperation::All || is_implied)
            && is_about(image, acl, self.principal, self.groups)
            && self.is_from_host(acl, &image.features)
    }

    /// A DENY of a network matches if Kafka 4.4 would match it on any machine. An ALLOW matches only if it would on every machine.
    ///
    /// Earlier releases stored any host, and ignored networks and other spellings of an address. An upgrade alone must not
    /// put such an ALLOW in force.
    fn is_from_host(&self, acl: &Acl, features: &FeaturesImage) -> bool {
        if &*acl.host == WILDCARD {
            return true;
        }
        if !acl.names_network() {
            return acl.address() == Some(self.host.to_canonical()) && !is_dormant(acl, features);
        }
        let zones = match acl.permission {
            Permission::Allow if features.has_network_acls() => Zones::Numeric,
            Permission::Allow => return false,
            _ => Zones::Any,
        };
        Network::parse(&acl.host, zones).is_ok_and(|network| network.contains(self.host))
    }
}

impl<'a> Rule<'a> {
    /// The ACL for one of the peer's groups, if one has decided the action.
    pub fn group_acl(self) -> Option<&'a Acl> {
        if let Self::MatchingAcl(acl) = self { acl.group().map(|_| acl) } else { None }
    }

    /// The cause and the remedy of a denial that the ACL alone does not explain.
    pub fn advice(self) -> Option<String> {
        matches!(self, Self::UnknownGroups(_)).then(|| {
            format!(
                "The login's groups are unknown. A delegation token has none; an OAuth token needs the claim that \
                 sasl.oauthbearer.groups.claim.name names on this node. If that name is right, and the provider omits \
                 only an empty claim, set {OMITTED_IF_EMPTY}=true"
            )
        })
    }

    /// Whether the action is allowed.
    pub fn allows(self) -> bool {
        match self {
            Self::SuperUser | Self::DefaultAllow => true,
            Self::MatchingAcl(acl) => acl.permission == Permission::Allow,
            Self::UnknownGroups(_) | Self::DefaultDeny | Self::NotReady => false,
        }
    }
}

/// Formats the rule as Kafka's authorizer log does.
impl fmt::Display for Rule<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::MatchingAcl(acl) | Self::UnknownGroups(acl)) = self else { return fmt::Debug::fmt(self, formatter) };
        let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
        write!(
            formatter,
            "MatchingAcl(acl=StandardAcl[resourceType={resource_type}, resourceName={resource_name}, \
             patternType={pattern_type}, principal={principal}, host={host}, operation={operation}, \
             permissionType={permission}])"
        )
    }
}

impl Requester {
    /// Whether the peer has the DESCRIBE permission on a topic.
    pub fn may_describe_topic(&self, image: &MetadataImage, topic: &str) -> bool {
        let (operation, resource_type) = (AclOperation::Describe, ResourceType::Topic);
        let action =
            Action { principal: &self.principal, groups: &self.groups, host: self.host, operation, resource_type };
        self.authorizer.decide(image, action, topic).allows()
    }
}

/// The operations that Kafka defines for a type of resource (`AclEntry.supportedOperations`).
pub fn operations_of(resource_type: ResourceType) -> &'static [AclOperation] {
    use AclOperation::{
        Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs, DescribeTokens,
        IdempotentWrite, Read, TwoPhaseCommit, Write,
    };
    match resource_type {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
        ResourceType::Unknown | ResourceType::Any => &[],
    }
}

/// Whether the permission for one operation includes another. A DENY includes nothing.
fn implies(allowed: AclOperation, wanted: AclOperation) -> bool {
    use AclOperation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    matches!((allowed, wanted), (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs))
}
