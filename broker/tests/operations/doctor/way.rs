//! Tests the findings about bootstrap addresses and advertised addresses.

use std::{io::Write as _, net::TcpListener, process::ExitCode, thread};

use milena_test_nodes::{Nodes, Voters, free_port, milena, run};

use super::{arguments, assert_evidence, doctor, ids, properties, until_diagnosis, until_findings};

/// Returns a name that fails without a DNS query, because its label is longer than 63 characters.
pub(crate) fn unknown_host() -> String {
    "container".repeat(8)
}

#[test]
fn the_first_failing_step_to_a_bootstrap_server_is_named() {
    let nodes = Nodes::started(1, "");
    let web_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let web_address = web_server.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for connection in web_server.incoming() {
            let _ = connection.and_then(|mut it| it.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n"));
        }
    });

    let closed = format!("127.0.0.1:{}", free_port());
    for (address, id) in [
        (format!("{}:9092", unknown_host()), "name-unknown"),
        (closed.clone(), "port-unreachable"),
        (web_address, "not-kafka"),
        (nodes.controller_address(1), "controller-port"),
    ] {
        let diagnosis = doctor(&address, "");
        assert_eq!((ids(&diagnosis), diagnosis.exit_code()), (vec![id], 2), "{diagnosis:#?}");
        assert_evidence(&diagnosis, id, &address);
        assert_eq!(diagnosis.report.skipped[0].check, "cluster");
    }

    let exit_code =
        |words: &str| milena_doctor::run(&arguments(words), |bytes| Ok(properties(&String::from_utf8_lossy(bytes))));
    let good = nodes.address(1);
    assert_eq!(exit_code(&format!("{good} --json")), ExitCode::SUCCESS);
    assert_eq!(exit_code(&format!("{closed},{good}")), ExitCode::from(1));
    assert_eq!(exit_code(&closed), ExitCode::from(2));
    assert_eq!(exit_code("no-port"), ExitCode::from(2));
    assert_eq!(exit_code(&format!("{good} --command-config {}/missing", nodes.dir().display())), ExitCode::from(2));
}

#[test]
fn a_wrong_advertised_address_is_named() {
    let other_cluster = Nodes::started(1, "");
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let [unknown, closed, foreign] = ["UNKNOWN", "CLOSED", "FOREIGN"].map(|it| nodes.add_listener(1, it, "PLAINTEXT"));
    nodes.set_all(&format!(
        "advertised.listeners=PLAINTEXT://{},UNKNOWN://{}:9092,CLOSED://127.0.0.1:{},FOREIGN://{}",
        nodes.address(1),
        unknown_host(),
        free_port(),
        other_cluster.address(1)
    ));
    nodes.start_all();

    for (address, id) in [(unknown, "advertised-name-unknown"), (closed, "advertised-unreachable")] {
        let diagnosis = doctor(&address, "");
        assert_eq!((ids(&diagnosis), diagnosis.exit_code()), (vec![id], 1), "{diagnosis:#?}");
        assert_evidence(&diagnosis, id, "broker 1 advertises");

        let disks = diagnosis.report.skipped.iter().find(|skipped| skipped.check == "disks");
        assert_eq!(disks.unwrap().reason, "broker 1 does not respond");
    }

    for servers in [foreign, format!("{},{}", nodes.address(1), other_cluster.address(1))] {
        let diagnosis = doctor(&servers, "");
        assert_eq!(
            (ids(&diagnosis), &diagnosis.report.checked[..]),
            (vec!["two-clusters"], &["connection", "permissions"][..])
        );
    }

    // 0.0.0.0 reaches the local host, but is not a loopback address.
    until_findings(&nodes.address(1).replace("127.0.0.1", "0.0.0.0"), &["advertised-localhost"]);
}

#[test]
fn two_brokers_with_one_address_are_named() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.add_broker();
    let [shared, _] = [1, 2].map(|id| nodes.add_listener(id, "OUTSIDE", "PLAINTEXT"));
    for id in [1, 2] {
        nodes.set(id, &format!("advertised.listeners=PLAINTEXT://{},OUTSIDE://{shared}", nodes.address(id)));
    }
    nodes.start_all();

    let diagnosis = until_diagnosis(&shared, |diagnosis| ids(diagnosis) == ["advertised-twice"]);
    assert_evidence(&diagnosis, "advertised-twice", &format!("brokers 1, 2 advertise {shared}"));
    until_findings(&nodes.address(1), &["too-few-voters"]);
}

#[test]
fn a_crossed_address_a_missing_listener_and_a_dead_port_between_brokers_are_named() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.add_broker();
    let [first, _] = [1, 2].map(|id| nodes.add_listener(id, "CROSSED", "PLAINTEXT"));
    let [inner, _] = [1, 2].map(|id| nodes.add_listener(id, "INNER", "PLAINTEXT"));
    let lonely = nodes.add_listener(1, "LONELY", "PLAINTEXT");
    let dead = format!("127.0.0.1:{}", free_port());
    let crossed = first.replace("127.0.0.1", "localhost");
    nodes.set_all("inter.broker.listener.name=INNER");
    nodes.set(2, &format!("advertised.listeners=PLAINTEXT://{},CROSSED://{crossed},INNER://{dead}", nodes.address(2)));
    nodes.start_all();
    nodes.run("topics --create --topic led-by-1 --replica-assignment 1:2");

    let diagnosis = until_diagnosis(&first, |diagnosis| ids(diagnosis) == ["advertised-wrong-broker"]);
    assert_evidence(
        &diagnosis,
        "advertised-wrong-broker",
        &format!("broker 2 advertises {crossed}, but broker 1 responds"),
    );
    assert_eq!(diagnosis.exit_code(), 1);

    nodes.run("topics --create --topic led-by-2 --replica-assignment 2:1");
    let expected = ["leader-unreachable", "listener-missing", "too-few-voters"];
    let diagnosis = until_diagnosis(&lonely, |diagnosis| {
        ids(diagnosis).into_iter().filter(|id| *id != "partitions-under-replicated").eq(expected)
    });
    assert_evidence(&diagnosis, "listener-missing", "broker 2");
    let rebalance = run(milena().args(["rebalance", "--dry-run", "--bootstrap-server", &lonely]));
    assert!(rebalance.stderr.contains("Broker 2 is running, but does not have the listener"), "{rebalance:?}");
    assert_evidence(&diagnosis, "leader-unreachable", &format!("(INNER://{dead})"));
    assert_eq!(doctor(&nodes.address(1), "").report.findings[0].id, "leader-unreachable");

    nodes.run("topics --delete --topic led-by-2");
    until_findings(&nodes.address(1), &["too-few-voters"]);
    assert_eq!(doctor(&inner, "").report.findings[0].id, "advertised-unreachable");
}
