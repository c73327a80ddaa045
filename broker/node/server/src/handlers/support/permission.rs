//! The permissions that an API needs, and how its handler checks them.
//!
//! Each line of `apis!` lists operations on types of resources, such as `[Read OnGroup, Read OnTopic]`. The handler gets one
//! argument for each, and supplies the names of the resources. A line without a list does not compile. Neither does a handler
//! that lacks an argument, never uses it, or drops the result of a check.
//!
//! A node without an authorizer uses that of the controllers for changes of the cluster, and allows everything else.
//! Source: `AuthHelper`.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use milena_metadata::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use milena_metadata::authorizer::{Action, Authorizer, Requester, Rule, operations_of};
use milena_metadata::image::MetadataImage;
use milena_metrics::activity::{Denied, RefusalKind};
use milena_protocol::api::key_of;

use super::own;
use crate::handlers::context::{ConnectionInfo, Context};

/// The APIs that Kafka's controller authorizes, and DescribeDelegationToken, whose response has the passwords of tokens.
const OF_CONTROLLERS: [i16; 21] = [
    key_of("CreateTopics"),
    key_of("DeleteTopics"),
    key_of("CreateAcls"),
    key_of("DeleteAcls"),
    key_of("AlterConfigs"),
    key_of("CreatePartitions"),
    key_of("CreateDelegationToken"),
    key_of("DescribeDelegationToken"),
    key_of("ElectLeaders"),
    key_of("IncrementalAlterConfigs"),
    key_of("AlterPartitionReassignments"),
    key_of("ListPartitionReassignments"),
    key_of("AlterClientQuotas"),
    key_of("AlterUserScramCredentials"),
    key_of("DescribeQuorum"),
    key_of("UpdateFeatures"),
    key_of("UnregisterBroker"),
    key_of("AddRaftVoter"),
    key_of("RemoveRaftVoter"),
    key_of("UpdateRaftVoter"),
    key_of("UnregisterController"),
];

/// The permission for an operation on resources of one type.
#[derive(Debug, Clone, Copy)]
pub(crate) struct On<R> {
    operation: AclOperation,
    resource: PhantomData<R>,
}

/// The permission for an operation on the cluster. Its checks need no resource name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OnCluster(On<Cluster>);

pub(crate) type OnTopic = On<Topic>;
pub(crate) type OnGroup = On<Group>;
pub(crate) type OnTransactionalId = On<TransactionalId>;
pub(crate) type OnDelegationToken = On<DelegationToken>;
pub(crate) type OnUser = On<User>;

/// A type of resource.
pub(crate) trait Resource: Copy {
    const TYPE: ResourceType;
    /// The error for a denied operation.
    const DENIED: ResponseError;
}

macro_rules! resources {
    ($($name:ident: $denied:ident;)*) => {$(
        #[derive(Debug, Clone, Copy)]
        pub(crate) enum $name {}

        impl Resource for $name {
            const TYPE: ResourceType = ResourceType::$name;
            const DENIED: ResponseError = ResponseError::$denied;
        }
    )*};
}

resources! {
    Topic: TopicAuthorizationFailed;
    Group: GroupAuthorizationFailed;
    Cluster: ClusterAuthorizationFailed;
    TransactionalId: TransactionalIdAuthorizationFailed;
    DelegationToken: DelegationTokenAuthorizationFailed;
    User: DelegationTokenAuthorizationFailed;
}

impl<R: Resource> On<R> {
    /// For `apis!` only: handlers get their permissions as arguments.
    pub(crate) const fn listed(operation: AclOperation) -> Self {
        Self { operation, resource: PhantomData }
    }

    /// Authorizes the operation on a resource that the request names, and logs the decision.
    pub(crate) fn check(self, context: &Context<'_>, name: &str) -> Result<(), ResponseError> {
        let node = context.node;
        let Some(authorizer) = &self.authorizer(context) else { return Ok(()) };
        let (image, action) = (current_image(context, authorizer), self.action(context));
        let rule = image.as_ref().map_or(Rule::NotReady, |image| authorizer.decide(image, action, name));
        node.authorizer_log.write(&*node.clock, context.api_name(), action, name, rule);
        remember_group(context, rule);
        if rule.allows() {
            return Ok(());
        }

        let (operation, resource_type) = (self.operation.to_string(), format!("{:?}", R::TYPE));
        let mut reason = format!("{} needs {operation} on a {resource_type} resource", context.api_name());
        reason.extend(rule.group_acl().map(|acl| format!(", which is denied to {}", acl.principal)));
        reason.extend(rule.advice().map(|advice| format!(". {advice}")));
        let (who, denied) =
            (&context.connection.state.connected, Denied { operation, resource_type, name: name.to_owned() });
        node.counters.clients.refuse(node.now(), who, RefusalKind::Authorization, &reason, Some(denied));
        Err(R::DENIED)
    }

    /// Authorizes without logging. Use it to filter a list, or where another permission would also be sufficient.
    #[must_use]
    pub(crate) fn allows(self, context: &Context<'_>, name: &str) -> bool {
        let Some(authorizer) = &self.authorizer(context) else { return true };
        let Some(image) = current_image(context, authorizer) else { return false };
        let rule = authorizer.decide(&image, self.action(context), name);
        remember_group(context, rule);
        rule.allows()
    }

