//! How much memory requests and answers may take when nobody says: a quarter of what this process may use.
//!
//! `docs/decisions/0008-memory-of-requests.md` tells why `queued.max.request.bytes` is on where Kafka leaves it off.

use milena_config::ServerConfig;
use milena_net::Room;
use milena_system::memory_of_this_process;

const QUEUED_MAX: &str = "queued.max.request.bytes";
/// Of the process's memory, the part that requests under way may take.
const PART: u64 = 4;

/// The room that a configuration gives, on this machine.
pub(super) fn room(config: &ServerConfig) -> Room {
    let request_max = config.settings.socket_request_max_bytes.max(1) as usize;
    if config.static_config.contains_key(QUEUED_MAX) {
        return match usize::try_from(config.settings.queued_max_request_bytes) {
            Ok(0) | Err(_) => Room::UNLIMITED,
            Ok(queued_max) => Room::of(queued_max, request_max),
        };
    }
    let memory = memory_of_this_process();
    let queued_max = usize::try_from(memory / PART).unwrap_or(usize::MAX).max(request_max);
    tracing::info!(
        target: "kafka.network.SocketServer",
        "In-flight requests may use {queued_max} bytes of memory: {QUEUED_MAX} is not set, so the limit is derived \
         from the {memory} bytes that this process may use"
    );
    Room::of(queued_max, request_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_was_set_counts_and_minus_one_is_no_limit() {
        let room_of = |values: &[(&str, &str)]| {
            room(&ServerConfig::from_properties(values.iter().copied().chain([("log.dirs", "x")])).unwrap())
        };
        assert_eq!(room_of(&[(QUEUED_MAX, "-1")]), Room::UNLIMITED);
        assert_eq!(room_of(&[(QUEUED_MAX, "400000000")]), Room::of(400_000_000, 104_857_600));
        assert_eq!(room_of(&[]).large.reserve, 104_857_600);
        assert!(room_of(&[]) != Room::UNLIMITED);
    }
}
