//! The authorizer on images that records made. Recorded scenarios compare patterns and operations with Apache Kafka.

use std::collections::BTreeMap;

use milena_metadata::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use milena_metadata::authorizer::{Action, Authorizer};
use milena_metadata::image::{METADATA_VERSION, MILENA_VERSION};
use milena_metadata::record::{AccessControlEntryRecord, FeatureLevelRecord};
use milena_metadata::{MetadataImage, Record};
use milena_protocol::principal::{Groups, Principal};
use proptest::prelude::*;
use uuid::Uuid;

fn alice_reads(name: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        resource_name: name.into(),
        pattern_type: PatternType::Literal,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    }
}

fn image_with(acl: Acl) -> MetadataImage {
    MetadataImage::from_records(&[Record::AccessControlEntry(AccessControlEntryRecord { id: Uuid::max(), acl })], 0, 0)
}

fn may_alice_read(authorizer: &Authorizer, image: &MetadataImage, host: &str, topic: &str) -> bool {
    let (principal, host) = (&Principal::user("alice"), host.parse().unwrap());
    let action = Action {
        principal,
        groups: &Groups::NONE,
        host,
        operation: AclOperation::Read,
        resource_type: ResourceType::Topic,
    };
    authorizer.decide(image, action, topic).allows()
}

#[test]
fn another_spelling_of_an_address_denies_at_once_and_allows_from_level_10() {
    let may_read = |feature_level, acls: &[Acl], peer| {
        let mut records = vec![Record::FeatureLevel(FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level })];
        for (id, acl) in (1..).map(Uuid::from_u128).zip(acls.iter().cloned()) {
            records.push(Record::AccessControlEntry(AccessControlEntryRecord { id, acl }));
        }
        may_alice_read(&Authorizer::default(), &MetadataImage::from_records(&records, 9, 1), peer, "a")
    };
    for (written, peer, matches, is_as_in_java) in [
        ("10.0.0.1", "10.0.0.1", true, true),
        ("10.0.0.1", "::ffff:10.0.0.1", true, true),
        ("2001:db8:0:0:0:0:0:a", "2001:db8::a", true, true),
        ("2001:db8::a", "2001:db8::a", true, false),
        ("[2001:0DB8::000A]", "2001:db8::a", true, false),
        ("fe80::1%eth0", "fe80::1", true, false),
        ("::ffff:10.0.0.1", "10.0.0.1", true, false),
        ("010.000.0.01", "10.0.0.1", true, false),
        ("10.0.0.1", "10.0.0.10", false, false),
        ("::10.0.0.1", "10.0.0.1", false, false),
        ("localhost", "127.0.0.1", false, false),
        ("cafe", "::ffff:cafe", false, false),
    ] {
        let allow = [Acl { host: written.into(), ..alice_reads("a") }];
        let deny = [alice_reads("a"), Acl { permission: Permission::Deny, ..allow[0].clone() }];
        assert_eq!([9, 10].map(|level| may_read(level, &allow, peer)), [is_as_in_java, matches], "{written}");
        assert_eq!([9, 10].map(|level| may_read(level, &deny, peer)), [!matches; 2], "{written}");
    }
}

#[test]
fn a_network_denies_at_every_level_and_allows_from_level_32() {
    for (feature_level, host, peer, denies, allows) in [
        (32, "10.0.0.0/8", "10.1.2.3", true, true),
        (32, "10.0.0.0/8", "11.0.0.0", false, false),
        (32, "2001:db8::/32", "2001:db8::a", true, true),
        (32, "10.0.0.0/33", "10.0.0.0", false, false),
        (32, "fe80::%eth0/10", "fe80::1", true, false),
        (31, "10.0.0.0/8", "10.1.2.3", true, false),
    ] {
        let may_read = |acls: Vec<Acl>| {
            let mut records =
                vec![Record::FeatureLevel(FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level })];
            for (id, acl) in (1..).map(Uuid::from_u128).zip(acls) {
                records.push(Record::AccessControlEntry(AccessControlEntryRecord { id, acl }));
            }
            let (authorizer, image) = (Authorizer::default(), MetadataImage::from_records(&records, 9, 1));
            let (principal, host) = (&Principal::user("alice"), peer.parse().unwrap());
            let action = Action {
                principal,
                groups: &Groups::NONE,
                host,
                operation: AclOperation::Read,
                resource_type: ResourceType::Topic,
            };
            [authorizer.decide(&image, action, "a").allows(), authorizer.allows_any(&image, action)]
        };
        let allow = Acl { host: host.into(), ..alice_reads("a") };
        let deny = Acl { permission: Permission::Deny, ..allow.clone() };
        assert_eq!(may_read(vec![allow]), [allows; 2], "{host} at {feature_level}");
        assert_eq!(may_read(vec![alice_reads("a"), deny]), [!denies; 2], "{host} at {feature_level}");
    }
}

#[test]
fn a_deny_does_not_stop_a_super_user() {
    let image = image_with(Acl { permission: Permission::Deny, ..alice_reads("*") });
    for (user, is_allowed) in [("alice", true), ("*", false)] {
        let authorizer = Authorizer { super_users: [Principal::user(user)].into(), ..Authorizer::default() };
        assert_eq!(may_alice_read(&authorizer, &image, "::1", "a"), is_allowed, "{user}");
    }
}

