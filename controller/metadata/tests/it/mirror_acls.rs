//! The ACLs that mirrors copy.

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use milena_metadata::acl::Permission::{self, Allow, Deny};
use milena_metadata::acl::{Acl, AclOperation, CLUSTER_NAME, PatternType, ResourceType};
use milena_metadata::image::METADATA_VERSION;
use milena_metadata::mirror::{ChangeMirror, MirrorChange, NEXT_BATCH};
use milena_metadata::{Operation, Response};

use crate::features::formatted;
use crate::mirrors::{accepts, change, creation};
use crate::support::{Cluster, text};

fn acl(permission: Permission, user: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        resource_name: "t".into(),
        pattern_type: PatternType::Literal,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: AclOperation::Read,
        permission,
    }
}

fn with_mirrors(metadata_version: i16) -> Cluster {
    let mut cluster = formatted(&[(METADATA_VERSION, metadata_version)]);
    accepts(&mut cluster, "old", creation("source"));
    accepts(&mut cluster, "second", creation("third"));
    cluster
}

fn copy(cluster: &mut Cluster, mirror: &str, users: &[&str]) {
    accepts(cluster, mirror, MirrorChange::Acls(users.iter().map(|user| acl(Allow, user)).collect()));
}

fn operator_allows(cluster: &mut Cluster, user: &str) {
    let wanted = AclCreation::default()
        .with_resource_type(ResourceType::Topic.id())
        .with_resource_name(text("t"))
        .with_resource_pattern_type(PatternType::Literal.id())
        .with_principal(text(&format!("User:{user}")))
        .with_host(text("*"))
        .with_operation(AclOperation::Read.id())
        .with_permission_type(Allow.id());
    cluster
        .run(Operation::CreateAcls { version: 3, request: CreateAclsRequest::default().with_creations(vec![wanted]) });
}

fn users(cluster: &Cluster) -> Vec<&str> {
    cluster.image.acls.iter().map(|acl| acl.principal.trim_start_matches("User:")).collect()
}

#[test]
fn a_mirror_removes_only_the_acls_that_nobody_else_has_made() {
    let cluster = &mut with_mirrors(33);
    operator_allows(cluster, "before");
    copy(cluster, "old", &["after", "before", "copied", "shared"]);
    operator_allows(cluster, "after");
    copy(cluster, "second", &["shared"]);
    assert_eq!(users(cluster), ["after", "before", "copied", "shared"]);

    copy(cluster, "old", &[]);
    assert_eq!(users(cluster), ["after", "before", "shared"]);
    copy(cluster, "second", &[]);
    assert_eq!(users(cluster), ["after", "before"]);
}

#[test]
fn the_acls_of_a_deleted_mirror_become_the_operators() {
    let cluster = &mut with_mirrors(33);
    copy(cluster, "old", &["kept"]);
    accepts(cluster, "old", MirrorChange::Delete);
    accepts(cluster, "old", creation("source"));
    copy(cluster, "old", &[]);
    assert_eq!(users(cluster), ["kept"]);
}

#[test]
fn a_deny_that_cannot_be_copied_holds_back_the_allow_that_it_limits() {
    let of_cluster =
        Acl { resource_type: ResourceType::Cluster, resource_name: CLUSTER_NAME.into(), ..acl(Allow, "c") };
    let of_network = Acl { host: "192.0.2.0/24".into(), ..acl(Deny, "a") };
    let source = MirrorChange::Acls(vec![of_cluster, of_network, acl(Allow, "*"), acl(Allow, "a"), acl(Allow, "b")]);

    let older = &mut with_mirrors(31);
    let refused = change(older, "old", source.clone()).refused;
    assert!(
        refused.len() == 3 && refused[0].0.contains("192.0.2.0/24") && refused[0].1.contains("CIDR"),
        "{refused:?}"
    );
    assert_eq!(users(older), ["b"]);

    let newer = &mut with_mirrors(32);
    accepts(newer, "old", source);
    assert_eq!(users(newer), ["*", "a", "a", "b"]);
}

#[test]
fn many_acls_come_in_batches_that_begin_with_every_deny() {
    let cluster = &mut with_mirrors(33);
    let acls = (0..5000).map(|number| acl(Allow, &number.to_string())).chain([acl(Deny, "z")]).collect();
    let operation = Operation::ChangeMirror(ChangeMirror { mirror: "old".into(), change: MirrorChange::Acls(acls) });
    let Response::ChangeMirror(first) = cluster.run(operation.clone()).response else { panic!("another answer") };
    assert_eq!(first.refused[0].1, NEXT_BATCH);
    assert_eq!((users(cluster).len(), users(cluster).last().copied()), (5000, Some("z")));
    cluster.run(operation);
    assert_eq!(users(cluster).len(), 5001);
}
