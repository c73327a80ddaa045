//! The table of permissions against the recordings of Apache Kafka and against its page; settings; a controller's start.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ApiKey, CreateAclsRequest, CreateAclsResponse, ListOffsetsRequest};
use milena::Broker;
use milena::config::ServerConfig;
use milena::handlers::connection_state::ConnectionState;
use milena::handlers::context::{ConnectionInfo, EndpointType};
use milena::handlers::{APIS, Reply, dispatch};
use milena_metadata::acl::{AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType};
use milena_protocol::principal::{Groups, Principal};
use milena_test_nodes::Voters;

use crate::client::{Client, encoded, frame, text, topic_name};
use crate::support::{self, until_true};

fn in_workspace(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Another broker served its APIs for transactions without authorization. Here an API is either open in Kafka too, or a scenario
/// compares its permissions with Kafka's in every version.
#[test]
fn cve_2023_50976_every_version_of_every_api_is_guarded_as_in_kafka() {
    const OPEN: [&str; 7] = [
        "ApiVersions",
        "SaslHandshake",
        "SaslAuthenticate",
        "RenewDelegationToken",
        "ExpireDelegationToken",
        "GetTelemetrySubscriptions",
        "PushTelemetry",
    ];
    // Kafka serves the first two only with ZooKeeper. The others have the bytes of version 1.
    const NOT_RECORDED: [&str; 4] =
        ["OffsetCommit:v0", "OffsetFetch:v0", "CreateDelegationToken:v0", "DescribeDelegationToken:v0"];
    let files =
        fs::read_dir(in_workspace("compat-tests/recorded/authorization")).unwrap().map(|file| file.unwrap().path());
    let files = files.chain([in_workspace("compat-tests/recorded/old_apis/authorization.json")]);
    let recorded: String = files.map(|file| fs::read_to_string(file).unwrap()).collect();
    for api in APIS {
        assert_eq!(api.permissions.is_empty(), OPEN.contains(&api.name), "{}", api.name);
        for version in (api.min..=api.max).filter(|_| !api.permissions.is_empty()) {
            let step = format!("{}:v{version}", api.name);
            let is_recorded = ['"', ':'].iter().any(|before| recorded.contains(&format!("{before}{step}\"")));
            assert!(
                is_recorded || NOT_RECORDED.contains(&&*step),
                "no scenario under authorization/ has a step {step}"
            );
        }
    }
}

/// Kafka's documentation named another permission for ConsumerGroupDescribe than its code checked.
#[test]
fn cve_2026_41115_the_page_names_the_permissions_that_are_checked() {
    let mut table = String::from("| API | permissions |\n|---|---|\n");
    let path = in_workspace("docs/authorization-reference.md");
    let page = fs::read_to_string(&path).unwrap();
    let (text, written) = page.split_at(page.find(&table).expect("the page ends with the table"));
    for api in APIS.iter().filter(|api| !api.permissions.is_empty()) {
        let named =
            api.permissions.iter().map(|(operation, on)| format!("{operation} on {}", on.trim_start_matches("On")));
        writeln!(table, "| {} | {} |", api.name, named.collect::<Vec<_>>().join(", ")).unwrap();
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, format!("{text}{table}")).unwrap();
    } else {
        assert_eq!(written, table, "run UPDATE_DOCS=1 cargo test -p milena --test in_process authorization");
    }
}

#[test]
fn the_old_class_is_understood_and_semicolons_separate_super_users() {
    let with = |users| {
        ServerConfig::from_properties([
            ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
            ("super.users", users),
        ])
    };
    let authorizer = with("User:admin; User:CN=a,O=b;").unwrap().authorizer.unwrap();
    assert_eq!(authorizer.super_users, ["admin", "CN=a,O=b"].map(Principal::user).into());
    assert!(!authorizer.allow_everyone_if_no_acl_found);
    assert!(with("admin").unwrap_err().to_string().ends_with("principalType:principalName but got admin"));
}

