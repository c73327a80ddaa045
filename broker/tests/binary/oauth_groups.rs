//! ACLs for the groups in OAuth tokens, on real nodes. `compat oauth` tests them with Keycloak and real clients.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use kafka_protocol::ResponseError::{DelegationTokenRequestNotAllowed, TopicAuthorizationFailed};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    ApiKey, CreateDelegationTokenRequest, CreateDelegationTokenResponse, FetchRequest, FetchResponse,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use milena_test_nodes::{Nodes, Voters, run_line, until};
use serde_json::{Value, json};

use crate::audit;
use crate::client::{Client, text, topic_name};
use crate::schema_registry::Http;
use crate::support::MILENA;

const KEY: &str = "sasl.oauthbearer.groups.claim.name=groups";
const OMITTED_IF_EMPTY: &str = "sasl.oauthbearer.groups.claim.omitted.if.empty=true";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const OAUTH: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    super.users=User:ANONYMOUS;User:admin;Group:admins
    connection.failed.authentication.delay.ms=0
    delegation.token.secret.key=secret
    sasl.enabled.mechanisms=OAUTHBEARER
    listener.name.users.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
    listener.name.users.oauthbearer.sasl.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.\
    internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";

/// Nodes that are not started yet, and the addresses of their listeners for OAuth.
fn cluster(count: i32, properties: &str) -> (Nodes, Vec<String>) {
    let mut nodes = Nodes::new(count, Voters::Fixed).with_binary(MILENA);
    nodes.set_all(OAUTH);
    nodes.set_all(properties);
    let users = (1..=count).map(|id| nodes.add_listener(id, "USERS", "SASL_PLAINTEXT")).collect();
    (nodes, users)
}

/// An unsigned token that expires in 2100. Its user is `ann`, unless the claims name another.
fn token(mut claims: Value) -> String {
    claims["exp"] = 4_102_444_800_i64.into();
    claims.as_object_mut().unwrap().entry("sub").or_insert("ann".into());
    [r#"{"alg":"none"}"#, &claims.to_string(), ""].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".")
}

/// Authenticates, or authenticates again. Returns whether the token is accepted.
fn authenticate(client: &mut Client, claims: Value) -> bool {
    client.send(ApiKey::SaslHandshake, 1, &SaslHandshakeRequest::default().with_mechanism(text("OAUTHBEARER")));
    assert_eq!(client.receive::<SaslHandshakeResponse>(ApiKey::SaslHandshake, 1).error_code, 0);
    let message = format!("n,,\x01auth=Bearer {}\x01\x01", token(claims));
    client.send(ApiKey::SaslAuthenticate, 2, &SaslAuthenticateRequest::default().with_auth_bytes(message.into()));
    let response: SaslAuthenticateResponse = client.receive(ApiKey::SaslAuthenticate, 2);
    response.error_code == 0 && response.auth_bytes.is_empty()
}

fn log_in(address: &str, claims: Value) -> Client {
    let mut client = Client::connect(address);
    assert!(authenticate(&mut client, claims));
    client
}

/// Fetches `orders` from its start, in a session or without one. Returns the session's id and the partition's error.
fn fetch(client: &mut Client, (session_id, epoch): (i32, i32)) -> (i32, Option<i16>) {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic_name("orders")).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_max_bytes(1 << 20).with_session_id(session_id).with_session_epoch(epoch);
    client.send(ApiKey::Fetch, 12, &request.with_topics(Vec::from_iter((epoch <= 0).then_some(topic))));
    let response: FetchResponse = client.receive(ApiKey::Fetch, 12);
    assert_eq!(response.error_code, 0);
    (response.session_id, response.responses.first().map(|topic| topic.partitions[0].error_code))
}

fn may_read(address: &str, claims: Value) -> bool {
    fetch(&mut log_in(address, claims), (0, -1)).1 != Some(TopicAuthorizationFailed.code())
}

fn create_delegation_token(client: &mut Client, owner: Option<&str>) -> CreateDelegationTokenResponse {
    let request = CreateDelegationTokenRequest::default()
        .with_owner_principal_type(owner.map(|_| text("User")))
        .with_owner_principal_name(owner.map(text));
    client.send(ApiKey::CreateDelegationToken, 3, &request.with_max_lifetime_ms(-1));
    client.receive(ApiKey::CreateDelegationToken, 3)
}

