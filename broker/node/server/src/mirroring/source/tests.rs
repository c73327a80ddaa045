//! A source against servers on loopback, and what a node grants to a mirror.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::{
    ApiVersionsResponse, ListGroupsRequest, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable as _, Encodable};
use milena_config::{ServerConfig, providers};
use milena_mirror::secrets;
use milena_net::listener::SocketOptions;
use milena_net::{Incoming, Listener, PeerStream};
use milena_protocol::RequestHead;
use milena_protocol::api::response_header_version;
use milena_protocol::frame::put_response_header;
use milena_tls::{Settings, Tls};

use super::*;

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../base/tls/testdata");
const PLAIN: &str = "security.protocol=SASL_PLAINTEXT | sasl.mechanism=PLAIN | \
    sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=ann password='pencil';";
const IAM: &str = "security.protocol=SASL_PLAINTEXT | sasl.mechanism=AWS_MSK_IAM | \
    sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;";

/// Broker 1 of the cluster `old`. It names its own address for broker 2, too.
#[derive(Clone, Copy, Default)]
struct Server {
    /// With a keystore it speaks TLS, and demands a certificate.
    keystore: Option<&'static str>,
    /// With a password it speaks SASL, and accepts a message that contains it.
    password: Option<&'static str>,
    session_lifetime_ms: i64,
    /// A controller does not serve Metadata.
    is_controller: bool,
}

const WITH_TLS: Server = Server { keystore: Some("broker.pem"), password: None, ..WITH_SASL };
const WITH_SASL: Server =
    Server { keystore: None, password: Some("pencil"), session_lifetime_ms: 0, is_controller: false };

impl Server {
    /// Returns `bootstrap.servers`, and the count of connections. It serves until the runtime ends.
    fn start(self) -> (String, Arc<AtomicUsize>) {
        let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 5 };
        let listener = Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0);
        let (port, connections) = (listener.address().port(), Arc::new(AtomicUsize::new(0)));
        let counted = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok(incoming) = listener.accept().await {
                counted.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(self.serve(incoming, port));
            }
        });
        (format!("bootstrap.servers=127.0.0.1:{port}"), connections)
    }

    async fn serve(self, mut incoming: Incoming, port: u16) -> Option<()> {
        if let Some(keystore) = self.keystore {
            let keys = pairs(&format!(
                "ssl.keystore.type=PEM | ssl.keystore.location={STORES}/{keystore} | ssl.client.auth=required | \
                 ssl.truststore.type=PEM | ssl.truststore.location={STORES}/ca.pem"
            ));
            incoming.handshake(&Arc::new(Tls::new(Settings::read(&keys).unwrap()))).await.ok()?;
        }
        let (mut stream, mut is_known) = (PeerStream::from(incoming), self.password.is_none());
        loop {
            let request = stream.receive(1 << 20).await.ok()??;
            let frame = self.respond(request, port, &mut is_known)?;
            stream.send(&frame).await.ok()?;
        }
    }

    fn respond(self, mut body: Bytes, port: u16, is_known: &mut bool) -> Option<BytesMut> {
        let RequestHead { api_key, api_version: version, correlation_id, .. } = RequestHead::parse(&mut body).ok()?;
        let has = |text: &str| String::from_utf8_lossy(&body).contains(text);
        let mut frame = BytesMut::new();
        put_response_header(&mut frame, response_header_version(api_key, version), correlation_id);

        let encoded = match api_key {
            18 => {
                let request = ApiVersionsRequest::decode(&mut body.clone(), version).ok()?;
                let is_misrouted = milena_protocol::messages::api_versions::is_misrouted(&request, "old", 1);
                let code = if is_misrouted { ResponseError::RebootstrapRequired.code() } else { 0 };
                let apis = [(if self.is_controller { 55 } else { 3 }, 12), (17, 1), (18, 5), (36, 2)];
                let apis = apis.map(|(key, max)| ApiVersion::default().with_api_key(key).with_max_version(max));
                let response = ApiVersionsResponse::default().with_error_code(code).with_api_keys(apis.into());
                response.encode(&mut frame, version.min(4))
            }
            17 => {
                let code = match self.password {
                    None => ResponseError::IllegalSaslState.code(),
                    Some(_) if has("SCRAM") => ResponseError::UnsupportedSaslMechanism.code(),
                    Some(_) => 0,
                };
                SaslHandshakeResponse::default().with_error_code(code).encode(&mut frame, version)
            }
            36 => {
                *is_known = has(self.password?);
                let code = if *is_known { 0 } else { ResponseError::SaslAuthenticationFailed.code() };
                let response = SaslAuthenticateResponse::default()
                    .with_error_code(code)
                    .with_error_message(Some("Access denied\nThe signed request has pencil".into()))
                    .with_session_lifetime_ms(self.session_lifetime_ms);
                response.encode(&mut frame, version)
            }
            3 if *is_known => {
                let broker = MetadataResponseBroker::default().with_host("127.0.0.1".into()).with_port(port.into());
                let brokers = [1_i32, 2].map(|id| broker.clone().with_node_id(id.into()));
                let response = MetadataResponse::default().with_cluster_id(Some("old".into()));
                response.with_brokers(brokers.into()).encode(&mut frame, version)
            }
            _ => return None,
        };
        encoded.unwrap();
        Some(frame)
    }
}

