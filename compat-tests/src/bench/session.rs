//! The session: fresh JVMs first, then starts and idleness, then a warm JVM and Milena in turn.

use std::{path::PathBuf, slice, thread::sleep, time::Duration};

use serde_json::json;

use super::{
    IDLE_ID, Options, START_ID,
    brokers::{Broker, Program},
    cluster, floor,
    machine::{self, Calibration},
    perf_tools,
    report::Contender,
    runs::{Runs, Turn},
    section,
    standalone::{self, Trial},
    still::{self, Idle},
    warm_up,
    workload::{self, Workload},
};
use crate::{Outcome, bench::shell::say};

/// After a start, a JVM is busy with itself for some seconds.
const SETTLE: Duration = Duration::from_secs(5);
/// After a pause, a broker first runs the timers that are overdue.
const OVERDUE_TIMERS: Duration = Duration::from_millis(200);
const IDLE_WINDOW: Duration = Duration::from_secs(5);
const QUICK_IDLE_WINDOW: Duration = Duration::from_millis(200);
const WARM_UP_LIMIT: Duration = Duration::from_mins(20);
const CALIBRATION_MEGABYTES: u64 = 1000;
const QUICK_CALIBRATION_MEGABYTES: u64 = 10;

/// Everything that one call of the benchmark does, in its order.
pub(crate) struct Session<'a> {
    pub(crate) options: &'a Options,
    /// The ids of the workloads that were named, alone or by a set.
    pub(crate) named: Vec<&'a str>,
    pub(crate) milena: Program,
    pub(crate) kafka: Option<Program>,
    pub(crate) runs: Runs,
    /// One for each round.
    pub(crate) calibrations: Vec<Calibration>,
}

