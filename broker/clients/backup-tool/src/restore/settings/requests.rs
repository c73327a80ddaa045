//! Requests about many groups, topics or quotas.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use milena_backup::object::Name;
use milena_backup::restore::restore_id;
use milena_client::restore::{self, NewTopic, State, Status};
use milena_client::{Client, Outcome, ResponseError};

use crate::error::Error;
use crate::output::Progress;

const CLIENTS_MAX: usize = 16;
/// Fewer items are not worth the connections of another client.
const ITEMS_MIN: usize = 8;

/// Calls the cluster for all items concurrently, and returns the outcomes in their order. `done` begins the lines that
/// show the progress.
///
/// An outcome is an error only if a broker has refused the item. A timeout says nothing about an item, and fails all.
pub(in crate::restore) async fn each<T, R>(
    client: &Client,
    done: &str,
    items: &[T],
    call: impl AsyncFn(&mut Client, &T) -> Outcome<R>,
) -> Result<Vec<Outcome<R>>, Error> {
    let count = &Cell::new(0_usize);
    let progress = &RefCell::new(Progress::new());
    let call = &call;
    let parts = items.chunks(items.len().div_ceil(CLIENTS_MAX).max(ITEMS_MIN)).map(|part| async move {
        let mut client = client.fork_with_nodes();
        let mut outcomes = Vec::new();
        for item in part {
            match Box::pin(call(&mut client, item)).await {
                Err(error) if !is_refusal(&error) => return Err(Error::from(error)),
                outcome => outcomes.push(outcome),
            }
            count.set(count.get() + 1);
            progress.borrow_mut().show(|| format!("{done}: {} of {}.", count.get(), items.len()));
        }
        Ok(outcomes)
    });
    Ok(try_join_all(parts).await?.into_iter().flatten().collect())
}

/// Whether a broker has refused one item for good.
pub(in crate::restore) fn is_refusal(error: &milena_client::Error) -> bool {
    error.code.is_some() && !error.is_retriable
}

/// Whether a finished restore has created the topic `name` from this saved topic of this point.
pub(super) async fn is_restored(client: &mut Client, point: Name, saved_name: &str, name: &str) -> Outcome<bool> {
    match plan_topic(client, name, restore_id(point, saved_name), BTreeMap::new()).await {
        Err(error) if error.is(ResponseError::TopicAlreadyExists) || error.is_unsupported_version() => Ok(false),
        status => Ok(status?.state == State::Finished),
    }
}

/// How the cluster would create a topic with these configs, if it tells. Nothing is created.
///
/// DescribeConfigs shows neither the default of a key that a topic sets, nor whether the cluster accepts a value.
pub(super) async fn try_configs(client: &mut Client, like: &str, configs: BTreeMap<String, String>) -> Option<Status> {
    // The name begins like that of the topic, so that the same prefixed ACLs apply.
    let id = uuid::Uuid::from_u128(rand::random());
    plan_topic(client, &format!("{like:.200}-{id}"), id, configs).await.ok()
}

async fn plan_topic(
    client: &mut Client,
    name: &str,
    restore_id: uuid::Uuid,
    configs: BTreeMap<String, String>,
) -> Outcome<Status> {
    let topic = NewTopic { name: name.to_owned(), restore_id, partitions: 1, replication_factor: 1, configs };
    Box::pin(restore::plan(client, &[topic])).await?.remove(0)
}

/// A broker's message, to be continued as a sentence.
pub(in crate::restore) fn reason(error: &milena_client::Error) -> String {
    // FindCoordinator may return an empty message.
    let error = if error.message.is_empty() { error.clone().with_default_message() } else { error.clone() };
    error.message.trim_end_matches('.').to_owned()
}
