//! Tells systemd and Docker whether the node serves.
//!
//! Both are told through Unix sockets, so a health check needs no address, certificate or password.

use std::{
    fs,
    io::{self, Read as _},
    os::unix::{
        fs::FileTypeExt as _,
        net::{UnixDatagram, UnixStream},
    },
    process::ExitCode,
    time::Duration,
};

use milena_config::environment;
use milena_server::node::Node;
use tokio::{io::AsyncWriteExt as _, net::UnixListener};

use super::{fail, say};
use crate::monitoring::health::is_unfenced;

const SOCKET: &str = "MILENA_HEALTH_SOCKET";
const HEALTHY: &str = "healthy";
const TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed `accept`, as when file descriptors run out.
const PAUSE: Duration = Duration::from_millis(100);

/// `milena health`.
pub(super) fn run(variables: &[(String, String)]) -> ExitCode {
    let Some(path) = environment::value(variables, SOCKET) else {
        return fail(&format!(
            "the environment variable {SOCKET} is not set. Set it to the same socket path for the \
            broker and for this command"
        ));
    };
    let response = UnixStream::connect(path).and_then(|node| {
        node.set_read_timeout(Some(TIMEOUT))?;
        io::read_to_string(node.take(100))
    });
    match response.as_deref() {
        Ok(HEALTHY) => {
            say(HEALTHY);
            ExitCode::SUCCESS
        }
        Ok(problem) => fail(problem),
        Err(error) => fail(&format!("no running node responds on the health check socket {path}: {error}")),
    }
}

/// Opens the socket of `milena health`, if the variables name one.
pub(super) fn listen(variables: &[(String, String)]) -> Option<UnixListener> {
    let path = environment::value(variables, SOCKET)?;
    if fs::metadata(path).is_ok_and(|earlier| earlier.file_type().is_socket()) {
        // If this fails, so does the next step.
        let _ = fs::remove_file(path);
    }
    let warn = |error: &io::Error| tracing::warn!(target: "milena", "cannot serve health checks at {path}: {error}");
    UnixListener::bind(path).inspect_err(warn).ok()
}

/// Responds to health checks until the future is dropped.
pub(super) async fn serve(listener: UnixListener, node: &Node) {
    loop {
        let Ok((mut client, _)) = listener.accept().await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let response = is_unfenced(node).err().unwrap_or(HEALTHY);
        // The command may have given up.
        let _ = client.write_all(response.as_bytes()).await;
    }
}

/// Ends the start of a unit with `Type=notify` (`sd_notify(3)`).
pub(super) fn notify_systemd(variables: &[(String, String)]) {
    let Some(path) = environment::value(variables, "NOTIFY_SOCKET") else { return };
    let address = milena_system::socket_address(path);
    if let Err(error) = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address)) {
        tracing::warn!(target: "milena", "cannot notify systemd that the broker has started: {error}");
    }
}
