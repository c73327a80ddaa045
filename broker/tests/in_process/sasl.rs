//! SASL in a whole broker: what it reads at its start, and its limits. `compat run --only sasl/` compares the answers.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use milena::Broker;
use milena::config::{BrokerScope, ServerConfig, Sources, load, validate_broker_replace};
use milena::sasl::Sasl;
use milena_metadata::MetadataImage;
use milena_net::kafka::api_versions_request;
use milena_sasl::{ClientExchange, ClientStep, JvmOptions, Login, Opening};
use milena_test_nodes::{Voters, free_port};
use parking_lot::Mutex;

use crate::client::{Client, frame, text};
use crate::support::{self, milena, until_true};

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/base/tls/testdata");
const JWKS: &str = include_str!("../../../compat-tests/oauth/jwks.json");
const TOKENS: &str = include_str!("../../../compat-tests/oauth/tokens.txt");
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const PLAIN: &str = "sasl.enabled.mechanisms=PLAIN";

/// A node with one SASL listener, and a JAAS file that `KAFKA_OPTS` names.
fn configure(dir: &Path, more: &str) -> ServerConfig {
    support::capture_logs();
    let (file, shown) = (dir.join("server.properties"), dir.display());
    let text = format!(
        "listeners=SASL_PLAINTEXT://127.0.0.1:0\ninter.broker.listener.name=SASL_PLAINTEXT\nlog.dirs={shown}/data\n{more}"
    );
    std::fs::write(&file, text).unwrap();
    let jaas = "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_ann=pencil; };";
    std::fs::write(dir.join("jaas.conf"), jaas).unwrap();
    let environment = vec![("KAFKA_OPTS".to_owned(), format!("-Djava.security.auth.login.config={shown}/jaas.conf"))];
    load(&Sources { file: Some(file), environment, ..Sources::default() }).unwrap().config
}

fn shake_hands(address: SocketAddr, mechanism: &'static str) -> Client {
    let mut client = Client::connect(address);
    client.send(ApiKey::SaslHandshake, 1, &SaslHandshakeRequest::default().with_mechanism(mechanism.into()));
    assert_eq!(client.receive::<SaslHandshakeResponse>(ApiKey::SaslHandshake, 1).error_code, 0);
    client
}

/// The server's first message, unless it is an error.
fn first_answer(broker: &Broker, mechanism: &'static str, message: &str) -> Option<String> {
    let mut client = shake_hands(broker.addresses()[0], mechanism);
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.to_owned().into());
    client.send(ApiKey::SaslAuthenticate, 2, &request);
    let response: SaslAuthenticateResponse = client.receive(ApiKey::SaslAuthenticate, 2);
    (response.error_code == 0).then(|| String::from_utf8(response.auth_bytes.into()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn users_come_from_the_jaas_file_and_from_the_format_command() {
    let dir = tempfile::tempdir().unwrap();
    let config = configure(dir.path(), "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256");
    let words = "storage format -c server.properties -t 5L6g3nShT-eMCtK--X86sw --standalone \
                 --add-scram SCRAM-SHA-256=[name=bob,password=pen,salt=c2FsdA==,iterations=5000]";
    let formatted = milena().current_dir(&dir).args(words.split(' ')).output().unwrap();
    assert!(formatted.status.success(), "{formatted:?}");
    let broker = Broker::start(config).await.unwrap();
    assert!(first_answer(&broker, "PLAIN", "\0ann\0pencil").is_some());
    assert!(first_answer(&broker, "PLAIN", "\0ann\0pen").is_none());
    assert!(first_answer(&broker, "SCRAM-SHA-256", "n,,n=bob,r=x").unwrap().ends_with(",s=c2FsdA==,i=5000"));
}

#[tokio::test]
async fn a_silent_peer_is_closed_at_the_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(configure(dir.path(), PLAIN)).await.unwrap();
    let address = broker.addresses()[0];
    let mut client = tokio::task::spawn_blocking(move || shake_hands(address, "PLAIN")).await.unwrap();
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(31)).await;
    assert_eq!(tokio::task::spawn_blocking(move || client.socket.read(&mut [0]).unwrap()).await.unwrap(), 0);
}

