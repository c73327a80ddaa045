//! W-TLS: bulk produce and fetch on a listener with TLS. The brokers are not those of the other workloads, whose start and
//! memory are measured without a keystore.

use super::{
    brokers::{Broker, Program},
    report::Contender,
    runs::{Runs, Turn},
    workload::ENCRYPTED,
};
use crate::shell::Outcome;

/// Starts a broker of each program, and measures them in turns.
pub(crate) fn run(runs: &mut Runs, programs: &[(Contender, &Program)], rounds: u32) -> Outcome {
    let mut brokers = Vec::new();
    for &(contender, program) in programs {
        let broker = Broker::start_with_tls(program, &runs.dir.join(format!("{contender:?}")))?;
        if contender == Contender::KafkaWarm {
            runs.warm_up_with(&broker, ENCRYPTED)?;
        }
        brokers.push((contender, broker));
    }
    for _ in 0..rounds {
        for (contender, broker) in &brokers {
            let turn = Turn { contender: *contender, round: None };
            ENCRYPTED.iter().try_for_each(|workload| runs.measure(broker, turn, workload))?;
            runs.delete_topics(broker, ENCRYPTED)?;
        }
        brokers.reverse();
    }
    brokers.into_iter().try_for_each(|(_, broker)| broker.stop())
}
