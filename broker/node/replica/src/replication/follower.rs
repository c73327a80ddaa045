//! The follower's side of replication: the fetchers, which copy records from the leaders.

mod applying;
mod background_appends;
mod connection;
mod demand;
pub(super) mod fetcher;
mod in_flight;
pub(super) mod lanes;
mod messages;
mod throttled;
mod window;
