//! W36: eight share consumers of Kafka's Java client accept the records of one partition.
//!
//! The client is `compat-tests/java/ShareLoad.java`. Its consumers wait while the records of the next round are written.

use std::{slice, time::Duration};

use super::{
    client,
    dialogue::Dialogue,
    growth::Growth,
    pinned,
    report::Contender,
    runs::Runs,
    usage::{Spent, Usage},
    warm_up::{self, Cost},
    wire,
    workload::{self, Job},
};
use crate::{Outcome, bench::shell::workspace};

const ID: &str = "W36";
const TOPIC: &str = "w36";
/// The records of a round.
const RECORDS: u64 = 400_000;
const QUICK_RECORDS: u64 = 10_000;
/// The records that are left after each round, so that no consumer waits at the end of the log.
const SPARE_RECORDS: u64 = 10_000;
/// The rounds that warm the client's JVM up before Milena is measured.
const CLIENT_WARM_UP_ROUNDS: usize = 4;
const WARM_UP_LIMIT: Duration = Duration::from_mins(3);

/// A consumer takes one batch at a time.
const JOBS: Job = workload::fill(100, &[("batch.num.messages", "100")]);

pub(super) fn run(growth: &mut Growth<'_>) -> Outcome {
    let records = if growth.runs.quick { QUICK_RECORDS } else { RECORDS };
    let broker = growth.start(1)?.remove(0);
    wire::create_topic(broker.cluster(), TOPIC, 1, &[])?;
    growth.runs.client.run(&broker, TOPIC, 1, &JOBS, SPARE_RECORDS)?;

    let (java, class_path) = client::java()?;
    let mut command = pinned::command(pinned::CLIENT_CORE, &java);
    command.args(["-Xmx512m", "-Dlog4j2.level=OFF", "-cp", &class_path]);
    command.arg(workspace().join("compat-tests/java/ShareLoad.java")).args([&broker.address().to_string(), TOPIC]);
    let mut consumers = Dialogue::start(&mut command)?;

    let mut round = |runs: &Runs| {
        runs.client.run(&broker, TOPIC, 1, &JOBS, records)?;
        let usage = Usage::of(&[broker.pid()])?;
        consumers.ask(&records.to_string())?;
        usage.spent()
    };
    let cost = |spent: &Spent| Cost::of(spent, records as f64 / 1e6, "µs/record");
    if growth.contender == Contender::Milena {
        (0..CLIENT_WARM_UP_ROUNDS).try_for_each(|_| round(growth.runs).map(drop))?;
    } else {
        let read = |runs: &mut Runs, _: &str| Ok(cost(&round(runs)?));
        warm_up::run(growth.runs, slice::from_ref(&broker), &[ID], WARM_UP_LIMIT, read, |_| Ok(()))?;
    }
    let rounds = (0..growth.rounds).map(|_| round(growth.runs)).collect::<Outcome<Vec<_>>>()?;
    consumers.ask(&SPARE_RECORDS.to_string())?;
    consumers.finish()?;

    let each = |figure: &dyn Fn(&Spent) -> f64| [(ID, rounds.iter().map(figure).collect())];
    growth.record("broker CPU", "µs/record", &each(&|spent| cost(spent).value));
    growth.record("records", "per second", &each(&|spent| records as f64 / spent.seconds));
    if growth.contender != Contender::Milena {
        growth.record("JIT compilers", "% of a core", &each(&Spent::compilers_percent_of_a_core));
    }
    broker.kill()
}
