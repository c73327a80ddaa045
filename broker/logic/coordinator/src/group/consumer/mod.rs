//! Consumer groups (KIP-848): the coordinator assigns, members reconcile by heartbeats.

mod apply;
pub mod assignor;
pub(super) mod classic_member;
mod describe;
mod draft;
mod fence;
mod heartbeat;
mod member;
mod membership;
mod migration;
#[cfg(test)]
mod model;
mod on_image;
mod owned;
mod owners;
mod reconcile;
mod regex;
mod state;
mod target;
#[cfg(test)]
mod test_client;
#[cfg(test)]
mod tests;

pub(super) use apply::apply;
pub(super) use describe::describe;
pub(super) use fence::{expire, loaded, remove_members};
pub(super) use heartbeat::{heartbeat, refused};
pub(super) use on_image::on_image;
pub use state::ConsumerGroup;
pub(super) use state::Subscriptions;