fn any_acl() -> impl Strategy<Value = Acl> {
    (r"[ab]{1,2}|\*", "User:(alice|bob)", any::<[bool; 2]>()).prop_map(|(name, user, [is_prefix, denies])| Acl {
        pattern_type: if is_prefix { PatternType::Prefixed } else { PatternType::Literal },
        principal: user.into(),
        permission: if denies { Permission::Deny } else { Permission::Allow },
        ..alice_reads(&name)
    })
}

proptest! {
    /// Kafka once forgot the other ACLs of a resource when one of them was removed. Each step here adds an ACL, or removes it.
    #[test]
    fn cve_2024_27309_decisions_follow_the_remaining_acls(steps in prop::collection::vec(any_acl(), 1..30), is_open: bool) {
        let authorizer = Authorizer { allow_everyone_if_no_acl_found: is_open, ..Authorizer::default() };
        let (mut image, mut model) = (MetadataImage::empty(), BTreeMap::new());
        for (offset, acl) in (1..).zip(steps.iter().chain(&steps).cloned()) {
            let record = if let Some(id) = model.remove(&acl) {
                Record::RemoveAccessControlEntry { id }
            } else {
                let id = Uuid::from_u128(offset as u128);
                model.insert(acl.clone(), id);
                Record::AccessControlEntry(AccessControlEntryRecord { id, acl })
            };
            image = image.apply(&[record], offset, 0).0;
            for topic in ["a", "ab", "abb", "b", "c"] {
                let covering: Vec<&Acl> = model.keys().filter(|acl| acl.covers(topic)).collect();
                let has = |permission| covering.iter().any(|acl| &*acl.principal == "User:alice" && acl.permission == permission);
                let expected = is_open && covering.is_empty() || has(Permission::Allow) && !has(Permission::Deny);
                prop_assert_eq!(may_alice_read(&authorizer, &image, "::1", topic), expected, "{}", topic);
            }
        }
    }
}

#[test]
fn finds_the_acls_that_cover_only_one_ip_family() {
    let acl = |topic, permission, host: &str| Acl { permission, host: host.into(), ..alice_reads(topic) };
    let acls = [
        acl("allowed", Permission::Allow, "0:0:0:0:0:0:0:1"),
        acl("both", Permission::Deny, "10.0.0.0/8"),
        acl("both", Permission::Deny, "fd00::/8"),
        acl("denied", Permission::Allow, "*"),
        acl("denied", Permission::Deny, "10.0.0.1"),
        acl("everyone", Permission::Allow, "*"),
        acl("everyone", Permission::Allow, "10.0.0.1"),
        acl("mapped", Permission::Deny, "::ffff:127.0.0.1"),
        acl("named", Permission::Deny, "localhost"),
        acl("shortened", Permission::Deny, "127.0.0.1"),
        acl("shortened", Permission::Deny, "::1"),
    ];
    assert_eq!(milena_metadata::acl::of_one_ip_family(acls.iter()), [&acls[4], &acls[7], &acls[0]]);
}

#[test]
fn an_acl_for_a_group_applies_to_its_members_and_any_deny_wins() {
    let entries = [
        ("Group:payments", Permission::Allow, "orders"),
        ("Group:guests", Permission::Deny, "orders"),
        ("User:alice", Permission::Allow, "own"),
        ("Group:guests", Permission::Deny, "own"),
        ("Group:payments", Permission::Allow, "wages"),
        ("User:alice", Permission::Deny, "wages"),
        ("Group:*", Permission::Allow, "all"),
        ("User:payments", Permission::Allow, "all"),
    ];
    let records = entries.into_iter().zip(1..).map(|((principal, permission, topic), id)| {
        let acl = Acl { principal: principal.into(), permission, ..alice_reads(topic) };
        Record::AccessControlEntry(AccessControlEntryRecord { id: Uuid::from_u128(id), acl })
    });
    let image = MetadataImage::from_records(&records.collect::<Vec<_>>(), 0, 0);
    let authorizer = Authorizer { super_users: [Principal::new("Group", "admins")].into(), ..Authorizer::default() };

    for (groups, topic, allows, deciding) in [
        ("payments", "orders", true, Some("payments")),
        ("payments guests", "orders", false, Some("guests")),
        ("Payments admins", "orders", false, None),
        ("payments", "own", true, None),
        ("guests", "own", false, Some("guests")),
        ("payments", "wages", false, None),
        ("payments", "all", false, None),
    ] {
        let (principal, host) = (&Principal::user("alice"), [10, 0, 0, 1].into());
        let groups = &groups.split(' ').collect();
        let action =
            Action { principal, groups, host, operation: AclOperation::Read, resource_type: ResourceType::Topic };
        let rule = authorizer.decide(&image, action, topic);
        assert_eq!((rule.allows(), rule.group_acl().and_then(Acl::group)), (allows, deciding), "{groups:?} {topic}");
    }
}
