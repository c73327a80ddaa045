//! `--bootstrap-controller`: checks the quorum through the controllers' listeners. This also works while the brokers
//! cannot start.

use futures_util::future::join_all;
use kafka_protocol::messages::DescribeQuorumResponse;
use milena_client::{Address, Client, Error, ResponseError, Servers, Settings, quorum};
use milena_protocol::node_status::NodeStatus;

use super::{
    SHORT,
    quorum::{is_about_the_leader, judge},
    within,
};
use crate::{
    kinds,
    report::{Kind, Observations, Report},
    way,
};

/// What the doctor finds at one address.
enum Found {
    /// A leader has described the quorum.
    Quorum(DescribeQuorumResponse),
    /// The node says what it waits for.
    Waiting(NodeStatus),
    /// The controller responds, but DescribeQuorum fails.
    Failure(Error),
    /// The connection fails, with this evidence.
    Unusable(&'static Kind, String),
}

/// Checks the controllers at these addresses. Returns the first address that has responded.
pub(crate) async fn examine<'a>(
    settings: &Settings,
    addresses: &'a [Address],
    report: &mut Report,
) -> Option<&'a Address> {
    let results = join_all(addresses.iter().map(|address| Box::pin(query(settings, address)))).await;
    let entrance = addresses.iter().zip(&results).find(|(_, found)| !matches!(found, Found::Unusable(..)));
    let entrance = entrance.map(|(address, _)| address);

    let (mut seen, mut gaps) = (Observations::default(), Vec::new());
    let (mut described, mut remedy) = (None, None);
    for (address, found) in addresses.iter().zip(results) {
        match found {
            Found::Quorum(response) => described = Some(response),
            Found::Waiting(NodeStatus { startup_step, no_leader }) => {
                if let Some(step) = startup_step {
                    seen.add(&kinds::startup::NODE_STARTING, format!("{address}: {step}"), []);
                }
                if let Some(no_leader) = no_leader {
                    seen.add(&kinds::QUORUM_LOST, format!("{address}: {}", no_leader.cause), []);
                    remedy = remedy.or(Some(no_leader.remedy));
                }
            }
            Found::Failure(error) if is_about_the_leader(&error) || error.is(ResponseError::NotController) => {
                seen.add(&kinds::QUORUM_LOST, format!("{address}: DescribeQuorum fails: {error}"), []);
            }
            Found::Failure(error) => gaps.push(format!("{address}: {error}")),
            Found::Unusable(kind, evidence) => seen.add(kind, evidence, []),
        }
    }
    if let Some(partition) = described.as_ref().and_then(|response| response.topics.first()?.partitions.first()) {
        // The controllers do not list the brokers.
        judge(&mut seen, partition, 0);
    }
    if entrance.is_none() {
        gaps.push("no controller can be used".to_owned());
    }

    let mut findings = seen.findings();
    let lost = findings.iter_mut().find(|finding| finding.id == kinds::QUORUM_LOST.id);
    if let Some((finding, remedy)) = lost.zip(remedy) {
        finding.cure = format!("{remedy}.");
    }
    report.add("quorum", findings, gaps);
    entrance
}

/// Sends Kafka's requests first, because a controller of Apache Kafka logs an error for any other request.
async fn query(settings: &Settings, address: &Address) -> Found {
    let mut client = Client::new(settings.clone(), vec![address.clone()], Servers::Controllers, |_| ());
    let error = match within(SHORT, Box::pin(quorum::describe(&mut client))).await {
        Ok(response) => return Found::Quorum(response),
        Err(error) => error,
    };
    if let Some(status) = quorum::node_status(settings, address).await
        && status != NodeStatus::default()
    {
        return Found::Waiting(status);
    }
    match Box::pin(way::check_controller_port(settings, address)).await {
        Some((kind, evidence)) => Found::Unusable(kind, evidence),
        None => Found::Failure(error),
    }
}
