//! Checks the controller quorum.

use kafka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};
use milena_client::{Client, Error, ResponseError, quorum};

use super::{SHORT, layout::Layout, within};
use crate::{
    errors::is_of_class,
    kinds,
    report::{Finding, Observations, list, tool},
};

/// How long a voter may be silent. In both Kafka and Milena, the leader hears from a voter at least twice a second.
const SILENCE_MAX_MS: i64 = 5_000;

pub(super) async fn examine(client: &mut Client, layout: &Layout) -> Result<Vec<Finding>, Error> {
    let mut seen = Observations::default();
    match within(SHORT, quorum::describe(client)).await {
        Ok(response) => {
            let quorum = response.topics.first().and_then(|topic| topic.partitions.first());
            let quorum = quorum.ok_or_else(|| Error::new(ResponseError::UnknownTopicOrPartition, None))?;
            judge(&mut seen, quorum, layout.broker_count());
        }
        // A broker of Apache Kafka holds the request until it finds a leader.
        Err(error) if is_about_the_leader(&error) && client_is_served(client).await => {
            let evidence = format!("the broker responds to Metadata, but DescribeQuorum fails: {error}");
            seen.add(&kinds::QUORUM_LOST, evidence, []);
        }
        Err(error) => return Err(error),
    }
    Ok(seen.findings())
}

pub(super) fn is_about_the_leader(error: &Error) -> bool {
    is_of_class(error, "TimeoutException")
        || error.is(ResponseError::NotLeaderOrFollower)
        || (is_of_class(error, "DisconnectException") && error.message.ends_with("timed out"))
}

async fn client_is_served(client: &mut Client) -> bool {
    within(SHORT, client.metadata(Some(&[]))).await.is_ok()
}

pub(super) fn judge(seen: &mut Observations, quorum: &PartitionData, brokers: usize) {
    let voters = &quorum.current_voters;
    let ids = list(voters.iter().map(|voter| voter.replica_id.0));
    if voters.len() < 3 && brokers > 1 {
        seen.add(&kinds::TOO_FEW_VOTERS, format!("there are {brokers} brokers, and the voters are {ids}"), []);
    }

    // The leader's own timestamp is its current time. Only a response from the leader contains it.
    let leader = voters.iter().find(|voter| voter.replica_id == quorum.leader_id);
    let Some(now) = leader.map(|leader| leader.last_fetch_timestamp).filter(|now| *now >= 0) else {
        return seen.add(&kinds::QUORUM_LOST, format!("no quorum leader responds; the voters are {ids}"), []);
    };

    let silence = |voter: &ReplicaState| match voter.last_fetch_timestamp {
        ..0 => Some("since its election".to_owned()),
        heard => (now - heard > SILENCE_MAX_MS).then(|| format!("for {} seconds", (now - heard) / 1_000)),
    };
    let silent: Vec<_> = voters.iter().filter_map(|voter| Some((voter.replica_id.0, silence(voter)?))).collect();
    let kind = if silent.len() * 2 >= voters.len() { &kinds::QUORUM_LOST } else { &kinds::VOTER_DOWN };
    for (id, time) in silent {
        let evidence = format!("leader {} has not heard from voter {id} {time}", quorum.leader_id.0);
        seen.add(kind, evidence, [tool("metadata-quorum", "describe --replication")]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::ids;

    #[track_caller]
    fn check(leader: i32, heard: &[i64], expected: &[&str]) {
        let voter = |(id, time): (i32, &i64)| {
            ReplicaState::default().with_replica_id(id.into()).with_last_fetch_timestamp(*time)
        };
        let voters = (1..).zip(heard).map(voter).collect();

        let mut seen = Observations::default();
        judge(&mut seen, &PartitionData::default().with_leader_id(leader.into()).with_current_voters(voters), 1);
        assert_eq!(ids(&seen.findings()), expected);
    }

    #[test]
    fn a_quorum_needs_a_leader_that_hears_a_majority() {
        check(1, &[9_000], &[]);
        check(1, &[9_000, 4_000, 9_000], &[]);
        check(1, &[9_000, 3_999, 9_000], &["voter-down"]);
        check(1, &[9_000, -1, 9_000], &["voter-down"]);
        check(1, &[9_000, -1, 0], &["quorum-lost"]);
        check(1, &[9_000, 9_000, 0, 0], &["quorum-lost"]);
        check(1, &[-1, -1, -1], &["quorum-lost"]);
        check(-1, &[9_000, 9_000, 9_000], &["quorum-lost"]);
    }
}
