//! Clusters, consoles and data for the tests.

use std::{
    collections::BTreeMap,
    io::Write,
    process::{Command, Stdio},
};

use milena_client::{Settings, addresses};
use milena_console::{Cluster, Console, Keys, Protection};
use milena_test_nodes::{Nodes, Voters, until};

pub(crate) const PASSWORD: &str = "correct-horse";

pub(crate) fn keys() -> Keys {
    Keys { listener: "http://127.0.0.1:0".to_owned(), ..Keys::default() }
}

pub(crate) fn cluster(bootstrap: &str, protection: Protection) -> Cluster {
    let (bootstrap, settings) = (addresses(bootstrap).unwrap(), Settings::read(&BTreeMap::new()).unwrap());
    Cluster {
        bootstrap,
        settings,
        protection,
        has_host_acl: Box::new(|_, _| false),
        audit: Box::new(|_| ()),
        schemas: None,
    }
}

pub(crate) fn open_console(nodes: &Nodes, keys: &Keys) -> Console {
    milena_console::start(keys, None, cluster(&nodes.bootstrap(), Protection::Open)).unwrap()
}

/// Nodes with an authorizer and a SASL listener. `admin` and `nobody` have [`PASSWORD`]; only `admin` has rights.
/// The tests' own commands use the open listener, whose anonymous user may do everything.
pub(crate) struct Secured {
    pub(crate) nodes: Nodes,
    pub(crate) address: String,
}

impl Secured {
    pub(crate) fn start(count: i32) -> Self {
        Self::start_with(count, "")
    }

    /// `more` are further properties of all nodes.
    pub(crate) fn start_with(count: i32, more: &str) -> Self {
        let mut nodes = Nodes::new(count, Voters::Fixed);
        let module = "sasl.jaas.config=org.apache.kafka.common.security";
        nodes.set_all(&format!(
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
             super.users=User:ANONYMOUS;User:admin
             connection.failed.authentication.delay.ms=0
             sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN
             listener.name.users.scram-sha-512.{module}.scram.ScramLoginModule required;
             listener.name.users.plain.{module}.plain.PlainLoginModule required \
             user_admin={PASSWORD} user_nobody={PASSWORD};"
        ));
        nodes.set_all(more);
        let addresses: Vec<_> = (1..=count).map(|id| nodes.add_listener(id, "USERS", "SASL_PLAINTEXT")).collect();
        nodes.start_all();
        Self { nodes, address: addresses.join(",") }
    }

    pub(crate) fn cluster(&self) -> Cluster {
        let mechanisms = vec!["SCRAM-SHA-512".to_owned(), "PLAIN".to_owned()];
        cluster(&self.address, Protection::Login { mechanisms })
    }
}

/// Creates the resources that [`PARAMETERS`] names: a topic with a record, a group, a user and a quota.
pub(crate) fn fill(nodes: &Nodes) {
    nodes.run("topics --create --topic orders --partitions 1");
    produce(nodes, "-t orders", b"the-key:the-value\n");
    nodes.run("consumer-groups --reset-offsets --group readers --topic orders --to-earliest --execute");
    nodes.run("configs --alter --user carol --add-config SCRAM-SHA-512=[password=carols-password]");
    nodes.run("configs --alter --user carol --add-config producer_byte_rate=1000");
}

/// Query parameters that give every route something to show or to change.
pub(crate) const PARAMETERS: &str = "name=orders&id=readers&partition=0&offset=0&user=carol&rest=0.0.9&all=1";

/// The route of an action, and valid form fields for it with [`PARAMETERS`].
pub(crate) type Change = (&'static str, &'static [(&'static str, &'static str)]);

/// The actions that succeed in this order on one node.
pub(crate) const CHANGES: [Change; 19] = [
    ("create-topic", &[("topic", "new")]),
    ("configure-topic", &[("key", "retention.ms"), ("value", "999999999"), ("confirm", "orders")]),
    ("add-partitions", &[("total", "2"), ("confirm", "orders")]),
    ("produce", &[("key", "k"), ("value", "secret-record"), ("partition", "")]),
    ("send-again", &[("target", "orders")]),
    ("reset-offsets", &[("target", "--to-latest"), ("confirm", "readers")]),
    ("delete-group", &[("confirm", "readers")]),
    ("delete-records", &[("confirm", "orders")]),
    ("delete-topic", &[("confirm", "orders")]),
    ("undelete-topic", &[("confirm", "orders")]),
    ("set-user", &[("user", "dave"), ("password", "daves-password")]),
    ("delete-user", &[("confirm", "carol")]),
    ("create-acl", &[("principal", "User:dave"), ("resource", "x")]),
    (
        "delete-acl",
        &[
            ("principal", "User:dave"),
            ("permission", "ALLOW"),
            ("operation", "READ"),
            ("type", "TOPIC"),
            ("resource", "x"),
            ("pattern", "LITERAL"),
            ("host", "*"),
            ("confirm", "User:dave"),
        ],
    ),
    ("set-quota", &[("key", "consumer_byte_rate"), ("limit", "5")]),
    ("delete-quota", &[("key", "producer_byte_rate"), ("confirm", "producer_byte_rate")]),
    ("grant", &[("principal", "User:erin"), ("topic", "orders"), ("own", "readers")]),
    ("configure-broker", &[("node", "1"), ("key", "log.retention.ms"), ("value", "999999999"), ("confirm", "1")]),
    ("cancel-moves", &[("confirm", "cancel")]),
];

