//! Turns an operation into the request that a Kafka broker would send to its controller.

use kafka_protocol::{
    ResponseError,
    messages::{
        AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
        CreateTopicsRequest,
    },
};
use milena_metadata::{
    Operation, Response, Sender,
    decide::{AutoCreateTopics, AutoCreatedTopic, is_internal},
};
use tokio::time::Instant;

use super::{envelope::forward, link::Link};
use crate::submit::{SubmitError, Submitted};

/// The version of BrokerHeartbeat with cordoned log dirs.
const CORDONS: i16 = 2;
const CREATE_TOPICS_VERSION: i16 = 7;
const CREATE_TOPICS_TIMEOUT_MS: i32 = 30_000;

impl<R> Submitted<R> {
    fn map<T>(self, change: impl FnOnce(R) -> T) -> Submitted<T> {
        Submitted { response: change(self.response), offset: self.offset }
    }
}

pub(super) async fn submit(
    link: &Link,
    mut operation: Operation,
    sender: Option<Sender>,
) -> Result<Submitted, SubmitError> {
    // Kafka's controller charges the client that the Envelope names.
    while let Operation::Charged { operation: inner, .. } = operation {
        operation = *inner;
    }

    macro_rules! of_broker {
        ($name:ident, $request:expr, $version:expr) => {
            Box::pin(link.submit(&$request, $version, |it| it.error_code)).await?.map(Response::$name)
        };
    }
    macro_rules! dispatch {
        ($($name:ident)*) => {
            match operation {
                $(Operation::$name { version, request, .. } => {
                    forward(link, sender, &request, version).await?.map(Response::$name)
                })*
                Operation::RegisterBroker { version, request } => of_broker!(RegisterBroker, request, version),
                Operation::AlterPartition { version, request } => of_broker!(AlterPartition, request, version),
                Operation::AllocateProducerIds { version, request } => of_broker!(AllocateProducerIds, request, version),
                Operation::AssignReplicasToDirs { request, .. } => {
                    assign(link, &request).await?.map(Response::AssignReplicasToDirs)
                }
                Operation::BrokerHeartbeat { version, request } => {
                    heartbeat(link, request, version).await?.map(Response::BrokerHeartbeat)
                }
                Operation::CordonLogDirs { broker_id, broker_epoch, cordoned } => {
                    let request = BrokerHeartbeatRequest::default().with_broker_id(broker_id.into());
                    let request = request.with_broker_epoch(broker_epoch).with_cordoned_log_dirs(Some(cordoned));
                    let submitted = heartbeat(link, request, CORDONS).await?;
                    if submitted.response.error_code != 0 {
                        return Err(SubmitError::OutcomeUnknown);
                    }
                    submitted.map(|_| Response::CordonLogDirs)
                }
                Operation::AutoCreateTopics(wanted) => create(link, &wanted, sender).await?.map(Response::AutoCreateTopics),
                Operation::ElectUncleanLeaders
                | Operation::FenceBroker { .. }
                | Operation::FenceBrokers(_)
                | Operation::RemoveExpiredTokens
                | Operation::ChangeTier(_)
                | Operation::ChangeMirror(_)
                | Operation::Charged { .. } => {
                    return Err(SubmitError::Unsupported("Apache Kafka's controller does not have this operation".to_owned()));
                }
            }
        };
    }
    Ok(dispatch!(
        CreateTopics DeleteTopics CreatePartitions IncrementalAlterConfigs AlterConfigs ElectLeaders
        AlterPartitionReassignments ListPartitionReassignments UnregisterBroker UnregisterController UpdateFeatures
        CreateAcls DeleteAcls AlterUserScramCredentials AlterClientQuotas
        CreateDelegationToken RenewDelegationToken ExpireDelegationToken
    ))
}

async fn heartbeat(
    link: &Link,
    request: BrokerHeartbeatRequest,
    version: i16,
) -> Result<Submitted<BrokerHeartbeatResponse>, SubmitError> {
    // The session may end during this wait.
    link.until_connected().await;
    if link.heartbeats.lock().has_lapsed(link.config.broker_session_timeout, Instant::now()) {
        let offset = link.current_offset().await?;
        link.heartbeats.lock().on_offset(offset);
    }

    let request = link.heartbeats.lock().complete(request);
    let sent = Instant::now();
    let submitted = link.submit(&request, version, |it| it.error_code).await?;
    if submitted.response.error_code == 0 {
        link.heartbeats.lock().on_response(sent, submitted.response.is_fenced, submitted.offset);
    }
    Ok(submitted)
}

/// Kafka elects with the log dirs as they were before the request. So a partition without a leader needs a second one.
async fn assign(
    link: &Link,
    request: &AssignReplicasToDirsRequest,
) -> Result<Submitted<AssignReplicasToDirsResponse>, SubmitError> {
    let submitted = link.submit(request, 0, |it| it.error_code).await?;
    link.published.applied_up_to(submitted.offset).await;

    let image = link.published.image();
    let mut topics = request.directories.iter().flat_map(|directory| &directory.topics);
    let lacks_leader = topics.any(|topic| {
        let mut known =
            topic.partitions.iter().filter_map(|it| image.topics.partition_by_id(topic.topic_id, it.partition_index));
        known.any(|partition| !partition.has_leader())
    });
    if lacks_leader { link.submit(request, 0, |it| it.error_code).await } else { Ok(submitted) }
}

/// An internal topic is created in the broker's name, and any other in that of the client which has asked for it.
async fn create(
    link: &Link,
    wanted: &AutoCreateTopics,
    client: Option<Sender>,
) -> Result<Submitted<Vec<AutoCreatedTopic>>, SubmitError> {
    let mut created = Vec::new();
    let mut offset = -1;
    for (of_broker, sender) in [(true, Some(Sender::Broker)), (false, client)] {
        let names = wanted.names.iter().filter(|name| is_internal(name) == of_broker);
        let names: std::collections::BTreeSet<_> = names.collect();
        if names.is_empty() {
            continue;
        }

        let topics = names.into_iter().map(|name| wanted.creatable(name)).collect();
        let request = CreateTopicsRequest::default().with_timeout_ms(CREATE_TOPICS_TIMEOUT_MS).with_topics(topics);
        let submitted = forward(link, sender, &request, CREATE_TOPICS_VERSION).await?;
        offset = offset.max(submitted.offset);
        created.extend(submitted.response.topics.into_iter().map(|result| {
            let exists = result.error_code == ResponseError::TopicAlreadyExists.code();
            AutoCreatedTopic {
                name: result.name.as_str().into(),
                topic_id: result.topic_id,
                error_code: if exists { 0 } else { result.error_code },
                error_message: result.error_message.map(|message| message.to_string()),
            }
        }));
    }
    created.sort_unstable_by_key(|topic| wanted.names.iter().position(|name| *name == topic.name));
    Ok(Submitted { response: created, offset })
}