fn log_in(address: &str, user: &str) -> Client {
    let jaas = format!("{SCRAM} username={user} password=pen;");
    let keys = [("sasl.mechanism".to_owned(), "SCRAM-SHA-256".to_owned()), ("sasl.jaas.config".to_owned(), jaas)];
    let login = Login::of_client(&keys.into(), None, &JvmOptions::default()).unwrap();
    let (mut client, (mut exchange, mut frame)) =
        (Client::connect(address), ClientExchange::start(&login, "", Opening::Handshake, 0));
    loop {
        client.offer(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat());
        match exchange.receive(client.receive_bytes()).unwrap() {
            ClientStep::Send(next) => frame = next,
            ClientStep::Done { .. } => return client,
        }
    }
}

/// Runs blocking code. A paused clock stands still meanwhile.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap()
}

/// Whether each connection gets a response.
async fn served<const COUNT: usize>(clients: &Arc<Mutex<[Client; COUNT]>>) -> [bool; COUNT] {
    let clients = Arc::clone(clients);
    let is_served = |client: &mut Client| {
        client.offer(&frame(ApiKey::ApiVersions as i16, 0, &[]));
        client.receive_unless_closed().is_some()
    };
    aside(move || clients.lock().each_mut().map(is_served)).await
}

/// A removed user went on reading new records.
#[tokio::test]
async fn a_clients_connection_ends_a_minute_after_its_user_was_removed() {
    let keys = format!(
        "sasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.mechanism.inter.broker.protocol=SCRAM-SHA-256
         listener.name.nodes.scram-sha-256.sasl.jaas.config={SCRAM} username=gone password=pen;
         listener.name.users.scram-sha-256.sasl.jaas.config={SCRAM};
         inter.broker.listener.name=NODES\nbroker.session.timeout.ms=600000"
    );
    let mut nodes = support::nodes(1, Voters::Fixed, &keys);
    let [of_nodes, of_users] = ["NODES", "USERS"].map(|name| nodes.add_listener(1, name, "SASL_PLAINTEXT"));
    let broker = support::start(&nodes, 1).await.unwrap();
    let claim = api_versions_request().with_cluster_id(Some(text(&broker.node().cluster_id))).with_node_id(1);

    let (clients, mut idle, _nodes) = aside(move || {
        let alter = |user: &str, change: &str| drop(nodes.run(&format!("configs --alter --user {user} {change}")));
        let (add, remove) = ("--add-config SCRAM-SHA-256=[password=pen]", "--delete-config SCRAM-SHA-256");
        for user in ["gone", "back", "changed"] {
            alter(user, add);
        }
        let as_broker = |address: &str| {
            let mut client = log_in(address, "gone");
            client.send(ApiKey::ApiVersions, 5, &claim);
            client.receive_bytes();
            client
        };
        let clients = [
            log_in(&of_nodes, "gone"),
            as_broker(&of_users),
            as_broker(&of_nodes),
            log_in(&of_users, "back"),
            log_in(&of_users, "changed"),
        ];
        let idle = log_in(&of_users, "gone");
        for (user, change) in
            [("gone", remove), ("back", remove), ("back", add), ("changed", &add.replace("pen", "ink"))]
        {
            alter(user, change);
        }
        (Arc::new(Mutex::new(clients)), idle, nodes)
    })
    .await;

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(10)).await;
    assert_eq!(served(&clients).await, [true; 5]);
    tokio::time::advance(Duration::from_secs(51)).await;
    assert!(aside(move || idle.is_closed()).await);
    assert_eq!(served(&clients).await, [false, false, true, true, true]);
}