/// A later line replaces an earlier one.
fn pairs(lines: &str) -> BTreeMap<String, String> {
    let pairs = lines.split(" | ").filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// A line with the contents of a store.
fn embedded(key: &str, file: &str) -> String {
    let mut config = BTreeMap::new();
    secrets::embed(&mut config, key, &fs::read(format!("{STORES}/{file}")).unwrap());
    format!("{key}={}", config[key])
}

fn trusting() -> String {
    let store = embedded("ssl.truststore.location", "ca.p12");
    format!("security.protocol=SSL | {store} | ssl.truststore.password=store-secret")
}

/// The lines of a node that lets mirrors read a directory.
fn granting(dir: &str) -> String {
    format!(
        "config.providers=dir | config.providers.dir.class=DirectoryConfigProvider | \
         config.providers.dir.param.allow.mirrors=true | config.providers.dir.param.allowed.paths={dir}"
    )
}

fn node(lines: &str) -> ServerConfig {
    let mut keys = pairs(&format!("log.dirs=/data | {lines}"));
    let providers = providers::resolve(&mut keys).unwrap();
    let mut node = ServerConfig::from_properties(keys).unwrap();
    node.providers = providers;
    node
}

fn keys(node: &ServerConfig, lines: &str) -> Keys {
    Keys::new(node, "old", &MirrorConfig(pairs(lines)))
}

fn source(lines: &str) -> Source {
    Source::with_keys(keys(&node(""), lines), None)
}

#[tokio::test]
async fn each_failure_names_its_cure_and_no_secret() {
    let (open, trusting) = (Server::default(), trusting());
    for (server, lines, cure) in [
        (WITH_TLS, String::new(), "set security.protocol to SSL or SASL_SSL"),
        (open, trusting.clone(), "if that port does not use TLS, correct security.protocol"),
        (WITH_TLS, trusting.clone(), "ssl.keystore.location"),
        (Server { keystore: Some("foreign.pem"), ..open }, trusting, "ssl.truststore.location must contain"),
        (WITH_SASL, String::new(), "set security.protocol to SASL_PLAINTEXT"),
        (open, PLAIN.to_owned(), "if that port does not use SASL"),
        (Server { is_controller: true, ..open }, String::new(), "controller's port: check bootstrap.servers"),
        (WITH_SASL, format!("{PLAIN} | sasl.mechanism=SCRAM-SHA-256"), "correct sasl.mechanism"),
        (Server { password: Some("other"), ..open }, PLAIN.to_owned(), "(Access denied): check the credentials"),
    ] {
        let source = source(&format!("{} | {lines}", server.start().0));
        let message = source.metadata(None).await.unwrap_err().to_string();
        assert!(message.contains(cure) && !message.contains("pencil"), "{cure}: {message}");
    }
}

#[tokio::test]
async fn an_address_that_refuses_is_named_or_passed_over() {
    // It keeps the port, and does not listen.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed_address = closed.local_addr().unwrap();

    let alone = source(&format!("bootstrap.servers={closed_address}"));
    let message = alone.metadata(None).await.unwrap_err().to_string();
    assert!(message.contains(&format!("{closed_address} cannot be reached")), "{message}");
    assert!(message.contains("bootstrap.servers"), "{message}");

    let both = Server::default().start().0.replace('=', &format!("={closed_address},"));
    source(&both).metadata(None).await.unwrap();
}

#[tokio::test]
async fn stores_travel_as_contents_and_iam_as_a_token() {
    let keystore = embedded("ssl.keystore.location", "alice.pem");
    // "https://kafka.eu-west-1."
    let msk = Server { password: Some("auth=Bearer aHR0cHM6Ly9rYWZrYS5ldS13ZXN0LTEu"), ..WITH_SASL };
    let key = "sasl.aws.region=eu-west-1 | sasl.aws.access.key.id=a | sasl.aws.secret.access.key=b";
    for (server, lines) in
        [(WITH_TLS, format!("{} | ssl.keystore.type=PEM | {keystore}", trusting())), (msk, format!("{IAM} | {key}"))]
    {
        let source = source(&format!("{} | {lines}", server.start().0));
        assert_eq!(source.metadata(None).await.unwrap().cluster_id.as_deref(), Some("old"));
    }
}

#[tokio::test]
async fn another_cluster_and_another_broker_are_refused() {
    let (servers, _) = Server::default().start();
    let of_other = Source::with_keys(keys(&node(""), &servers), Some("new".into()));
    let message = of_other.connect(1).await.unwrap_err().to_string();
    assert!(message.contains("has the cluster id old, but the mirror expects new"), "{message}");

    let source = source(&servers);
    source.connect(1).await.unwrap();
    assert!(source.connect(2).await.unwrap_err().to_string().contains("has a different node id"));
    assert_eq!(source.connect(3).await.unwrap_err(), SourceError::absent(3));
}

#[tokio::test]
async fn a_connection_serves_many_requests_and_outlasts_one_that_the_source_lacks() {
    let (servers, connections) = Server::default().start();
    let source = source(&servers);
    for _ in 0..3 {
        source.call(Some(1), |_| metadata_request(None)).await.unwrap();
        assert!(source.call(Some(1), |_| ListGroupsRequest::default()).await.unwrap_err().is_unsupported());
    }
    assert_eq!(connections.load(Ordering::SeqCst), 2, "one finds the brokers");
    assert!(source.mirrors().await.unwrap().is_empty());
}

#[tokio::test]
async fn a_connection_is_replaced_when_its_session_ends() {
    let (servers, connections) = Server { session_lifetime_ms: 1, ..WITH_SASL }.start();
    let mut own = source(&format!("{servers} | {PLAIN}")).connect(1).await.unwrap();
    while own.open.connection.is_usable() {
        tokio::task::yield_now().await;
    }
    let before = connections.load(Ordering::SeqCst);
    own.call(&metadata_request(None), 12).await.unwrap();
    assert_eq!(connections.load(Ordering::SeqCst), before + 1);
}

#[tokio::test]
async fn a_reference_is_read_again_while_it_is_missing_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (file, path) = (dir.path().join("password"), dir.path().to_str().unwrap());
    let login = PLAIN.replace("pencil", &format!("${{dir:{path}:password}}"));
    let keys = keys(&node(&granting(path)), &format!("{} | {login}", WITH_SASL.start().0));
    let source = Source::with_keys(keys, None);

    assert!(source.metadata(None).await.unwrap_err().to_string().contains("cannot use the mirror's configuration"));
    fs::write(&file, "outdated").unwrap();
    assert!(source.metadata(None).await.unwrap_err().to_string().contains("failed authentication"));
    fs::write(&file, "pencil").unwrap();
    source.metadata(None).await.unwrap();
}

