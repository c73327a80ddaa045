//! The signals that end a broker, those that it survives, and those that it was started to ignore.
//!
//! `nohup` starts a program with SIGHUP ignored, and a shell script starts a background command with SIGINT ignored. A
//! JVM leaves such a signal ignored, and so does this broker. So check whether a signal is ignored before you install
//! its handler.

use std::{future::pending, io};

use milena_system::{
    SIGNALS_OF_JVM,
    signals::{Interrupts, is_ignored},
};
use milena_tools::unless_ignored;
use rustix::process::Signal as Number;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A signal that arrived, and the exit code that a JVM gives it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ended {
    pub(super) signal: Number,
    pub(super) name: &'static str,
    pub(super) exit_code: u8,
}

/// Handlers for the signals that end the process.
pub(super) struct Signals {
    terminate: Option<Signal>,
    interrupt: Option<Signal>,
    hangup: Option<Signal>,
    /// Never read. With this handler, a write that exceeds `ulimit -f` fails as on a full disk, and does not end the
    /// process.
    _file_size: Signal,
}

impl Signals {
    /// Installs the handlers, once in a process: a second call would see the first one's.
    pub(super) fn install() -> io::Result<Self> {
        Ok(Self {
            terminate: unless_ignored(SignalKind::terminate())?,
            interrupt: unless_ignored(SignalKind::interrupt())?,
            hangup: unless_ignored(SignalKind::hangup())?,
            _file_size: signal(SignalKind::from_raw(Number::XFSZ.as_raw()))?,
        })
    }

    /// Call it before [`Self::install`]. `None` if SIGINT is ignored.
    pub(super) fn watch_interrupts() -> io::Result<Option<Interrupts>> {
        (!is_ignored(Number::INT.as_raw())).then(Interrupts::watch).transpose()
    }

    /// Ignores SIGHUP, as `nohup` does, so that a broker started with `--daemon` outlives its terminal. The handler
    /// stays installed, but has no effect.
    pub(super) fn outlive_the_terminal(&mut self) {
        self.hangup = None;
    }

    /// Waits for the next signal that ends the process.
    pub(super) async fn next(&mut self) -> Ended {
        tokio::select! {
            () = heard(self.terminate.as_mut()) => Ended { signal: Number::TERM, name: "SIGTERM", exit_code: 143 },
            () = heard(self.interrupt.as_mut()) => Ended { signal: Number::INT, name: "SIGINT", exit_code: 130 },
            () = heard(self.hangup.as_mut()) => Ended { signal: Number::HUP, name: "SIGHUP", exit_code: 129 },
        }
    }
}

/// Lets a broker survive the signals that a JVM survives. Scripts send SIGQUIT to get a thread dump.
pub(super) fn survive_as_jvm() -> io::Result<()> {
    for number in SIGNALS_OF_JVM {
        // The handler stays.
        drop(signal(SignalKind::from_raw(*number))?);
    }
    let mut quit = signal(SignalKind::quit())?;
    tokio::spawn(async move {
        while quit.recv().await.is_some() {
            tracing::info!(target: "milena", "Ignoring SIGQUIT: Milena runs no JVM, and prints no thread dump");
        }
    });
    Ok(())
}

async fn heard(signal: Option<&mut Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => pending().await,
    }
}
