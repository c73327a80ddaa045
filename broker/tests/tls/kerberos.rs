//! GSSAPI with a real KDC: for Java, librdkafka, kafka-python, our tools, mirrors, and between nodes.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use tempfile::NamedTempFile;

use super::cluster::{SASL, login};
use milena_test_nodes::tools;

use super::kdc::Kdc;
use super::node::{ADMIN, AUTHORIZER, MUTUAL, Node, PATIENCE, fails, granting, milena, nodes, printed, until};

const REFUSED: &str = "invalid credentials with SASL mechanism GSSAPI";
const FROM_CACHE: &str = "sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true;";
/// `Ann` is the super user `ann`, `bob` has no rights, and no rule matches `eve`.
const RULES: &str = "sasl.kerberos.principal.to.local.rules=RULE:[2:$1](kafka),RULE:[1:$1@$0](Ann@SHOP|bob@SHOP)s/@.*///L | \
                     super.users=User:kafka;User:ann";

/// Starts nodes whose listeners have only GSSAPI, which is the default of all keys for mechanisms.
fn start<const COUNT: usize>(kdc: &Kdc, more: &str) -> [Node; COUNT] {
    let mut nodes = nodes();
    for node in &mut nodes {
        node.variables = kdc.variables();
        node.start(&[&settings(kdc, "kafka"), more]);
    }
    nodes.iter().for_each(Node::serves);
    nodes
}

fn settings(kdc: &Kdc, keytab: &str) -> String {
    let jaas = kdc.jaas("kafka/127.0.0.1", keytab);
    format!(
        "listener.security.protocol.map=BROKER:SASL_PLAINTEXT,CONTROLLER:SASL_SSL | sasl.kerberos.service.name=kafka | \
         listener.name.broker.gssapi.{jaas} | listener.name.controller.gssapi.{jaas} | {AUTHORIZER} | {RULES}"
    )
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    file
}

/// Runs a tool of Milena or of Kafka with the properties in `client`, and with one record as its input.
fn run(mut tool: Command, kdc: &Kdc, address: &str, client: &str) -> Result<String, String> {
    let properties = format!("security.protocol=SASL_PLAINTEXT | sasl.kerberos.service.name=kafka | {client}");
    let (properties, input) = (file(&properties.replace(" | ", "\n")), file("record\n"));
    tool.args(["--bootstrap-server", address, "--command-config"]).arg(properties.path());
    printed(tool.envs(kdc.variables()).stdin(input.reopen().unwrap()))
}

fn tool(kdc: &Kdc, address: &str, client: &str, line: &str) -> Result<String, String> {
    let mut tool = milena();
    tool.args(line.split(' '));
    run(tool, kdc, address, client)
}

/// Produces with the default ticket cache.
fn kcat(kdc: &Kdc, address: &str) -> Result<String, String> {
    let (mut kcat, input) = (Command::new("kcat"), file("from kcat\n"));
    kcat.args(["-P", "-t", "t", "-b", address, "-Xsecurity.protocol=SASL_PLAINTEXT", "-Xmessage.timeout.ms=60000"]);
    kcat.args(["-Xsasl.kerberos.min.time.before.relogin=0", "-Xtopic.metadata.propagation.max.ms=0"]);
    kcat.env_remove("KRB5CCNAME");
    printed(kcat.env("KRB5_CONFIG", kdc.path("krb5.conf")).stdin(input.reopen().unwrap()))
}

/// Lists topics with the default ticket cache. This client asks for mutual authentication, sends bare frames, one of them
/// empty, and names the service as its authorization id.
fn topics_of_python(kdc: &Kdc, address: &str) -> String {
    let program = format!(
        "import kafka; print(list(kafka.KafkaConsumer(bootstrap_servers='{address}', api_version=(1, 0), \
         security_protocol='SASL_PLAINTEXT', sasl_mechanism='GSSAPI').topics()))"
    );
    // Only Debian's Python has the module `gssapi`.
    let libraries = fs::read_dir(tools().join("kafka-python-1.4.7/lib")).unwrap().next().unwrap().unwrap().path();
    let mut python = Command::new("timeout");
    python.arg(PATIENCE.as_secs().to_string()).args(["/usr/bin/python3", "-c", &program]);
    python.env("PYTHONPATH", libraries.join("site-packages")).env_remove("KRB5CCNAME");
    printed(python.env("KRB5_CONFIG", kdc.path("krb5.conf"))).unwrap()
}

