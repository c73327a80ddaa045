//! Changes `cleanup.policy` and the throttles of replication while nodes break.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{ApiKey, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::ConfigResourceType;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::world::{Kind, up_to};
use crate::{administrator, produce, transactions};

const PAUSE_MAX: Duration = Duration::from_secs(20);
const POLICIES: [&str; 4] = ["compact", "compact", "compact,delete", "delete"];
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Changes the policy of the transactions' topic until the trouble is over. Its records never expire.
pub(crate) async fn change_policies(cluster: Arc<Cluster>) {
    let mut client = produce::client(cluster.world.brokers);
    while !cluster.trouble_left().is_zero() {
        sleep(up_to(PAUSE_MAX).min(cluster.trouble_left())).await;
        let broker = rand::random_range(1..=cluster.world.brokers);
        let policy = POLICIES.choose(&mut rand::rng()).copied();
        alter(&mut client, broker, Some(transactions::TOPIC), &["cleanup.policy"], policy).await;
        // New replicas then copy gaps into logs that they never compact. Random reassignments seldom meet that moment.
        if policy == Some("delete") && cluster.world.has(Kind::Reassignments) {
            administrator::copy_twice(&cluster, &mut client).await;
        }
    }
}

/// Sets and removes throttles until the trouble is over. Then it removes them all.
pub(crate) async fn change_throttles(cluster: Arc<Cluster>) {
    let brokers = 1..=cluster.world.brokers;
    let mut client = produce::client(cluster.world.brokers);
    while !cluster.trouble_left().is_zero() {
        let rate = rand::random_ratio(2, 3).then(|| rand::random_range(1_000..30_000).to_string());
        for broker in brokers.clone() {
            alter(&mut client, broker, None, &RATES, rate.as_deref()).await;
        }
        for topic in [produce::TOPIC, transactions::TOPIC] {
            alter(&mut client, rand::random_range(brokers.clone()), Some(topic), &REPLICAS, Some("*")).await;
        }
        sleep(up_to(PAUSE_MAX).min(cluster.trouble_left())).await;
    }

    for broker in brokers {
        while !alter(&mut client, broker, None, &RATES, None).await {
            sleep(LOOK_AGAIN).await;
        }
    }
}

/// Sets or removes keys of a topic, or of the broker that is asked. Returns whether that is confirmed.
async fn alter(
    client: &mut Client,
    broker: i32,
    topic: Option<&str>,
    keys: &[&'static str],
    value: Option<&str>,
) -> bool {
    let id = broker.to_string();
    let resource = topic.map_or((ConfigResourceType::Broker, &*id), |topic| (ConfigResourceType::Topic, topic));
    alter_resource(client, broker, resource, keys, value).await
}

/// The same for any resource.
pub(crate) async fn alter_resource(
    client: &mut Client,
    broker: i32,
    (kind, name): (ConfigResourceType, &str),
    keys: &[&'static str],
    value: Option<&str>,
) -> bool {
    let config = |key: &&'static str| {
        AlterableConfig::default()
            .with_name((*key).into())
            .with_config_operation(i8::from(value.is_none()))
            .with_value(value.map(|value| StrBytes::from_string(value.to_owned())))
    };
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind as i8)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configs(keys.iter().map(config).collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);

    let answer: io::Result<IncrementalAlterConfigsResponse> =
        client.call(broker, ApiKey::IncrementalAlterConfigs, 1, &request).await;
    let code = answer.ok().and_then(|answer| Some(answer.responses.first()?.error_code));
    tracing::info!("{keys:?} of {name} become {value:?}: {code:?}");
    code == Some(0)
}
