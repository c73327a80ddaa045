//! The slow health checks of the overview page: the doctor, Kafka Connect and the schema registry.

use std::time::Duration;

use futures_util::future::join3;
use milena_client::{Error, registry::Registry};
use milena_doctor::Report;
use tokio::time::timeout;

use crate::{
    connect::{Connect, State},
    kafka::rights::{self, Operation},
    pool::Pool,
    registry, view,
    visit::{Account, Health},
};

const REGISTRY_TIME: Duration = Duration::from_secs(5);

pub(super) async fn examine(account: &Account, connect: Option<&Connect>) -> Health {
    let (report, connectors, registry) =
        join3(doctor(&account.pool), connectors(&account.pool, connect), registry(account.registry.as_ref())).await;

    let (report, doctor) = report.map_or_else(|error| (Report::default(), Some(error)), |report| (report, None));
    let failures =
        [("The doctor", doctor), ("Kafka Connect", connectors.clone().err()), ("The schema registry", registry.err())];
    let mut health = Health { report, connectors: connectors.unwrap_or_default(), silent: Vec::new() };
    for (check, error) in failures.into_iter().filter_map(|(check, error)| Some((check, error?))) {
        if view::status_of(&error) == 502 {
            health.silent.push((check, error.message));
        } else {
            health.report.skip(check, error.message);
        }
    }
    health
}

/// Runs the doctor, unless the user lacks DescribeConfigs on the cluster: brokers would then deny and log most of its
/// requests.
async fn doctor(pool: &Pool) -> Result<Report, Error> {
    may_watch(pool)?;
    Ok(Box::pin(milena_doctor::examine(&mut pool.client_with_read_timeout())).await)
}

fn may_watch(pool: &Pool) -> Result<(), Error> {
    let may = pool.known.get().cluster.may(Operation::DescribeConfigs);
    if may { Ok(()) } else { Err(rights::denial(Operation::DescribeConfigs, "the cluster")) }
}

async fn connectors(pool: &Pool, connect: Option<&Connect>) -> Result<Vec<(String, State)>, Error> {
    let Some(connect) = connect else { return Ok(Vec::new()) };
    may_watch(pool)?;
    rights::check_cluster(pool, Operation::DescribeConfigs).await?;
    let states = connect.connectors().await?.into_iter().map(|it| (it.name.clone(), it.state()));
    Ok(states.filter(|(_, state)| matches!(state, State::Failed | State::Unassigned)).collect())
}

async fn registry(registry: Option<&Registry>) -> Result<(), Error> {
    let Some(registry) = registry else { return Ok(()) };
    let late = |_| Error::local("SchemaRegistryException", "The registry did not respond in time.");
    let response = timeout(REGISTRY_TIME, registry.call("GET", "/schemas/types", None)).await.map_err(late)?;
    // An older registry lacks this path.
    response.map(drop).or_else(|error| if error.status == Some(404) { Ok(()) } else { Err(registry::failure(&error)) })
}
