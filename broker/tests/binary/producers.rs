//! The producer tools lose no input that Kafka's tools would deliver. If a record fails, they print the reason.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Child, Command, Output, Stdio};

use milena::Broker;
use milena_test_nodes::{Nodes, signal, until};

use crate::support::{self, MILENA};

const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// The answer of an identity provider: an unsigned token for `ann` that expires in 2100.
const TOKEN: &str = r#"{"access_token":"eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9."}"#;

/// A broker whose first listener is open. The tools run in its directory.
struct Node {
    broker: Broker,
    files: Nodes,
}

impl Node {
    async fn start(more: &str) -> Self {
        let files = support::lone_node(more);
        Self { broker: support::start(&files, 1).await.unwrap(), files }
    }

    async fn with_sasl(more: &str) -> Self {
        Self::start(&format!("listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0\n{more}")).await
    }

    /// A tool for the topic `t`, at the listener of this number.
    fn tool(&self, listener: usize, words: &str) -> Command {
        let mut command = Command::new("/usr/bin/env");
        command.args(["--default-signal", MILENA]).args(words.split(' '));
        command.args(["--topic", "t", "--bootstrap-server", &self.broker.addresses()[listener].to_string()]);
        command.current_dir(self.files.dir()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn write(&self, file: &str, text: impl AsRef<[u8]>) {
        std::fs::write(self.files.dir().join(file), text).unwrap();
    }

    /// The number of records in the topic.
    fn records(&self) -> usize {
        let printed = String::from_utf8(self.tool(0, "get-offsets").output().unwrap().stdout).unwrap();
        printed.lines().map(|line| line.rsplit(':').next().unwrap().parse::<usize>().unwrap()).sum()
    }
}

fn feed(command: &mut Command, input: &str) -> Child {
    let mut child = command.spawn().unwrap();
    // A tool that fails does not read its input.
    let _ = child.stdin.as_mut().unwrap().write_all(input.as_bytes());
    child
}

fn run(command: &mut Command, input: &str) -> Output {
    feed(command, input).wait_with_output().unwrap()
}

/// An identity provider that gives these answers in turn.
fn identity_provider(answers: Vec<(u16, &'static str)>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/token", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for ((status, body), socket) in answers.into_iter().zip(listener.incoming()) {
            let mut socket = BufReader::new(socket.unwrap());
            assert!(socket.by_ref().lines().any(|line| line.unwrap().is_empty()));
            socket.read_exact(&mut [0; "grant_type=client_credentials".len()]).unwrap();
            write!(socket.get_mut(), "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        }
    });
    url
}

/// One 503 cost all lines, and the exit code was 0 after every failure of the provider.
#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_fetched_with_retries_before_the_first_line() {
    let node = Node::with_sasl(&format!(
        "sasl.enabled.mechanisms=OAUTHBEARER\n\
         listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config={OAUTH}.OAuthBearerLoginModule required;\n\
         listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class=\
         {OAUTH}.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler"
    ))
    .await;
    let produce = |answers, more: &str| {
        let keys = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.jaas.config={OAUTH}.OAuthBearerLoginModule required clientId=a clientSecret=b;\n\
             sasl.login.callback.handler.class={OAUTH}.OAuthBearerLoginCallbackHandler\n\
             sasl.oauthbearer.token.endpoint.url={}\n{more}",
            identity_provider(answers)
        );
        node.write("client", keys);
        let output =
            run(&mut node.tool(1, "console-producer --timeout 0 --command-config client"), &"line\n".repeat(100));
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(produce(vec![(503, ""), (429, ""), (200, TOKEN)], ""), (0, String::new()));
    assert_eq!(node.records(), 100);

    let refusal = r#"{"error":"invalid_client","error_description":"AADSTS7000215: wrong secret\r\nTrace ID: 1"}"#;
    let (code, said) = produce(vec![(401, refusal), (200, TOKEN)], "");
    assert_eq!((code, said.lines().count()), (1, 1), "{said}");
    assert!(said.contains("HTTP status 401: invalid_client: AADSTS7000215: wrong secret"), "{said}");
    assert_eq!(produce(vec![(503, ""), (200, TOKEN)], "sasl.login.retry.backoff.max.ms=0").0, 1);
    assert_eq!(node.records(), 100);
}

async fn node_with_a_user() -> Node {
    let jaas = format!("listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN} required user_ann=pencil;");
    Node::with_sasl(&format!("sasl.enabled.mechanisms=PLAIN\n{jaas}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reference_on_the_command_line_is_replaced_by_a_provider_of_the_file() {
    let node = node_with_a_user().await;
    node.write(
        "client",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nconfig.providers=env\n\
         config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    );
    let words = "console-producer --sync --command-config client --command-property sasl.jaas.config=${env:LOGIN}";
    let output = run(node.tool(1, words).env("LOGIN", format!("{PLAIN} required username=ann password=pencil;")), "a");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.records(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jaas_file_may_have_system_properties_and_a_comment_in_latin1() {
    let node = node_with_a_user().await;
    node.write("client", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN");
    let section = format!("KafkaClient {{ {PLAIN} required username=ann password=\"${{pw}}\"; }};");
    node.write("jaas", [b"// f\xfcr\r", section.as_bytes()].concat());
    let mut producer = node.tool(1, "console-producer --sync --command-config client");
    let output = run(producer.env("KAFKA_OPTS", "-Djava.security.auth.login.config=jaas -Dpw=pencil"), "a");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.records(), 1);
}

/// A request had a batch of every partition, whatever their sum. The broker closed the connection until all had expired.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_stays_below_max_request_size() {
    let node = Node::start("num.partitions=10\nsocket.request.max.bytes=50000").await;
    let words =
        "console-producer --command-property max.request.size=40000 --command-property delivery.timeout.ms=60000";
    let output = run(&mut node.tool(0, words), &format!("{}\n", "x".repeat(999)).repeat(300));
    assert_eq!((output.status.code(), &*output.stderr), (Some(0), &b""[..]));
    assert_eq!(node.records(), 300);
}

/// A closed terminal or SSH session cost the lines that waited for `linger.ms`.
#[tokio::test(flavor = "multi_thread")]
async fn the_lines_that_were_read_are_sent_at_sighup() {
    let node = Node::start("").await;
    let mut producer = feed(&mut node.tool(0, "console-producer --timeout 100000"), "a\n");
    let _open = producer.stdin.take();
    // The first line creates the topic.
    until("the line is read", || node.tool(0, "topics --describe").output().unwrap().status.success().then_some(()));
    signal(&producer, "HUP");
    assert_eq!((producer.wait().unwrap().code(), node.records()), (Some(129), 1));
}
