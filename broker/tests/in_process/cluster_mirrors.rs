//! ClusterMirrors between two single nodes: permissions, secrets, and the way of a topic there and back.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ApiKey, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, GroupId, IncrementalAlterConfigsResponse, OffsetCommitRequest, OffsetCommitResponse,
};
use milena::Broker;
use milena::handlers::connection_state::ConnectionState;
use milena::handlers::context::{ConnectionInfo, EndpointType};
use milena::handlers::{Reply, dispatch};
use milena_client::mirrors::{Change, KEY, Mirror, Request, Response, State};
use milena_metadata::ConfigResourceType;
use milena_metadata::acl::{AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType};
use milena_metadata::mirror::{ChangeMirror, MirrorChange, MirrorConfig};
use milena_protocol::principal::{Groups, Principal};
use milena_test_nodes::{Nodes, Voters};

use crate::client::requests::config_change;
use crate::client::{Client, frame, text, topic_name};
use crate::support::{self, until_true};

const ADMIN: &str = "ANONYMOUS";
const PASSWORD: &str = "pencil-8812";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// A node with an authorizer, and a second listener on which mirrors log in.
struct Site {
    broker: Broker,
    client: Client,
    secure: String,
    _nodes: Nodes,
}

impl Site {
    async fn start(more: &str) -> Self {
        let properties = format!(
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
             super.users=User:{ADMIN};User:mirror
             offsets.topic.replication.factor=1
             offsets.topic.num.partitions=1
             sasl.enabled.mechanisms=PLAIN
             listener.name.secure.plain.sasl.jaas.config={PLAIN} user_mirror=\"{PASSWORD}\";
             {more}"
        );
        let mut nodes = support::nodes(1, Voters::Fixed, &properties);
        let secure = nodes.add_listener(1, "SECURE", "SASL_PLAINTEXT");
        let broker = support::start(&nodes, 1).await.unwrap();
        Self { broker, client: Client::connect(nodes.address(1)), secure, _nodes: nodes }
    }

    async fn send(&self, user: &str, endpoint_type: EndpointType, body: &[u8]) -> Reply {
        let connection = ConnectionInfo {
            listener: "PLAINTEXT".into(),
            endpoint_type,
            peer: self.client.socket.local_addr().unwrap(),
            local: self.client.socket.peer_addr().unwrap(),
            principal: Principal::user(user),
            groups: Groups::NONE,
            by_token: false,
            account: None,
            state: ConnectionState::default(),
        };
        Box::pin(dispatch(self.broker.node(), &connection, frame(KEY, 0, body)[4..].into())).await
    }

    /// The error code, and the text after it. No text may have the password.
    async fn answer(&self, user: &str, body: &[u8]) -> (i16, String) {
        let Reply::Response(answer, _) = self.send(user, EndpointType::Broker, body).await else { panic!("no answer") };
        let text = String::from_utf8(answer[10..].to_vec()).unwrap();
        assert!(!text.contains(PASSWORD), "{text}");
        (i16::from_be_bytes([answer[8], answer[9]]), text)
    }

    async fn try_to_ask(&self, user: &str, request: &Request) -> (i16, String) {
        self.answer(user, &serde_json::to_vec(request).unwrap()).await
    }

    async fn call(&self, user: &str, request: &Request) -> Response {
        let (code, text) = self.try_to_ask(user, request).await;
        assert_eq!(code, 0, "{text}");
        serde_json::from_str(&text).unwrap()
    }

    async fn describe(&self, user: &str) -> Mirror {
        self.call(user, &Request::DescribeClusterMirrors { mirror: None }).await.mirrors.remove(0)
    }

    async fn follow(&self, source: &Self) {
        for request in [create(&source.secure, PASSWORD), start(), refresh()] {
            self.call(ADMIN, &request).await;
        }
    }

    fn add_acl(&mut self, permission: Permission, user: &str, operation: AclOperation, name: &str) {
        let resource_type = if name == CLUSTER_NAME { ResourceType::Cluster } else { ResourceType::Topic };
        let acl = AclCreation::default()
            .with_resource_type(resource_type.id())
            .with_resource_name(text(name))
            .with_resource_pattern_type(PatternType::Literal.id())
            .with_principal(text(&format!("User:{user}")))
            .with_host(text("*"))
            .with_operation(operation.id())
            .with_permission_type(permission.id());
        self.client.send(ApiKey::CreateAcls, 2, &CreateAclsRequest::default().with_creations(vec![acl]));
        assert_eq!(self.client.receive::<CreateAclsResponse>(ApiKey::CreateAcls, 2).results[0].error_code, 0);
    }