/// An identity provider that serves a document over HTTPS, and the keys that name it.
fn provider(document: Arc<Mutex<String>>) -> String {
    let keys = [("ssl.keystore.type", "PEM".to_owned()), ("ssl.keystore.location", format!("{STORES}/broker.pem"))];
    let settings = milena_tls::Settings::read(&keys.map(|(key, value)| (key.to_owned(), value)).into()).unwrap();
    let tls = milena_tls::Configs::load(&settings).unwrap().server;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let mut stream =
                rustls::StreamOwned::new(rustls::ServerConnection::new(Arc::clone(&tls)).unwrap(), socket.unwrap());
            if BufReader::new(&mut stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                let body = document.lock().clone();
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
            }
        }
    });
    format!(
        "sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=https://{address}/keys\n\
         sasl.oauthbearer.expected.issuer=provider\nsasl.oauthbearer.expected.audience=kafka\n\
         sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=1\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_come_from_a_trusted_provider_and_follow_its_changes() {
    let (dir, document) = (tempfile::tempdir().unwrap(), Arc::new(Mutex::new(JWKS.replace("p256", "older"))));
    let keys = provider(Arc::clone(&document));
    let untrusted = Sasl::load(&configure(dir.path(), &keys)).unwrap_err();
    assert!(untrusted.0.contains("certificate"), "{untrusted}");

    let trust = format!(
        "listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=\
         org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required ssl.truststore.location='{STORES}/ca.jks';"
    );
    let broker = Broker::start(configure(dir.path(), &(keys + &trust))).await.unwrap();
    let accepts = |name: &str| {
        let token = TOKENS.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        first_answer(&broker, "OAUTHBEARER", &format!("n,,\x01auth=Bearer{token}\x01\x01")).unwrap().is_empty()
    };
    assert!(accepts("RS256") && !accepts("ES256"));
    *document.lock() = JWKS.replace("\"rsa\"", "\"newer\"");
    until_true("the new key is fetched", async || accepts("ES256")).await;
    assert!(!accepts("RS256"));
}

#[tokio::test(flavor = "multi_thread")]
async fn strimzis_options_name_the_truststore_and_let_a_node_start_without_keys() {
    let (dir, document) = (tempfile::tempdir().unwrap(), Arc::new(Mutex::new(JWKS.to_owned())));
    let keys = provider(Arc::clone(&document));
    let url = keys.lines().find_map(|line| line.strip_prefix("sasl.oauthbearer.jwks.endpoint.url=")).unwrap();
    let with = |options: &str| {
        let prefix = "listener.name.sasl_plaintext.oauthbearer.sasl";
        let lines = format!(
            "sasl.enabled.mechanisms=OAUTHBEARER
             {prefix}.server.callback.handler.class=io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler
             {prefix}.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             oauth.jwks.endpoint.uri='{url}' oauth.valid.issuer.uri=provider oauth.jwks.ignore.key.use=true \
             oauth.check.access.token.type=false {options};"
        );
        configure(dir.path(), &lines)
    };
    let untrusted = Sasl::load(&with("")).unwrap_err();
    assert!(untrusted.0.contains("certificate"), "{untrusted}");

    let trust = format!("oauth.ssl.truststore.location='{STORES}/ca.pem' oauth.ssl.truststore.type=PEM");
    *document.lock() = "down".to_owned();
    assert!(Sasl::load(&with(&trust)).is_err());
    let broker = Broker::start(with(&format!("{trust} oauth.fail.fast=false"))).await.unwrap();
    let token = TOKENS.lines().find_map(|line| line.strip_prefix("RS256")).unwrap();
    let accepts =
        || first_answer(&broker, "OAUTHBEARER", &format!("n,,\x01auth=Bearer{token}\x01\x01")).unwrap().is_empty();
    assert!(!accepts());
    *document.lock() = JWKS.to_owned();
    until_true("the keys are fetched", async || accepts()).await;
}

#[test]
fn a_listener_without_a_mechanism_does_not_start_open() {
    let error = Sasl::load(&configure(tempfile::tempdir().unwrap().path(), "")).unwrap_err();
    assert!(error.0.starts_with("listener SASL_PLAINTEXT: the SASL mechanism GSSAPI"), "{error}");
}

