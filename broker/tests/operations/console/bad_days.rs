//! What the console says when the servers around it fail, or a search finds nothing. Those servers are mocks.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    sync::{Arc, Mutex},
    thread,
};

use milena_console::{Cluster, Connect, Keys, Oidc, Protection, Schemas, start};
use milena_sasl::JvmOptions;
use milena_test_nodes::{Nodes, free_port, until};
use serde_json::{Value, json};

use super::{
    browser::Browser,
    http::Http,
    setup::{PASSWORD, Secured, cluster, keys, open_console, produce},
};

/// An HTTP server. `answer` gets the first line of each request. Without an answer, the connection stays open and silent.
pub(crate) struct Mock {
    port: u16,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    pub(crate) fn start(answer: impl Fn(&str) -> Option<(u16, Value)> + Send + 'static) -> Self {
        let (listener, requests) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<Mutex<Vec<String>>>::default());
        let mock = Self { port: listener.local_addr().unwrap().port(), requests: Arc::clone(&requests) };
        thread::spawn(move || {
            let mut silent = Vec::new();
            for socket in listener.incoming().flatten() {
                let mut reader = BufReader::new(&socket);
                let head: Vec<_> =
                    (&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
                let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                _ = reader.read_exact(&mut vec![0; length.unwrap_or(0)]);

                let line = head.into_iter().next().unwrap_or_default();
                requests.lock().unwrap().push(line.clone());
                match answer(&line).map(|(status, body)| (status, body.to_string())) {
                    Some((status, body)) => {
                        let length = body.len();
                        _ = write!(
                            &socket,
                            "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
                        );
                    }
                    None => silent.push(socket),
                }
            }
        });
        mock
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(crate) fn count(&self, start: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|line| line.starts_with(start)).count()
    }
}

fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

pub(crate) fn with_workers(urls: &str) -> Keys {
    Keys { connect: Connect::read(&properties(&[("connect.url", urls)]), &JvmOptions::default()).unwrap(), ..keys() }
}

/// The settings for a registry in which users may change schemas.
pub(crate) fn changeable(registry: &Mock) -> Option<Schemas> {
    let settings = [("schema.registry.url", &*registry.url()), ("schema.registry.allow.changes", "true")];
    Schemas::read(properties(&settings), &JvmOptions::default()).unwrap()
}

/// A worker of another cluster. Connect calls both connectors running, although the only task of `second` has failed.
pub(crate) fn worker() -> Mock {
    let connector = |task| {
        let status = json!({"connector": {"state": "RUNNING"}, "tasks": [{"id": 0, "state": task}]});
        json!({"status": status, "info": {"config": {"connector.class": "A", "table": "orders"}}})
    };
    Mock::start(move |_| Some((200, json!({"first": connector("RUNNING"), "second": connector("FAILED")}))))
}

fn until_overview(http: &Http, text: &str) -> String {
    until(text, || Some(http.get("?all=1").body).filter(|body| body.contains(text)))
}

/// The overview said "All is well", and the filter "failed" found nothing.
#[test]
fn a_connector_whose_task_has_failed_counts_as_failed() {
    let (nodes, worker) = (Nodes::started(1, ""), worker());
    let console = open_console(&nodes, &with_workers(&worker.url()));
    let http = Http::to(&console);

    assert!(until_overview(&http, "1 connector failed").contains("./connector?name=second"));
    let names = |page| http.get(page).between("href=\"./connector?name=", "\"");
    assert_eq!(names("connectors"), ["second", "first"]);
    assert_eq!(names("connectors?q=failed"), ["second"]);

    let offers = |name| http.get(&format!("restart-connector?name={name}")).body.contains("Only what has failed");
    assert_eq!([offers("first"), offers("second")], [false, true]);
    http.act("restart-connector?name=first", &[]).expect(303, "");
    assert_eq!(worker.count("POST /connectors/first/restart?includeTasks=true&onlyFailed=false"), 1);

    let page = http.get("connector?name=second");
    page.expect(200, "reports a different Kafka cluster id, or none");
    assert!(!page.body.contains("orders"));
}

#[test]
fn the_overview_names_the_servers_that_do_not_answer() {
    let (nodes, dead) = (Nodes::started(1, ""), format!("http://127.0.0.1:{}", free_port()));
    let schemas = Schemas::read(properties(&[("schema.registry.url", &dead)]), &JvmOptions::default()).unwrap();
    let console =
        start(&with_workers(&dead), None, Cluster { schemas, ..cluster(&nodes.bootstrap(), Protection::Open) });

    let page = until_overview(&Http::to(&console.unwrap()), "Kafka Connect cannot be read");
    assert!(page.contains("The schema registry cannot be read") && !page.contains("Healthy"));
}

/// Each request to the silent worker kept one of four shared turns for 30 seconds.
#[test]
fn a_worker_that_hangs_does_not_block_the_healthy_one() {
    let (nodes, hung, healthy) = (Nodes::started(1, ""), Mock::start(|_| None), worker());
    let console = open_console(&nodes, &with_workers(&format!("{},{}", hung.url(), healthy.url())));
    let http = Http::to(&console);

    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(|| http.get("connectors").expect(200, "second"))));
    let before = hung.count("GET");
    http.get("connectors").expect(200, "second");
    assert_eq!(hung.count("GET"), before);
}

