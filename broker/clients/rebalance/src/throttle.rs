//! Sets the throttle of a plan, and removes it.
//!
//! The replica lists on topics are set before the rates on brokers, and removed after them. The next run therefore
//! finds a list whenever an interrupted run has left a rate. The list `*` is a permanent throttle that an operator has
//! set, so neither it nor the rates are removed.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::{
    Client, Error, ResponseError,
    configs::{Detail, Resource, alter, describe_topics, try_to_alter},
    reassignments::{self, Assignment, Ongoing},
    throttles::{self, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS},
};

use crate::{
    plan::{Move, Plan, some},
    refusal,
    survey::{configs, refresh_brokers},
};

/// The source of a dynamic config of one broker.
const DYNAMIC_BROKER: i8 = 2;

/// The topics with throttled replicas.
#[derive(Default)]
struct Throttled {
    /// Topics that throttle individual replicas.
    listed: Vec<String>,
    /// Topics that throttle all replicas with `*`.
    lasting: Vec<String>,
}

/// The rate limit for the moves of one plan.
pub(crate) struct Throttle {
    rate: String,
    /// The brokers on which the rate has been set.
    limited: BTreeSet<i32>,
}

impl Throttle {
    /// Creates a throttle. Fails if it would overwrite the rate of a permanent throttle.
    pub(crate) async fn new(client: &mut Client, bytes_per_second: u64) -> Result<Self, Error> {
        let Throttled { lasting, .. } = throttled(client).await?;
        if !lasting.is_empty() {
            let topics = some(&lasting);
            return Err(refusal(format!(
                "All replicas of {topics} are already throttled. Run this command without --throttle, because that \
                 option would overwrite the existing throttle rates."
            )));
        }
        Ok(Self { rate: bytes_per_second.to_string(), limited: BTreeSet::new() })
    }

    /// Returns whether the rate has been set on any broker.
    pub(crate) fn is_set(&self) -> bool {
        !self.limited.is_empty()
    }

    /// Throttles moves that are about to begin. The lists omit waiting moves, because a config value is limited to 32
    /// KiB.
    pub(crate) async fn apply(&mut self, client: &mut Client, moves: &[&Move], ongoing: &Ongoing) -> Result<(), Error> {
        let current: Assignment = moves.iter().map(|it| (it.partition.clone(), it.from.clone())).collect();
        let wanted: Assignment = moves.iter().map(|it| (it.partition.clone(), it.to.clone())).collect();
        let mut by_topic = BTreeMap::<String, throttles::Transfers>::new();
        for (partition, transfer) in throttles::transfers(ongoing, &current, &wanted) {
            by_topic.entry(partition.topic.clone()).or_default().insert(partition, transfer);
        }
        for transfers in by_topic.values() {
            unless_deleted(throttles::list_replicas(client, transfers).await)?;
        }

        if by_topic.is_empty() { Ok(()) } else { set_rates(client, Some(&self.rate), &mut self.limited).await }
    }
}

/// Removes the throttles of topics without a running reassignment, and the rates if no other throttle needs them.
pub(crate) async fn remove(client: &mut Client, plan: &Plan) -> Result<(), Error> {
    let (Throttled { listed, lasting }, ongoing) = (throttled(client).await?, reassignments::ongoing(client).await?);
    let moving: BTreeSet<&String> = ongoing.keys().map(|partition| &partition.topic).collect();
    let (needed, unneeded): (Vec<_>, Vec<_>) = listed.iter().partition(|topic| moving.contains(topic));

    if (!unneeded.is_empty() || !plan.throttled_brokers.is_empty()) && needed.is_empty() && lasting.is_empty() {
        set_rates(client, None, &mut BTreeSet::new()).await?;
    }
    for topic in unneeded {
        let lists = [(LEADER_REPLICAS, None), (FOLLOWER_REPLICAS, None)];
        unless_deleted(alter(client, &Resource::topic(topic), &lists).await)?;
    }
    Ok(())
}

/// Adds the throttles that must be removed to a plan. A broker that was down at the last removal still has its rates.
pub(crate) async fn note(client: &mut Client, plan: &mut Plan) -> Result<(), Error> {
    let Throttled { listed, lasting } = throttled(client).await?;
    if listed.is_empty() && lasting.is_empty() {
        for id in refresh_brokers(client).await? {
            let rates = configs(client, id, &[LEADER_RATE, FOLLOWER_RATE]).await.unwrap_or_default();
            plan.throttled_brokers.extend(rates.iter().any(|rate| rate.config_source == DYNAMIC_BROKER).then_some(id));
        }
    }
    plan.throttled_topics = listed;
    Ok(())
}

/// Sets or deletes the rates on each running broker that is not in `done`, and adds the broker to `done`.
async fn set_rates(client: &mut Client, rate: Option<&str>, done: &mut BTreeSet<i32>) -> Result<(), Error> {
    // Each attempt lists the brokers again, so it skips a broker that has died.
    let attempt = async |client: &mut Client| {
        for id in refresh_brokers(client).await? {
            if !done.contains(&id) {
                try_to_alter(client, &Resource::broker(id), &[(LEADER_RATE, rate), (FOLLOWER_RATE, rate)]).await??;
                done.insert(id);
            }
        }
        Ok(())
    };
    client.operation("incrementalAlterConfigs", attempt).await
}

async fn throttled(client: &mut Client) -> Result<Throttled, Error> {
    let described = client.operation("describeConfigs", async |client| {
        let topics = client.topics(None, false).await?;
        describe_topics(client, topics.keys(), Detail::Keys(&[LEADER_REPLICAS, FOLLOWER_REPLICAS])).await
    });

    // A topic that is deleted, or that this user may not see, has no entries.
    let mut throttled = Throttled::default();
    for result in described.await? {
        let lists: Vec<&str> =
            result.configs.iter().filter_map(|entry| entry.value.as_deref()).map(str::trim).collect();
        if lists.contains(&"*") {
            throttled.lasting.push(result.resource_name.to_string());
        } else if lists.iter().any(|list| !list.is_empty()) {
            throttled.listed.push(result.resource_name.to_string());
        }
    }
    Ok(throttled)
}

fn unless_deleted(result: Result<(), Error>) -> Result<(), Error> {
    result.or_else(|error| if error.is(ResponseError::UnknownTopicOrPartition) { Ok(()) } else { Err(error) })
}