/// Reading keys opens no connection.
#[test]
fn a_mirror_gets_only_what_the_node_grants() {
    const URL: &str = "sasl.oauthbearer.token.endpoint.url";
    const KERBEROS: &str = "security.protocol=SASL_PLAINTEXT | sasl.kerberos.service.name=kafka | \
        sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required principal=ann";
    const OAUTH: &str = "security.protocol=SASL_PLAINTEXT | sasl.mechanism=OAUTHBEARER | \
        sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler | \
        sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
        clientId=ann clientSecret=pencil";
    let (open, closed) = (format!("{STORES}/table/parts.pem"), format!("{STORES}/ca.pem"));
    let mut node = node(&granting(&format!("{STORES}/table")));
    let options = "-Djavax.net.ssl.trustStore=/absent \
        -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=http://127.0.0.1/listed,file:/token";
    node.jvm = milena_sasl::JvmOptions::of_node(&[("KAFKA_OPTS".to_owned(), options.to_owned())]).unwrap();
    let trust = "security.protocol=SSL | ssl.truststore.type=PEM | ssl.truststore.location";

    for (lines, refusal) in [
        ("security.protocol=SSL".to_owned(), None),
        (format!("{OAUTH}; | {URL}=http://127.0.0.1/listed"), None),
        (format!("{OAUTH} ssl.truststore.location='{open}'; | {URL}=http://127.0.0.1/listed"), None),
        (format!("{OAUTH} ssl.keystore.location='{closed}'; | {URL}=http://127.0.0.1/listed"), Some("allowed.paths")),
        (format!("{OAUTH}; | {URL}=http://127.0.0.1/other?pencil"), Some("allowed.urls")),
        (format!("{OAUTH}; | {URL}=file:/token"), Some("must begin with https://")),
        (format!("{trust}={closed}"), Some("ssl.truststore.location: it is not a file within allowed.paths")),
        (format!("{KERBEROS} useTicketCache=true;"), Some("cannot use a ticket cache")),
        (format!("{KERBEROS} useKeyTab=true;"), Some("needs useKeyTab=true, keyTab")),
        (format!("{KERBEROS} useKeyTab=true keyTab='FILE:{closed}';"), Some("allowed.paths")),
        (PLAIN.replace("pencil", &format!("${{dir:{STORES}:ca.pem}}")), Some("allowed.paths")),
        (PLAIN.replace("'pencil'", "'a'pencil"), Some("Value not specified")),
        (format!("sasl.mechanism=${{dir:{STORES}/table:parts.pem}}"), Some("cannot be a config provider reference")),
        ("bootstrap.servers=ann:pencil@127.0.0.1".to_owned(), Some("only host:port")),
        ("mirror.of.a.later.release=1".to_owned(), Some("unknown mirror config")),
        (IAM.to_owned(), Some("mirror.aws.node.credentials.enable=true")),
    ] {
        let found = keys(&node, &format!("bootstrap.servers=127.0.0.1:1 | {lines}")).read().err();
        assert_eq!(found.is_some(), refusal.is_some(), "{lines}: {found:?}");
        let found = found.unwrap_or_default();
        assert!(found.contains(refusal.unwrap_or_default()) && !found.contains("pencil"), "{lines}: {found}");
    }
}

