//! The safety rules, over HTTP.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, ErrorKind, Write},
    net::TcpStream,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use clap::Parser;
use milena_client::Settings;
use milena_console::{Cluster, Console, Keys, Protection, start};
use milena_test_nodes::{Nodes, free_port, until};
use milena_tls::Tls;
use serde_json::json;

use super::{
    bad_days::{Mock, changeable, with_workers, worker},
    http::Http,
    setup::{
        CHANGES, Change, OF_OTHER_SERVERS, OF_SEVERAL_NODES, PARAMETERS, PASSWORD, Secured, cluster, consume,
        every_change, fill, kcat, keys, open_console, produce, routes, state, views,
    },
};

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Tries every action, and expects one of these statuses.
#[track_caller]
fn try_all(http: &Http, statuses: &[u16]) {
    try_each(http, &every_change(), statuses);
}

#[track_caller]
fn try_each(http: &Http, changes: &[Change], statuses: &[u16]) {
    for (route, fields) in changes {
        let answer = http.act(&format!("{route}?{PARAMETERS}"), fields);
        assert!(statuses.contains(&answer.status), "{route}: {answer:?}");
    }
}

/// The tests below need more tools, so this one reports a new action first.
#[test]
fn a_read_only_console_refuses_every_action() {
    let unused = cluster(&format!("127.0.0.1:{}", free_port()), Protection::Open);
    let console = start(&Keys { read_only: true, ..keys() }, None, unused).unwrap();
    let http = Http::to(&console);
    for (route, fields) in every_change() {
        http.get(&format!("{route}?{PARAMETERS}")).expect(403, "read-only");
        http.act(&format!("{route}?{PARAMETERS}"), fields).expect(403, "read-only");
    }
}

/// The page linked its style sheet in the folder of the wrong path.
#[test]
fn the_page_of_an_unknown_path_finds_its_style_sheet() {
    let unused = cluster(&format!("127.0.0.1:{}", free_port()), Protection::Open);
    let keys = Keys { url: "https://proxy.test/kafka".to_owned(), anonymous_access: "read".to_owned(), ..keys() };
    let console = start(&keys, None, unused).unwrap();
    for (path, root) in [("a", ""), ("topics/orders", "../"), ("kafka/topics/", "../"), ("kafka/a/b/c", "../../")] {
        Http::to(&console).get(path).expect(404, &format!("href=\"{root}console.css\""));
    }
}

