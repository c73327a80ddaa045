//! Sets and removes the throttles of a plan.

use std::collections::BTreeSet;

use milena_client::{
    Client, Error, brokers,
    configs::{Resource, alter},
    throttles::{self, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, Transfers},
};

use super::plan::{Plan, joined, plural};
use crate::shell::Shell;

const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

pub(super) async fn limit_transfers(client: &mut Client, transfers: &Transfers, rate: &str) -> Result<(), Error> {
    throttles::list_replicas(client, transfers).await?;
    for broker in transfers.values().flat_map(|it| it.sources.iter().chain(&it.destinations)).collect::<BTreeSet<_>>() {
        alter(client, &Resource::broker(*broker), &[(LEADER_RATE, Some(rate)), (FOLLOWER_RATE, Some(rate))]).await?;
    }
    Ok(())
}

pub(super) async fn limit_moves(client: &mut Client, plan: &Plan, rate: &str) -> Result<(), Error> {
    for broker in plan.dirs.keys().map(|replica| replica.broker).collect::<BTreeSet<_>>() {
        alter(client, &Resource::broker(broker), &[(LOG_DIR_RATE, Some(rate))]).await?;
    }
    Ok(())
}

/// Removes the throttles of all brokers and of the plan's topics.
pub(super) async fn clear(client: &mut Client, plan: &Plan, shell: &mut Shell) -> Result<(), Error> {
    let (mut brokers, topics) = (plan.brokers(), plan.topics());
    brokers.extend(brokers::alive(client).await?.into_keys());
    shell.say(format_args!(
        "Clearing broker-level throttles on broker{} {}",
        plural(brokers.len()),
        joined(&brokers, ",")
    ));
    for broker in brokers {
        alter(client, &Resource::broker(broker), &[(LEADER_RATE, None), (FOLLOWER_RATE, None), (LOG_DIR_RATE, None)])
            .await?;
    }
    shell.say(format_args!("Clearing topic-level throttles on topic{} {}", plural(topics.len()), joined(&topics, ",")));
    for topic in topics {
        alter(client, &Resource::topic(topic), &[(LEADER_REPLICAS, None), (FOLLOWER_REPLICAS, None)]).await?;
    }
    Ok(())
}
