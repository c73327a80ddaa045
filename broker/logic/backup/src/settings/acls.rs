//! Which saved ACLs a restore creates.
//!
//! A selection never yields an ALLOW without the saved DENYs that restrict it, or an ALLOW for a known topic or group
//! that is not selected.

use std::collections::BTreeSet;

use crate::manifest::Acl;

/// Kafka's code of a resource type.
pub const TOPIC: i8 = 2;
/// Kafka's code of a resource type.
pub const GROUP: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;

/// The resources whose ACLs are restored, as pairs of a type and a name.
#[derive(Debug, Default)]
pub struct Scope {
    pub selected: BTreeSet<(i8, String)>,
    pub excluded: BTreeSet<(i8, String)>,
    /// Whether to leave out the ACLs that apply to no resource of either set, such as those of the cluster.
    pub is_narrow: bool,
}

impl Scope {
    /// The ACLs to create.
    pub fn missing(&self, saved: &[Acl], present: &[Acl]) -> Vec<Acl> {
        let present: BTreeSet<&Acl> = present.iter().collect();
        let (denials, mut grants): (Vec<&Acl>, Vec<&Acl>) =
            saved.iter().filter(|acl| !present.contains(acl)).partition(|acl| acl.is_denial());
        grants.retain(|acl| self.includes(acl));

        let is_needed = |denial: &&Acl| {
            self.includes(denial)
                || denial.applies_to_any(&self.selected)
                || grants.iter().any(|grant| grant.overlaps(denial))
        };
        denials.into_iter().filter(is_needed).chain(grants.iter().copied()).cloned().collect()
    }

    fn includes(&self, acl: &Acl) -> bool {
        !acl.applies_to_any(&self.excluded) && (!self.is_narrow || acl.applies_to_any(&self.selected))
    }
}

impl Acl {
    pub fn is_denial(&self) -> bool {
        self.permission_type == DENY
    }

    /// Whether it has a prefix or the wildcard instead of one resource's name.
    pub fn is_pattern(&self) -> bool {
        self.pattern_type == PREFIXED || self.resource_name == "*"
    }

    /// The text with which the names of all its resources begin.
    fn prefix(&self) -> &str {
        if self.pattern_type != PREFIXED && self.resource_name == "*" { "" } else { &self.resource_name }
    }

    pub fn applies_to(&self, resource_type: i8, name: &str) -> bool {
        self.resource_type == resource_type
            && if self.is_pattern() { name.starts_with(self.prefix()) } else { name == self.resource_name }
    }

    fn applies_to_any(&self, resources: &BTreeSet<(i8, String)>) -> bool {
        let first = resources.range((self.resource_type, self.prefix().to_owned())..).next();
        first.is_some_and(|(resource_type, name)| self.applies_to(*resource_type, name))
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.applies_to(other.resource_type, other.prefix()) || other.applies_to(self.resource_type, self.prefix())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+` allows, and `-` denies. `~` follows a prefix, and `cluster` is not a topic.
    fn acls(words: &str) -> Vec<Acl> {
        let acl = |word: &str| Acl {
            resource_type: if word.ends_with("cluster") { 4 } else { TOPIC },
            resource_name: word.trim_matches(['+', '-', '~']).to_owned(),
            pattern_type: if word.ends_with('~') { PREFIXED } else { 3 },
            principal: "User:ann".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission_type: if word.starts_with('-') { DENY } else { 3 },
        };
        words.split_whitespace().map(acl).collect()
    }

    #[test]
    fn a_selection_opens_nothing_else_and_keeps_the_denials() {
        let topics = |names: &str| names.split_whitespace().map(|name| (TOPIC, name.to_owned())).collect();
        for (selected, excluded, is_narrow, saved, present, missing) in [
            ("", "", false, "+a +* -b +cluster", "+a +new", "-b +* +cluster"),
            ("a", "b", true, "+a +ab +b +* +cluster -b", "", "+a"),
            ("a", "b", false, "+a +b +* +cluster -b -c", "", "-c +a +cluster"),
            ("ab", "ac", true, "+a~ +ab~ -* -a~ -ac", "", "-* -a~ +ab~"),
            ("ab", "", true, "+a~ -a.secret -ax~ -b", "", "-a.secret -ax~ +a~"),
        ] {
            let scope = Scope { selected: topics(selected), excluded: topics(excluded), is_narrow };
            assert_eq!(scope.missing(&acls(saved), &acls(present)), acls(missing), "{saved}");
        }
    }
}
