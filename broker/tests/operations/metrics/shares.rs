//! The metrics of a share group equal what its consumers did.

use std::process::Stdio;

use milena_test_nodes::{Nodes, Process, Voters, until};

use super::{open_ports, produce, scrape};

const CONSUMER: &str = "console-share-consumer --topic jobs --group workers";
const SESSIONS: &str = "kafka_server_sharesessioncache_sharesessionscount";
const LOCK_TIMEOUTS: &str = "kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total";
const IN_FLIGHT: &str =
    r#"kafka_server_sharepartitionmetrics_inflightmessagecount{group="workers",topic="jobs",partition="0"}"#;
const LAG: &str = r#"kafka_consumergroup_lag_sum{consumergroup="workers",topic="jobs"}"#;

#[test]
fn a_share_group_shows_its_acknowledgements_its_locks_and_its_lag() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let ports = open_ports(&mut nodes);
    nodes.set_all(
        "share.coordinator.state.topic.num.partitions=1
         share.coordinator.state.topic.replication.factor=1
         share.coordinator.state.topic.min.isr=1
         group.share.min.heartbeat.interval.ms=100
         group.share.heartbeat.interval.ms=100
         group.share.assignment.interval.ms=0
         group.share.min.record.lock.duration.ms=1000",
    );
    nodes.start_all();
    let value = |series: &str| scrape(&ports[&1]).get(series).map(|value| *value as i64);
    let until_is = |series: &str, due: i64| until(series, || value(series).filter(|value| *value == due));
    let acknowledged = |kind: &str| {
        value(&format!(r#"kafka_server_sharegroupmetrics_recordacknowledgements_total{{ackType="{kind}"}}"#))
    };
    let groups = |kind: &str, state: &str| {
        value(&format!(r#"kafka_server_group_coordinator_metrics_{kind}_group_count{{state="{state}"}}"#))
    };
    let configure = |nodes: &Nodes, config: &str| {
        nodes.run(&format!("configs --alter --entity-type groups --entity-name workers --add-config {config}"))
    };

    nodes.run("topics --create --topic jobs");
    configure(&nodes, "share.auto.offset.reset=earliest");
    produce(&nodes, "jobs", 30);
    nodes.run(&format!("{CONSUMER} --max-messages 30"));
    produce(&nodes, "jobs", 7);
    nodes.run(&format!("{CONSUMER} --max-messages 7 --reject"));
    until_is(LAG, 0);
    assert_eq!(["Accept", "Release", "Reject"].map(acknowledged), [Some(30), Some(0), Some(7)]);
    assert_eq!([value(LOCK_TIMEOUTS), groups("share", "Empty"), groups("streams", "Empty")], [0, 1, 0].map(Some));

    // The lag needs no consumer, and no state at the leader of the partition.
    produce(&nodes, "jobs", 2000);
    nodes.restart(1);
    until_is(LAG, 2000);

    // This consumer stands still with records in its hands, because its output is not read.
    configure(&nodes, "share.record.lock.duration.ms=1000");
    let consumer =
        Process::try_spawn_uncaptured("the consumer", nodes.command(CONSUMER).stdout(Stdio::piped())).unwrap();
    until("a lock expires", || value(LOCK_TIMEOUTS).filter(|count| *count > 0));
    until("records are in flight", || value(IN_FLIGHT).filter(|count| *count > 0));
    assert_eq!([value(SESSIONS), groups("share", "Stable")], [1, 1].map(Some));

    drop(consumer);
    until_is(SESSIONS, 0);
}