    /// Commits the offset 1 with metadata. Returns false while the coordinator is not ready.
    fn try_to_commit(&mut self, group: &str, topic: &str) -> bool {
        self.client.send(ApiKey::FindCoordinator, 3, &FindCoordinatorRequest::default().with_key(text(group)));
        self.client.receive::<FindCoordinatorResponse>(ApiKey::FindCoordinator, 3);
        let row = OffsetCommitRequestPartition::default().with_committed_offset(1);
        let rows = vec![row.with_committed_metadata(Some(text("metadata")))];
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(rows);
        let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
        self.client.send(ApiKey::OffsetCommit, 8, &request);
        self.client.receive::<OffsetCommitResponse>(ApiKey::OffsetCommit, 8).topics[0].partitions[0].error_code == 0
    }

    fn retention_ms(&self, topic: &str) -> String {
        self.broker.node().image().configs.topic(topic).get("retention.ms").unwrap().to_string()
    }

    async fn until_end(&self, end: i64) {
        until_true("the copy has all records", async || {
            let mirror = self.describe(ADMIN).await;
            mirror.topics[0].partitions[0].progress.as_ref().is_some_and(|progress| progress.end == end)
        })
        .await;
    }

    async fn stop(self) {
        drop(self.client);
        self.broker.shutdown().await;
    }
}

