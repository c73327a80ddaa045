//! Divides the process's limit of open files between log files and connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit that is assumed if the real one is higher, or if there is none.
const LIMIT_MAX: u64 = 1 << 20;
/// Maximum descriptors reserved for other uses: the metadata log, listeners, and files that are being read or written.
const RESERVE_MAX: u64 = 1_024;
/// macOS has no hard limit, but may refuse a soft limit above this.
const MACOS_OPEN_MAX: u64 = 10_240;

/// The number of file descriptors for each use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DescriptorBudget {
    /// Log files that stay open between two uses.
    pub(crate) files: usize,
    pub(crate) connections: usize,
}

/// Raises the soft limit to the hard one, which costs nothing and is what an operator would do.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum: limit.maximum });
    if limit.current != limit.maximum && raise(limit.maximum).is_err() && limit.current < Some(MACOS_OPEN_MAX) {
        // The soft limit works, too.
        let _ = raise(Some(MACOS_OPEN_MAX));
    }
}

/// Returns the budget for the current limit of open files.
pub(crate) fn budget() -> DescriptorBudget {
    divide(milena_system::open_files_max().min(LIMIT_MAX))
}

/// A third goes to files, which can be reopened. Up to an eighth is reserved. The rest goes to connections, which
/// cannot wait.
fn divide(limit: u64) -> DescriptorBudget {
    let files = limit / 3;
    let reserve = (limit / 8).min(RESERVE_MAX);
    DescriptorBudget { files: files as usize, connections: (limit - files - reserve) as usize }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_to_the_logs() {
        assert_eq!(divide(256), DescriptorBudget { files: 85, connections: 139 });
        assert_eq!(divide(20_000), DescriptorBudget { files: 6_666, connections: 12_310 });
        for limit in 0..5_000 {
            let DescriptorBudget { files, connections } = divide(limit);
            assert!((files + connections) as u64 <= limit);
        }
    }
}
