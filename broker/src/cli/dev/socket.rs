//! The Unix socket on which `milena dev` takes commands. Only its own user can enter the socket's directory.

use std::{
    env,
    io::{self, BufRead as _, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{UnixListener, UnixStream},
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::command;
use crate::cli::{fail, local::Directory, say};

/// The variable with the socket's path.
pub(super) const VARIABLE: &str = "MILENA_DEV_SOCKET";
/// The path of a socket has at most 103 bytes on macOS. This leaves room for the temporary directory and the name.
const PARENT_BYTES_MAX: usize = 64;
const LINE_BYTES_MAX: u64 = 64 * 1024;
/// Longer than the timeout of any command.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(10);
/// The pause after a failed `accept`, as for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A line, and the channel for its response.
pub(super) type Call = (String, oneshot::Sender<Value>);

/// The listening socket.
pub(super) struct Socket {
    pub(super) path: PathBuf,
    pub(super) calls: mpsc::Receiver<Call>,
    /// The socket's directory, unless it is the cluster's.
    _directory: Option<Directory>,
}

impl Socket {
    /// Listens in the cluster's directory if that is private and has a short path, and otherwise in a new one.
    pub(super) fn bind(of_cluster: &Directory, temp_dir: &Path) -> io::Result<Self> {
        let is_short = temp_dir.as_os_str().len() <= PARENT_BYTES_MAX;
        let directory = match (is_short, of_cluster.is_temporary()) {
            (true, true) => None,
            // With `--dir`, a read-only temporary directory is no error.
            (true, false) => Some(Directory::temporary(temp_dir).or_else(|_| Directory::temporary(of_cluster.path()))?),
            (false, _) => Some(Directory::temporary(Path::new("/tmp"))?),
        };
        let path = directory.as_ref().unwrap_or(of_cluster).path().join("socket");
        let listener = UnixListener::bind(&path)?;

        let (sender, calls) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => drop(tokio::spawn(serve(stream, sender.clone()))),
                    Err(_) => sleep(ACCEPT_BACKOFF).await,
                }
            }
        });
        Ok(Self { path, calls, _directory: directory })
    }
}

/// Responds to the lines of one connection, until it closes.
async fn serve(stream: UnixStream, calls: mpsc::Sender<Call>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut line = Vec::new();
        let length = (&mut stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await.ok().filter(|it| *it > 0)?;
        if length as u64 == LINE_BYTES_MAX {
            let refusal = json!({"ok": false, "error": format!("a command has at most {LINE_BYTES_MAX} bytes")});
            return stream.write_all(format!("{refusal}\n").as_bytes()).await.ok();
        }
        let (sender, response) = oneshot::channel();
        calls.send((String::from_utf8_lossy(&line).into_owned(), sender)).await.ok()?;
        stream.write_all(format!("{}\n", response.await.ok()?).as_bytes()).await.ok()?;
    }
}

/// `milena dev --send`: sends one command to the launcher of this process, and prints the response.
pub(super) fn send(words: &[String]) -> ExitCode {
    let Some(path) = env::var_os(VARIABLE).filter(|path| !path.is_empty()) else {
        return fail(&format!("{VARIABLE} is not set: use --send in a command that milena dev runs"));
    };
    let exchange = || -> io::Result<Value> {
        let line = match command::line_of(words) {
            Ok(line) => line,
            Err(error) => return Ok(json!({"ok": false, "error": error})),
        };
        let mut stream = std::os::unix::net::UnixStream::connect(&path)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        writeln!(stream, "{line}")?;
        let line = io::BufReader::new(stream).lines().next().ok_or(io::ErrorKind::UnexpectedEof)??;
        Ok(serde_json::from_str(&line)?)
    };
    match exchange() {
        Ok(response) => {
            say(&response.to_string());
            response["error"].as_str().map_or(ExitCode::SUCCESS, fail)
        }
        Err(error) => fail(&format!("milena dev does not respond at {}: {error}", path.display())),
    }
}
