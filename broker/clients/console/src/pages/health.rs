//! The slow health checks: the doctor, Kafka Connect and the schema registry.

use std::{rc::Rc, time::Duration};

use futures_util::future::join3;
use milena_client::{Error, registry::Registry};
use milena_doctor::Report;
use tokio::{task::spawn_local, time::timeout};

use crate::{
    connect::{Connect, State},
    kafka::rights::{self, Operation},
    pool::Pool,
    registry,
    view::{self, text::now_ms},
    visit::{Account, Health, Visit},
};

const REGISTRY_TIME: Duration = Duration::from_secs(5);
const REPORT_INTERVAL_MS: i64 = 30_000;

/// Returns the result of the last checks, unless it is too old, or a broker has failed or returned since. New checks run
/// in the background, because a dead server can delay them.
pub(super) async fn last(visit: &Visit<'_>) -> Option<Rc<Health>> {
    let younger_than = |age_ms| {
        let health = visit.account.report.borrow().clone();
        health.filter(|it| (0..age_ms).contains(&(now_ms() - it.ended_ms)) && it.absent == visit.pool().absent())
    };
    if younger_than(REPORT_INTERVAL_MS).is_none() && visit.wants_all() && !visit.account.is_examined.replace(true) {
        let (account, servers, connect) = (Rc::clone(&visit.account), visit.servers.to_owned(), visit.connect.cloned());
        let examination = spawn_local(async move {
            let mut health = Box::pin(examine(&account, connect.as_ref())).await;
            health.report.name_servers(&servers);
            account.report.replace(Some(Rc::new(health)));
            account.is_examined.set(false);
        });
        _ = timeout(Duration::from_secs(1), examination).await;
    }
    younger_than(REPORT_INTERVAL_MS * 3)
}

async fn examine(account: &Account, connect: Option<&Connect>) -> Health {
    let (began_ms, absent) = (now_ms(), account.pool.absent());
    let (report, connectors, registry) =
        join3(doctor(&account.pool), connectors(&account.pool, connect), registry(account.registry.as_ref())).await;

    let (report, doctor) = report.map_or_else(|error| (Report::default(), Some(error)), |report| (report, None));
    let failures =
        [("The doctor", doctor), ("Kafka Connect", connectors.clone().err()), ("The schema registry", registry.err())];
    let mut health = Health {
        began_ms,
        ended_ms: now_ms(),
        absent,
        report,
        connectors: connectors.unwrap_or_default(),
        silent: Vec::new(),
    };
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
