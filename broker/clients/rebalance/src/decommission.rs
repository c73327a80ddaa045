//! Empties a broker and removes it from the cluster.
//!
//! UnregisterBroker succeeds even if the broker has the only replica of a partition. `remove` therefore runs only after
//! a plan has found the broker empty.

use std::time::Duration;

use kafka_protocol::messages::describe_quorum_response::ReplicaState;
use milena_client::{
    Client, Error, ResponseError, To, brokers,
    configs::{Resource, alter},
    quorum,
};
use milena_utils::text::{counted, size};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{
    execute::{Outcome, Progress, execute},
    layout::{Layout, State},
    plan::{Plan, some},
    planner, refusal,
    survey::{CORDONED_LOG_DIRS, survey},
    throttle,
};

/// How long the other voters have to show that they are alive.
const VOTER_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLING: Duration = Duration::from_secs(10);

/// The steps that remove a node.
#[derive(Debug)]
pub struct Decommission {
    id: i32,
    /// The moves that empty the broker.
    pub plan: Plan,
    /// The state of the broker. `None` if the node is only a controller.
    state: Option<State>,
    /// The node's directory id in the quorum. `None` if the node is not a voter.
    vote: Option<Uuid>,
    keep_free_percent: u8,
}

/// Plans the removal of a node, or refuses it. Changes nothing.
pub async fn plan_decommission(client: &mut Client, id: i32, keep_free_percent: u8) -> Result<Decommission, Error> {
    let survey = survey(client, keep_free_percent).await?;
    let (layout, state) = (&survey.layout, survey.layout.broker(id).map(|broker| broker.state));
    if survey.has_hidden_topics {
        return Err(refusal(format!(
            "This user is not authorized to describe every topic, so replicas could remain on broker {id} unnoticed. \
             Run the command as a user with Describe on all topics."
        )));
    }

    let versions = client.operation("describeFeatures", async |client| client.api_versions(To::Any).await).await?;
    let (voters, features) = (voters(client).await?, versions.finalized_features);
    let vote = voters.iter().find(|voter| voter.replica_id.0 == id).map(|voter| voter.replica_directory_id);
    if state.is_none() && vote.is_none() {
        return Err(refusal(format!("The cluster has no broker or voter {id}.")));
    }

    let mut plan = moves(layout, id)?;
    if vote.is_some() {
        if !features.iter().any(|feature| &*feature.name == "kraft.version" && feature.max_version_level >= 1) {
            return Err(refusal(format!(
                "Node {id} is a voter of a static quorum. Upgrade to a dynamic quorum first: milena features \
                 --bootstrap-server HOST:PORT upgrade --feature kraft.version=1"
            )));
        }
        await_majority(client, id).await?;
    }
    throttle::note(client, &mut plan).await?;
    Ok(Decommission { id, plan, state, vote, keep_free_percent })
}

/// Plans again after moves. Retries errors for a while, because brokers learn of the last move later than the
/// controller.
async fn plan_again(client: &mut Client, id: i32, keep_free_percent: u8) -> Result<Decommission, Error> {
    let give_up = Instant::now() + SETTLING;
    loop {
        match plan_decommission(client, id, keep_free_percent).await {
            Err(_) if Instant::now() < give_up => sleep(SETTLING / 20).await,
            outcome => return outcome,
        }
    }
}

impl Decommission {
    /// Describes the steps in order.
    pub fn summary(&self) -> Vec<String> {
        let id = self.id;
        let first = (self.state == Some(State::Open)).then(|| format!("Keep new partitions off broker {id}."));
        let vote = self.vote.map(|_| format!("Remove node {id} from the voters, and unregister its controller."));
        let last = self.state.map(|_| format!("Unregister broker {id}."));
        first.into_iter().chain(self.plan.summary()).chain(vote).chain(last).collect()
    }

    /// Empties the broker and removes the node. The last note says that it is done. See [`execute`] for the arguments.
    pub async fn run(
        mut self,
        client: &mut Client,
        throttle: Option<u64>,
        mut report: impl FnMut(&Progress),
    ) -> Result<Outcome, Error> {
        let (id, mut all) = (self.id, Outcome::default());
        // New partitions may have reached the broker since the last plan, and voters may have failed.
        loop {
            self.cordon(client).await?;
            let Outcome { moved, notes } = Box::pin(execute(client, &self.plan, throttle, &mut report)).await?;
            all.moved += moved;
            all.notes.extend(notes);
            self = plan_again(client, id, self.keep_free_percent).await?;
            if self.is_drained() {
                break;
            }
        }

        all.notes.extend(self.remove(client).await?);
        let advice = if self.state == Some(State::Down) { "" } else { " Stop it now." };
        all.notes.push(format!("Done: node {id} is no longer part of the cluster.{advice}"));
        Ok(all)
    }

