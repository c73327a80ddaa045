//! The identity of a peer, as Kafka's `KafkaPrincipal` has it, and its groups.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// A type and a name, such as `User:alice`. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    /// `type:name`, which is how ACLs and `super.users` name it.
    text: Arc<str>,
    type_length: usize,
}

impl Principal {
    /// A principal of any type.
    pub fn new(principal_type: &str, name: &str) -> Self {
        Self { text: format!("{principal_type}:{name}").into(), type_length: principal_type.len() }
    }

    /// A principal of the type that all authenticated peers have.
    pub fn user(name: &str) -> Self {
        Self::new("User", name)
    }

    /// The principal of a peer that did not authenticate.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Reads `type:name`. The name may contain colons.
    pub fn parse(text: &str) -> Option<Self> {
        text.split_once(':').map(|(principal_type, name)| Self::new(principal_type, name))
    }

    /// The part before the colon.
    pub fn principal_type(&self) -> &str {
        &self.text[..self.type_length]
    }

    /// The part after the colon.
    pub fn name(&self) -> &str {
        &self.text[self.type_length + 1..]
    }

    /// `type:name`.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

/// The groups of a peer, as its identity provider names them. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Groups {
    /// The login does not show the groups of its user, who may be a member of any.
    Unknown,
    /// All groups of the peer. `None` if it has none.
    Known(Option<Arc<BTreeSet<Box<str>>>>),
}

impl Groups {
    /// The groups of a login that has none.
    pub const NONE: Self = Self::Known(None);

    /// Whether no group is known.
    pub fn is_empty(&self) -> bool {
        !matches!(self, Self::Known(Some(_)))
    }

    /// Whether the peer is known to be a member of the group with this name.
    pub fn contains(&self, name: &str) -> bool {
        matches!(self, Self::Known(Some(names)) if names.contains(name))
    }
}

impl Default for Groups {
    fn default() -> Self {
        Self::NONE
    }
}

impl<'a> FromIterator<&'a str> for Groups {
    fn from_iter<I: IntoIterator<Item = &'a str>>(names: I) -> Self {
        let names: BTreeSet<Box<str>> = names.into_iter().map(Box::from).collect();
        Self::Known((!names.is_empty()).then(|| Arc::new(names)))
    }
}