#[test]
#[ignore = "needs kerberos, kafka, clients and kcat"]
fn clients_and_tools_are_the_users_of_their_tickets() {
    let kdc = Kdc::start(&["Ann", "bob", "eve"]);
    let [node] = start(&kdc, "");
    let (at, ann) = (&node.broker, kdc.jaas("Ann", "Ann"));

    let mut java = Command::new("java");
    // With the system's hosts, Java would ask for the service `kafka/localhost`.
    java.args(["-XX:TieredStopAtLevel=1", "-Djdk.net.hosts.file=/dev/null", "-cp"])
        .arg(tools().join("kafka-4.4.0/libs/*"));
    java.args(["org.apache.kafka.tools.TopicCommand", "--create", "--topic", "t"]);
    run(java, &kdc, at, &ann).unwrap();
    kdc.kinit("Ann", "1h");
    kcat(&kdc, at).unwrap();
    assert_eq!(topics_of_python(&kdc, at), "['t']\n");
    let read = "console-consumer --topic t --partition 0 --offset earliest --max-messages 1 --timeout-ms 60000";
    assert_eq!(tool(&kdc, at, FROM_CACHE, read).unwrap(), "from kcat\n");

    kdc.kinit("bob", "1h");
    assert_eq!(topics_of_python(&kdc, at), "[]\n");
    fails(kcat(&kdc, at), "Topic authorization failed");
    fails(tool(&kdc, at, &kdc.jaas("bob", "bob"), "topics --create --topic u"), "Authorization failed");
    fails(tool(&kdc, at, &kdc.jaas("eve", "eve"), "topics --list"), REFUSED);
    node.logs("No rules apply to eve@SHOP");

    // The keytab has this key, too, but the listener is another service.
    kdc.add("other/127.0.0.1", "kafka");
    fails(tool(&kdc, at, &format!("{ann} | sasl.kerberos.service.name=other"), "topics --list"), REFUSED);
    fails(
        tool(&kdc, at, &format!("{ann} | sasl.kerberos.service.name=none"), "topics --list"),
        "not found in Kerberos",
    );

    // The KDC gets a new key, and then the running node.
    kdc.admin("ktadd -k renewed kafka/127.0.0.1");
    fails(tool(&kdc, at, &ann, "topics --list"), REFUSED);
    fs::rename(kdc.path("renewed"), kdc.path("kafka")).unwrap();
    assert_eq!(tool(&kdc, at, &ann, "topics --list").unwrap(), "t\n");
}

#[test]
#[ignore = "needs kerberos"]
fn a_key_counts_whatever_its_version_and_a_weak_one_only_if_it_is_allowed() {
    let kdc = Kdc::start(&["Ann"]);
    let [node] = start(&kdc, "");
    let list = || tool(&kdc, &node.broker, &kdc.jaas("Ann", "Ann"), "topics --list");
    kdc.admin("cpw -pw secret kafka/127.0.0.1");
    for version in [1, 7] {
        kdc.write_keytab("kafka/127.0.0.1", "secret", version, "typed");
        fs::rename(kdc.path("typed"), kdc.path("kafka")).unwrap();
        list().unwrap();
    }

    kdc.admin("ktadd -k kafka -e rc4-hmac:normal kafka/127.0.0.1");
    fails(list(), REFUSED);
    node.logs("the ticket uses RC4 or DES");
    kdc.configure("rdns", "allow_weak_crypto = true\nrdns");
    list().unwrap();
}

#[test]
#[ignore = "needs kerberos"]
fn a_mirror_logs_in_with_a_keytab_that_the_broker_grants() {
    let kdc = Kdc::start(&["Ann"]);
    let ([source], ann) = (start(&kdc, ""), kdc.jaas("Ann", "Ann"));
    tool(&kdc, &source.broker, &ann, "console-producer --topic t --sync --message-send-max-retries 1000").unwrap();

    let [mut copy] = nodes();
    copy.variables = kdc.variables();
    copy.start(&[MUTUAL, &granting(&kdc.path(""))]).serves();
    copy.create_mirror(&source, &format!("sasl.kerberos.service.name=kafka | {ann}")).unwrap();
    copy.tool(ADMIN, "cluster-mirrors --mirror old --start --topics t").unwrap();
    let read = "console-consumer --topic t --partition 0 --offset earliest --max-messages 1 --timeout-ms 60000";
    assert_eq!(copy.tool(ADMIN, read).unwrap(), "record\n");
}

/// The system's hosts give 127.0.0.1 the name `localhost`.
#[test]
#[ignore = "needs kerberos"]
fn a_tool_asks_for_the_host_as_it_is_written_and_then_for_its_name() {
    let kdc = Kdc::start(&["Ann"]);
    let [mut node] = start(&kdc, "");
    let list = |node: &Node| tool(&kdc, &node.broker, &kdc.jaas("Ann", "Ann"), "topics --list");
    let (as_written, canonical) = ("hostname = false\nrdns = false", "hostname = true\nrdns = true");
    kdc.configure(as_written, canonical);
    list(&node).unwrap();

    kdc.admin("delprinc -force kafka/127.0.0.1");
    kdc.add("kafka/localhost", "kafka");
    node.start(&[&settings(&kdc, "kafka").replace("kafka/127.0.0.1", "kafka/localhost")]).serves();
    list(&node).unwrap();
    kdc.configure(canonical, as_written);
    list(&node).unwrap();
}

/// Sends a frame with its length, and returns the answer likewise.
fn ask(stream: &mut TcpStream, frame: &[u8]) -> Vec<u8> {
    stream.write_all(frame).unwrap();
    receive(stream)
}