#[test]
#[ignore = "needs kcat"]
fn only_a_user_with_a_login_and_acls_reads_or_changes_anything() {
    tracing_subscriber::fmt().with_writer(|| Log).init();
    let secured = Secured::start(1);
    let nodes = &secured.nodes;
    fill(nodes);
    let before = state(nodes);
    let console = start(&keys(), None, secured.cluster()).unwrap();
    let stranger = Http::to(&console);
    let admin = stranger.after(&stranger.log_in("admin", PASSWORD));
    let nobody = stranger.after(&stranger.log_in("nobody", PASSWORD));
    let forged = stranger.with("cookie", &format!("milena-{}=", console.port()));

    for view in views() {
        stranger.get(&view).expect(401, "Log in");
        forged.get(&view).expect(401, "Log in");
        admin.with("host", "other.test").with("x-forwarded-host", "localhost").get(&view).expect(403, "host name");
        admin.with("host", "").get(&view).expect(403, "host name");

        // The admin goes first, so that the test notices if cached data leaks to the other user.
        let answer = admin.get(&view);
        assert!(answer.status == 200 || answer.status == 404, "{view}: {answer:?}");
        assert_eq!(answer.header("x-content-type-options"), "nosniff");
        assert_eq!(answer.header("cache-control"), "no-store");
        assert_eq!(
            answer.header("content-security-policy"),
            "default-src 'self'; object-src 'none'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
        );
        assert_eq!(answer.header("access-control-allow-origin"), "");
        let body = nobody.get(&view).body;
        assert!(!body.contains("the-value") && !body.contains("segment.bytes"), "{view}: {body}");
    }
    for (list, name) in [("topics", "orders"), ("groups", "readers"), ("search", "orders"), ("security", "carol")] {
        admin.get(list).expect(200, name);
        assert!(!nobody.get(list).body.contains(name), "{list}");
    }

    // These servers accept everything, so only the console can refuse.
    let registry = Mock::start(|line| {
        Some((200, if line.starts_with("POST") { json!({"is_compatible": true}) } else { json!([1]) }))
    });
    let worker = worker();
    let start_with_servers = |read_only| {
        let cluster = Cluster { schemas: changeable(&registry), ..secured.cluster() };
        start(&Keys { read_only, ..with_workers(&worker.url()) }, None, cluster).unwrap()
    };
    let console = start_with_servers(false);
    let stranger = Http::to(&console);
    let [admin, nobody] = ["admin", "nobody"].map(|user| stranger.after(&stranger.log_in(user, PASSWORD)));

    try_all(&stranger, &[401]);
    try_all(&nobody, &[403, 404]);
    for origin in ["", "null", "http://other.test", "http://127.0.0.1:1", "http://127.0.0.1"] {
        try_all(&admin.with("origin", origin), &[403]);
        for route in routes("ACTIONS").into_iter().chain(["login", "logout"]) {
            admin.with("origin", origin).post(route, &[("user", "admin"), ("password", PASSWORD)]).expect(403, "page");
        }
    }
    for (route, fields) in every_change() {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        assert_ne!(admin.get(&format!("{route}?{query}&{PARAMETERS}")).status, 303);
    }
    let read_only = start_with_servers(true);
    let reader = Http::to(&read_only).after(&Http::to(&read_only).log_in("admin", PASSWORD));
    try_all(&reader, &[403]);
    assert!(!reader.get("topic?name=orders").body.contains("data-dialog"));
    assert_eq!(state(nodes), before);
    let changes = || registry.count("POST /subjects") + registry.count("DELETE") + worker.count("P");
    assert_eq!(changes(), 0);

    // The same requests succeed for the admin, and the log has them without their secrets.
    try_each(&admin, &OF_OTHER_SERVERS, &[303]);
    assert_eq!(changes(), OF_OTHER_SERVERS.len());
    try_each(&admin, &OF_SEVERAL_NODES, &[422]);
    try_each(&admin, &CHANGES, &[303]);
    let log = String::from_utf8(LOG.lock().unwrap().clone()).unwrap();
    assert!(log.contains("User admin at 127.0.0.1 asks to delete topic orders"), "{log}");
    assert!(log.contains("User nobody at 127.0.0.1 failed to create topic new"), "{log}");
    assert!([PASSWORD, "daves-password", "secret-record", "the-value"].iter().all(|secret| !log.contains(secret)));
}

#[test]
fn a_session_ends_with_its_password_a_host_acl_or_a_logout() {
    let secured = Secured::start(1);
    let has_host_acl = Arc::new(AtomicBool::new(false));
    let (mut cluster, flag) = (secured.cluster(), Arc::clone(&has_host_acl));
    cluster.has_host_acl = Box::new(move |user, _| user == "nobody" && flag.load(Ordering::Relaxed));
    let console = start(&keys(), None, cluster).unwrap();
    let http = Http::to(&console);

    let login = http.post("login", &[("user", "admin"), ("password", PASSWORD), ("next", "//other.test/")]);
    let (id, attributes) = login.header("set-cookie").split_once('=').unwrap().1.split_once("; ").unwrap();
    assert_eq!((id.len(), attributes, login.header("location")), (43, "Path=/; HttpOnly; SameSite=Lax", "./"));
    let admin = http.after(&login);

    assert!(http.post("login", &[("next", &"\"".repeat(80_000))]).body.len() < 20_000);

    let password = "a\" username=\"admin\"; \\ é ${x}";
    admin.act("set-user", &[("user", "erin"), ("password", password)]).expect(303, "");
    let erin = http.after(&http.log_in("erin", password));
    admin.act("set-user", &[("user", "erin"), ("password", "another")]).expect(303, "");
    erin.get("topics").expect(200, "erin");
    erin.act("create-topic", &[("topic", "t")]).expect(401, "no longer accepts");
    erin.get("topics").expect(401, "Log in");

    let nobody = http.after(&http.log_in("nobody", PASSWORD));
    has_host_acl.store(true, Ordering::Relaxed);
    nobody.get("topics").expect(403, "ACL for a specific host");
    http.log_in("nobody", PASSWORD).expect(403, "ACL for a specific host");

    admin.get("logout").expect(404, "");
    admin.post("logout", &[]).expect(303, "");
    admin.get("topics").expect(401, "Log in");

    let refused = (0..30).map(|_| http.log_in("admin", "wrong")).find(|answer| answer.status != 401);
    refused.unwrap().expect(429, "Too many");
    http.log_in("admin", PASSWORD).expect(429, "Too many");
}