impl Session<'_> {
    /// Fills the report. A part that fails is noted there, and the others run.
    pub(crate) fn run(&mut self) -> Outcome {
        self.attempt("fresh JVMs", Self::fresh)?;
        self.attempt("starts and idleness", Self::starts)?;
        self.attempt("the rounds", Self::rounds)?;

        let mut wanted: Vec<_> = cluster::ids().filter(|id| self.wants(id)).collect();
        if self.is_smoke_run_of_all() {
            // Each of these starts a JVM, and one shows that the Java client works.
            wanted.retain(|id| *id == "replicated/java" || !id.ends_with("/java"));
        }
        if let Some(first) = wanted.first() {
            self.apart(first, "three nodes", |runs, programs, rounds| cluster::run(runs, programs, rounds, &wanted))?;
        }

        if self.named.is_empty() {
            return Ok(());
        }
        standalone::ALL.into_iter().try_for_each(|(id, title, run)| {
            self.apart(id, title, |runs, programs, rounds| {
                programs
                    .iter()
                    .try_for_each(|&(contender, program)| run(&mut Trial { runs, contender, program, rounds }))
            })
        })?;
        self.apart(perf_tools::ID, perf_tools::TITLE, perf_tools::run)
    }

    fn attempt(&mut self, name: &str, part: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        let outcome = part(self);
        self.runs.conclude(name, outcome)
    }

    /// A workload that starts brokers of its own. A smoke run of all workloads saves the time that their JVMs take to start.
    fn apart(
        &mut self,
        id: &str,
        title: &str,
        run: impl FnOnce(&mut Runs, &[(Contender, &Program)], u32) -> Outcome,
    ) -> Outcome {
        if !self.wants(id) {
            return Ok(());
        }
        section(&format!("{id}: {title}"));
        let mut programs = vec![(Contender::Milena, &self.milena)];
        let with_kafka = !self.is_smoke_run_of_all();
        programs.extend(self.kafka.iter().filter(|_| with_kafka).map(|kafka| (Contender::KafkaWarm, kafka)));
        let outcome = run(&mut self.runs, &programs, self.options.rounds_of(id));
        self.runs.conclude(id, outcome)
    }

    fn is_smoke_run_of_all(&self) -> bool {
        self.runs.quick && self.named.is_empty()
    }

    fn wants(&self, id: &str) -> bool {
        if self.named.is_empty() { self.runs.client.check(id).is_ok() } else { self.named.contains(&id) }
    }

    fn workloads(&self) -> Vec<&'static Workload> {
        workload::ALL.iter().filter(|workload| self.wants(workload.id)).collect()
    }

    /// Each workload on a JVM of its own, from its first second on. The performance page does not show that.
    fn fresh(&mut self) -> Outcome {
        let Some(kafka) = self.kafka.clone().filter(|_| !self.options.is_for_page()) else { return Ok(()) };
        let only_a_sample = if self.runs.quick { 1 } else { usize::MAX };
        for workload in self.workloads().into_iter().take(only_a_sample) {
            section(&format!("{} on a fresh JVM: {}", workload.id, workload.title));
            self.attempt(&format!("{}, KafkaFresh", workload.id), |session| {
                let broker = session.start(&kafka, "kafka")?;
                sleep(session.settle());
                session.runs.measure(&broker, Turn { contender: Contender::KafkaFresh, round: None }, workload)?;
                broker.kill()
            })?;
        }
        Ok(())
    }

    /// Starts one node. It has a listener with TLS if a workload needs one.
    fn start(&self, program: &Program, name: &str) -> Outcome<Broker> {
        if self.workloads().iter().any(|workload| workload.is_encrypted()) {
            return Broker::start_with_tls(program, &self.dir(name));
        }
        Ok(Broker::start(program, &self.dir(name))?.0)
    }

    /// `startup`, and `idle` before any load. Each round has new brokers, without a keystore.
    fn starts(&mut self) -> Outcome {
        if !self.wants(START_ID) && !self.wants(IDLE_ID) {
            return Ok(());
        }
        section("idle and startup: a broker starts on an empty directory, and has no load");
        let programs = [(Contender::Milena, Some(&self.milena)), (Contender::KafkaFresh, self.kafka.as_ref())];
        for _ in 0..self.options.rounds() {
            let mut brokers = Vec::new();
            for (contender, program) in programs {
                let Some(program) = program else { continue };
                let (broker, started) = Broker::start(program, &self.dir(&format!("{contender:?}")))?;
                if self.wants(START_ID) {
                    still::record_start(&mut self.runs.report, contender, &started);
                }
                brokers.push((contender, broker));
            }

            if self.wants(IDLE_ID) {
                sleep(self.settle());
                let window = self.idle_window();
                still::idle(&mut self.runs.report, Idle::Fresh, window, &brokers)?;
            }
            brokers.into_iter().try_for_each(|(_, broker)| broker.kill())?;
        }
        Ok(())
    }

    fn warm_up(&mut self, kafka: &Broker) -> Outcome {
        let (workloads, turn) = (self.workloads(), Turn { contender: Contender::KafkaWarming, round: None });
        let ids: Vec<_> = workloads.iter().map(|workload| workload.id).collect();
        let read = |runs: &mut Runs, id: &str| runs.measure(kafka, turn, workload::named(id)?);
        let end_round = |runs: &Runs| runs.delete_topics(kafka, &workloads);
        warm_up::run(&mut self.runs, slice::from_ref(kafka), &ids, WARM_UP_LIMIT, read, end_round)
    }

    /// Both brokers in turn: A B, B A, and so on.
    fn rounds(&mut self) -> Outcome {
        if self.workloads().is_empty() {
            return Ok(());
        }
        let mut turns = Vec::new();
        if let Some(kafka) = self.kafka.clone() {
            let kafka = self.start(&kafka, "kafka")?;
            self.warm_up(&kafka)?;
            kafka.pause();
            turns.push((Contender::KafkaWarm, kafka));
        }
        let milena = self.start(&self.milena, "milena")?;
        milena.pause();
        turns.push((Contender::Milena, milena));
        let rounds = self.options.rounds();
        for round in 0..rounds {
            section(&format!("round {} of {rounds}", round + 1));
            turns.reverse();
            let megabytes = if self.runs.quick { QUICK_CALIBRATION_MEGABYTES } else { CALIBRATION_MEGABYTES };
            machine::prime_memory(&self.runs.dir, megabytes * 1_250_000)?;
            let calibration = Calibration::run(&self.runs.dir, megabytes)?;
            say(&format!(
                "calibration: {:.2} CPU seconds to append a gigabyte, {:.2} s for the loop",
                calibration.append_seconds_per_gigabyte, calibration.loop_seconds
            ));
            self.calibrations.push(calibration);
            self.runs.conditions.insert("calibrations".to_owned(), json!(self.calibrations));
            self.round(round, &mut turns)?;
        }
        self.drop_disturbed_rounds();
        if self.wants(IDLE_ID) {
            section("idle: after the load");
            for (_, broker) in &mut turns {
                broker.resume()?;
            }
            sleep(self.settle());
            let window = self.idle_window();
            still::idle(&mut self.runs.report, Idle::AfterLoad, window, &turns)?;
        }
        turns.into_iter().try_for_each(|(_, broker)| broker.kill())
    }

    fn round(&mut self, round: u32, turns: &mut [(Contender, Broker)]) -> Outcome {
        let floors: Vec<_> = floor::WORKLOADS.into_iter().filter(|id| self.wants(id)).collect();
        if !floors.is_empty() && !self.options.milena_only {
            self.attempt("the floors", |session| floor::measure(&mut session.runs, round, &floors))?;
        }

        let workloads = self.workloads();
        for workload in &workloads {
            for (contender, broker) in &mut *turns {
                broker.resume()?;
                sleep(OVERDUE_TIMERS);
                let outcome = self.runs.measure(broker, Turn { contender: *contender, round: Some(round) }, workload);
                self.runs.conclude(&format!("{}, {contender:?}", workload.id), outcome.map(drop))?;
                broker.pause();
            }
        }

        for (_, broker) in turns {
            broker.resume()?;
            self.runs.delete_topics(broker, &workloads)?;
            broker.pause();
        }
        Ok(())
    }

    fn drop_disturbed_rounds(&mut self) {
        let disturbed: Vec<u32> = (0..)
            .zip(&self.calibrations)
            .filter(|(_, calibration)| calibration.is_disturbed(&self.calibrations))
            .map(|(round, _)| round)
            .collect();
        if disturbed.len() == self.calibrations.len() {
            return say("the machine was disturbed in all rounds: none is dropped, but do not publish the figures");
        }
        for round in disturbed {
            say(&format!("round {} is dropped: the machine was slower than 1.5 times its median", round + 1));
            self.runs.report.drop_round(round);
        }
    }

    fn dir(&self, name: &str) -> PathBuf {
        self.runs.dir.join(name)
    }

    fn settle(&self) -> Duration {
        if self.runs.quick { Duration::ZERO } else { SETTLE }
    }

    fn idle_window(&self) -> Duration {
        if self.runs.quick { QUICK_IDLE_WINDOW } else { IDLE_WINDOW }
    }
}
