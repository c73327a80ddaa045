//! Compares the addresses that Milena and Apache Kafka bind for each spelling of a host, and the one that they connect to first.
//!
//! Each case runs in its own network and mount namespaces, with its own hosts file. A controller has one listener for each
//! spelling. The second voter has a name with both IP families, and is played by two sockets of this process.

use std::net::{IpAddr, TcpListener, TcpStream};
use std::process::Command;
use std::{env, fs};

use milena_test_nodes::tied_command;
use tempfile::TempDir;

use crate::cluster::{CLUSTER_ID, Program, Release, Tools};
use crate::daemon::Daemon;
use crate::verdict::{Counts, needs_namespaces};
use crate::{Outcome, run_command};

const APART: [&str; 2] = ["--net", "--mount"];

/// The namespace has only loopback addresses, so 100.64.0.9 is foreign.
const HOSTS: &str = "127.0.0.1 localhost\n::1 localhost\n127.0.0.3 two\n127.0.0.2 two\n127.0.0.2 nat\n100.64.0.9 nat\n";

const PROBES: [&str; 4] = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "::1"];
const ALL: &str = "127.0.0.1 127.0.0.2 127.0.0.3 ::1";
const IPV4: &str = "127.0.0.1 127.0.0.2 127.0.0.3";

const FIRST_PORT: u16 = 9100;
const VOTER_PORT: u16 = 9093;

/// A host, and the probes that Milena accepts: without and with `preferIPv4Stack`.
const SPELLINGS: [(&str, &str, &str); 11] = [
    ("127.0.0.1", "127.0.0.1", "127.0.0.1"),
    ("", ALL, IPV4),
    ("0.0.0.0", ALL, IPV4),
    ("0", ALL, IPV4),
    ("[::ffff:0.0.0.0]", ALL, IPV4),
    ("[::]", ALL, ALL),
    ("[::1]", "::1", "::1"),
    ("[::ffff:127.0.0.2]", "127.0.0.2", "127.0.0.2"),
    ("localhost", "127.0.0.1 ::1", "127.0.0.1 ::1"),
    ("two", "127.0.0.2 127.0.0.3", "127.0.0.2 127.0.0.3"),
    ("nat", "127.0.0.2", "127.0.0.2"),
];

const IPV4_STACK: &str = "java.net.preferIPv4Stack=true";
const OPTIONS: [&str; 4] = [
    "java.net.preferIPv4Stack=false",
    IPV4_STACK,
    "java.net.preferIPv6Addresses=true",
    "java.net.preferIPv6Addresses=system",
];

/// Runs each case in a new process, or the case `apart` in this one.
pub(crate) fn run(tools: &Tools, apart: Option<&str>) -> Outcome<bool> {
    if let Some(option) = apart {
        return compare(tools, option).map(|()| true);
    }
    let mut counts = Counts::default();
    for option in OPTIONS {
        counts.add(&format!("addresses with {option}"), &run_apart(option));
    }
    Ok(counts.finish())
}

fn run_apart(option: &str) -> Outcome {
    needs_namespaces(&APART)?;
    let hosts = tempfile::NamedTempFile::new()?;
    fs::write(&hosts, HOSTS)?;
    let script = r#"ip link set lo up && mount --bind "$0" /etc/hosts && exec "$@""#;
    let mut again = Command::new("unshare");
    again.args(APART).args(["sh", "-c", script]).arg(hosts.path());
    run_command(again.arg(env::current_exe()?).args(["addresses", "--apart", option]))
}

