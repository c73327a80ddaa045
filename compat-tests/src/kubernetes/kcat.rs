//! Load for a cluster with TLS and SASL. It comes from kcat, because the librdkafka in this program has no TLS.

use std::{
    fs,
    io::Write as _,
    process::{ChildStdin, Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use super::{
    api::{PATIENCE, until},
    site::Site,
};
use crate::{Outcome, zookeeper::setup::require};

pub(super) const TOPIC: &str = "load";
/// Time between two records.
const PAUSE: Duration = Duration::from_millis(10);

/// Takes these steps while kcat writes with `acks=all`. Each record must be acknowledged, and be read back once.
///
/// `options` returns the addresses and the login. The topic must exist.
pub(super) fn under_load(
    site: &Site,
    options: impl Fn() -> Outcome<String>,
    steps: impl FnOnce() -> Outcome,
) -> Outcome {
    let read = |limits: &str| {
        site.run(&format!("timeout {} kcat -C -E -q -t {TOPIC} {limits} {}", PATIENCE.as_secs(), options()?))
    };
    let log = site.shared.logs.join("kcat.log");
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-E", "-t", TOPIC, "-Xacks=all", "-Xenable.idempotence=true"]).args(options()?.split(' '));
    let mut kcat = kcat.stdin(Stdio::piped()).stderr(fs::File::create(&log)?).spawn()?;
    let input = kcat.stdin.take().ok_or("kcat has no input")?;

    let stop = AtomicBool::new(false);
    let (outcome, written) = thread::scope(|scope| {
        let writer = scope.spawn(|| write_numbers(input, &stop));
        let has_begun = until("kcat writes", || require(!read("-e -c 1")?.is_empty(), "a record is there"));
        let outcome = has_begun.and_then(|()| steps());
        stop.store(true, Ordering::Release);
        (outcome, writer.join())
    });
    // kcat waits for all answers, and fails if a record is refused or times out.
    let is_acknowledged = kcat.wait()?.success();
    outcome?;
    require(is_acknowledged, &format!("all records are acknowledged: {}", fs::read_to_string(log)?))?;
    let written = written.map_err(|_| "the writer panicked")??;

    // A new leader can report an end below the acknowledged records for a moment.
    until("all records are read back", || {
        let mut numbers = read("-e")?.lines().map(str::parse).collect::<Result<Vec<u64>, _>>()?;
        numbers.sort_unstable();
        require(
            numbers.iter().copied().eq(0..written),
            &format!("each of {written} once, in {} records", numbers.len()),
        )
    })?;
    site.shared.log(&format!("all {written} acknowledged records are there"));
    Ok(())
}

/// Writes the numbers from zero as lines, and returns their count.
fn write_numbers(mut input: ChildStdin, stop: &AtomicBool) -> Outcome<u64> {
    let mut count = 0;
    while !stop.load(Ordering::Acquire) {
        // The lines are long because kcat sends nothing until its input has filled a buffer.
        writeln!(input, "{count:0500}")?;
        count += 1;
        thread::sleep(PAUSE);
    }
    Ok(count)
}
