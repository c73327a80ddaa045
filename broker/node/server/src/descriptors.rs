//! What the process may open, and how files and connections share it.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Where there is no limit: more than anybody needs.
const LIMIT_MAX: u64 = 1 << 20;
/// The most that is kept for neither: the metadata log, listeners, files that are being read or written.
const RESERVE_MAX: u64 = 1_024;
/// macOS has no hard limit, but may refuse a soft limit above this.
const MACOS_OPEN_MAX: u64 = 10_240;

/// How many descriptors there are for what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DescriptorBudget {
    /// Files of logs that stay open between two uses.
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

/// The shares under the limit in force.
pub(crate) fn budget() -> DescriptorBudget {
    divide(milena_system::open_files_max().min(LIMIT_MAX))
}

/// A third for files, which can be opened again; an eighth in reserve; the rest for connections, which cannot wait.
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
