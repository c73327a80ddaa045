//! `kafka-metadata-quorum.sh` (`org.apache.kafka.tools.MetadataQuorumCommand`).

mod controllers;

use std::path::Path;

use kafka_protocol::messages::{
    DescribeQuorumResponse,
    describe_quorum_response::{PartitionData, ReplicaState},
};
use milena_client::Client;
use milena_protocol::kafka_uuid;

use crate::{
    options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
    table::tabbed,
};

pub(super) const OPTIONS: [Opt; 10] = [
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    flag(&["status"], "describe: a summary."),
    flag(&["replication"], "describe: the replication state of each node."),
    flag(&["human-readable"], "describe --replication: show times relative to now."),
    value(&["controller-id", "i"], "number", "remove-controller: the id of the controller."),
    value(&["controller-directory-id", "d"], "id", "remove-controller: the id of its metadata directory."),
    flag(&["unregister"], "remove-controller: also unregister the controller."),
    flag(&["dry-run"], "Only print what would be done."),
];

pub(super) const COMMANDS: [&str; 3] = ["describe", "add-controller", "remove-controller"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = format!("This tool describes kraft metadata quorum status. Commands: {}", COMMANDS.join(", "));
    let options = Options::parse_with_commands(&purpose, &OPTIONS, arguments)?;
    let command = options.command(&COMMANDS)?;
    if let Some(file) = options.value("command-config")?.filter(|file| !Path::new(file).exists()) {
        return Err(End::failed(format!("Properties file {file} does not exist.")));
    }
    let mut client = shell.client_of_either(&options)?;
    match command {
        "describe" => describe(&mut client, &options, shell).await,
        "add-controller" => controllers::add(&mut client, &options, shell).await,
        _ => controllers::remove(&mut client, &options, shell).await,
    }
}

async fn describe(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let refuse = |message: &str| Err(End::failed(message));
    match (options.has("status"), options.has("replication")) {
        (true, true) => {
            return refuse("Only one of --status or --replication should be specified with describe sub-command");
        }
        (false, false) => {
            return refuse("One of --status or --replication must be specified with describe sub-command");
        }
        (true, false) if options.has("human-readable") => {
            return refuse("The option --human-readable is only supported along with --replication");
        }
        _ => {}
    }
    let response =
        client.operation("describeMetadataQuorum", async |client| milena_client::quorum::describe(client).await).await;
    let response = response.map_err(End::of_class)?;
    let Some(quorum) = response.topics.first().and_then(|topic| topic.partitions.first()) else {
        return refuse("the response does not describe a quorum");
    };
    if options.has("replication") {
        let now = options.has("human-readable").then(|| jiff::Timestamp::now().as_millisecond());
        shell.say(replication(quorum, now));
        return Ok(());
    }
    let id = client.operation("describeCluster", async |client| Ok(client.cluster().await?.id.clone())).await;
    let id = id.map_err(End::of_class)?;
    shell.say(status(&id.unwrap_or_default(), quorum, &response));
    Ok(())
}

fn leader(quorum: &PartitionData) -> Option<&ReplicaState> {
    quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id)
}

/// A line for each node: the leader, then the other voters, then observers. With `now`, times are relative to it.
fn replication(quorum: &PartitionData, now: Option<i64>) -> String {
    let end = leader(quorum).map_or(0, |leader| leader.log_end_offset);
    let time = |time: i64| match now {
        Some(now) if time >= 0 => format!("{} ms ago", now - time),
        _ => time.to_string(),
    };
    let row = |node: &ReplicaState, status: &str| {
        vec![
            node.replica_id.0.to_string(),
            kafka_uuid::encode(node.replica_directory_id),
            node.log_end_offset.to_string(),
            (end - node.log_end_offset).to_string(),
            time(node.last_fetch_timestamp),
            time(node.last_caught_up_timestamp),
            status.to_owned(),
        ]
    };
    let followers = quorum.current_voters.iter().filter(|voter| voter.replica_id != quorum.leader_id);
    let rows = leader(quorum).into_iter().map(|node| row(node, "Leader"));
    let rows = rows.chain(followers.map(|node| row(node, "Follower")));
    let rows: Vec<Vec<String>> = rows.chain(quorum.observers.iter().map(|node| row(node, "Observer"))).collect();
    let headers =
        ["NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status"];
    tabbed(&headers, &rows)
}

