//! Tests the health checks, and invalid values of Milena's own keys.

use std::net::TcpListener;
use std::process::Command;

use milena_test_nodes::{Nodes, Voters, free_port, milena, run};

use super::alerts::certificate_for_five_days;
use super::{get, open_ports, produce, scrape, until_says};

#[test]
fn a_node_lives_before_it_is_ready_and_says_when_it_may_stop() {
    let mut nodes = Nodes::new(3, Voters::Fixed);
    let fourth = nodes.add_broker();
    let ports = open_ports(&mut nodes);
    nodes.launch(1);
    until_says(&ports[&1], "/healthz", 200, "ok");
    until_says(&ports[&1], "/readyz", 503, "starting");
    assert_eq!(scrape(&ports[&1])["kafka_server_kafkaserver_brokerstate"] as i32, 1);

    nodes.start_all();
    until_says(&ports[&1], "/v1/ready/", 200, "ok");
    nodes.run("topics --create --topic orders --replica-assignment 1:2:4");
    nodes.run("topics --create --topic single --replica-assignment 3");
    for port in ports.values() {
        until_says(port, "/safe-to-stop", 200, "ok");
    }

    nodes.kill(fourth);
    until_says(&ports[&1], "/safe-to-stop", 503, "orders-0 and 0 more partitions");
    until_says(&ports[&3], "/safe-to-stop", 200, "ok");
    nodes.kill(2);
    assert_eq!(get(&ports[&3], "/safe-to-stop").unwrap().0, 503, "at once");
    until_says(&ports[&3], "/safe-to-stop", 503, "only 1 of 3 voters");

    until_says(&ports[&3], "/readyz?caught-up&in-sync", 200, "ok");

    nodes.kill(1);
    for (path, status) in [("/healthz", 200), ("/readyz", 200), ("/safe-to-stop", 503), ("/other", 404)] {
        assert_eq!(get(&ports[&3], path).unwrap().0, status, "{path}");
    }
    until_says(&ports[&3], "/readyz?in-sync", 503, "the quorum has no leader");
    until_says(&ports[&3], "/readyz?caught-up", 200, "ok");
}

#[test]
fn a_node_has_caught_up_once_and_is_in_sync_only_while_it_keeps_up() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let follower = nodes.add_broker();
    nodes.set_all("replica.lag.time.max.ms=2000\nreplica.fetch.max.bytes=1024");
    let ports = open_ports(&mut nodes);
    nodes.start_all();
    nodes.run(
        "topics --create --topic orders --replica-assignment 1:2 --config leader.replication.throttled.replicas=*",
    );
    let throttle = "configs --alter --broker 1 --add-config leader.replication.throttled.rate=1";

    nodes.run(throttle);
    nodes.stop(follower);
    produce(&nodes, "orders", 10_000);
    nodes.start(follower);
    until_says(&ports[&follower], "/readyz", 200, "ok");
    until_says(&ports[&follower], "/readyz?caught-up", 503, "1 replicas have not caught up");
    until_says(&ports[&1], "/readyz?caught-up&in-sync", 200, "ok");

    // No check asks the follower while it is in sync.
    nodes.run("configs --alter --broker 1 --delete-config leader.replication.throttled.rate");
    nodes.until_printed(follower, "This node has caught up");
    nodes.run(throttle);
    nodes.signal(follower, "STOP");
    produce(&nodes, "orders", 10_000);
    nodes.signal(follower, "CONT");
    until_says(&ports[&follower], "/readyz?in-sync", 503, "1 partitions do not have this node");
    until_says(&ports[&follower], "/readyz?caught-up", 200, "ok");
    until_says(&ports[&1], "/readyz?caught-up&in-sync", 200, "ok");
}

#[test]
fn a_mistake_in_our_own_keys_fails_the_start() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    for (properties, reason) in [
        (&*format!("metrics.listener=http://{}", taken.local_addr().unwrap()), "the metrics server cannot listen on"),
        ("metrics.listener=9404", "expected http://HOST:PORT"),
        ("metrics.listener=https://127.0.0.1:0", "https needs ssl.keystore"),
        ("metrics.partitions=some", "expected one of none, dashboard, all"),
    ] {
        let mut nodes = Nodes::new(1, Voters::Fixed);
        nodes.set(1, properties);
        nodes.launch(1);
        assert_eq!(nodes.until_ended(1), Some(1));
        assert!(nodes.log(1).contains(reason) && !nodes.log_dir(1).exists(), "{}", nodes.log(1));
    }
}

#[test]
fn a_configuration_opens_no_port_unless_it_asks() {
    let nodes = Nodes::started(1, "");
    assert!(!nodes.log(1).contains("http://"), "{}", nodes.log(1));
}

#[test]
#[ignore = "needs curl"]
fn https_takes_the_ssl_keys_of_a_node_without_other_tls() {
    let (mut nodes, listener) = (Nodes::new(1, Voters::Fixed), format!("https://localhost:{}", free_port()));
    nodes.set(1, &format!("metrics.listener={listener}\n{}", certificate_for_five_days(&nodes)));
    nodes.start(1);
    let mut curl = Command::new("curl");
    curl.args(["--noproxy", "*", "--cacert"]).arg(nodes.dir().join("keystore.pem")).arg(format!("{listener}/healthz"));
    assert_eq!(run(&mut curl).stdout, "ok\n");

    let checked = run(milena().arg("check").arg(nodes.log_dir(1).with_extension("properties"))).stdout;
    assert!(checked.contains(&listener) && !checked.contains("without effect"), "{checked}");
}