/// Reading keys asks for no credentials.
#[test]
fn the_aws_key_of_the_node_needs_tls_that_proves_the_host() {
    let node = node("mirror.aws.node.credentials.enable=true");
    for lines in [
        "security.protocol=SASL_PLAINTEXT".to_owned(),
        "security.protocol=SASL_SSL | ssl.endpoint.identification.algorithm=".to_owned(),
        format!("{} | security.protocol=SASL_SSL", trusting()),
    ] {
        let found = keys(&node, &format!("bootstrap.servers=127.0.0.1:1 | {IAM} | {lines}")).read().err();
        assert!(found.unwrap().contains("no truststore"));
    }
}

#[test]
fn a_description_of_mirrors_is_read_within_limits() {
    assert_eq!(described_mirrors(b"\0\0{\"mirrors\":[{\"name\":\"a\"}]}").unwrap()[0].name, "a");
    assert!(described_mirrors(b"\0\x1fdenied").unwrap_err().contains("Describe permission on the cluster"));
    assert!(described_mirrors(b"\0").is_err() && described_mirrors(b"\0\0{").is_err());
    let many = format!("\0\0{{\"mirrors\":[{}{{}}]}}", "{},".repeat(MIRRORS_OBJECTS_MAX));
    assert!(described_mirrors(many.as_bytes()).unwrap_err().contains("too large"));
}
