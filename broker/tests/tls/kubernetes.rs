//! Reads Secrets and ConfigMaps from a mock of the Kubernetes API.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, mpsc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use milena_tls::{Configs, Settings};
use serde_json::json;
use tempfile::{NamedTempFile, TempDir};

use super::node::{STORES, fails, milena, printed};

/// Every value that must stay hidden contains this.
const HIDDEN: &str = "top-secret";

/// An API server and a service account in the namespace `shop`. The token changes with each request.
pub(crate) struct Kubernetes {
    port: u16,
    account: TempDir,
    asked: mpsc::Receiver<String>,
}

impl Kubernetes {
    /// Starts a server with this certificate. `answers` has the paths below `/api/v1/namespaces/`.
    pub(crate) fn start(keystore: &str, answers: BTreeMap<&'static str, String>) -> Self {
        let keys = BTreeMap::from([
            ("ssl.keystore.type".to_owned(), "PEM".to_owned()),
            ("ssl.keystore.location".to_owned(), format!("{STORES}/{keystore}")),
        ]);
        let tls = Configs::load(&Settings::read(&keys).unwrap()).unwrap().server;
        let account = tempfile::tempdir().unwrap();
        let token = account.path().join("token");
        fs::write(&token, format!("{HIDDEN}-0\n")).unwrap();
        fs::write(account.path().join("namespace"), "shop").unwrap();
        fs::copy(format!("{STORES}/ca.pem"), account.path().join("ca.crt")).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, asked) = mpsc::channel();
        std::thread::spawn(move || {
            let mut count = 0;
            for socket in listener.incoming() {
                let connection = rustls::ServerConnection::new(Arc::clone(&tls)).unwrap();
                let mut stream = rustls::StreamOwned::new(connection, socket.unwrap());
                let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) else { continue };
                let path = target.trim_start_matches("/api/v1/namespaces/");
                let header = format!("authorization: Bearer {HIDDEN}-{count}");
                let answer = if head.iter().any(|line| line.eq_ignore_ascii_case(&header)) {
                    answers.get(path).cloned().unwrap_or_else(|| http("404 Not Found", ""))
                } else {
                    http("401 Unauthorized", "")
                };

                count += 1;
                fs::write(&token, format!("{HIDDEN}-{count}\n")).unwrap();
                sender.send(path.to_owned()).unwrap();
                // The client stops reading an answer that is too large.
                drop(stream.write_all(answer.as_bytes()));
                drop(std::io::copy(&mut stream.sock, &mut std::io::sink()));
            }
        });
        Self { port, account, asked }
    }

    /// Gives a command the variables of a pod. The mock is no proxy, so a client that uses it as one fails.
    pub(crate) fn in_pod(&self, mut command: Command) -> Command {
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1").env("KUBERNETES_SERVICE_PORT", self.port.to_string());
        command.env("MILENA_SERVICE_ACCOUNT_DIR", self.account.path());
        command.env("HTTPS_PROXY", format!("http://127.0.0.1:{}", self.port));
        command
    }

    /// The paths of the requests since the last call.
    pub(crate) fn asked(&self) -> Vec<String> {
        self.asked.try_iter().collect()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.account.path().join(name)
    }

    fn check(&self, lines: &str) -> Result<String, String> {
        check(self.in_pod(milena()), lines)
    }
}

/// The answer with a Secret.
pub(crate) fn secret(values: &[(&str, &str)]) -> String {
    let data: BTreeMap<_, _> = values.iter().map(|(key, value)| (*key, STANDARD.encode(value))).collect();
    http("200 OK", &json!({"kind": "Secret", "data": data}).to_string())
}

fn http(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// Runs `milena check` with both providers and these lines, and asserts that it prints no secret.
fn check(mut milena: Command, lines: &str) -> Result<String, String> {
    let (file, dir) = (NamedTempFile::new().unwrap(), tempfile::tempdir().unwrap());
    let text = format!(
        "listeners=PLAINTEXT://127.0.0.1:0\nlog.dirs={}\nconfig.providers=secrets,maps\n\
         config.providers.secrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider\n\
         config.providers.maps.class=io.strimzi.kafka.KubernetesConfigMapConfigProvider\n{lines}",
        dir.path().display()
    );
    fs::write(&file, text).unwrap();
    let outcome = printed(milena.arg("check").arg(file.path()));
    let (Ok(text) | Err(text)) = &outcome;
    assert!(!text.contains(HIDDEN), "{text}");
    outcome
}

fn pin() -> BTreeMap<&'static str, String> {
    BTreeMap::from([("shop/secrets/a", secret(&[("pin", HIDDEN)]))])
}

#[test]
fn each_object_is_read_once_with_the_token_of_that_moment() {
    let mut answers = pin();
    answers.insert("other/configmaps/b", http("200 OK", r#"{"data":{"2.zone":"b","1.zone":"a","name":"c"}}"#));
    let kubernetes = Kubernetes::start("broker.pem", answers);
    let text = kubernetes.check(
        "broker.rack=${maps:other/b:*.zone}\nconfig.providers.maps.param.separator=+\n\
         ssl.key.password=${secrets:a:pin}\nssl.keystore.password=${secrets:shop/a:pin}",
    );
    assert!(text.unwrap().contains("broker.rack=a+b "));
    assert_eq!(kubernetes.asked(), ["other/configmaps/b", "shop/secrets/a"]);
}

#[test]
fn a_secret_that_cannot_be_read_is_refused_with_the_cause() {
    let mut answers = pin();
    answers.extend([
        ("shop/secrets/closed", http("403 Forbidden", r#"{"message":"the account cannot get secrets"}"#)),
        ("shop/secrets/moved", http("302 Found\r\nLocation: /api/v1/namespaces/shop/secrets/a", "")),
        ("shop/secrets/text", http("200 OK", HIDDEN)),
        ("shop/secrets/large", http("200 OK", &" ".repeat(17 * 1024 * 1024))),
    ]);
    let kubernetes = Kubernetes::start("broker.pem", answers);
    for (place, cause) in [
        ("a:tan", "cannot replace ${secrets:a:tan} in ssl.key.password: the Secret has no key tan"),
        ("absent:pin", "returned 404: Not Found"),
        ("closed:pin", "returned 403: the account cannot get secrets"),
        ("moved:pin", "returned 302"),
        ("text:pin", "the response is not JSON"),
        ("large:pin", "larger than"),
        ("../a:pin", "write NAMESPACE/NAME:KEY"),
    ] {
        fails(kubernetes.check(&format!("ssl.key.password=${{secrets:{place}}}")), cause);
    }
    fails(kubernetes.check("num.partitions=${secrets:a:pin}"), "cannot come from a Secret");
}

#[test]
fn the_token_goes_only_to_the_server_of_the_service_account() {
    let line = "ssl.key.password=${secrets:a:pin}";
    for (keystore, cause) in
        [("foreign.pem", "no authority in the truststore"), ("intermediate.pem", "127.0.0.1 found")]
    {
        let kubernetes = Kubernetes::start(keystore, pin());
        fails(kubernetes.check(line), cause);
        assert!(kubernetes.asked().is_empty());
    }

    let kubernetes = Kubernetes::start("broker.pem", pin());
    fs::remove_file(kubernetes.file("token")).unwrap();
    fails(kubernetes.check(line), "/token: No such file");
    fs::write(kubernetes.file("ca.crt"), "").unwrap();
    fails(kubernetes.check(line), "/ca.crt: ");
    fails(check(milena(), line), "KUBERNETES_SERVICE_HOST is not set");
    assert!(kubernetes.asked().is_empty());
}
