//! Fetches keys and tokens over HTTPS from identity providers that are set up as the usual guides say.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use milena::config::{Sources, load};
use milena::sasl::Sasl;
use milena_tls::{Configs, Settings};

use super::node::{MUTUAL, STORES, granting, nodes};

const JWKS: &str = include_str!("../../../compat-tests/oauth/jwks.json");
const OK: &str = "200 OK";

/// The keys for a `keystore` or a `truststore`, separated by blanks.
fn store(kind: &str, file: &str) -> String {
    let form = if file.contains(".pem") { "type=PEM" } else { "password=store-secret" };
    format!(" ssl.{kind}.location={file} ssl.{kind}.{form}")
}

fn pairs(keys: &str) -> impl Iterator<Item = (String, String)> {
    keys.split(' ').filter_map(|pair| pair.split_once('=')).map(|(key, value)| {
        (key.to_owned(), if key.ends_with("location") { format!("{STORES}/{value}") } else { value.to_owned() })
    })
}

/// Starts a provider that answers every request with this status and the keys. Returns its port.
fn provider(keys: &str, status: &'static str) -> u16 {
    provider_of(JWKS, keys, status)
}

fn provider_of(body: &'static str, keys: &str, status: &'static str) -> u16 {
    let tls = Configs::load(&Settings::read(&pairs(keys).collect()).unwrap()).unwrap().server;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let connection = rustls::ServerConnection::new(Arc::clone(&tls)).unwrap();
            let mut stream = rustls::StreamOwned::new(connection, socket.unwrap());
            if BufReader::new(&mut stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                stream.write_all(answer.as_bytes()).unwrap();
            }
            // Closing with unread bytes would reset the connection, and the client could lose the alert.
            drop(std::io::copy(&mut stream.sock, &mut std::io::sink()));
        }
    });
    port
}

/// Contacts the identity provider as a starting node does, with these options of its login module.
fn fetch(port: u16, options: &str) -> Result<(), String> {
    let options: Vec<_> = pairs(options).map(|(key, value)| format!("{key}='{value}'")).collect();
    let text = format!(
        "listeners=SASL_PLAINTEXT://127.0.0.1:0\ninter.broker.listener.name=SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=https://localhost:{port}/keys\n\
         sasl.oauthbearer.expected.issuer=provider\nsasl.oauthbearer.expected.audience=kafka\n\
         sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=1\n\
         listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=\
         org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required {};",
        options.join(" ")
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let config = load(&Sources { file: Some(file.path().to_owned()), ..Sources::default() }).unwrap().config;
    Sasl::load(&config).map(drop).map_err(|error| error.0)
}

#[track_caller]
fn fails(outcome: Result<(), String>, reason: &str) {
    let error = outcome.unwrap_err();
    assert!(error.contains(reason) && !error.contains("-secret"), "{error}");
}

#[test]
fn the_certificate_of_a_provider_is_judged_like_any_other() {
    let of = |shown, trusted| fetch(provider(&store("keystore", shown), OK), &store("truststore", trusted));
    of("v1.pem", "ca.pem").unwrap();
    of("self-signed.p12", "self-signed.p12").unwrap();
    fails(of("foreign.pem", "ca.pem"), "CN=broker,O=shop is rejected: no authority in the truststore has signed it");
    fails(of("constrained-v1.pem", "ca.pem"), "nameConstraints");
}

#[test]
fn no_option_turns_off_the_verification_of_the_host() {
    let options = store("truststore", "ca.pem") + " ssl.endpoint.identification.algorithm=";
    fails(fetch(provider(&store("keystore", "intermediate.pem"), OK), &options), "No name matching localhost");
}

#[test]
fn a_provider_gets_the_client_certificate_of_the_login_module() {
    let trust = store("truststore", "ca.pem");
    let port = provider(&(store("keystore", "broker.pem") + &trust + " ssl.client.auth=required"), OK);
    fails(fetch(port, &trust), "CertificateRequired");
    fetch(port, &(trust + &store("keystore", "alice.pem"))).unwrap();
}

#[test]
fn a_mirror_logs_in_with_the_token_of_a_provider() {
    const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";
    // {"alg":"none"} and {"sub":"ann","exp":9999999999}
    const ANSWER: &str = r#"{"access_token":"eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbm4iLCJleHAiOjk5OTk5OTk5OTl9."}"#;
    let url = format!("https://localhost:{}/token", provider_of(ANSWER, &store("keystore", "broker.pem"), OK));
    let ([mut source], [mut copy]) = (nodes(), nodes());
    source.start(&[&format!(
        "listener.security.protocol.map=BROKER:SASL_PLAINTEXT,CONTROLLER:SSL | sasl.enabled.mechanisms=OAUTHBEARER | \
         sasl.mechanism.inter.broker.protocol=OAUTHBEARER | listener.name.broker.oauthbearer.sasl.jaas.config=\
         {OAUTH}LoginModule required unsecuredLoginStringClaim_sub=broker; | \
         listener.name.broker.oauthbearer.sasl.server.callback.handler.class=\
         org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler"
    )]);
    copy.variables.push(("KAFKA_OPTS", format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")));
    copy.start(&[MUTUAL, &granting(STORES)]).serves();
    source.serves();

    let login = format!(
        "sasl.mechanism=OAUTHBEARER | sasl.login.callback.handler.class={OAUTH}LoginCallbackHandler | \
         sasl.oauthbearer.token.endpoint.url={url} | sasl.jaas.config={OAUTH}LoginModule required clientId=ann \
         clientSecret=pencil ssl.truststore.type=PEM ssl.truststore.location='{STORES}/ca.pem';"
    );
    copy.create_mirror(&source, &login).unwrap();
}

#[test]
fn a_redirect_is_named_and_not_followed() {
    let port = provider(&store("keystore", "broker.pem"), "301 Moved\r\nLocation: /new/keys?key=top-secret");
    fails(
        fetch(port, &store("truststore", "ca.pem")),
        "the identity provider redirects to /new/keys (301 Moved Permanently)",
    );
}