    /// Whether the operation is allowed on at least one resource.
    #[must_use]
    pub(crate) fn allows_any(self, context: &Context<'_>) -> bool {
        let Some(authorizer) = &self.authorizer(context) else { return true };
        current_image(context, authorizer).is_some_and(|image| authorizer.allows_any(&image, self.action(context)))
    }

    /// All operations that the client may do on a resource, as a bit set of their codes (KIP-430).
    pub(crate) fn authorized_operations(context: &Context<'_>, name: &str) -> i32 {
        let allowed = operations_of(R::TYPE).iter().filter(|operation| Self::listed(**operation).allows(context, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.id())
    }

    /// The authorizer for this check. A node without one must not let its clients change a cluster that is secured.
    fn authorizer<'a>(self, context: &Context<'a>) -> Option<Cow<'a, Arc<Authorizer>>> {
        match &context.node.config.authorizer {
            Some(own) => Some(Cow::Borrowed(own)),
            None if is_for_controllers(context.key, self.operation) => {
                let is_current = context.node.has_current_acls.load(Ordering::Acquire);
                let authorizer = context.node.controller.authorizer();
                if authorizer.is_none() && !is_current {
                    context.connection.state.is_unchecked.store(true, Ordering::Relaxed);
                }
                authorizer.map(Cow::Owned)
            }
            None => None,
        }
    }

    fn action<'a>(self, context: &Context<'a>) -> Action<'a> {
        let ConnectionInfo { principal, groups, peer, .. } = context.connection;
        Action { principal, groups, host: peer.ip(), operation: self.operation, resource_type: R::TYPE }
    }
}

impl OnCluster {
    /// See [`On::listed`].
    pub(crate) const fn listed(operation: AclOperation) -> Self {
        Self(On::listed(operation))
    }

    /// See [`On::check`].
    pub(crate) fn check(self, context: &Context<'_>) -> Result<(), ResponseError> {
        self.0.check(context, CLUSTER_NAME)
    }

    /// See [`On::allows`].
    #[must_use]
    pub(crate) fn allows(self, context: &Context<'_>) -> bool {
        self.0.allows(context, CLUSTER_NAME)
    }

    /// As [`Self::check`], with the error code and the message of the APIs that name the missing permission.
    pub(crate) fn require(self, context: &Context<'_>) -> Result<(), (i16, Option<StrBytes>)> {
        self.check(context).map_err(|error| {
            let message = format!("Request {} needs {} permission.", context.api_name(), self.0.operation);
            (error.code(), Some(StrBytes::from_string(message)))
        })
    }

    /// See [`On::authorized_operations`]. The set is empty for a client without this permission.
    pub(crate) fn authorized_operations(self, context: &Context<'_>) -> i32 {
        self.check(context).map_or(0, |()| On::<Cluster>::authorized_operations(context, CLUSTER_NAME))
    }
}

/// Whether a check guards work of the controller. Several APIs create topics, and our own requests change mirrors,
/// elect leaders and delete topics.
fn is_for_controllers(key: i16, operation: AclOperation) -> bool {
    match operation {
        AclOperation::Create => true,
        AclOperation::Alter | AclOperation::Delete if own::name(key).is_some() => true,
        _ => OF_CONTROLLERS.contains(&key),
    }
}

/// Call it before a client's change goes to the controller. If this node allowed the change before it had met the other
/// controllers, and one of them has an authorizer, the client must send it again.
pub(crate) async fn confirm(context: &Context<'_>, timeout: Duration) -> Result<(), ResponseError> {
    if context.connection.state.is_unchecked.load(Ordering::Relaxed) {
        Box::pin(crate::current_acls::reach_controller(context.node, timeout)).await?;
        if context.node.controller.authorizer().is_some() {
            return Err(ResponseError::NotController);
        }
    }
    Ok(())
}

/// Keeps the group of a deciding ACL for the audit log and the console.
fn remember_group(context: &Context<'_>, rule: Rule<'_>) {
    let Some(acl) = rule.group_acl() else { return };
    let state = &context.connection.state;
    state.deciding_groups.lock().add(rule);
    if rule.allows() {
        state.connected.add_allowing_group(&acl.principal);
    }
}

/// The metadata image for authorization. `None` if its ACLs may be stale, unless the client is a super user.
fn current_image(context: &Context<'_>, authorizer: &Authorizer) -> Option<Arc<MetadataImage>> {
    let is_current = context.node.has_current_acls.load(Ordering::Acquire);
    (is_current || authorizer.is_super_user(&context.connection.principal)).then(|| context.node.image())
}

/// The client, for a coordinator that decides later which topics it may see. `None` without an authorizer.
pub(crate) fn requester(context: &Context<'_>) -> Option<Requester> {
    let authorizer = Arc::clone(context.node.config.authorizer.as_ref()?);
    let ConnectionInfo { principal, groups, peer, .. } = context.connection;
    Some(Requester { authorizer, principal: principal.clone(), groups: groups.clone(), host: peer.ip() })
}
