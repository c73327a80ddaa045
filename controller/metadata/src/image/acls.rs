//! All ACLs, indexed by resource pattern.

use std::sync::Arc;

use imbl::OrdMap;
use uuid::Uuid;

use crate::acl::{Acl, PatternType, ResourceType, WILDCARD};
use crate::record::{AccessControlEntryRecord, Record};

/// The ACLs of one pattern, each with its id.
type Entries = OrdMap<Arc<Acl>, Uuid>;
/// The patterns of one resource type and pattern type, by name.
type Patterns = OrdMap<Arc<str>, Entries>;

/// All ACLs. No ACL exists twice.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclsImage {
    by_id: OrdMap<Uuid, Arc<Acl>>,
    /// Contains no empty maps.
    patterns: OrdMap<(ResourceType, PatternType), Patterns>,
}

impl AclsImage {
    /// Whether there is no ACL.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// All ACLs. Those of one pattern are adjacent.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.patterns.values().flat_map(Patterns::values).flat_map(acls)
    }

    /// The ACLs of all resources of one type.
    pub fn of_type(&self, resource_type: ResourceType) -> impl Iterator<Item = &Acl> {
        let of_type = self.patterns.iter().filter(move |((other, _), _)| *other == resource_type);
        of_type.flat_map(|(_, patterns)| patterns.values()).flat_map(acls)
    }

    /// The ACLs that apply to one resource: by its name, by the wildcard, or by a prefix of its name.
    pub fn for_resource<'a>(&'a self, resource_type: ResourceType, name: &str) -> impl Iterator<Item = &'a Acl> {
        let patterns = |pattern_type| self.patterns.get(&(resource_type, pattern_type));
        let literal = |name: &str| patterns(PatternType::Literal)?.get(name);
        let wildcard = literal(WILDCARD).filter(|_| name != WILDCARD);
        let prefixed = patterns(PatternType::Prefixed).into_iter().flat_map(move |all| prefixes_of(name, all));
        literal(name).into_iter().chain(wildcard).chain(prefixed).flat_map(acls)
    }

    /// The id of an ACL that exists.
    pub(crate) fn id_of(&self, acl: &Acl) -> Option<Uuid> {
        self.patterns.get(&(acl.resource_type, acl.pattern_type))?.get(&acl.resource_name)?.get(acl).copied()
    }

    pub(crate) fn by_id(&self, id: Uuid) -> Option<&Acl> {
        self.by_id.get(&id).map(|acl| &**acl)
    }

    pub(crate) fn has_id(&self, id: Uuid) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Returns `None` if the id or the ACL exists already.
    pub(super) fn insert(&mut self, id: Uuid, acl: &Acl) -> Option<()> {
        if self.has_id(id) || self.id_of(acl).is_some() {
            return None;
        }
        let acl = Arc::new(acl.clone());
        let patterns = self.patterns.entry((acl.resource_type, acl.pattern_type)).or_default();
        patterns.entry(Arc::clone(&acl.resource_name)).or_default().insert(Arc::clone(&acl), id);
        self.by_id.insert(id, acl);
        Some(())
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<()> {
        let acl = self.by_id.remove(&id)?;
        let types = (acl.resource_type, acl.pattern_type);
        let patterns = self.patterns.get_mut(&types)?;
        let entries = patterns.get_mut(&acl.resource_name)?;
        entries.remove(&acl);
        if entries.is_empty() {
            patterns.remove(&acl.resource_name);
        }
        if patterns.is_empty() {
            self.patterns.remove(&types);
        }
        Some(())
    }

    pub(super) fn records(&self, records: &mut Vec<Record>) {
        for (id, acl) in &self.by_id {
            records.push(Record::AccessControlEntry(AccessControlEntryRecord { id: *id, acl: Acl::clone(acl) }));
        }
    }
}

fn acls(entries: &Entries) -> impl Iterator<Item = &Acl> {
    entries.keys().map(|acl| &**acl)
}

/// The patterns that are prefixes of `name`, the longest first.
///
/// Each step looks at the last pattern that does not sort after `name`. If that pattern is not a prefix of `name`, then
/// no prefix is longer than the part that the two share. The search therefore skips unrelated patterns, however many
/// there are.
fn prefixes_of<'a>(mut name: &str, patterns: &'a Patterns) -> impl Iterator<Item = &'a Entries> {
    std::iter::from_fn(move || {
        while !name.is_empty() {
            let (pattern, entries) = patterns.get_prev(name)?;
            let shared = pattern.bytes().zip(name.bytes()).take_while(|(left, right)| left == right).count();
            if shared == pattern.len() {
                name = &name[..name.floor_char_boundary(shared.saturating_sub(1))];
                return Some(entries);
            }
            name = &name[..name.floor_char_boundary(shared)];
        }
        None
    })
}