fn receive(stream: &mut TcpStream) -> Vec<u8> {
    let mut frame = vec![0; 4];
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.read_exact(&mut frame).unwrap();
    frame.resize(4 + u32::from_be_bytes(frame[..].try_into().unwrap()) as usize, 0);
    stream.read_exact(&mut frame[4..]).unwrap();
    frame
}

/// Returns a tool's frames up to the one with its ticket, which the node does not get.
fn unused_ticket(kdc: &Kdc, node: &Node) -> [Vec<u8>; 3] {
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = kdc.jaas("Ann", "Ann");
    let address = relay.local_addr().unwrap().to_string();
    thread::scope(|scope| {
        scope.spawn(|| fails(tool(kdc, &address, &client, "topics --list"), "Invalid SASL mechanism response"));
        let (mut tool, mut node) = (relay.accept().unwrap().0, TcpStream::connect(&node.broker).unwrap());
        std::array::from_fn(|index| {
            let frame = receive(&mut tool);
            tool.write_all(&if index < 2 { ask(&mut node, &frame) } else { vec![0, 0, 0, 1, 0] }).unwrap();
            frame
        })
    })
}

fn is_refused(node: &Node, frames: &[Vec<u8>; 3]) -> bool {
    let mut stream = TcpStream::connect(&node.broker).unwrap();
    let [.., last] = frames.each_ref().map(|frame| ask(&mut stream, frame));
    String::from_utf8_lossy(&last).contains(REFUSED)
}

#[test]
#[ignore = "needs kerberos"]
fn a_ticket_that_is_replayed_or_has_expired_is_refused() {
    let kdc = Kdc::start(&["Ann"]);
    let [mut node] = start(&kdc, "");
    let frames = unused_ticket(&kdc, &node);
    assert!(!is_refused(&node, &frames));
    assert!(is_refused(&node, &frames));
    node.logs("Request is a replay");

    // A node with a strict clock.
    let config = fs::read_to_string(kdc.path("krb5.conf")).unwrap();
    fs::write(kdc.path("strict.conf"), config.replace("rdns", "clockskew = 1\nrdns")).unwrap();
    node.variables.push(("KAFKA_OPTS", format!("-Djava.security.krb5.conf={}", kdc.path("strict.conf"))));
    node.start(&[&settings(&kdc, "kafka")]).serves();
    kdc.admin("modprinc -maxlife 10s kafka/127.0.0.1");
    kdc.kinit("Ann", "10s");
    let frames = unused_ticket(&kdc, &node);
    thread::sleep(Duration::from_secs(12));
    assert!(is_refused(&node, &frames));
    node.logs("Ticket expired");
    fails(tool(&kdc, &node.broker, FROM_CACHE, "topics --list"), "expired");
}

#[test]
#[ignore = "needs kerberos"]
fn three_nodes_replicate_after_their_first_tickets_have_expired() {
    let kdc = Kdc::start(&["Ann"]);
    kdc.admin("modprinc -maxlife 4s kafka/127.0.0.1");
    let [node, ..] = &start::<3>(&kdc, "connections.max.reauth.ms=2000");
    let run = |line| tool(&kdc, &node.broker, &kdc.jaas("Ann", "Ann"), line);
    until("all brokers are known", || {
        run("topics --create --topic t --replication-factor 3 --config min.insync.replicas=3").is_ok()
    });

    run("console-producer --topic t --sync --message-send-max-retries 1000").unwrap();
    thread::sleep(Duration::from_secs(5));
    run("console-producer --topic t --sync --message-send-max-retries 1000").unwrap();
    let read = run("console-consumer --topic t --partition 0 --offset earliest --max-messages 2 --timeout-ms 60000");
    assert_eq!(read.unwrap(), "record\nrecord\n");
}

#[test]
#[ignore = "needs kerberos"]
fn a_missing_keytab_or_library_stops_only_a_node_with_gssapi() {
    let kdc = Kdc::start(&["Ann"]);
    let [mut node] = nodes();
    node.variables = kdc.variables();
    for keytab in ["absent", "Ann"] {
        let reason = format!("cannot load the key of kafka/127.0.0.1@SHOP from the keytab FILE:{}", kdc.path(keytab));
        node.refuses(&[&settings(&kdc, keytab)], &reason);
    }

    node.variables.push(("KRB5RCACHEDIR", kdc.path("absent")));
    node.start(&[&settings(&kdc, "kafka")]).logs("Kerberos logins fail while the replay cache in");

    // An empty file hides the system's library.
    fs::write(kdc.path("libgssapi_krb5.so.2"), "").unwrap();
    node.variables.push(("LD_LIBRARY_PATH", kdc.path("")));
    node.refuses(&[&settings(&kdc, "kafka")], "cannot load MIT's Kerberos library");

    // A lone node whose mechanism between brokers is the default.
    node.start(&[&SASL.replace("sasl.mechanism.inter.broker.protocol=PLAIN | ", "")]).serves();
    node.tool(&login("right"), "topics --list").unwrap();
}
