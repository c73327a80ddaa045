//! The ERROR events of openraft.
//!
//! openraft logs ERROR for a peer that does not respond, and for each channel that closes at shutdown. Neither is a
//! fault of this node. If Raft itself fails, the controller logs that at ERROR. So these events become warnings, one a
//! minute from each call site, and DEBUG lines once the node shuts down.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use tracing::{Level, Metadata, callsite::Identifier};

/// The parent logger of all of openraft's targets.
pub(super) const LOGGER: &str = "openraft";
/// Minimum time between two warnings of one call site.
const REPEAT_AFTER: Duration = Duration::from_mins(1);

/// Whether this is an ERROR event of openraft.
pub(super) fn is_error(metadata: &Metadata<'_>) -> bool {
    *metadata.level() == Level::ERROR && metadata.target().split("::").next() == Some(LOGGER)
}

/// Chooses the level of each such event.
#[derive(Default)]
pub(super) struct RaftErrors {
    warned_at: HashMap<Identifier, Instant>,
    pub(super) is_stopping: bool,
}

impl RaftErrors {
    pub(super) fn level(&mut self, call_site: Identifier, now: Instant) -> Level {
        let is_repeated = self.warned_at.get(&call_site).is_some_and(|at| now.duration_since(*at) < REPEAT_AFTER);
        if self.is_stopping || is_repeated {
            return Level::DEBUG;
        }

        self.warned_at.insert(call_site, now);
        Level::WARN
    }
}

#[cfg(test)]
mod tests {
    use tracing::{Callsite as _, metadata::Kind};

    use super::*;

    macro_rules! site {
        ($target:literal, $level:expr) => {
            tracing::callsite!(name: "event", kind: Kind::EVENT, target: $target, level: $level, fields:).metadata()
        };
    }

    #[test]
    fn only_errors_of_openraft_are_lowered() {
        assert!(is_error(site!("openraft::replication", Level::ERROR)));
        assert!(!is_error(site!("openraft::replication", Level::INFO)));
        assert!(!is_error(site!("milena_controller::raft", Level::ERROR)));
    }

    #[test]
    fn a_call_site_warns_once_a_minute_until_the_node_stops() {
        let (one, other) = (site!("openraft", Level::ERROR), site!("openraft", Level::ERROR));
        let (mut errors, began) = (RaftErrors::default(), Instant::now());
        for (site, second, level) in
            [(one, 0, Level::WARN), (one, 59, Level::DEBUG), (other, 59, Level::WARN), (one, 60, Level::WARN)]
        {
            assert_eq!(errors.level(site.callsite(), began + Duration::from_secs(second)), level, "{second}");
        }

        errors.is_stopping = true;
        assert_eq!(errors.level(one.callsite(), began + Duration::from_hours(1)), Level::DEBUG);
    }
}