#[test]
fn the_built_in_console_of_a_secured_node_needs_a_login_and_refuses_host_acls() {
    let (mut nodes, port) = (Secured::start(1).nodes, free_port());
    nodes.set(1, &format!("console.listener=http://127.0.0.1:{port}\nconsole.listener.name=USERS"));
    nodes.restart(1);
    until("the console listens", || TcpStream::connect(("127.0.0.1", port)).ok());
    let http = Http::at(port);

    // The node also has an open listener, on which everything is allowed.
    http.get("topics").expect(401, "Log in");
    let [admin, nobody] = ["admin", "nobody"].map(|user| http.after(&http.log_in(user, PASSWORD)));
    nobody.act("create-topic", &[("topic", "t")]).expect(403, "Authorization failed");
    admin.act("create-topic", &[("topic", "t")]).expect(303, "");
    until("the log has it", || nodes.log(1).contains("User admin at 127.0.0.1 asks to create topic t").then_some(()));
    let created =
        r#""client_id":"milena-console@127.0.0.1","action":"CreateTopics","resource_type":"topic","resource":"t""#;
    for (user, result) in [("nobody", "denied"), ("admin", "success")] {
        let line = format!(r#""principal":"User:{user}","address":"127.0.0.1",{created},"result":"{result}""#);
        assert_eq!(nodes.log(1).matches(&line).count(), 1, "{line}");
    }

    nobody.act("rebalance", &[]).expect(403, "");
    let refused = r#""action":"ConsoleAction","resource_type":"console-form","resource":"rebalance","result":"denied""#;
    assert_eq!(nodes.log(1).matches(refused).count(), 1, "a preview has no line");

    nodes.run("acls --add --allow-principal User:nobody --allow-host 127.0.0.1 --operation Read --topic t");
    until("the session ends", || (nobody.get("topics").status == 403).then_some(()));
    http.log_in("nobody", PASSWORD).expect(403, "ACL for a specific host");
    admin.get("topics").expect(200, "");

    // No ACL applies to a super user.
    nodes.run("acls --remove --force --topic t");
    let nobody = until("the ACL is gone", || Some(http.log_in("nobody", PASSWORD)).filter(|it| it.status == 303));
    nodes.run("acls --add --deny-principal User:* --deny-host 192.0.2.1 --operation Read --topic t");
    until("the ACL for all users applies", || (http.after(&nobody).get("topics").status == 403).then_some(()));
    admin.get("topics").expect(200, "");
}

#[test]
fn beyond_loopback_a_login_needs_https_or_a_proxy() {
    let secured = Secured::start(1);
    let everywhere = Keys { listener: "http://:0".to_owned(), ..keys() };
    assert_eq!(start(&everywhere, None, secured.cluster()).unwrap_err().kind(), ErrorKind::InvalidInput);

    let console =
        start(&Keys { url: "https://proxy.test/kafka".to_owned(), ..keys() }, None, secured.cluster()).unwrap();
    Http::to(&console).log_in("admin", PASSWORD).expect(403, "page");
    let proxy = Http::to(&console).with("host", "proxy.test").with("origin", "https://proxy.test");
    let login = proxy.post("kafka/login", &[("user", "admin"), ("password", PASSWORD), ("next", "topics?q=a")]);
    assert!(login.header("set-cookie").ends_with("; Path=/kafka/; HttpOnly; SameSite=Lax; Secure"));
    assert_eq!((login.header("location"), proxy.get("kafka").header("location")), ("./topics?q=a", "/kafka/"));
    for path in ["kafka/topics", "topics"] {
        let page = proxy.after(&login).get(path);
        page.expect(200, "Create topic");
        assert!(!page.body.contains("=\"/"), "every link is relative");
    }

    let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let stores = [
        ("ssl.keystore.type", "PEM".to_owned()),
        ("ssl.keystore.key", pair.signing_key.serialize_pem()),
        ("ssl.keystore.certificate.chain", pair.cert.pem()),
        ("ssl.truststore.type", "PEM".to_owned()),
        ("ssl.truststore.certificates", pair.cert.pem()),
    ];
    let stores = BTreeMap::from(stores.map(|(key, value)| (key.to_owned(), value)));
    let tls = Arc::new(Tls::new(milena_tls::Settings::read(&stores).unwrap()));
    let https = Keys { listener: "https://127.0.0.1:0".to_owned(), ..keys() };
    assert_eq!(start(&https, None, secured.cluster()).unwrap_err().kind(), ErrorKind::InvalidInput);
    let console = start(&https, Some(Arc::clone(&tls)), secured.cluster()).unwrap();
    let http = Http::to(&console).with("origin", console.url().trim_end_matches('/'));
    let mut stream = rustls::StreamOwned::new(tls.configs().unwrap().connect("localhost").unwrap(), http.connect());
    let login = http.send(&mut stream, "POST", "login", &format!("user=admin&password={PASSWORD}"));
    assert!(login.header("set-cookie").ends_with("; Secure"), "{login:?}");

    // The node's own certificate must not reach a console.
    let mut borrowing = secured.cluster();
    borrowing.settings.connector.tls = Some(tls);
    assert!(
        start(&keys(), None, borrowing).unwrap_err().to_string().contains("must not have a password or certificate")
    );
}

#[test]
fn the_command_guards_its_own_credentials_with_a_token() {
    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        arguments: milena_console::Arguments,
    }
    fn parse(bytes: &[u8]) -> BTreeMap<String, String> {
        let pairs = str::from_utf8(bytes).unwrap().lines().filter_map(|line| line.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
    let secured = Secured::start(1);
    let file = secured.nodes.dir().join("client.properties");
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config={module} required username=admin password={PASSWORD};"
    );
    fs::write(&file, &properties).unwrap();
    let run = |options: &str| -> io::Result<Console> {
        let line =
            format!("console --bootstrap-server {} --command-config {} {options}", secured.address, file.display());
        Command::parse_from(line.split(' ')).arguments.start(|bytes| Ok(parse(bytes)))
    };

    assert!(run("--listener http://:0").unwrap_err().to_string().contains("loopback"));
    let console = run("--listener http://127.0.0.1:0").unwrap();
    let http = Http::to(&console);
    for target in ["", "?token=", "?token=guess", "topics"] {
        http.get(target).expect(401, "needs an access token");
    }
    let holder = http.after(&http.get(console.url().rsplit('/').next().unwrap()));
    holder.act("create-topic", &[("topic", "t")]).expect(303, "");

    // With a login, the console ignores the credentials in the file.
    let console = run("--listener http://127.0.0.1:0 --login").unwrap();
    let http = Http::to(&console);
    http.after(&http.log_in("nobody", PASSWORD)).get("topic?name=t").expect(403, "not authorized to see this");

    let mut borrowing = cluster(&secured.address, Protection::Open);
    borrowing.settings = Settings::read(&parse(properties.as_bytes())).unwrap();
    assert!(
        start(&keys(), None, borrowing).unwrap_err().to_string().contains("must not have a password or certificate")
    );
}

#[test]
#[ignore = "needs kcat"]
fn reading_creates_nothing_and_bad_input_gets_a_message() {
    let nodes = Nodes::started(1, "auto.create.topics.enable=true");
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    for view in views() {
        assert!(http.get(&view).status < 500, "{view}");
    }
    assert_eq!(nodes.run("topics --list").trim(), "");

    fill(&nodes);
    let before = state(&nodes);
    for (route, fields, field) in [
        ("create-topic", &[("topic", "a b")][..], "topic"),
        ("create-topic", &[("topic", "orders")], "topic"),
        ("create-topic", &[("topic", "t"), ("replicas", "7")], "replicas"),
        ("create-topic", &[("topic", "t"), ("configs", "retention.ms=soon")], "configs"),
        ("configure-topic", &[("key", "retention.ms"), ("value", "soon"), ("confirm", "orders")], "value"),
        ("add-partitions", &[("total", "1")], "total"),
        ("produce", &[("encoding", "base64"), ("value", "?")], "value"),
        ("produce", &[("value", &"x".repeat(2 << 20))], "value"),
        ("send-again", &[("target", "absent")], "target"),
        ("reset-offsets", &[("target", "--to-datetime"), ("at", "soon"), ("confirm", "readers")], "at"),
        ("set-quota", &[("limit", "NaN")], "limit"),
    ] {
        let answer = http.act(&format!("{route}?{PARAMETERS}"), fields);
        let label = answer.between("<label", "</label>").into_iter().find(|label| label.contains("class=\"problem\""));
        assert!(answer.status == 422 && label.unwrap().contains(&format!("name=\"{field}\"")), "{route} {field}");
    }

    // A destructive action needs the name, and the values whose effect was shown.
    http.act("delete-topic?name=orders", &[("confirm", "order")]).expect(422, "name does not match");
    http.post("delete-topic?name=orders", &[("confirm", "orders")]).expect(422, "Check the effect");
    let preview = http.post("delete-records?name=orders", &[("before", "0"), ("preview", "1")]);
    let other = [("before", "1"), ("confirm", "orders")];
    http.confirm(&preview, "delete-records?name=orders", &other).expect(422, "This permanently deletes 1 record");
    http.act("configure-topic?name=orders&key=retention.ms", &[("value", "1")]).expect(422, "name does not match");
    http.act("add-partitions?name=orders", &[("total", "2")]).expect(422, "name does not match");

    // A large form does not produce a large page.
    let (quotes, blanks) = ("\"".repeat(1_000_000), format!("a={}b", " ".repeat(200_000)));
    http.post("create-topic", &[("configs", &quotes)]).expect(413, "too large");
    assert!(http.post("create-topic", &[("configs", &blanks)]).body.len() < 20_000);
    assert!(http.post("produce?name=orders", &[("value", &quotes), ("preview", "1")]).body.len() < 20_000);

    let names = "name id partition offset at page q rest key value total before limit user target throttle";
    for value in ["-1", "9223372036854775807", "-9223372036854775808", "%ff%00", "0.9223372036854775807.0"] {
        let odd: Vec<_> = names.split(' ').map(|name| format!("{name}={value}&")).collect();
        for view in views() {
            let (route, query) = view.split_once('?').unwrap();
            for (first, from) in [(0, "offset"), (2, "offset"), (4, "time")] {
                let target = format!("{route}?{}from={from}&{query}", odd[first..].concat());
                assert!(http.get(&target).status < 500, "{target}");
            }
        }
    }
    assert_eq!(state(&nodes), before);

    let reading = open_console(&nodes, &Keys { anonymous_access: "read".to_owned(), ..keys() });
    try_all(&Http::to(&reading), &[403]);
}

#[test]
#[ignore = "needs kcat"]
fn records_that_arrive_after_the_preview_are_neither_skipped_nor_deleted() {
    let nodes = Nodes::started(1, "");
    fill(&nodes);
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    let (reset, delete) = ("reset-offsets?id=readers&target=--to-latest", "delete-records?name=orders");
    let previews = [http.get(reset), http.get(delete), http.get("delete-topic?name=orders")];

    produce(&nodes, "-t orders", b"late:record");
    http.confirm(&previews[0], reset, &[("confirm", "readers")]).expect(303, "");
    http.confirm(&previews[1], delete, &[("confirm", "orders")]).expect(303, "");
    assert_eq!(consume(&nodes, "orders"), "0 late record \n");
    let group = nodes.run("consumer-groups --describe --group readers");
    assert!(group.split_whitespace().collect::<Vec<_>>().join(" ").contains("orders 0 1 2 1"), "{group}");

    // The preview does not apply to a new topic with the same name.
    nodes.run("topics --delete --topic orders");
    nodes.run("topics --create --topic orders --partitions 1");
    http.confirm(&previews[1], delete, &[("confirm", "orders")]).expect(422, "confirm again");
    http.confirm(&previews[2], "delete-topic?name=orders", &[("confirm", "orders")]).expect(422, "confirm again");
}

#[test]
#[ignore = "needs kcat"]
fn large_and_dense_records_cost_little() {
    let nodes = Nodes::started(1, "");
    nodes.run("topics --create --topic large");
    let produce = |bytes: usize| {
        let file = nodes.dir().join("value");
        fs::write(&file, "~".repeat(bytes)).unwrap();
        assert!(
            kcat(&nodes, "-P -t large -z zstd -X message.max.bytes=99000000").arg(file).status().unwrap().success()
        );
    };
    produce(900_000);
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);

    assert_eq!(http.get("topic?name=large").body.matches('~').count(), 200);
    assert_eq!(http.get("record?name=large&partition=0&offset=0").body.matches('~').count(), 64 * 1024);
    for (target, file) in
        [("download?name=large&partition=0&offset=0", "large-0-0.value"), ("export?name=large", "large.jsonl")]
    {
        let answer = http.get(target);
        assert_eq!(answer.header("content-type"), "application/octet-stream");
        assert_eq!(answer.header("content-disposition"), format!("attachment; filename=\"{file}\""));
        assert_eq!(answer.body.matches('~').count(), 900_000);
    }

    produce(17 << 20);
    http.get("record?name=large&partition=0&offset=1").expect(400, "larger than 16 MiB");
    assert_eq!(http.get("topic?name=large").body.matches('~').count(), 200);
}

#[test]
fn a_login_during_an_outage_does_not_count_as_failed() {
    let mut secured = Secured::start(1);
    let console = start(&keys(), None, secured.cluster()).unwrap();
    let http = Http::to(&console);

    secured.nodes.kill(1);
    for _ in 0..12 {
        http.log_in("admin", PASSWORD).expect(502, "");
    }
    secured.nodes.start(1);
    http.log_in("admin", PASSWORD).expect(303, "");
}