/// The topics that a login with SCRAM sees.
fn topics_of(nodes: &Nodes, address: &str, options: &str) -> String {
    let file = nodes.dir().join("scram.properties");
    let lines =
        format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={SCRAM} {options};");
    std::fs::write(&file, lines).unwrap();
    let listed =
        run_line(&format!("milena topics --list --bootstrap-server {address} --command-config {}", file.display()));
    assert_eq!(listed.code, Some(0), "{}", listed.stderr);
    listed.stdout
}

/// `payments` may do everything with `orders`, and `guests` nothing.
fn add_orders(nodes: &Nodes) {
    nodes.run("topics --create --topic orders --replica-assignment 1");
    nodes.run("acls --add --allow-principal Group:payments --topic orders --resource-pattern-type prefixed");
    nodes.run("acls --add --deny-principal Group:guests --topic orders --resource-pattern-type prefixed");
}

#[test]
fn groups_decide_on_every_node_and_in_the_registry() {
    let (mut nodes, users) = cluster(3, KEY);
    let registry = Http::of(&mut nodes, 2);
    nodes.start_all();
    add_orders(&nodes);
    let (member, guest) = (json!({"groups": ["payments"]}), json!({"groups": ["payments", "guests"]}));

    // Two of the nodes forward the request to the controller.
    for (id, address) in (1..).zip(&users) {
        let topic = format!("orders-{id}");
        until("the node has the ACLs", || {
            (!may_read(address, guest.clone()) && may_read(address, member.clone())).then_some(())
        });
        let create = |claims: &Value| log_in(address, claims.clone()).try_to_create_topic(&topic, 1, &[]);
        let denied = TopicAuthorizationFailed.code();
        assert_eq!(
            [&guest, &json!({}), &json!({"groups": "admins"}), &member].map(create),
            [denied, denied, denied, 0]
        );

        let lines = audit::parse(&nodes.log(id));
        let decided = lines
            .iter()
            .filter(|line| line["resource"] == *topic)
            .map(|it| format!("{} {}", it["result"], it["group"]));
        let expected = [r#""denied" "guests""#, r#""denied" null"#, r#""denied" null"#, r#""success" "payments""#];
        assert_eq!(decided.collect::<Vec<_>>(), expected);
        assert!(nodes.log(id).contains("principal=Group:guests, host=*, operation=ALL, permissionType=DENY"));
    }

    let with = |claims: Value| registry.with(&format!("Authorization: Bearer {}", token(claims)));
    let many: Vec<String> = (0..1_000).map(|number| format!("{number:036}")).chain(["payments".to_owned()]).collect();
    assert!(may_read(&users[0], json!({"groups": many})));
    assert_eq!(
        [guest, json!({}), json!({"groups": many})].map(|claims| with(claims).register("orders-value").0),
        [403, 403, 200]
    );
    let lines = audit::parse(&nodes.log(2));
    let groups: Vec<_> =
        lines.iter().filter(|it| it["resource"] == "orders-value").map(|it| it["group"].as_str()).collect();
    assert_eq!(groups, [Some("guests"), None, Some("payments")]);

    nodes.run("acls --add --allow-principal User:ann --topic orders");
    until("the user may write", || (with(json!({"groups": []})).register("orders-value").0 == 200).then_some(()));
    assert_eq!(with(json!({})).register("orders-value").0, 403);
}

/// A member of a denied group could read with a token that lacked the claim, and at a listener without the key.
#[test]
fn a_deny_for_a_group_applies_to_unknown_groups() {
    let (mut nodes, mut users) = cluster(1, "");
    let broker = nodes.add_broker();
    users.push(nodes.add_listener(broker, "USERS", "SASL_PLAINTEXT"));
    nodes.set(
        1,
        &format!("listener.name.users.{KEY}\n{}", OAUTH.replace("listener.name.users", "listener.name.others")),
    );
    users.push(nodes.add_listener(1, "OTHERS", "SASL_PLAINTEXT"));
    nodes.start_all();
    add_orders(&nodes);
    nodes.run("acls --add --allow-principal User:* --topic *");
    let may_create = |address: &str, claims: Value, topic: &str| {
        log_in(address, claims).try_to_create_topic(topic, 1, &[]) != TopicAuthorizationFailed.code()
    };
    for address in &users {
        until("the node has the ACLs", || may_create(address, json!({}), "open").then_some(()));
    }

    let readers = || {
        let omitting = json!({"groups": ["payments"], "hasgroups": true});
        [json!({"groups": []}), json!({}), json!({"group": "guests"}), omitting].map(|it| may_read(&users[0], it))
    };
    assert_eq!(readers(), [true, false, false, false]);
    for address in &users[1..] {
        assert!(!may_read(address, json!({"groups": "guests"})));
        assert!(!may_create(address, json!({"groups": "guests"}), "orders-new"));
    }

    assert!(nodes.log(1).contains(OMITTED_IF_EMPTY));
    assert!(nodes.log(1).contains("A listener of this node does not read the groups"));
    for key in [KEY, OMITTED_IF_EMPTY] {
        let dynamic = nodes.try_run(&format!("configs --alter --broker-defaults --add-config {key}"));
        assert!(dynamic.stderr.contains("Cannot update these configs dynamically"), "{dynamic:?}");
    }
    nodes.stop(broker);
    nodes.set(1, OMITTED_IF_EMPTY);
    nodes.restart(1);
    assert_eq!(readers(), [true, true, true, false]);
}

/// A member of a denied group could read with a delegation token that was older than the DENY.
#[test]
fn a_delegation_token_has_unknown_groups_and_a_password_has_none() {
    let scram = format!(
        "{KEY}\nsasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-256\nlistener.name.users.scram-sha-256.sasl.jaas.config={SCRAM};"
    );
    let (mut nodes, users) = cluster(1, &scram);
    nodes.format(1, "5L6g3nShT-eMCtK--X86sw", &["--feature", "milena.version=9"]);
    nodes.start_all();
    let address = &users[0];
    let create = |claims, owner| create_delegation_token(&mut log_in(address, claims), owner);
    let token = create(json!({"sub": "admin"}), Some("ann"));
    add_orders(&nodes);
    nodes.run("topics --create --topic open");
    nodes.run("acls --add --allow-principal User:ann --topic *");
    nodes.run("configs --alter --entity-type users --entity-name ann --add-config SCRAM-SHA-256=[password=secret]");

    let hmac = BASE64_STANDARD.encode(&token.hmac);
    let by_token = format!(r#"username="{}" password="{hmac}" tokenauth="true""#, token.token_id.as_str());
    assert_eq!(topics_of(&nodes, address, &by_token), "open\n");
    assert_eq!(topics_of(&nodes, address, r#"username="ann" password="secret""#), "open\norders\n");

    // Below level 10, another node may take a delegation token for a login without groups.
    let codes = || {
        let requests = [(json!({"sub": "admin"}), Some("ann")), (json!({"groups": "guests"}), None), (json!({}), None)];
        requests.map(|(claims, owner)| create(claims, owner).error_code)
    };
    assert_eq!(codes(), [DelegationTokenRequestNotAllowed.code(); 3]);
    nodes.run("features upgrade --feature milena.version=10");
    assert_eq!(codes(), [0; 3]);
}

#[test]
fn a_deny_cannot_be_escaped_with_a_session_or_a_rollback() {
    let (mut nodes, users) = cluster(1, KEY);
    nodes.start_all();
    let address = &users[0];
    let admin = || log_in(address, json!({"sub": "admin"}));
    add_orders(&nodes);

    // The broker caches the permissions of a consumer, whether it has a session or not.
    until("the partition is readable", || (fetch(&mut admin(), (0, -1)).1 == Some(0)).then_some(()));
    for first_epoch in [0, -1] {
        let mut client = log_in(address, json!({"groups": "payments"}));
        let (session_id, error) = fetch(&mut client, (0, first_epoch));
        assert_eq!(error, Some(0));
        assert!(authenticate(&mut client, json!({})));
        let next = if first_epoch == 0 { (session_id, 1) } else { (0, -1) };
        assert_eq!(fetch(&mut client, next).1, Some(TopicAuthorizationFailed.code()));
    }

    // The file for Kafka no longer has the key.
    nodes.stop(1);
    nodes.set(1, "sasl.oauthbearer.groups.claim.name=");
    let release =
        |more: &str| run_line(&format!("milena storage release --config {}{more}", nodes.properties_file(1).display()));
    for more in [" --dry-run", ""] {
        let ran = release(more);
        assert!(
            ran.code == Some(1) && (ran.stdout + &ran.stderr).contains("would stop applying: Group:guests on orders")
        );
    }
    let forced = release(" --force");
    assert!(forced.code == Some(0) && forced.stdout.contains("Group:guests on orders"), "{}", forced.stderr);
}

#[test]
fn acls_for_groups_do_nothing_until_the_key_is_set() {
    let (mut nodes, users) = cluster(1, "");
    nodes.set(
        1,
        &format!("sasl.enabled.mechanisms=SCRAM-SHA-256\nlistener.name.users.scram-sha-256.sasl.jaas.config={SCRAM};"),
    );
    nodes.start_all();
    add_orders(&nodes);
    nodes.run("acls --add --allow-principal User:bob --topic orders");
    nodes.set(1, "sasl.enabled.mechanisms=OAUTHBEARER");
    nodes.restart(1);
    let readers = || {
        let (ann, bob) = (json!({"groups": "payments"}), json!({"sub": "bob", "groups": "guests"}));
        [ann, bob].map(|claims| may_read(&users[0], claims))
    };
    assert_eq!(readers(), [false, true]);
    assert!(nodes.log(1).contains("such as Group:guests, have no effect"));

    let deny = "acls --add --allow-principal User:intern --deny-principal Group:interns --topic orders";
    let refused = nodes.try_run(deny);
    assert!(refused.code == Some(1) && (refused.stdout + &refused.stderr).contains("groups.claim.name on all nodes"));
    assert!(!nodes.run("acls --list").contains(":intern"));

    nodes.set(1, KEY);
    nodes.restart(1);
    assert_eq!(readers(), [true, false]);
    nodes.run(deny);
}

#[test]
fn a_node_refuses_the_key_where_a_deny_would_not_apply() {
    for (properties, words) in [
        ("sasl.oauthbearer.groups.claim.name=realm_access.roles".to_owned(), "expected the name of a claim"),
        ("sasl.oauthbearer.groups.claim.name=\"groups\"".to_owned(), "expected the name of a claim"),
        (format!("{KEY}\nadoption.join=true"), "A joined broker cannot apply ACLs to groups"),
        ("sasl.oauthbearer.groups.claim.name=$.groups[*]".to_owned(), "expected the name of a claim"),
    ] {
        let (nodes, _) = cluster(1, &properties);
        let checked = run_line(&format!("milena check {}", nodes.properties_file(1).display()));
        assert!(checked.code == Some(1) && checked.stderr.contains(words), "{}", checked.stderr);
    }
}

#[test]
fn a_mirror_copies_a_deny_for_a_group_only_if_it_applies_or_is_forced() {
    let ((mut source, _), (mut target, _)) = (cluster(1, KEY), cluster(1, ""));
    source.start_all();
    target.start_all();
    source.run("topics --create --topic orders-old");
    source.run("acls --add --allow-principal User:bob --topic orders-old");
    let mirror = |action: &str, more: &str| {
        let file = target.dir().join("mirror.properties");
        let lines = format!(
            "bootstrap.servers={}\nmirror.metadata.refresh.interval.ms=100\nmirror.topics.include=orders.*\n{more}",
            source.bootstrap()
        );
        std::fs::write(&file, lines).unwrap();
        target.run(&format!("cluster-mirrors {action} --mirror old --mirror-config {}", file.display()));
    };
    let has = |tool: &str, words: &str| target.run(&format!("{tool} --list")).contains(words);
    mirror("--create", "");
    until("the first topic is copied", || (has("topics", "orders-old") && has("acls", "User:bob")).then_some(()));

    source.run("acls --add --deny-principal Group:guests --topic orders --resource-pattern-type prefixed");
    source.run("acls --add --allow-principal User:cy --topic orders-old");
    source.run("topics --create --topic orders-new");
    source.run("acls --remove --force --allow-principal User:bob --topic orders-old");
    until("the removal is copied", || (!has("acls", "User:bob")).then_some(()));
    let stop = target.try_run("cluster-mirrors --stop --mirror old --topics orders-old");
    assert!(stop.code == Some(1) && stop.stdout.contains("DENY ACL for Group:guests"), "{stop:?}");
    assert!(!has("topics", "orders-new") && !has("acls", "User:cy"));

    mirror("--alter", "mirror.acl.force=true");
    until("the rest is copied", || (has("topics", "orders-new") && has("acls", "User:cy")).then_some(()));
    assert!(has("acls", "Group:guests"));
}