/// Returns the response frame for a request of this user. `request` has no length in front.
async fn respond(node: &Broker, endpoint_type: EndpointType, user: &str, request: &[u8]) -> Bytes {
    let address = "127.0.0.1:1".parse().unwrap();
    let connection = ConnectionInfo {
        listener: if endpoint_type == EndpointType::Controller { "CONTROLLER" } else { "PLAINTEXT" }.into(),
        endpoint_type,
        peer: address,
        local: address,
        principal: Principal::user(user),
        groups: Groups::NONE,
        by_token: false,
        account: None,
        state: ConnectionState::default(),
    };
    let Reply::Response(response, _) = dispatch(node.node(), &connection, request.into()).await else {
        panic!("no response")
    };
    response
}

/// Whether a controller answers DescribeAcls of this user without an error.
async fn admits(controller: &Broker, user: &str) -> bool {
    // The header of version 1, and a filter for all ACLs.
    let frame = [0, 29, 0, 1, 0, 0, 0, 0, 0, 0, 1, 255, 255, 1, 255, 255, 255, 255, 1, 1];
    respond(controller, EndpointType::Controller, user, &frame).await[12..14] == [0, 0]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_admits_only_super_users_until_it_has_caught_up() {
    let properties = "process.roles=controller
                      authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
                      allow.everyone.if.no.acl.found=true
                      super.users=User:ANONYMOUS";
    let mut nodes = support::nodes(2, Voters::Fixed, properties);
    for id in [1, 2] {
        let address = nodes.controller_address(id);
        nodes.set(id, &format!("listeners=CONTROLLER://{address}"));
    }
    let start = async |id| support::start(&nodes, id).await.unwrap();
    let (first, second) = tokio::join!(start(1), start(2));
    until_true("the controller has caught up", async || admits(&first, "alice").await).await;
    tokio::join!(first.shutdown(), second.shutdown());

    let alone = start(1).await;
    assert!(!admits(&alone, "alice").await);
    assert!(admits(&alone, "ANONYMOUS").await);
    alone.shutdown().await;
}

/// The error code of ListOffsets 0 or 1 for the end of the topic `t`.
async fn list_offsets(broker: &Broker, user: &str, version: i16, replica_id: i32) -> i16 {
    let partition = ListOffsetsPartition::default().with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id(replica_id.into()).with_topics(vec![topic]);
    // Version 0 ends with the number of offsets.
    let count: &[u8] = if version == 0 { &[0, 0, 0, 1] } else { &[] };
    let request = frame(ApiKey::ListOffsets as i16, version, &[&encoded(&request, 1), count].concat());
    let response = respond(broker, EndpointType::Broker, user, &request[4..]).await;
    i16::from_be_bytes([response[23], response[24]])
}

#[tokio::test(flavor = "multi_thread")]
async fn list_offsets_as_a_replica_needs_cluster_action() {
    let nodes = support::lone_node(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS",
    );
    let broker = support::start(&nodes, 1).await.unwrap();
    let allow = |principal, operation: AclOperation, resource_type: ResourceType, name| {
        AclCreation::default()
            .with_principal(text(principal))
            .with_host(text("*"))
            .with_permission_type(Permission::Allow.id())
            .with_operation(operation.id())
            .with_resource_type(resource_type.id())
            .with_resource_pattern_type(PatternType::Literal.id())
            .with_resource_name(text(name))
    };
    let creations = vec![
        allow("User:reader", AclOperation::Describe, ResourceType::Topic, "t"),
        allow("User:follower", AclOperation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME),
    ];
    tokio::task::block_in_place(|| {
        let mut client = Client::connect(broker.addresses()[0]);
        client.create_topic("t", 1, &[]);
        client.send(ApiKey::CreateAcls, 1, &CreateAclsRequest::default().with_creations(creations));
        client.receive::<CreateAclsResponse>(ApiKey::CreateAcls, 1);
    });
    until_true("the reader is served", async || list_offsets(&broker, "reader", 1, -1).await == 0).await;

    let denied = ResponseError::TopicAuthorizationFailed.code();
    for version in [0, 1] {
        for (replica_id, of_reader, of_follower) in
            [(-1, 0, denied), (-2, 0, denied), (0, 0, 0), (1, denied, 0), (-3, denied, 0)]
        {
            assert_eq!(list_offsets(&broker, "reader", version, replica_id).await, of_reader, "{replica_id}");
            assert_eq!(list_offsets(&broker, "follower", version, replica_id).await, of_follower, "{replica_id}");
        }
    }
    broker.shutdown().await;
}
