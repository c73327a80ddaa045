//! Groups and their offsets, a file per idea: raw frames of every version first, then the clients and tools.

pub(crate) mod admin;
pub(crate) mod classic;
pub(crate) mod clients;
pub(crate) mod consumer;
pub(crate) mod limits;
pub(crate) mod offsets;
pub(crate) mod old_versions;
pub(crate) mod settings;
pub(crate) mod tools;

use kafka_protocol::messages::HeartbeatRequest;

use crate::{
    Outcome,
    context::Context,
    raw::groups::{Identity, coordinator_of, heartbeat, is_loaded},
};

/// Waits until the coordinator of a group has loaded its part of `__consumer_offsets`, which the first question makes.
pub(crate) fn until_coordinated(context: &Context<'_>, group: &str) -> Outcome {
    let nobody = Identity { group: group.to_owned(), ..Identity::default() };
    context.until(&format!("a coordinator for {group}"), |context| {
        let found = context.demand(3, &coordinator_of(3, group, 0))?;
        let request: HeartbeatRequest = heartbeat(0, &nobody);
        let loaded = found.error_code == 0 && is_loaded(&context.demand(0, &request)?);
        Ok(loaded.then_some(()))
    })
}