/// The file's mechanisms are no fallback: an administrator has switched them off.
#[tokio::test(flavor = "multi_thread")]
async fn a_stored_mechanism_that_cannot_be_served_stops_the_start_until_the_copy_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    Broker::start(configure(dir.path(), PLAIN)).await.unwrap().shutdown().await;
    let copy = dir.path().join("data/milena-metadata/security.properties");
    std::fs::write(&copy, "sasl.enabled.mechanisms=GSSAPI\n").unwrap();
    let refusal = Broker::start(configure(dir.path(), PLAIN)).await.map(drop).unwrap_err().to_string();
    assert!(refusal.contains("security.properties") && refusal.contains("remove this file"), "{refusal}");

    std::fs::remove_file(copy).unwrap();
    let broker = Broker::start(configure(dir.path(), PLAIN)).await.unwrap();
    assert!(first_answer(&broker, "PLAIN", "\0ann\0pencil").is_some());
}

/// librdkafka's tests of the admin client set this key.
#[test]
fn a_key_without_effect_may_change_while_the_broker_runs() {
    let config = configure(tempfile::tempdir().unwrap().path(), PLAIN);
    let entries = [("sasl.kerberos.min.time.before.relogin", "58000")];
    assert_eq!(validate_broker_replace(&config, &MetadataImage::empty(), BrokerScope::ThisBroker, &entries), Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn cve_2025_27817_and_cve_2025_27818_a_stored_address_or_login_module_is_never_used() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(configure(dir.path(), PLAIN)).await.unwrap();
    let (client, stored) = (dir.path().join("client"), dir.path().join("stored"));
    let jaas = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required";
    let login = format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{jaas} username=ann password=pencil;");
    std::fs::write(&client, login).unwrap();
    let prefix = "listener.name.sasl_plaintext";
    let keys = format!("{prefix}.plain.{jaas} user_eve=pen;\n{prefix}.sasl.oauthbearer.jwks.endpoint.url=file:missing");
    std::fs::write(&stored, keys).unwrap();
    let words = "configs --broker 1 --alter --command-config client --add-config-file stored --bootstrap-server";
    let mut alter = milena();
    let altered =
        alter.current_dir(&dir).args(words.split(' ')).arg(broker.addresses()[0].to_string()).output().unwrap();
    assert!(altered.status.success(), "{altered:?}");

    broker.shutdown().await;
    let broker = Broker::start(configure(dir.path(), PLAIN)).await.unwrap();
    assert!(first_answer(&broker, "PLAIN", "\0ann\0pencil").is_some());
    assert!(first_answer(&broker, "PLAIN", "\0eve\0pen").is_none());
}

/// A proxy that connects every client to `target`, whichever host the client names.
fn proxy(target: String) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut near in listener.incoming().flatten() {
            BufReader::new(&near).lines().map_while(Result::ok).find(String::is_empty);
            near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            let far = std::net::TcpStream::connect(&target).unwrap();
            for (mut from, mut to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                std::thread::spawn(move || {
                    let _ = std::io::copy(&mut from, &mut to);
                    to.shutdown(std::net::Shutdown::Both)
                });
            }
        }
    });
    port
}

#[test]
fn jvm_options_name_the_truststore_and_the_proxy_of_a_provider() {
    let (dir, keys) = (tempfile::tempdir().unwrap(), provider(Arc::new(Mutex::new(JWKS.to_owned()))));
    let address = keys.split('/').nth(2).unwrap();
    // Only the proxy knows the provider's port.
    let closed = format!("127.0.0.1:{}", free_port());
    let mut config = configure(dir.path(), &keys.replace(address, &closed));
    let mut load = |more: &str| {
        let options = format!(
            "-Djava.security.auth.login.config={}/jaas.conf -Dhttps.proxyHost=127.0.0.1 -Dhttps.proxyPort={} \
             -Dhttp.nonProxyHosts= {more}",
            dir.path().display(),
            proxy(address.to_owned())
        );
        config.jvm = JvmOptions::of_node(&[("JAVA_TOOL_OPTIONS".to_owned(), options)]).unwrap();
        Sasl::load(&config).err().map(|error| error.0)
    };
    assert!(load("").unwrap().contains("certificate"));
    assert_eq!(load(&format!("-Djavax.net.ssl.trustStore={STORES}/ca.jks")), None);
    assert!(load("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:a").unwrap().contains("is not allowed"));
}