fn compare(tools: &Tools, option: &str) -> Outcome {
    let (milena, kafka) = (Program::milena(tools), Program::kafka(tools, Release::V4_4_0));
    let mut differences = Vec::new();
    let mut expect = |subject: String, found: &str, expected: &str| {
        if found != expected {
            differences.push(format!("{subject}: {found}, instead of {expected}"));
        }
    };

    let hosts = SPELLINGS.map(|(host, ..)| host);
    let of_milena = observe(&milena, option, &hosts)?;
    // What Kafka must do, according to Milena's log.
    let mut predicted = Vec::new();
    for (index, (host, usual, with_ipv4_stack)) in SPELLINGS.into_iter().enumerate() {
        let accepted = &*of_milena.accepted[index];
        expect(format!("Milena binds '{host}'"), accepted, if option == IPV4_STACK { with_ipv4_stack } else { usual });

        let line = of_milena.log.iter().find(|line| line.contains(&format!("The listener L{index} binds")));
        let line = line.map_or("", String::as_str);
        if line.contains("would not start") {
            let failure = observe(&kafka, option, &[hosts[0], host]).err().map(|error| error.to_string());
            if !failure.as_ref().is_some_and(|failure| failure.contains("Unsupported")) {
                expect(format!("Kafka with '{host}'"), failure.as_deref().unwrap_or("a start"), "a failed bind");
            }
        } else {
            let only = line.split_once("Kafka would bind only ").and_then(|(_, rest)| rest.split(' ').next());
            predicted.push((host, only.unwrap_or(accepted)));
        }
    }

    let of_kafka = observe(&kafka, option, &predicted.iter().map(|(host, _)| *host).collect::<Vec<_>>())?;
    for ((host, predicted), accepted) in predicted.iter().zip(&of_kafka.accepted) {
        expect(format!("Kafka binds '{host}'"), accepted, predicted);
    }
    expect("Milena connects to".to_owned(), &of_milena.dialled.to_string(), &of_kafka.dialled.to_string());
    if differences.is_empty() { Ok(()) } else { Err(differences.join("\n    ").into()) }
}

/// What a controller did.
struct Observed {
    /// For each host, the probes that its listener accepted.
    accepted: Vec<String>,
    /// The address at which it connected to the other voter.
    dialled: IpAddr,
    log: Vec<String>,
}

fn observe(program: &Program, option: &str, hosts: &[&str]) -> Outcome<Observed> {
    let voter = [TcpListener::bind(("127.0.0.1", VOTER_PORT))?, TcpListener::bind(("::1", VOTER_PORT))?];
    voter.iter().try_for_each(|socket| socket.set_nonblocking(true))?;
    let dir = formatted(hosts)?;
    let mut command = tied_command(program.broker());
    command.arg("server.properties").current_dir(&dir);
    let mut node = Daemon::start(command.env("JAVA_TOOL_OPTIONS", format!("-D{option}")))?;

    let ports = (FIRST_PORT..).take(hosts.len());
    let accepted_on = |port: u16| {
        let accepted = PROBES.into_iter().filter(|address| TcpStream::connect((*address, port)).is_ok());
        accepted.collect::<Vec<_>>().join(" ")
    };
    let dialled = node.until("it connects to the other voter", |_| {
        Ok(voter.iter().find_map(|socket| Some(socket.accept().ok()?.0.local_addr().ok()?.ip())))
    })?;
    node.until("it listens", |_| Ok(ports.clone().all(|port| !accepted_on(port).is_empty()).then_some(())))?;
    Ok(Observed { accepted: ports.map(accepted_on).collect(), dialled, log: node.kill()? })
}

/// A directory with the `server.properties` and the log dir of a controller.
fn formatted(hosts: &[&str]) -> Outcome<TempDir> {
    let list = |entry: &dyn Fn(usize) -> String| (0..hosts.len()).map(entry).collect::<Vec<_>>().join(",");
    let properties = format!(
        "node.id=1\nprocess.roles=controller\nlog.dirs=data\nlisteners={}\ncontroller.listener.names={}\n\
         advertised.listeners={}\ncontroller.quorum.voters=1@127.0.0.1:{FIRST_PORT},2@localhost:{VOTER_PORT}\n",
        list(&|index| format!("L{index}://{}:{}", hosts[index], usize::from(FIRST_PORT) + index)),
        list(&|index| format!("L{index}")),
        list(&|index| format!("L{index}://127.0.0.1:{}", usize::from(FIRST_PORT) + index)),
    );
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("server.properties"), properties)?;
    fs::create_dir(dir.path().join("data"))?;
    fs::write(dir.path().join("data/meta.properties"), format!("version=1\nnode.id=1\ncluster.id={CLUSTER_ID}\n"))?;
    Ok(dir)
}