/// Karapace cannot check a schema against all versions in advance.
#[test]
fn a_registry_without_a_verdict_still_registers() {
    let nodes = Nodes::started(1, "");
    let registry = Mock::start(|line| {
        Some(if line.starts_with("POST /subjects") { (200, json!({"id": 1})) } else { (404, json!({})) })
    });
    let schemas = changeable(&registry);
    let console = start(&keys(), None, Cluster { schemas, ..cluster(&nodes.bootstrap(), Protection::Open) }).unwrap();

    Http::to(&console).act("register-schema", &[("subject", "t-value"), ("schema", "\"int\"")]).expect(303, "");
    assert_eq!(registry.count("POST /subjects/t-value/versions"), 1);
}

/// The listener used the proxy, and the console of the same node connected directly.
#[test]
fn the_console_reaches_its_provider_through_the_proxy() {
    let proxy = Mock::start(|_| Some((403, Value::Null)));
    let options = format!("-Dhttps.proxyHost=127.0.0.1 -Dhttps.proxyPort={}", proxy.port);
    let jvm = JvmOptions::of_node(&[("KAFKA_OPTS".to_owned(), options)]).unwrap();
    let settings = properties(&[("oidc.issuer", "https://login.test"), ("oidc.client.id", "console")]);
    let keys = Keys { oidc: Oidc::read(&settings, &settings, &jvm).unwrap(), ..keys() };
    let protection = Protection::Login { mechanisms: vec!["OAUTHBEARER".to_owned()] };
    let console = start(&keys, None, cluster(&format!("127.0.0.1:{}", free_port()), protection)).unwrap();

    Http::to(&console).get("sign-in").expect(502, "no response from");
    assert_eq!(proxy.count("CONNECT login.test:443"), 1);
}

/// Each broker refused the first token with a new key, and fetched the keys only afterwards.
#[test]
fn the_first_login_with_a_new_signing_key_succeeds() {
    const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";
    let new_keys = include_str!("../../../../compat-tests/oauth/jwks.json");
    let published = Arc::new(Mutex::new(new_keys.replace("\"kid\": \"", "\"kid\": \"old-")));
    let shared = Arc::clone(&published);
    let provider = Mock::start(move |_| Some((200, shared.lock().unwrap().parse().unwrap())));
    let secured = Secured::start_with(
        1,
        &format!(
            "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER
             listener.name.users.oauthbearer.sasl.jaas.config={OAUTH}LoginModule required;
             sasl.oauthbearer.jwks.endpoint.url={}
             sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=500
             sasl.oauthbearer.expected.issuer=provider
             sasl.oauthbearer.expected.audience=kafka",
            provider.url()
        ),
    );
    let tokens = include_str!("../../../../compat-tests/oauth/tokens.txt");
    let token = secured.nodes.dir().join("token");
    std::fs::write(&token, tokens.lines().find_map(|line| line.strip_prefix("RS256 ")).unwrap()).unwrap();
    let client = secured.nodes.dir().join("client.properties");
    let settings = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.jaas.config={OAUTH}LoginModule required;\n\
         sasl.login.callback.handler.class={OAUTH}LoginCallbackHandler\nsasl.oauthbearer.token.endpoint.url=file:{}",
        token.display()
    );
    std::fs::write(&client, settings).unwrap();
    let logs_in = || {
        let mut tool = std::process::Command::new(env!("CARGO_BIN_EXE_milena"));
        tool.args(["topics", "--list", "--bootstrap-server", &secured.address, "--command-config"]).arg(&client);
        tool.output().unwrap().status.success()
    };

    assert!(!logs_in());
    new_keys.clone_into(&mut published.lock().unwrap());
    assert!(logs_in());
}

#[test]
#[ignore = "needs chromium and kcat"]
fn an_empty_search_explains_itself_and_a_result_shows_its_fields() {
    let secured = Secured::start(1);
    secured.nodes.run("topics --create --topic t --partitions 1");
    let order = |total| format!("k:{{\"eventId\":\"e{total}\",\"status\":\"<b>paid\",\"total\":{total}}}\n");
    produce(&secured.nodes, "-t t", ((0..1500).map(order).collect::<String>() + "k:plain text\n").as_bytes());
    let console = start(&keys(), None, secured.cluster()).unwrap();
    let http = Http::to(&console);
    let http = http.after(&http.log_in("admin", PASSWORD));
    let page = |query: &str| {
        format!("topic?name=t&mode=field&q={}", form_urlencoded::byte_serialize(query.as_bytes()).collect::<String>())
    };

    let browser = &mut Browser::start(secured.nodes.dir());
    super::clicks::log_in(
        browser,
        &format!("{}{}", console.url(), page("not status=paid and total>1,000 and status=pa*")),
    );
    browser.wait_for_text(".empty", "None of 1,501 records had the field not status.");
    browser.wait_for_text(".empty", "1,500 of 1,501 records had the field status, such as \"<b>paid\".");
    browser.look("search-empty");

    let found = page("total>1497 and status~paid and total<2000 or absent=1");
    let columns = http.get(&found).between("<span class=\"columns\">", "</span><");
    assert_eq!(columns.len(), 3);
    browser.open(&format!("{}{found}", console.url()));
    browser.wait_for_text(".head .columns", "totalstatusabsent");
    browser.wait_for_text(".record .columns", "1499<b>paid–");
    browser.look("search-columns");
}
