//! A proxy between a command and SeaweedFS. It holds chosen requests, so that a case can act at an exact step of the command.

use std::{
    io::{self, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use crate::{
    Outcome,
    mirroring::program::Running,
    testbed::nodes::{PATIENCE, until_within},
    tiering::{gcs_uploads::relay, store::Kind},
};

/// A running command, and its held requests. Dropping it kills the command.
pub(super) struct Proxied {
    running: Running,
    held: Receiver<Request>,
}

/// A request that has not reached the store. Dropping it closes its connection.
pub(super) struct Request {
    client: TcpStream,
    store: String,
}

impl Proxied {
    /// `launch` gets the address of the proxy, which listens until this process ends.
    pub(super) fn start(
        store: &str,
        is_held: impl Fn(&str) -> bool + Send + 'static,
        launch: impl FnOnce(&str) -> Outcome<Running>,
    ) -> Outcome<Self> {
        let (listener, store) = (TcpListener::bind("127.0.0.1:0")?, store.to_owned());
        let running = launch(&listener.local_addr()?.to_string())?;
        let (sender, held) = mpsc::channel();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(line) = first_line(&client) else { continue };
                let request = Request { client, store: store.clone() };
                if is_held(&line) {
                    // The receiver is gone only if the command is killed.
                    _ = sender.send(request);
                } else {
                    thread::spawn(|| request.pass());
                }
            }
        });
        Ok(Self { running, held })
    }

    /// The next held request, or `None` if the command has ended.
    pub(super) fn next(&mut self) -> Outcome<Option<Request>> {
        until_within(Duration::from_mins(5), "a request to the store", || match self.held.try_recv() {
            Ok(request) => Ok(Some(request)),
            Err(_) if self.running.has_ended() => Ok(None),
            Err(error) => Err(error.into()),
        })
    }

    /// The next held request, which must come.
    pub(super) fn expect_request(&mut self) -> Outcome<Request> {
        let request = self.next()?;
        self.running.require_running()?;
        Ok(request.ok_or("no request")?)
    }

    /// Handles all further requests, until the command ends.
    pub(super) fn finish(mut self, handle: fn(Request)) -> Outcome<Running> {
        while let Some(request) = self.next()? {
            handle(request);
        }
        Ok(self.running)
    }
}

impl Request {
    /// Returns when the store has responded. The command notices a failure by its closed connection.
    pub(super) fn pass(self) {
        _ = relay(&self.client, &self.store, Kind::S3);
    }

    /// Responds as a store without free space.
    pub(super) fn refuse_as_full(mut self) {
        let body = "<Error><Code>QuotaExceeded</Code></Error>";
        let head = format!("HTTP/1.1 507 Insufficient Storage\r\nConnection: close\r\nContent-Length: {}", body.len());
        _ = write!(self.client, "{head}\r\n\r\n{body}");
        _ = self.client.shutdown(Shutdown::Write);
        // Closing a connection with unread bytes would reset it.
        _ = io::copy(&mut self.client, &mut io::sink());
    }
}

/// Returns the first line of an HTTP request without consuming it. The client sends all headers in one write.
fn first_line(client: &TcpStream) -> io::Result<String> {
    client.set_read_timeout(Some(PATIENCE))?;
    let mut head = [0; 1024];
    let length = client.peek(&mut head)?;
    Ok(String::from_utf8_lossy(&head[..length]).lines().next().unwrap_or_default().to_owned())
}

/// Whether a request with this first line uploads an object to this folder.
pub(super) fn is_upload(line: &str, folder: &str) -> bool {
    line.starts_with("PUT ") && line.contains(folder)
}
