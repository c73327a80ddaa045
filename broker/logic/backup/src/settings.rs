//! The differences between the settings of a point and those of a running cluster: group offsets, topic configs, ACLs,
//! quotas and SCRAM users.
//!
//! No difference removes an offset, an ACL, a quota or a user. Only a topic's config can be removed.

pub mod acls;
pub mod configs;
pub mod offsets;

use std::collections::BTreeMap;

use crate::manifest::{Quota, Users};

/// What a restore does to the quotas of a cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct QuotaChanges {
    /// Each saved quota that differs, with its present value.
    pub set: Vec<(Quota, Option<String>)>,
    /// The quotas that the point lacks.
    pub kept: Vec<Quota>,
}

impl QuotaChanges {
    pub fn new(saved: &[Quota], present: &[Quota]) -> Self {
        let mut present: BTreeMap<_, _> = present.iter().map(|quota| ((&quota.entity, &quota.key), quota)).collect();
        let mut set = Vec::new();
        for quota in saved {
            let old = present.remove(&(&quota.entity, &quota.key)).map(|old| &old.value);
            if old != Some(&quota.value) {
                set.push((quota.clone(), old.cloned()));
            }
        }
        Self { set, kept: present.into_values().cloned().collect() }
    }
}

/// The saved credentials that the cluster lacks.
pub fn missing_users(saved: &Users, present: &Users) -> Users {
    let mut missing = saved.clone();
    missing.retain(|user, mechanisms| {
        mechanisms.retain(|mechanism, _| !present.get(user).is_some_and(|it| it.contains_key(mechanism)));
        !mechanisms.is_empty()
    });
    missing
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Entity, Manifest};

    fn quota(user: Option<&str>, key: &str, value: &str) -> Quota {
        let entity = Entity::from([("user".to_owned(), user.map(str::to_owned))]);
        Quota { entity, key: key.to_owned(), value: value.to_owned() }
    }

    #[test]
    fn differing_quotas_are_set_and_newer_ones_are_kept() {
        let saved = [quota(None, "a", "1"), quota(Some("ann"), "a", "2"), quota(Some("ann"), "b", "3")];
        let present = [quota(Some(""), "a", "1"), quota(Some("ann"), "a", "2"), quota(Some("ann"), "b", "4")];
        let set = vec![(saved[0].clone(), None), (saved[2].clone(), Some("4".to_owned()))];
        assert_eq!(QuotaChanges::new(&saved, &present), QuotaChanges { set, kept: vec![present[0].clone()] });
    }

    #[test]
    fn a_user_needs_a_password_for_each_missing_mechanism() {
        let user = |name: &str, mechanisms: &[(i8, i32)]| (name.to_owned(), mechanisms.iter().copied().collect());
        let saved = Users::from([user("ann", &[(1, 4096), (2, 8192)]), user("bob", &[(1, 4096)])]);
        let present = Users::from([user("ann", &[(1, 4096)]), user("bob", &[(1, 5000)]), user("eve", &[(2, 4096)])]);
        assert_eq!(missing_users(&saved, &present), Users::from([user("ann", &[(2, 8192)])]));
    }

    #[test]
    fn a_manifest_keeps_its_quotas_and_users() {
        let quotas = Some(vec![quota(None, "request_percentage", &f64::INFINITY.to_string())]);
        let users = Some(Users::from([("ann".to_owned(), BTreeMap::from([(2, 4096)]))]));
        let saved = Manifest { quotas, users, ..Manifest::default() };
        let read: Manifest = serde_json::from_slice(&serde_json::to_vec(&saved).unwrap()).unwrap();
        assert_eq!((read.quotas, read.users), (saved.quotas, saved.users));
    }
}
