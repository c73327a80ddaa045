//! The signals that make a producer or consumer finish its work and exit.

use std::{io, time::Duration};

use futures_util::future::OptionFuture;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::shell::End;

/// Catches SIGINT, SIGTERM and SIGHUP from now on. The future resolves at the next one, to the JVM's exit code.
pub(crate) fn interruption() -> Result<impl Future<Output = End>, End> {
    let failed = |error: io::Error| End::failed(error.to_string());
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut hangup = unless_ignored(SignalKind::hangup()).map_err(failed)?;
    Ok(async move {
        let exit_code = tokio::select! {
            _ = interrupt.recv() => 130,
            _ = terminate.recv() => 143,
            Some(_) = OptionFuture::from(hangup.as_mut().map(Signal::recv)) => 129,
        };
        End { exit_code, ..End::said("") }
    })
}

/// Resolves if another signal arrives while a tool finishes its work. Signals within one second are ignored, because
/// `timeout` sends its signal twice, to the process and to its group.
pub(crate) async fn second_signal() -> Result<End, End> {
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(interruption()?.await)
}

/// Catches a signal, unless the process was started to ignore it, as `nohup` does with SIGHUP.
pub fn unless_ignored(kind: SignalKind) -> io::Result<Option<Signal>> {
    if milena_system::signals::is_ignored(kind.as_raw_value()) { Ok(None) } else { signal(kind).map(Some) }
}