    /// Returns whether the broker has no replicas, and no running reassignment involves it.
    fn is_drained(&self) -> bool {
        self.plan.moves.is_empty() && self.plan.running.is_empty() && self.plan.cancelled.is_empty()
    }

    /// Keeps new partitions off the broker.
    async fn cordon(&self, client: &mut Client) -> Result<(), Error> {
        if self.state == Some(State::Open) {
            alter(client, &Resource::broker(self.id), &[(CORDONED_LOG_DIRS, Some("*"))]).await?;
        }
        Ok(())
    }

    /// Removes the voter and unregisters the node. Ignores "not found" errors, which a retried request can get. Returns a note
    /// if the controller stays registered.
    async fn remove(&self, client: &mut Client) -> Result<Option<String>, Error> {
        assert!(self.is_drained(), "the broker has no replicas");
        let unless = |code| move |error: Error| if error.is(code) { Ok(()) } else { Err(error) };
        if let Some(directory_id) = self.vote {
            await_majority(client, self.id).await?;
            brokers::remove_voter(client, self.id, directory_id).await.or_else(unless(ResponseError::VoterNotFound))?;
        }
        if self.state.is_some() {
            brokers::unregister(client, self.id).await.or_else(unless(ResponseError::BrokerIdNotRegistered))?;
        }
        if self.vote.is_none() {
            return Ok(None);
        }
        let unregistered = brokers::unregister_controller(client, self.id).await;
        Ok(unregistered.err().and_then(|error| note_of_controller(self.id, &error)))
    }
}

/// Returns a note that says why a controller stays registered. That is not a failure, because the node is no longer a
/// voter and has no replicas. A cluster below `metadata.version` 33 cannot unregister a controller, so it gets no note.
fn note_of_controller(id: i32, error: &Error) -> Option<String> {
    let is_settled = error.is(ResponseError::ControllerIdNotRegistered) || error.is_unsupported_version();
    (!is_settled).then(|| {
        format!(
            "Controller {id} is still registered: {error} Once it has stopped, run: \
             milena cluster unregister-controller --bootstrap-server HOST:PORT --id {id}"
        )
    })
}

/// Plans the moves that empty a broker. The error says why it cannot be emptied.
fn moves(layout: &Layout, id: i32) -> Result<Plan, Error> {
    // A copy to this broker is useless, and never ends if the broker is dead.
    let (mut layout, mut cancelled) = (layout.clone(), Vec::new());
    for partition in layout.partitions.iter_mut().filter(|partition| partition.adding.contains(&id)) {
        partition.replicas.retain(|replica| !partition.adding.contains(replica));
        partition.replicas.append(&mut partition.removing);
        cancelled.push(partition.name.clone());
    }

    let layout = &layout;
    if layout.brokers.iter().all(|broker| broker.id == id || broker.state == State::Down) {
        return Err(refusal(format!("Broker {id} is the last running broker.")));
    }
    let offline: Vec<_> = layout.on(id).filter(|it| it.leader.is_none()).map(|it| &it.name).collect();
    if !offline.is_empty() {
        let offline = some(&offline);
        return Err(refusal(format!(
            "Cannot copy partitions that have no leader: {offline}. Start a broker that has their records, or delete \
             their topics."
        )));
    }

    for partition in layout.on(id) {
        if !layout.brokers.iter().any(|it| it.state == State::Open && !partition.replicas.contains(&it.id)) {
            let (name, replicas) = (&partition.name, counted(partition.replicas.len(), "replica"));
            return Err(refusal(format!(
                "Too few brokers would remain: {name} has {replicas}, and no other broker can take the replica on \
                 broker {id}. Add a broker first."
            )));
        }
    }

    let target = planner::empty(layout, id).map_err(|name| {
        let bytes = size(layout.on(id).map(|partition| partition.bytes).sum());
        refusal(format!(
            "Too little disk space would remain: broker {id} has {bytes} of data, and partition {name} fits on no \
             other broker. Add a broker or a disk, or lower --keep-free."
        ))
    })?;
    let mut plan = Plan::new(layout, &target);
    plan.elections.clear();
    plan.cancelled = cancelled;
    let awaited =
        layout.partitions.iter().filter(|it| it.is_moving && (it.replicas.contains(&id) || it.removing.contains(&id)));
    plan.running = awaited.map(|partition| partition.name.clone()).collect();
    Ok(plan)
}

