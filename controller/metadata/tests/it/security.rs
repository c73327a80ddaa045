//! ACLs, credentials, tokens and quotas. The answers of their APIs are compared with Kafka's in `compat-tests`.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, CreateDelegationTokenRequest,
    CreateTopicsRequest, DeleteAclsRequest,
};
use milena_metadata::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_metadata::decide::MutationQuotas;
use milena_metadata::image::{AclsImage, METADATA_VERSION};
use milena_metadata::quota::QuotaClient;
use milena_metadata::record::{decode_all, encode_all};
use milena_metadata::{MetadataImage, Operation, Response};
use milena_protocol::principal::Principal;
use proptest::prelude::*;

use crate::features::formatted;
use crate::support::{Cluster, text, topic_name};

pub(crate) fn cluster_with_tokens() -> Cluster {
    let mut cluster = Cluster::with_brokers(1);
    cluster.static_config.insert("delegation.token.secret.key".into(), "secret".into());
    cluster
}

fn create_acl(name: &str, pattern_type: PatternType) -> Operation {
    let creation = AclCreation::default()
        .with_resource_type(ResourceType::Topic.id())
        .with_resource_name(text(name))
        .with_resource_pattern_type(pattern_type.id())
        .with_principal(text("User:alice"))
        .with_host(text("*"))
        .with_operation(AclOperation::Read.id())
        .with_permission_type(Permission::Allow.id());
    Operation::CreateAcls { version: 3, request: CreateAclsRequest::default().with_creations(vec![creation]) }
}

fn delete_acls_that_cover(name: Option<&str>) -> Operation {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(ResourceType::Topic.id())
        .with_resource_name_filter(name.map(text))
        .with_pattern_type_filter(PatternType::Match.id())
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(AclOperation::Any.id())
        .with_permission_type(Permission::Any.id());
    Operation::DeleteAcls { version: 3, request: DeleteAclsRequest::default().with_filters(vec![filter; 2]) }
}

fn create_token(lifetime_ms: i64) -> Operation {
    let request = CreateDelegationTokenRequest::default().with_max_lifetime_ms(lifetime_ms);
    Operation::CreateDelegationToken { version: 3, request, requester: Principal::user("alice") }
}

pub(crate) fn one_mutation_a_second() -> Operation {
    let entry = EntryData::default()
        .with_entity(vec![EntityData::default().with_entity_type(text("user")).with_entity_name(None)])
        .with_ops(vec![OpData::default().with_key(text("controller_mutation_rate")).with_value(1.0)]);
    Operation::AlterClientQuotas { version: 1, request: AlterClientQuotasRequest::default().with_entries(vec![entry]) }
}

fn one_of_each() -> [Operation; 4] {
    let upsertion = ScramCredentialUpsertion::default().with_name(text("alice")).with_mechanism(1);
    let upsertion = upsertion.with_iterations(4096).with_salt("pepper".into()).with_salted_password(vec![1; 32].into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
    let credential = Operation::AlterUserScramCredentials { version: 0, request };
    [create_acl("logs", PatternType::Literal), credential, create_token(-1), one_mutation_a_second()]
}

#[test]
fn a_credential_needs_a_short_salt_and_a_salted_password_as_long_as_its_hash() {
    let wrong_length = (93, Some("Invalid salted password length"));
    for (mechanism, salt_bytes, password_bytes, expected) in [
        (1, 1024, 32, (0, None)),
        (2, 16, 64, (0, None)),
        (1, 1025, 32, (93, Some("Salt is too long"))),
        (1, 16, 64, wrong_length),
        (2, 16, 32, wrong_length),
        (1, 16, 0, wrong_length),
    ] {
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text("alice"))
            .with_mechanism(mechanism)
            .with_iterations(4096)
            .with_salt(vec![1; salt_bytes].into())
            .with_salted_password(vec![1; password_bytes].into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
        let decision = Cluster::with_brokers(1).decide(Operation::AlterUserScramCredentials { version: 0, request });
        let Response::AlterUserScramCredentials(response) = decision.response else { panic!("another response") };
        let result = &response.results[0];
        assert_eq!((result.error_code, result.error_message.as_deref()), expected);
    }
}

#[test]
fn the_host_of_a_new_acl_is_checked_by_the_level() {
    let create = |level: i16, host: &str| {
        let Operation::CreateAcls { version, mut request } = create_acl("logs", PatternType::Literal) else { panic!() };
        request.creations[0].host = text(host);
        let decision = formatted(&[(METADATA_VERSION, level)]).run(Operation::CreateAcls { version, request });
        let Response::CreateAcls(response) = decision.response else { panic!("not CreateAcls") };
        let result = &response.results[0];
        assert_eq!(decision.records.len(), usize::from(result.error_code == 0));
        (result.error_code, result.error_message.as_deref().unwrap_or_default().to_owned())
    };
    for (level, host, code, message) in [
        (30, "no address", 0, ""),
        (30, "", 42, "Host pattern cannot be null or empty"),
        (31, "a/b", 35, "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher."),
        (32, "10.0.0.0/8", 0, ""),
        (32, "10.0.0.0/33", 42, "Invalid CIDR notation '10.0.0.0/33': Value [33] not in range [0,32]"),
        (32, "fe80::%eth0/10", 42, "Invalid CIDR notation 'fe80::%eth0/10': Could not parse [fe80::%eth0]"),
    ] {
        assert_eq!(create(level, host), (code, message.to_owned()), "{host}");
    }
    assert_eq!(create(32, &"/".repeat(32_767)).1.len(), 32_767);
}

#[test]
fn a_quota_is_a_finite_number() {
    for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
        let Operation::AlterClientQuotas { version, mut request } = one_mutation_a_second() else { panic!() };
        request.entries[0].ops[0].value = value;
        let decision = Cluster::empty().run(Operation::AlterClientQuotas { version, request });
        let Response::AlterClientQuotas(response) = decision.response else { panic!("not AlterClientQuotas") };
        let message = response.entries[0].error_message.as_deref();
        assert_eq!(message, Some("Quota controller_mutation_rate must be a finite number"));
    }
}

