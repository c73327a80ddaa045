//! The memory limit for requests and responses. The default is a quarter of the memory that this process may use.
//!
//! `docs/internals/decisions/0008-memory-of-requests.md` explains why `queued.max.request.bytes` is on by default,
//! unlike in Kafka.

use milena_config::ServerConfig;
use milena_net::MemoryLimits;
use milena_system::memory_of_this_process;

const QUEUED_MAX: &str = "queued.max.request.bytes";
/// By default, in-flight requests may use the process's memory divided by this number.
const PART: u64 = 4;

/// Returns the memory limits for a configuration on this machine.
pub(super) fn from_config(config: &ServerConfig) -> MemoryLimits {
    let request_max = config.settings.socket_request_max_bytes.max(1) as usize;
    if config.static_config.contains_key(QUEUED_MAX) {
        return match usize::try_from(config.settings.queued_max_request_bytes) {
            Ok(0) | Err(_) => MemoryLimits::UNLIMITED,
            Ok(queued_max) => MemoryLimits::of(queued_max, request_max),
        };
    }
    let memory = memory_of_this_process();
    let queued_max = usize::try_from(memory / PART).unwrap_or(usize::MAX);
    tracing::info!(
        target: "kafka.network.SocketServer",
        "In-flight requests may use {queued_max} bytes of memory: {QUEUED_MAX} is not set, so the limit is derived \
         from the {memory} bytes that this process may use"
    );
    warn_of_large_requests(config);
    MemoryLimits::of(queued_max, request_max)
}

/// Warns if a single request may exceed the default limit. A configured limit is never that low.
pub(crate) fn warn_of_large_requests(config: &ServerConfig) {
    let (memory, request_max) = (memory_of_this_process(), config.settings.socket_request_max_bytes);
    if !config.static_config.contains_key(QUEUED_MAX) && request_max.max(1) as u64 > memory / PART {
        tracing::warn!(
            target: "kafka.network.SocketServer",
            "socket.request.max.bytes={request_max} is more than a quarter of the {memory} bytes of memory that this \
             process may use. The broker receives such large requests one at a time, but one of them may exhaust the \
             memory. Lower socket.request.max.bytes, or add memory"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_was_set_counts_and_minus_one_is_no_limit() {
        let limits_of = |values: &[(&str, &str)]| {
            from_config(&ServerConfig::from_properties(values.iter().copied().chain([("log.dirs", "x")])).unwrap())
        };
        assert_eq!(limits_of(&[(QUEUED_MAX, "-1")]), MemoryLimits::UNLIMITED);
        assert_eq!(limits_of(&[(QUEUED_MAX, "400000000")]), MemoryLimits::of(400_000_000, 104_857_600));
        let quarter = (memory_of_this_process() / PART) as usize;
        assert_eq!(limits_of(&[("socket.request.max.bytes", "2147483647")]), MemoryLimits::of(quarter, 2_147_483_647));
        assert!(limits_of(&[]) != MemoryLimits::UNLIMITED);
    }
}