/// The actions that have nothing to do on one node.
pub(crate) const OF_SEVERAL_NODES: [Change; 2] =
    [("rebalance", &[("confirm", "rebalance")]), ("decommission", &[("node", "1"), ("confirm", "decommission")])];

/// The actions that need a schema registry or a worker of Connect. They have no command.
pub(crate) const OF_OTHER_SERVERS: [Change; 5] = [
    ("register-schema", &[("subject", "orders"), ("schema", "\"int\"")]),
    ("delete-schema", &[("confirm", "orders")]),
    ("pause-connector", &[("name", "first")]),
    ("resume-connector", &[("name", "first")]),
    ("restart-connector", &[("name", "first")]),
];

/// Returns a change for each action that the console has a route for. Fails if one has no entry above.
pub(crate) fn every_change() -> Vec<Change> {
    let entries = [&CHANGES[..], &OF_SEVERAL_NODES, &OF_OTHER_SERVERS].concat();
    let entry = |route| entries.iter().find(|it| it.0 == route).unwrap_or_else(|| panic!("{route} has no test entry"));
    routes("ACTIONS").into_iter().map(|route| *entry(route)).collect()
}

/// Returns every route of the list `PAGES` or `ACTIONS` in the source.
pub(crate) fn routes(list: &str) -> Vec<&'static str> {
    let source =
        include_str!("../../../clients/console/src/pages/mod.rs").split_once(&format!("const {list}")).unwrap().1;
    let table = source.split_once("routes! {").unwrap().1.split_once("\n};").unwrap().0;
    let routes: Vec<_> = table
        .split('"')
        .collect::<Vec<_>>()
        .windows(2)
        .filter(|it| it[1].trim_start().starts_with("=>"))
        .map(|it| it[0])
        .collect();
    assert!(routes.len() > 10 && routes.len() == table.matches("=>").count());
    routes
}

/// Returns the links to every page, every tab, and the form of every action.
pub(crate) fn views() -> Vec<String> {
    let tabs = [
        "topic?tab=partitions",
        "topic?tab=configs",
        "topic?tab=groups",
        "groups?sort=lag",
        "broker?id=1",
        "broker?id=1&tab=configs",
    ];
    let more = ["clients?tab=refusals", "clients?tab=transactions", "security?tab=acls", "security?tab=quotas"];
    let forms = ["configure-broker?node=1&key=log.retention.ms", "decommission?node=1"];
    let views = [routes("PAGES"), routes("ACTIONS"), tabs.into(), more.into(), forms.into()].concat();
    views.iter().map(|view| format!("{view}{}{PARAMETERS}", if view.contains('?') { '&' } else { '?' })).collect()
}

/// Describes all cluster state that an action could change.
pub(crate) fn state(nodes: &Nodes) -> String {
    let commands = [
        "topics --describe",
        "get-offsets --exclude-internal-topics --time earliest",
        "get-offsets --exclude-internal-topics",
        "consumer-groups --describe --all-groups",
        "configs --describe --entity-type users",
    ];
    commands.map(|command| nodes.run(command)).concat()
}

pub(crate) fn kcat(nodes: &Nodes, options: &str) -> Command {
    let mut command = Command::new("kcat");
    command.args(["-q", "-b", &nodes.bootstrap()]).args(options.split(' ')).stdin(Stdio::piped());
    command
}

/// Produces a record for each `key:value` line.
pub(crate) fn produce(nodes: &Nodes, options: &str, lines: &[u8]) {
    let mut producer = kcat(nodes, &format!("-P -K: {options}")).spawn().unwrap();
    producer.stdin.take().unwrap().write_all(lines).unwrap();
    assert!(producer.wait().unwrap().success());
}

/// Returns all records of a topic, as lines of `partition key value headers`.
pub(crate) fn consume(nodes: &Nodes, topic: &str) -> String {
    let mut consumer = kcat(nodes, &format!("-C -e -X fetch.wait.max.ms=10 -t {topic}"));
    String::from_utf8(consumer.args(["-f", "%p %k %s %h\n"]).output().unwrap().stdout).unwrap()
}

/// Waits until the output of a command contains the text or, if `is_present` is false, no longer contains it.
#[track_caller]
pub(crate) fn until_output(nodes: &Nodes, command: &str, text: &str, is_present: bool) {
    let look = || (nodes.run(command).contains(text) == is_present).then_some(());
    until(&format!("{command} shows {text}: {is_present}"), look);
}
