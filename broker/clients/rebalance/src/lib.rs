//! Moves replicas between brokers: `milena rebalance`, `milena decommission` and `milena replicate`. `milena guard` shares
//! their connection.
//!
//! `survey` reads the cluster, `planner` decides without IO, and [`execute()`] runs the [`Plan`] a few moves at a time.
//! The crate uses only Kafka's admin requests. It keeps no state outside the cluster, so a second run continues an
//! interrupted one.
//!
//! Only [`commands`] prints. The other functions return values, and an error's message is a sentence for the user.

pub mod commands;
mod decommission;
mod execute;
mod layout;
mod plan;
mod planner;
mod rebalance;
mod running;
mod survey;
mod throttle;

pub use decommission::{Decommission, plan_decommission};
pub use execute::{Outcome, Progress, execute};
pub use plan::{BrokerChange, Load, Move, Plan};
pub use rebalance::{plan_cancellation, plan_rebalance};
pub use running::{RunningMove, running_moves};

/// The default percentage of each disk that a plan leaves free.
pub const KEEP_FREE_PERCENT: u8 = 10;

fn refusal(message: impl Into<String>) -> milena_client::Error {
    milena_client::Error::local("InvalidRequestException", message)
}
