//! `compat joining-guide`: `docs/guides/joining-kafka.md` runs word for word, while Java and librdkafka clients run.
//!
//! The guide runs in its own network namespace, so its shell must start the clients. Transactions are open during each of its steps.

use std::{env, fmt::Write as _, io};

use super::security;
use crate::{
    Outcome,
    cluster::{Release, Tools},
    guides::{
        self,
        page::{Page, Step},
    },
    moving::{
        clients::{Clients, PARTITIONS, TOPICS},
        site::KRAFT_AUTHORIZER,
    },
    print_line, side_by_side,
};

const GUIDE: &str = "joining-kafka";
/// Each case has a release of Kafka, and says whether it uses TLS, SASL and ACLs.
const CASES: &[(&str, (Release, bool))] =
    &[("3.9", (Release::V3_9_1, false)), ("4.4", (Release::V4_4_0, false)), ("secured", (Release::V4_4_0, true))];
const FOR_TRANSACTIONS: &str = "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=1\n";
/// The tests' librdkafka has no TLS. So these clients get a listener without it, and ACLs for their anonymous user.
const TWO_LISTENERS: &str = "listeners=SCRAM://localhost:9092,PLAINTEXT://localhost:19092\n";
const ALLOW_CLIENTS: &str =
    "tool acls --add --allow-principal User:ANONYMOUS --operation All --topic '*' --group '*' --transactional-id '*'\n";

/// True if all chosen cases pass.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> bool {
    side_by_side::run_with(1, "joining-guide", CASES, only, |_, &(release, is_secured)| {
        let (settings, start) = (settings(is_secured)?, start_clients(tools, is_secured)?);
        let steps = guides::read(GUIDE)?.steps;
        let last = steps.len() - 1;
        let before = |step| match step {
            0 => String::new(),
            1 => settings.clone(),
            2 => start.clone() + &ask("go on"),
            4 => share_partitions() + &ask("go on"),
            _ if step == last => ask("finish"),
            _ => ask("go on"),
        };
        let added = (0..).map(|step| Step { commands: before(step), expected: String::new() });
        let page = Page { steps: added.zip(steps).flat_map(<[Step; 2]>::from).collect() };
        guides::follow(GUIDE, &page, tools, release)
    })
}

/// The commands that add settings to the guide's files.
fn settings(is_secured: bool) -> Outcome<String> {
    let add = |text: &str, files: &str| format!("tee -a {files} > /dev/null << 'END'\n{text}END\n");
    let mut commands = add(FOR_TRANSACTIONS, "2.properties");
    if is_secured {
        let of_nodes = security::settings()? + KRAFT_AUTHORIZER + "super.users=User:node\n";
        commands += &add(&of_nodes, "1.properties 2.properties");
        commands += &add(TWO_LISTENERS, "2.properties");
        commands += &add(&security::settings_of_client("node"), "client.properties");
    }
    Ok(commands)
}

fn start_clients(tools: &Tools, is_secured: bool) -> Outcome<String> {
    let mut commands = if is_secured { ALLOW_CLIENTS.to_owned() } else { String::new() };
    for topic in TOPICS {
        writeln!(commands, "tool topics --create --topic {topic} --partitions {PARTITIONS}")?;
    }
    let bootstrap = if is_secured { "localhost:19092,localhost:19094" } else { "localhost:9092,localhost:9094" };
    let (compat, dir) = (env::current_exe()?, tools.dir.canonicalize()?);
    writeln!(commands, "coproc MILENA_TOOLS='{}' '{}' guide-clients {bootstrap}", dir.display(), compat.display())?;
    // Bash closes its own descriptors when the clients end.
    Ok(commands + "exec {to_clients}>&${COPROC[1]} {from_clients}<&${COPROC[0]}\n")
}

/// The commands that give the added broker a replica of the clients' partitions.
fn share_partitions() -> String {
    let partitions = TOPICS.into_iter().flat_map(|topic| (0..PARTITIONS).map(move |index| (topic, index)));
    let rows = partitions.map(|(topic, index)| {
        serde_json::json!({ "topic": topic, "partition": index, "replicas": if index == 1 { [2, 3] } else { [3, 2] } })
    });
    let plan = serde_json::json!({ "version": 1, "partitions": rows.collect::<Vec<_>>() });
    format!("echo '{plan}' > all.json\ntool reassign-partitions --execute --reassignment-json-file all.json\n")
}

/// The commands that give the clients an order, and fail unless they confirm it.
fn ask(order: &str) -> String {
    format!("echo {order} >&$to_clients\nread -r said <&$from_clients\necho \"$said\"\ntest \"$said\" = ok\n")
}

/// Each line of the input ends the open transactions, and waits for progress. After `finish`, all records are checked.
pub(crate) fn run_clients(tools: &Tools, bootstrap: String) -> Outcome {
    let mut clients = Clients::connect(tools, [bootstrap, String::new()], "classic")?;
    for (stage, order) in io::stdin().lines().enumerate() {
        if let Some(earlier) = stage.checked_sub(1) {
            clients.end_transactions(earlier)?;
        }
        clients.until_progress()?;
        if order? == "finish" {
            return clients.finish().map(|()| print_line("ok"));
        }
        clients.open_transactions(stage)?;
        print_line("ok");
    }
    Err("the guide has ended before the clients".into())
}
