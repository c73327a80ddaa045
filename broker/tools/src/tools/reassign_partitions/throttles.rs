//! The configs that slow a reassignment down (KIP-73): rates on brokers, lists of replicas on topics.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{
    IncrementalAlterConfigsRequest,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use milena_client::{Client, Error, Servers, To, TopicPartition, by_topic, check, text};

use super::{
    plan::{Assignment, Plan, joined, plural},
    requests::{self, Ongoing},
};
use crate::shell::{End, Shell};

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The brokers that have a partition, and those that copy it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    sources: Vec<i32>,
    destinations: Vec<i32>,
}

type Transfers = BTreeMap<TopicPartition, Transfer>;

/// The transfers that are under way once `wanted` has begun.
pub(super) fn transfers(ongoing: &Ongoing, current: &Assignment, wanted: &Assignment) -> Transfers {
    let without = |all: &[i32], some: &[i32]| all.iter().copied().filter(|id| !some.contains(id)).collect::<Vec<_>>();
    let at_rest = current.iter().map(|(partition, replicas)| (partition, replicas.clone(), replicas));
    let moving = ongoing.iter().map(|(partition, it)| (partition, without(&it.replicas, &it.adding), &it.replicas));
    let transfers = at_rest.chain(moving).map(|(partition, sources, replicas)| {
        let destinations = without(wanted.get(partition).unwrap_or(replicas), &sources);
        (partition.clone(), Transfer { sources, destinations })
    });
    transfers.collect()
}

pub(super) async fn limit_transfers(client: &mut Client, transfers: &Transfers, rate: &str) -> Result<(), End> {
    for (topic, rows) in by_topic(transfers) {
        let list = |side: fn(&Transfer) -> &[i32]| {
            let pairs =
                rows.iter().flat_map(|(index, it)| side(it).iter().map(move |broker| format!("{index}:{broker}")));
            joined(pairs.collect::<BTreeSet<_>>(), ",")
        };
        let (leaders, followers) = (list(|it| &it.sources), list(|it| &it.destinations));
        alter(
            client,
            Resource::Topic(topic),
            &[(LEADER_REPLICAS, Some(&leaders)), (FOLLOWER_REPLICAS, Some(&followers))],
        )
        .await?;
    }
    for broker in transfers.values().flat_map(|it| it.sources.iter().chain(&it.destinations)).collect::<BTreeSet<_>>() {
        alter(client, Resource::Broker(*broker), &[(LEADER_RATE, Some(rate)), (FOLLOWER_RATE, Some(rate))]).await?;
    }
    Ok(())
}

pub(super) async fn limit_moves(client: &mut Client, plan: &Plan, rate: &str) -> Result<(), End> {
    for broker in plan.dirs.keys().map(|replica| replica.broker).collect::<BTreeSet<_>>() {
        alter(client, Resource::Broker(broker), &[(LOG_DIR_RATE, Some(rate))]).await?;
    }
    Ok(())
}

/// Removes the throttles of all brokers and of the plan's topics.
pub(super) async fn clear(client: &mut Client, plan: &Plan, shell: &mut Shell) -> Result<(), End> {
    let (mut brokers, topics) = (plan.brokers(), plan.topics());
    brokers.extend(requests::nodes(client).await?.into_keys());
    shell.say(format_args!(
        "Clearing broker-level throttles on broker{} {}",
        plural(brokers.len()),
        joined(&brokers, ",")
    ));
    for broker in brokers {
        alter(client, Resource::Broker(broker), &[(LEADER_RATE, None), (FOLLOWER_RATE, None), (LOG_DIR_RATE, None)])
            .await?;
    }
    shell.say(format_args!("Clearing topic-level throttles on topic{} {}", plural(topics.len()), joined(&topics, ",")));
    for topic in topics {
        alter(client, Resource::Topic(topic), &[(LEADER_REPLICAS, None), (FOLLOWER_REPLICAS, None)]).await?;
    }
    Ok(())
}

enum Resource<'a> {
    Topic(&'a str),
    Broker(i32),
}

/// Sets keys, and deletes those without a value.
async fn alter(client: &mut Client, resource: Resource<'_>, changes: &[(&str, Option<&str>)]) -> Result<(), End> {
    let (resource_type, name, to) = match resource {
        Resource::Topic(name) => (2, text(name), To::Any),
        Resource::Broker(id) => (4, text(&id.to_string()), To::Node(id)),
    };
    let to = if client.servers() == Servers::Controllers { To::Controller } else { to };
    let configs = changes.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(value.is_none().into())
            .with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default().with_resource_type(resource_type).with_resource_name(name);
    let request =
        IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(configs.collect())]);
    let altered = client.operation("incrementalAlterConfigs", async |client| {
        let rows = client.ask(to, |_| request.clone()).await?.responses;
        rows.iter().try_for_each(|row| check(row.error_code, row.error_message.as_ref()).map_err(Error::at_once))
    });
    altered.await.map_err(End::of_class)
}

#[cfg(test)]
mod tests {
    use super::{requests::Reassignment, *};

    #[test]
    fn a_replica_that_is_still_being_added_is_no_source() {
        let partition = || TopicPartition::new("t", 0);
        let ongoing = [(partition(), Reassignment { replicas: vec![2, 1], adding: vec![2], removing: vec![1] })].into();
        let found = transfers(&ongoing, &[(partition(), vec![2, 1])].into(), &[(partition(), vec![2, 3])].into());
        assert_eq!(found[&partition()], Transfer { sources: vec![1], destinations: vec![2, 3] });
    }
}
