//! The rights of a user, and the actions that a page offers with them. `kafka::rights` requests the rights from the
//! brokers.

use std::{cell::Cell, time::Instant};

use milena_client::Error;

/// An operation of an ACL, with Kafka's code.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    DescribeConfigs = 10,
    AlterConfigs = 11,
}

/// The operations that a user may do on one resource. A negative number means that no broker has reported them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowed(pub(crate) i32);

impl Default for Allowed {
    fn default() -> Self {
        Self(i32::MIN)
    }
}

impl Allowed {
    pub(crate) fn has(self, operation: Operation) -> bool {
        self.0 & (1 << operation as u8) != 0
    }

    /// Whether the operation is allowed, or the rights are unknown.
    pub(crate) fn may(self, operation: Operation) -> bool {
        self.0 < 0 || self.has(operation)
    }

    pub(crate) fn require(self, operation: Operation, resource: &str) -> Result<(), Error> {
        if self.has(operation) { Ok(()) } else { Err(denial(operation, resource)) }
    }
}

pub(crate) fn denial(operation: Operation, resource: &str) -> Error {
    let also = if matches!(operation, Operation::Describe) { "" } else { "Describe and " };
    Error::local("AuthorizationException", format!("You need {also}{operation:?} on {resource}."))
}

/// The rights of a user that the console caches between page loads.
#[derive(Clone, Copy, Default)]
pub(crate) struct Known {
    pub(crate) since: Option<Instant>,
    pub(crate) cluster: Allowed,
    /// The rights on at least one topic. `None` until a page needs them.
    pub(crate) any_topic: Option<Allowed>,
}

/// The user's rights on the resources of one page.
#[derive(Default)]
pub(crate) struct Rights {
    /// The rights on the page's topic or group.
    pub(crate) resource: Cell<Allowed>,
    /// The rights on at least one topic. The names that a prefixed ACL would allow are unknown.
    pub(crate) any_topic: Cell<Allowed>,
}

impl Rights {
    /// Whether a page offers the action with this route.
    pub(crate) fn offer(&self, cluster: Allowed, route: &str) -> bool {
        let (resource, any_topic) = (self.resource.get(), self.any_topic.get());
        match route {
            "create-topic" => cluster.may(Operation::Create) || any_topic.may(Operation::Create),
            "send-again" => any_topic.may(Operation::Write),
            "register-schema" => resource.may(Operation::Write) && any_topic.may(Operation::Write),
            "produce" => resource.may(Operation::Write),
            "reset-offsets" => resource.may(Operation::Read),
            "add-partitions" => resource.may(Operation::Alter),
            "configure-topic" | "delete-schema" => resource.may(Operation::AlterConfigs),
            "delete-topic" | "delete-records" | "delete-group" => resource.may(Operation::Delete),
            "configure-broker" | "set-quota" | "delete-quota" => cluster.may(Operation::AlterConfigs),
            // Users, ACLs, moves and connectors.
            _ => cluster.may(Operation::Alter),
        }
    }
}