async fn voters(client: &mut Client) -> Result<Vec<ReplicaState>, Error> {
    let described = client.operation("describeMetadataQuorum", async |client| quorum::describe(client).await).await?;
    Ok(described.topics.into_iter().flat_map(|it| it.partitions).flat_map(|it| it.current_voters).collect())
}

/// Waits until the leader hears from a majority of the other voters. Earlier contact does not count, because a voter
/// may have died a moment ago.
async fn await_majority(client: &mut Client, id: i32) -> Result<(), Error> {
    let give_up = Instant::now() + VOTER_TIMEOUT;
    let mut since = None;
    loop {
        let voters = voters(client).await?;
        // The leader's own timestamp is its current time. A response without the leader has no timestamps.
        since = since.or(voters.iter().map(|voter| voter.last_fetch_timestamp).max().filter(|now| *now >= 0));
        match check_majority(&voters, id, since.unwrap_or(i64::MAX)) {
            Err(_) if voters.len() > 1 && Instant::now() < give_up => sleep(VOTER_TIMEOUT / 25).await,
            outcome => return outcome,
        }
    }
}

/// Fails unless the leader has heard from a majority of the other voters after `since`.
fn check_majority(voters: &[ReplicaState], id: i32, since: i64) -> Result<(), Error> {
    // Timestamps are rounded, so two reports of the same event may differ by a millisecond.
    let is_down = |voter: &&ReplicaState| voter.last_fetch_timestamp <= since.saturating_add(1);
    let others: Vec<&ReplicaState> = voters.iter().filter(|voter| voter.replica_id.0 != id).collect();
    let down: Vec<i32> = others.iter().copied().filter(is_down).map(|voter| voter.replica_id.0).collect();

    if others.is_empty() {
        Err(refusal(format!("Node {id} is the only voter of the quorum. Add another controller first.")))
    } else if down.len() * 2 >= others.len() {
        Err(refusal(format!(
            "Without node {id} the quorum would have no majority. Start these voters first: {}.",
            some(&down)
        )))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_voters_need_a_majority() {
        let check = |heard: &[i64], id| {
            let voter = |(id, at): (i32, &i64)| {
                ReplicaState::default().with_replica_id(id.into()).with_last_fetch_timestamp(*at)
            };
            check_majority(&(1..).zip(heard).map(voter).collect::<Vec<_>>(), id, 48_000).is_ok()
        };
        assert!(check(&[50_000, 49_000, 50_000], 1));
        assert!(check(&[50_000, 50_000, -1], 3));
        assert!(!check(&[50_000, 50_000, 47_900], 1));
        assert!(check(&[50_000, 50_000, 50_000, -1], 1));
        assert!(!check(&[50_000], 1));
    }

    #[test]
    fn a_cluster_that_cannot_unregister_controllers_needs_no_note() {
        let lacking = Error::local("UnsupportedVersionException", "The node does not support UnregisterController");
        for error in [
            lacking,
            Error::new(ResponseError::UnsupportedVersion, None),
            Error::new(ResponseError::ControllerIdNotRegistered, None),
        ] {
            assert_eq!(note_of_controller(3, &error), None);
        }
        assert!(note_of_controller(3, &Error::new(ResponseError::InvalidRequest, None)).unwrap().ends_with("--id 3"));
    }

    #[test]
    fn only_reassignments_of_the_broker_are_awaited() {
        let mut layout = Layout::of("---", &[&[1], &[2], &[3]]);
        for partition in &mut layout.partitions {
            partition.is_moving = true;
        }
        layout.partitions[1].removing = vec![1];
        assert_eq!(some(&moves(&layout, 1).unwrap().running), "t-0, t-1");
    }

    #[test]
    fn a_broker_that_is_down_or_cordoned_takes_no_replica() {
        for state in [State::Down, State::Cordoned] {
            let mut layout = Layout::of("---", &[&[1, 2]]);
            assert_eq!(moves(&layout, 1).unwrap().moves[0].to, [3, 2]);
            layout.brokers[2].state = state;
            assert!(
                moves(&layout, 1).unwrap_err().message.starts_with("Too few brokers would remain: t-0 has 2 replicas")
            );
        }
    }
}