#[test]
fn a_snapshot_keeps_everything_and_debug_output_hides_credentials() {
    let mut cluster = cluster_with_tokens();
    assert_eq!(one_of_each().map(|operation| cluster.run(operation).records.len()), [1; 4]);
    let snapshot = decode_all(&encode_all(&cluster.image.records())).unwrap();
    assert_eq!(MetadataImage::from_records(&snapshot, cluster.image.offset, cluster.image.epoch), cluster.image);
    assert!(!format!("{snapshot:?}").contains("pepper"));
}

#[test]
fn only_expired_tokens_are_removed() {
    let mut cluster = cluster_with_tokens();
    cluster.run(create_token(999));
    cluster.run(create_token(1000));
    cluster.now = 1000;
    cluster.run(Operation::RemoveExpiredTokens);
    let left: Vec<_> = cluster.image.delegation_tokens.iter().map(|token| token.expiry_timestamp).collect();
    assert_eq!(left, [1000]);
}

#[test]
fn the_tokens_of_one_requester_take_bounded_memory() {
    let mut cluster = cluster_with_tokens();
    let renewer =
        CreatableRenewers::default().with_principal_type(text("User")).with_principal_name(text(&"x".repeat(30_000)));
    let records = ["alice", "alice", "bob"].map(|user| {
        let request = CreateDelegationTokenRequest::default().with_renewers(vec![renewer.clone(); 100]);
        cluster
            .run(Operation::CreateDelegationToken { version: 3, request, requester: Principal::user(user) })
            .records
            .len()
    });
    assert_eq!(records, [1, 0, 1]);
}

#[test]
fn a_client_creates_topics_again_when_its_debt_is_paid() {
    let (mut cluster, mut quotas) = (Cluster::with_brokers(1), MutationQuotas::default());
    cluster.run(one_mutation_a_second());
    let mut create = |user: &str, now| {
        let topic = CreatableTopic::default().with_name(topic_name("logs")).with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic.with_num_partitions(15)]);
        let client = QuotaClient { user: user.into(), client_id: "app".into() };
        cluster.now = now;
        let operation = Operation::CreateTopics { version: 7, request }.charged_to(Some(client));
        let Response::CreateTopics(response) = quotas.decide(&cluster.context(), operation).response else { panic!() };
        (response.topics[0].error_code, response.throttle_time_ms)
    };
    assert_eq!(create("alice", 0), (0, 0));
    assert_eq!(create("alice", 1000), (89, 3000));
    assert_eq!(create("bob", 1000), (0, 0));
    assert_eq!(create("alice", 4000), (0, 0));
    assert_eq!(create("alice", 1_000_000), (0, 0));
    assert_eq!(create("alice", 1_000_000), (89, 4000), "a bucket holds eleven seconds of tokens");
}

proptest! {
    /// The two umlauts share their first byte.
    #[test]
    fn the_index_finds_exactly_the_acls_that_cover_a_name(
        patterns in prop::collection::vec(("[aäö*]{1,3}", any::<bool>()), 0..60),
        name in "[aäö*]{0,4}",
    ) {
        let mut cluster = Cluster::empty();
        for (name, is_prefix) in patterns {
            cluster.run(create_acl(&name, if is_prefix { PatternType::Prefixed } else { PatternType::Literal }));
        }
        let acls = cluster.image.acls.clone();
        let (mut covering, others): (Vec<_>, Vec<_>) = acls.iter().partition(|acl| acl.covers(&name));
        let mut found: Vec<_> = acls.for_resource(ResourceType::Topic, &name).collect();
        covering.sort();
        found.sort();
        prop_assert_eq!(found, covering);
        prop_assert_eq!(acls.for_resource(ResourceType::Group, &name).count(), 0);
        cluster.run(delete_acls_that_cover(Some(&name)));
        prop_assert_eq!(cluster.image.acls.iter().collect::<Vec<_>>(), others);
        cluster.run(delete_acls_that_cover(None));
        prop_assert_eq!(cluster.image.acls, AclsImage::default());
    }
}