fn config(address: &str, password: &str) -> BTreeMap<String, String> {
    let jaas = format!("{PLAIN} username=\"mirror\" password=\"{password}\";");
    let keys = [
        ("bootstrap.servers", address),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", jaas.as_str()),
    ];
    keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

fn create(address: &str, password: &str) -> Request {
    Request::CreateClusterMirror { mirror: "old".to_owned(), config: config(address, password) }
}

fn start() -> Request {
    Request::StartMirrorTopics { mirror: "old".to_owned(), include: vec![".*".to_owned()], exclude: Vec::new() }
}

fn refresh() -> Request {
    Request::RefreshClusterMirror { mirror: "old".to_owned() }
}

fn change(change: Change) -> Request {
    Request::ChangeMirrorTopics { mirror: "old".to_owned(), topics: vec![".*".to_owned()], change }
}

/// A quoted pattern excluded nothing, so the mirror copied the topic.
#[tokio::test(flavor = "multi_thread")]
async fn a_misread_pattern_is_refused_unless_the_mirror_has_it() {
    let (old, new) = (Site::start("").await, Site::start("").await);
    let with = |excluded: &str| {
        let mut keys = config(&old.secure, PASSWORD);
        keys.insert("mirror.topics.exclude".to_owned(), excluded.to_owned());
        keys
    };
    let refuses = async |request: Request, cause: &str| {
        let (code, message) = new.try_to_ask(ADMIN, &request).await;
        assert!(code != 0 && message.contains("payroll") && message.contains(cause), "{message}");
    };
    let (mirror, quoted) = (|| "old".to_owned(), "\"payroll\"");
    refuses(Request::CreateClusterMirror { mirror: mirror(), config: with(quoted) }, "quotes").await;
    new.call(ADMIN, &create(&old.secure, PASSWORD)).await;
    refuses(Request::AlterClusterMirror { mirror: mirror(), config: with("payroll # stays") }, "comment").await;
    let (include, exclude) = (vec![".*".to_owned()], vec![quoted.to_owned()]);
    refuses(Request::StartMirrorTopics { mirror: mirror(), include, exclude }, "quotes").await;

    // An earlier release has stored the value.
    let source_cluster_id = new.describe(ADMIN).await.source_cluster_id.into();
    let change = MirrorChange::Alter { config: MirrorConfig(with(quoted)), source_cluster_id };
    let stored = new.broker.node().submit(ChangeMirror { mirror: "old".into(), change }, Duration::from_mins(1));
    assert_eq!(Box::pin(stored).await.unwrap().error, None);
    new.call(ADMIN, &Request::AlterClusterMirror { mirror: mirror(), config: with(quoted) }).await;
    new.call(ADMIN, &refresh()).await;
    tokio::join!(old.stop(), new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_learns_and_changes_only_what_it_may_and_sees_no_secret() {
    let (mut old, mut new) = (Site::start("").await, Site::start("").await);
    for topic in ["hidden", "own", "shown"] {
        old.client.create_topic(topic, 1, &[]);
    }
    new.client.create_topic("own", 1, &[]);
    new.add_acl(Permission::Allow, "viewer", AclOperation::Describe, CLUSTER_NAME);
    new.add_acl(Permission::Allow, "viewer", AclOperation::Describe, "shown");
    new.add_acl(Permission::Allow, "operator", AclOperation::Alter, CLUSTER_NAME);

    let mut misspelt = config(&old.secure, PASSWORD);
    misspelt.insert("mirror.topic.include".to_owned(), ".*".to_owned());
    let misspelt = Request::CreateClusterMirror { mirror: "old".to_owned(), config: misspelt };
    for (request, cause) in
        [(create(&old.secure, &format!("{PASSWORD}-x")), "authentication"), (misspelt, "mirror.topic.include")]
    {
        let (code, message) = new.try_to_ask(ADMIN, &request).await;
        assert!(code == ResponseError::InvalidConfig.code() && message.contains(cause), "{message}");
    }
    let unknown = format!(r#"{{"operation":"{PASSWORD}"}}"#);
    assert_eq!(new.answer(ADMIN, unknown.as_bytes()).await.0, ResponseError::InvalidRequest.code());
    new.follow(&old).await;

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let denied = ResponseError::ClusterAuthorizationFailed.code();
    for request in [
        create(&address, PASSWORD),
        Request::AlterClusterMirror { mirror: "old".to_owned(), config: config(&address, PASSWORD) },
        Request::DeleteClusterMirror { mirror: "missing".to_owned() },
        start(),
        refresh(),
        change(Change::Force),
    ] {
        assert_eq!(new.try_to_ask("viewer", &request).await.0, denied);
    }
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    let describe = serde_json::to_vec(&Request::DescribeClusterMirrors { mirror: None }).unwrap();
    assert_eq!(new.answer("stranger", &describe).await.0, denied);
    assert!(matches!(new.send(ADMIN, EndpointType::Controller, &describe).await, Reply::Close(_)));
    let (code, message) = new.try_to_ask("operator", &change(Change::Pause)).await;
    assert!(code == ResponseError::TopicAuthorizationFailed.code() && !message.contains("hidden"), "{message}");

    for (user, topics, troubled) in [(ADMIN, vec!["hidden", "shown"], vec!["own"]), ("viewer", vec!["shown"], vec![])] {
        let mirror = new.describe(user).await;
        assert_eq!(mirror.config["sasl.jaas.config"], None);
        assert_eq!(mirror.topics.iter().map(|topic| topic.name.as_str()).collect::<Vec<_>>(), topics);
        assert_eq!(mirror.errors.iter().filter_map(|it| it.topic.as_deref()).collect::<Vec<_>>(), troubled);
    }
    tokio::join!(old.stop(), new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_moves_with_its_configs_and_acls_and_comes_back_without_a_second_copy() {
    let (mut old, mut new) = (Site::start("log.retention.ms=-1").await, Site::start("").await);
    old.client.create_topic("orders", 1, &[]);
    old.add_acl(Permission::Allow, "ann", AclOperation::Write, "orders");
    old.client.append("orders", b"first");
    new.follow(&old).await;
    assert_eq!(new.retention_ms("orders"), "-1");
    assert_eq!(new.describe(ADMIN).await.missing_users, ["ann"]);

    old.client.append("orders", b"second");
    let longer = config_change(ConfigResourceType::Topic, "orders", "retention.ms", Some("9000000000000"));
    old.client.send(ApiKey::IncrementalAlterConfigs, 1, &longer);
    old.client.receive::<IncrementalAlterConfigsResponse>(ApiKey::IncrementalAlterConfigs, 1);
    old.add_acl(Permission::Deny, "*", AclOperation::Write, "orders");
    new.call(ADMIN, &refresh()).await;
    assert_eq!(new.retention_ms("orders"), "9000000000000");
    let principals: Vec<_> = new.broker.node().image().acls.iter().map(|acl| acl.principal.to_string()).collect();
    assert_eq!(principals, ["User:ann"]);

    assert_eq!(new.try_to_ask(ADMIN, &change(Change::End)).await.0, ResponseError::InvalidRequest.code());
    assert_eq!(new.call(ADMIN, &change(Change::Stop)).await.topics, ["orders"]);
    new.until_end(2).await;
    new.call(ADMIN, &change(Change::End)).await;
    until_true("the topic is stopped", async || new.describe(ADMIN).await.topics[0].state == State::Stopped).await;
    assert_eq!(new.client.append("orders", b"third"), 2);

    let id = |site: &Site| site.broker.node().image().topics.by_name("orders").unwrap().id;
    let before = id(&old);
    old.follow(&new).await;
    old.until_end(3).await;
    assert_eq!(id(&old), before);
    tokio::join!(old.stop(), new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_refresh_names_no_group_that_the_client_may_not_describe() {
    let (mut old, mut new) = (Site::start("").await, Site::start("offset.metadata.max.bytes=1").await);
    old.client.create_topic("orders", 1, &[]);
    old.client.append("orders", b"first");
    new.add_acl(Permission::Allow, "operator", AclOperation::Alter, CLUSTER_NAME);
    new.follow(&old).await;
    new.until_end(1).await;
    until_true("the offset is committed", async || old.try_to_commit("billing", "orders")).await;

    let request = refresh();
    until_true("the group is the first trouble", async || {
        let (admin, operator) = (new.try_to_ask(ADMIN, &request), new.try_to_ask("operator", &request));
        let ((_, shown), (_, hidden)) = tokio::join!(admin, operator);
        assert!(!hidden.contains("billing"), "{hidden}");
        shown.contains("billing") && hidden.contains("you are not authorized to describe")
    })
    .await;
    tokio::join!(old.stop(), new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_deleted_topic_keeps_its_deny() {
    let (mut old, new) = (Site::start("").await, Site::start("").await);
    for topic in ["deleted", "opened"] {
        old.client.create_topic(topic, 1, &[]);
        old.add_acl(Permission::Deny, "eve", AclOperation::Read, topic);
    }
    new.follow(&old).await;

    assert_eq!(old.client.delete_topic("deleted"), 0);
    let all = DeleteAclsFilter::default()
        .with_resource_type_filter(ResourceType::Any.id())
        .with_resource_name_filter(None)
        .with_pattern_type_filter(PatternType::Any.id())
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(AclOperation::Any.id())
        .with_permission_type(Permission::Any.id());
    // This ends any round that has listed the topic.
    new.call(ADMIN, &refresh()).await;
    old.client.send(ApiKey::DeleteAcls, 2, &DeleteAclsRequest::default().with_filters(vec![all]));
    old.client.receive::<DeleteAclsResponse>(ApiKey::DeleteAcls, 2);
    new.call(ADMIN, &refresh()).await;
    let names: Vec<_> = new.broker.node().image().acls.iter().map(|acl| acl.resource_name.to_string()).collect();
    assert_eq!(names, ["deleted"]);
    tokio::join!(old.stop(), new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_cut_over_needs_no_secret() {
    let (mut old, mut new) = (Site::start("").await, Site::start("").await);
    old.client.create_topic("orders", 1, &[]);
    old.client.append("orders", b"first");
    new.follow(&old).await;
    new.until_end(1).await;

    // The keys that a broker finds after it has lost its provider. The handler would refuse them.
    let lost = MirrorChange::Alter {
        config: MirrorConfig(config(&old.secure, "${lost:password}")),
        source_cluster_id: new.describe(ADMIN).await.source_cluster_id.into(),
    };
    let altered = new.broker.node().submit(ChangeMirror { mirror: "old".into(), change: lost }, Duration::from_mins(1));
    assert_eq!(Box::pin(altered).await.unwrap().error, None);
    let (_, message) = new.try_to_ask(ADMIN, &refresh()).await;
    assert!(message.contains("broker 1 cannot use the mirror's configuration"), "{message}");

    new.call(ADMIN, &change(Change::Force)).await;
    until_true("the topic is stopped", async || new.describe(ADMIN).await.topics[0].state == State::Stopped).await;
    assert_eq!(new.client.append("orders", b"second"), 1);
    tokio::join!(old.stop(), new.stop());
}
