//! The programs that run the members: one process for each client library, with a thread for each member.
//!
//! The arguments are the brokers, the topic, and in milliseconds the heartbeat interval, the session timeout and the duration
//! of a revocation callback. A member commits only at the end of that callback. Each line of the standard input is a command:
//!
//! - `start GROUP MEMBER classic|consumer ASSIGNOR [INSTANCE]` starts a member, whose client id is its name.
//! - `stop GROUP MEMBER` closes it.
//! - `hold` makes all revocation callbacks wait at their beginning, until `release`.
//!
//! Each line of the output is `GROUP MEMBER EVENT`. [`Ledger::note`](super::ledger::Ledger::note) lists the events.

use std::{env, process::Command};

use tempfile::TempDir;

use super::{HEARTBEAT_MS, REVOCATION_MS, SESSION_TIMEOUT_MS, TOPIC};
use crate::{Outcome, cluster::Tools, daemon::Daemon, java, verdict::needs_program};

/// A client library.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Library {
    Java,
    Librdkafka,
    FranzGo,
}

impl Library {
    pub(super) const ALL: [Self; 3] = [Self::Java, Self::Librdkafka, Self::FranzGo];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Librdkafka => "librdkafka",
            Self::FranzGo => "franz-go",
        }
    }

    /// Its built-in assignors. Java's default is a list of two.
    pub(super) fn assignors(self) -> &'static [&'static str] {
        match self {
            Self::Java => &["range", "roundrobin", "sticky", "cooperative-sticky", "default"],
            Self::Librdkafka => &["range", "roundrobin", "cooperative-sticky"],
            Self::FranzGo => &["range", "roundrobin", "sticky", "cooperative-sticky"],
        }
    }
}

/// The process with all members of one library.
pub(super) struct Members {
    pub(super) daemon: Daemon,
    lines_taken: usize,
    _classes: Option<TempDir>,
}

impl Members {
    pub(super) fn start(library: Library, tools: &Tools, bootstrap: &str) -> Outcome<Self> {
        let arguments = [bootstrap, TOPIC, HEARTBEAT_MS, SESSION_TIMEOUT_MS, REVOCATION_MS].map(str::to_owned);
        let (daemon, classes) = match library {
            Library::Java => {
                let (daemon, classes) = java::start_beside(tools, "GroupMembers", &arguments)?;
                (daemon, Some(classes))
            }
            // This program knows the other arguments.
            Library::Librdkafka => {
                (Daemon::start(Command::new(env::current_exe()?).args(["group-members", bootstrap]))?, None)
            }
            Library::FranzGo => {
                let program = tools.dir.join("franz-go/members");
                needs_program(&program)?;
                (Daemon::start(Command::new(program).args(arguments))?, None)
            }
        };
        Ok(Self { daemon, lines_taken: 0, _classes: classes })
    }

    /// The lines that it has printed since the last call.
    pub(super) fn take_lines(&mut self) -> Vec<String> {
        let lines = self.daemon.lines_from(self.lines_taken);
        self.lines_taken += lines.len();
        lines
    }
}
