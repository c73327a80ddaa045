//! The load on coordinators, transactions and rebalances, by the client that the compatibility tests carry for it.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::Stdio,
    time::Duration,
};

use serde_json::Value;

use super::{brokers::Broker, client::Run, measure, pinned, usage::Usage};
use crate::Outcome;

/// What the client does until its time is over.
pub(crate) enum Load {
    /// Commits transactions of 100 messages of 100 B, one in each interval or as fast as it can.
    Transactions { interval_ms: Option<u64> },
    /// Lets a member join and leave a group that has so many members with it.
    Rebalances { protocol: &'static str, members: u32 },
}

/// Lets the client put `load` on `broker` for so many seconds. What comes before them, as the growth of a group, is not
/// counted.
pub(crate) fn run(
    client: &Path,
    broker: &Broker,
    topic: &str,
    partitions: i32,
    load: &Load,
    seconds: u64,
) -> Outcome<Run> {
    let mut command = pinned::command(pinned::CLIENT_CORE, client);
    match load {
        Load::Transactions { interval_ms } => {
            command.arg("transactions");
            if let Some(interval_ms) = interval_ms {
                command.args(["--interval-ms", &interval_ms.to_string()]);
            }
        }
        Load::Rebalances { protocol, members } => {
            command.args(["rebalances", "--protocol", protocol, "--members", &members.to_string()]);
            command.args(["--partitions", &partitions.to_string()]);
        }
    }
    command.args(["--broker", &broker.address().to_string(), "--topic", topic, "--seconds", &seconds.to_string()]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().ok_or("no pipe to the client")?).lines();
    let mut line = || -> Outcome<_> { Ok(lines.next().ok_or("the client ended early")??) };
    let ready = line()?;
    if ready != "ready" {
        return Err(format!("the client on {topic} says {ready}").into());
    }
    let (usage, client_before) = (Usage::of(&[broker.pid()])?, measure::cpu_of(child.id())?);
    let printed = line()?;
    let (spent, client_after) = (usage.spent()?, measure::cpu_of(child.id())?);
    // This closes the client's input first.
    if !child.wait()?.success() {
        return Err(format!("the client on {topic} failed").into());
    }
    let mut run = read(&printed).ok_or_else(|| format!("the client on {topic} says {printed}"))?;
    run.broker = spent;
    run.client_cpu = client_after.saturating_sub(client_before);
    Ok(run)
}

fn read(printed: &str) -> Option<Run> {
    let printed: Value = serde_json::from_str(printed).ok()?;
    let latencies = |key: &str| {
        let values = printed[key].as_array().into_iter().flatten();
        let mut values: Vec<f64> = values.filter_map(Value::as_f64).collect();
        values.sort_by(f64::total_cmp);
        values
    };
    let (latencies_us, leave_latencies_us) = (latencies("latencies_us"), latencies("leave_latencies_us"));
    Some(Run {
        requests: (latencies_us.len() + leave_latencies_us.len()) as f64,
        elapsed: Duration::from_secs_f64(printed["seconds"].as_f64()?),
        latencies_us,
        leave_latencies_us,
        ..Run::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_and_leaves_are_rebalances() {
        let run = read(r#"{"seconds": 1.5, "latencies_us": [300.0, 200.0], "leave_latencies_us": [90.5]}"#).unwrap();
        assert_eq!(run.latencies_us, [200.0, 300.0]);
        assert_eq!((run.requests as u32, run.elapsed), (3, Duration::from_millis(1500)));
    }

    #[test]
    fn an_error_is_no_run() {
        assert!(read("error: the connection was refused").is_none());
    }
}
