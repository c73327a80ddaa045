//! Client quotas (KIP-546): their kinds, and the entities that they are set on.

use std::sync::Arc;

use crate::config_def::ConfigType;

/// What a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKind {
    /// New connections a second from one IP address.
    ConnectionRate,
    /// Bytes a second in Fetch responses.
    Fetch,
    /// Partitions created or deleted a second.
    ControllerMutation,
    /// Bytes a second in Produce requests.
    Produce,
    /// Percent of the time of one thread.
    Request,
}

impl QuotaKind {
    /// All kinds, sorted by key.
    pub const ALL: [Self; 5] =
        [Self::ConnectionRate, Self::Fetch, Self::ControllerMutation, Self::Produce, Self::Request];

    /// The kind with this key.
    pub fn from_key(key: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.key() == key)
    }

    /// Kafka's configuration key.
    pub fn key(self) -> &'static str {
        match self {
            Self::ConnectionRate => "connection_creation_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::ControllerMutation => "controller_mutation_rate",
            Self::Produce => "producer_byte_rate",
            Self::Request => "request_percentage",
        }
    }

    /// The type that a value must fit into.
    pub fn value_type(self) -> ConfigType {
        match self {
            Self::ConnectionRate => ConfigType::Int,
            Self::Fetch | Self::Produce => ConfigType::Long,
            Self::ControllerMutation | Self::Request => ConfigType::Double,
        }
    }
}

/// The value of a quota. Values are compared bit by bit, so an image with a NaN equals itself.
#[derive(Debug, Clone, Copy)]
pub struct QuotaValue(pub f64);

impl PartialEq for QuotaValue {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for QuotaValue {}

/// One part of an entity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityName {
    /// Each user, client id or address that has no quota of its own.
    Default,
    /// One user, client id or address.
    Named(Arc<str>),
}

impl EntityName {
    /// From the protocol's form, where null is the default.
    pub fn new(name: Option<&str>) -> Self {
        name.map_or(Self::Default, |name| Self::Named(name.into()))
    }

    /// The protocol's form.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

/// The entity that a quota is set on: a user, a client id, both together, or an IP address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity {
    /// An address or a host name.
    pub ip: Option<EntityName>,
    /// The name of a principal.
    pub user: Option<EntityName>,
    /// A `client.id`.
    pub client_id: Option<EntityName>,
}

impl QuotaEntity {
    /// The entity type of addresses.
    pub const IP: &str = "ip";
    /// The entity type of users.
    pub const USER: &str = "user";
    /// The entity type of client ids.
    pub const CLIENT_ID: &str = "client-id";

    /// The part of this type; `None` for an unknown type.
    pub fn part_mut(&mut self, entity_type: &str) -> Option<&mut Option<EntityName>> {
        match entity_type {
            Self::IP => Some(&mut self.ip),
            Self::USER => Some(&mut self.user),
            Self::CLIENT_ID => Some(&mut self.client_id),
            _ => None,
        }
    }

    /// Type and name of each part, in the protocol's form.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let all = [(Self::CLIENT_ID, &self.client_id), (Self::IP, &self.ip), (Self::USER, &self.user)];
        all.into_iter().filter_map(|(entity_type, name)| Some((entity_type, name.as_ref()?.as_str())))
    }
}

/// The sender of a request, as quotas see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaClient {
    /// The name of its principal.
    pub user: Arc<str>,
    /// Its `client.id`, which may be empty.
    pub client_id: Arc<str>,
}

/// The quota that applies to a client.
#[derive(Debug, Clone, PartialEq)]
pub struct Quota {
    /// The limit, in the unit of its kind.
    pub limit: f64,
    /// All clients with the same account share the limit.
    pub account: QuotaEntity,
}
