//! Submits each form on one cluster, runs the command that it shows on another, and compares the two.

use std::{collections::BTreeSet, fs, time::Instant};

use milena_test_nodes::{Nodes, PATIENCE, Voters, run_line, until};
use regex::Regex;

use super::{
    http::Http,
    setup::{CHANGES, OF_OTHER_SERVERS, PARAMETERS, consume, fill, keys, open_console, produce, routes},
};

type Fields<'a> = &'a [(&'a str, &'a str)];

/// Values with which a form and its command could differ.
const HARD_CHANGES: [(&str, Fields<'static>); 13] = [
    (
        "reset-offsets?id=g",
        &[("topic", "a.b"), ("index", "0"), ("target", "--shift-by"), ("at", "-1"), ("confirm", "g")],
    ),
    ("reset-offsets?id=g", &[("target", "--to-earliest"), ("confirm", "g")]),
    ("reset-offsets?id=g", &[("topic", "a.b"), ("target", "--to-latest"), ("confirm", "g")]),
    (
        "reset-offsets?id=g",
        &[("topic", "a.b"), ("index", "1"), ("target", "--to-offset"), ("at", "1"), ("confirm", "g")],
    ),
    ("reset-offsets?id=g", &[("topic", "a.b"), ("target", "--to-datetime"), ("at", "2001-02-03"), ("confirm", "g")]),
    ("produce?name=a.b", &[("key", "it's"), ("value", "$(a) \\n %s"), ("headers", "a=1\nb=2 3")]),
    ("produce?name=a.b", &[("key", "gone"), ("encoding", "tombstone")]),
    ("create-topic", &[("topic", "both"), ("partitions", "2"), ("configs", "cleanup.policy=compact,delete")]),
    ("configure-topic?name=a-b", &[("key", "cleanup.policy"), ("value", "delete,compact"), ("confirm", "a-b")]),
    ("configure-topic?name=a-b", &[("key", "cleanup.policy"), ("change", "remove"), ("confirm", "a-b")]),
    ("delete-records?name=a.b", &[("partition", "1"), ("before", "1"), ("confirm", "a.b")]),
    (
        "grant",
        &[("principal", "User:p"), ("role", "--producer"), ("topic", "a"), ("own", "t"), ("pattern", "PREFIXED")],
    ),
    ("delete-topic?name=a.b", &[("confirm", "a.b")]),
];

struct Pair {
    by_form: Nodes,
    by_command: Nodes,
    tried: BTreeSet<String>,
}

impl Pair {
    fn both(&mut self, step: impl Fn(&mut Nodes)) {
        step(&mut self.by_form);
        step(&mut self.by_command);
    }

    #[track_caller]
    fn compare(&mut self, http: &Http, target: &str, fields: Fields<'_>) {
        let route = target.split('?').next().unwrap();
        let before = state(&self.by_form, route);
        let preview = http.post(target, &[fields, &[("preview", "1")]].concat());
        let command = preview.between("class=\"command\"", "</code>").pop();
        let command = command.unwrap_or_else(|| panic!("{target} shows no command: {preview:?}"));
        let command = Regex::new("<[^>]*>").unwrap().replace_all(command.split_once("<code>").unwrap().1, "");
        let command = command.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">");
        http.confirm(&preview, target, fields).expect(303, "");

        let asks = ["milena rebalance", "milena decommission"].iter().any(|tool| command.starts_with(tool));
        let line = format!("echo y | {command}{}", if asks { " --yes" } else { "" });
        let line = line.replace(&self.by_form.address(1), &self.by_command.address(1));
        let ran = run_line(&line);
        assert_eq!(ran.code, Some(0), "{command}: {ran:?}");

        let give_up = Instant::now() + PATIENCE;
        loop {
            let (by_form, by_command) = (state(&self.by_form, route), state(&self.by_command, route));
            if by_form == by_command && by_form != before {
                break;
            }
            assert!(Instant::now() < give_up, "{command}\nbefore:\n{before}\nform:\n{by_form}\ncommand:\n{by_command}");
        }
        self.tried.insert(route.to_owned());
    }
}

fn start() -> Nodes {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.set_all(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:ANONYMOUS",
    );
    nodes.start_all();
    fill(&nodes);
    for topic in ["a.b", "a-b"] {
        nodes.run(&format!("topics --create --topic {topic} --partitions 3"));
    }
    for partition in 0..3 {
        produce(&nodes, &format!("-t a.b -p {partition}"), b"a:1\nb:2\n");
    }
    nodes.run("consumer-groups --reset-offsets --group g --topic a.b:0 --to-latest --execute");
    nodes
}

/// Describes the part of the cluster that a form changes, without ids and addresses.
fn state(nodes: &Nodes, route: &str) -> String {
    let run = |command| nodes.try_run(command).stdout;
    let all = match route {
        "produce" if run("topics --list").contains("a.b") => consume(nodes, "a.b"),
        "produce" => consume(nodes, "orders"),
        "delete-records" => run("get-offsets --exclude-internal-topics --time earliest"),
        "reset-offsets" | "delete-group" => run("consumer-groups --describe --all-groups"),
        "set-user" | "delete-user" | "set-quota" | "delete-quota" => run("configs --describe --entity-type users"),
        "create-acl" | "delete-acl" | "grant" => run("acls --list"),
        "configure-broker" => run("configs --describe --broker 1"),
        _ => run("topics --describe"),
    };
    let all = Regex::new(r"TopicId: \S+").unwrap().replace_all(&all, "");
    let mut lines: Vec<_> = all.lines().collect();
    lines.sort_unstable();
    lines.join("\n")
}

#[test]
#[ignore = "needs kcat"]
fn the_command_of_each_form_does_what_the_form_does() {
    let mut pair = Pair { by_form: start(), by_command: start(), tried: BTreeSet::new() };
    let console = open_console(&pair.by_form, &keys());
    let http = Http::to(&console);

    for (target, fields) in HARD_CHANGES {
        pair.compare(&http, target, fields);
    }
    // "Send again" has no command. Cancelling needs a running move, and is compared below.
    for (route, fields) in CHANGES.iter().filter(|(route, _)| !["send-again", "cancel-moves"].contains(route)) {
        pair.compare(&http, &format!("{route}?{PARAMETERS}"), fields);
    }

    pair.both(|nodes| {
        let id = nodes.add_broker();
        nodes.start(id);
    });
    pair.compare(&http, "rebalance", &[("keep_free", "0"), ("confirm", "rebalance")]);
    until("the rebalance ends", || http.get("brokers?all=1").body.contains("has finished").then_some(()));
    pair.compare(&http, "decommission", &[("node", "2"), ("keep_free", "0"), ("confirm", "decommission")]);

    pair.both(|nodes| {
        let id = nodes.add_broker();
        nodes.start(id);
        produce(nodes, "-t new -p 0", format!("k:{}\n", "x".repeat(100_000)).repeat(200).as_bytes());
        let file = nodes.dir().join("moves.json");
        fs::write(&file, r#"{"version":1,"partitions":[{"topic":"new","partition":0,"replicas":[3]}]}"#).unwrap();
        nodes.run(&format!("reassign-partitions --execute --throttle 1 --reassignment-json-file {}", file.display()));
    });
    pair.compare(&http, "cancel-moves", &[("confirm", "cancel")]);

    let untried: Vec<_> = routes("ACTIONS").into_iter().filter(|route| !pair.tried.contains(*route)).collect();
    assert_eq!(untried, [&["send-again"][..], &OF_OTHER_SERVERS.map(|it| it.0)].concat());
}
