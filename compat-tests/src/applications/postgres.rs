//! A server of Debian's PostgreSQL with logical replication, on a loopback port and in a directory of its own.

use std::{env, fs, os::unix::fs::chown, path::PathBuf, process::Command};

use rustix::process::geteuid;
use tempfile::TempDir;

use crate::{Outcome, cluster::free_port, daemon::Daemon, run_command};

/// The superuser, who needs no password.
pub(super) const USER: &str = "postgres";
/// Debian has a folder for each major version here.
const VERSIONS: &str = "/usr/lib/postgresql";
/// PostgreSQL refuses to run as root, so root runs it with the user id and group id of `nobody`.
const NOBODY: u32 = 65534;

/// Dropping it stops the server. Its clients must have ended before.
pub(super) struct Postgres {
    pub(super) port: u16,
    bin: PathBuf,
    server: Option<Daemon>,
    dir: TempDir,
}

impl Postgres {
    /// Creates an empty database, and waits until it answers.
    pub(super) fn start() -> Outcome<Self> {
        let mut postgres = Self { port: free_port()?, bin: newest_bin()?, server: None, dir: tempfile::tempdir()? };
        if geteuid().is_root() {
            chown(postgres.dir.path(), Some(NOBODY), Some(NOBODY))?;
        }
        let options = ["--pgdata=data", "--auth=trust", "--no-sync", "--encoding=UTF8", "--username", USER];
        run_command(postgres.command("initdb").args(options))?;

        let mut command = postgres.command("postgres");
        command.args(["-D", "data", "-h", "127.0.0.1", "-p", &postgres.port.to_string()]);
        let mut server =
            Daemon::start(command.args(["--unix_socket_directories=", "--wal_level=logical", "--fsync=off"]))?;
        server.until("PostgreSQL answers", |_| Ok(postgres.execute("SELECT 1").ok()))?;
        postgres.server = Some(server);
        Ok(postgres)
    }

    pub(super) fn execute(&self, statement: &str) -> Outcome {
        let address = format!("postgresql://{USER}@127.0.0.1:{}/postgres", self.port);
        run_command(self.command("psql").args(["--no-psqlrc", "--command", statement, &address]))
    }

    /// A program of PostgreSQL that ends with this program, and sees none of the user's `PG…` variables.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path))).current_dir(self.dir.path());
        if geteuid().is_root() {
            command.args([&format!("--reuid={NOBODY}"), &format!("--regid={NOBODY}"), "--clear-groups"]);
        }
        command.args(["--pdeathsig", "QUIT", "--"]).arg(self.bin.join(program));
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // A killed server would leave its shared memory allocated. `stop` kills it only if it does not end.
        _ = self.server.take().map(Daemon::stop);
    }
}

fn newest_bin() -> Outcome<PathBuf> {
    let versions = fs::read_dir(VERSIONS).into_iter().flatten().flatten();
    let bins = versions.map(|version| version.path().join("bin"));
    bins.filter(|bin| bin.join("initdb").exists()).max().ok_or_else(|| format!("{VERSIONS} has no server").into())
}