fn status(cluster_id: &str, quorum: &PartitionData, response: &DescribeQuorumResponse) -> String {
    let leader = leader(quorum);
    let last = quorum.current_voters.iter().min_by_key(|voter| voter.log_end_offset);
    let (lag, lag_ms) = match leader.zip(last) {
        Some((leader, last)) if leader.replica_id != last.replica_id => {
            let (ahead, behind) = (leader.last_caught_up_timestamp, last.last_caught_up_timestamp);
            let time = if ahead >= 0 && behind >= 0 { ahead - behind } else { -1 };
            (leader.log_end_offset - last.log_end_offset, time)
        }
        _ => (0, 0),
    };
    let nodes = |replicas: &[ReplicaState]| {
        let nodes = replicas.iter().map(|replica| node(replica, response)).collect::<Vec<_>>();
        format!("[{}]", nodes.join(", "))
    };
    format!(
        "ClusterId:              {cluster_id}\nLeaderId:               {}\nLeaderEpoch:            {}\n\
         HighWatermark:          {}\nMaxFollowerLag:         {lag}\nMaxFollowerLagTimeMs:   {lag_ms}\n\
         CurrentVoters:          {}\nCurrentObservers:       {}",
        quorum.leader_id.0,
        quorum.leader_epoch,
        quorum.high_watermark,
        nodes(&quorum.current_voters),
        nodes(&quorum.observers)
    )
}

fn node(replica: &ReplicaState, response: &DescribeQuorumResponse) -> String {
    let directory = match replica.replica_directory_id {
        id if id.is_nil() => String::new(),
        id => format!(", \"directoryId\": \"{}\"", kafka_uuid::encode(id)),
    };
    let listeners =
        response.nodes.iter().filter(|node| node.node_id == replica.replica_id).flat_map(|node| &node.listeners);
    let end_points: Vec<String> =
        listeners.map(|listener| format!("\"{}\"", end_point(&listener.name, &listener.host, listener.port))).collect();
    let end_points = match &end_points[..] {
        [] => String::new(),
        some => format!(", \"endpoints\": [{}]", some.join(", ")),
    };
    format!("{{\"id\": {}{directory}{end_points}}}", replica.replica_id.0)
}

fn end_point(listener: &str, host: &str, port: u16) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    format!("{listener}://{host}:{port}")
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_quorum_response::{Listener, Node};

    use super::*;
    use milena_client::text;

    fn quorum() -> PartitionData {
        let replica = |id: i32, end, caught_up| {
            let replica = ReplicaState::default().with_replica_id(id.into()).with_log_end_offset(end);
            replica.with_last_fetch_timestamp(caught_up).with_last_caught_up_timestamp(caught_up)
        };
        PartitionData::default()
            .with_leader_id(2.into())
            .with_current_voters(vec![replica(1, 90, 1_000), replica(2, 100, 1_200)])
            .with_observers(vec![replica(3, 70, -1)])
    }

    #[test]
    fn the_leader_comes_first_and_observers_last() {
        let table = replication(&quorum(), None);
        let rows: Vec<Vec<&str>> =
            table.lines().skip(1).map(|line| line.split('\t').map(str::trim).collect()).collect();
        assert_eq!(rows[0][0..1], ["2"]);
        assert_eq!(rows[1][2..7], ["90", "10", "1000", "1000", "Follower"]);
        assert_eq!(rows[2][3..7], ["30", "-1", "-1", "Observer"]);
        assert!(replication(&quorum(), Some(1_500)).contains("\t500 ms ago"));
    }

    #[test]
    fn a_summary_names_the_lag_and_the_end_points() {
        let listener = Listener::default().with_name(text("CONTROLLER")).with_host(text("::1")).with_port(9093);
        let node = Node::default().with_node_id(1.into()).with_listeners(vec![listener]);
        let response = DescribeQuorumResponse::default().with_nodes(vec![node]);
        let status = status("c", &quorum(), &response);
        assert!(status.contains("MaxFollowerLag:         10\nMaxFollowerLagTimeMs:   200\n"), "{status}");
        assert!(
            status.contains("[{\"id\": 1, \"endpoints\": [\"CONTROLLER://[::1]:9093\"]}, {\"id\": 2}]"),
            "{status}"
        );
    }
}
