//! The session: fresh JVMs first, then starts and idleness, then a warm JVM and Milena in turn.

use std::{collections::BTreeSet, path::PathBuf, thread::sleep, time::Duration};

use serde_json::json;

use super::{
    IDLE_ID, Options, START_ID,
    brokers::{Broker, Program},
    cluster,
    growth::{self, Growth},
    machine::{self, Calibration},
    replication,
    report::Contender,
    runs::{Runs, Turn},
    section,
    still::{self, Idle},
    tls,
    workload::{self, Workload},
};
use crate::shell::{Outcome, say};

/// After a start, a JVM is busy with itself for some seconds.
const SETTLE: Duration = Duration::from_secs(5);
const IDLE_WINDOW: Duration = Duration::from_secs(30);
const BRIEF_IDLE_WINDOW: Duration = Duration::from_secs(5);
const QUICK_IDLE_WINDOW: Duration = Duration::from_millis(200);
const STARTS: usize = 5;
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
    /// The JVM that a smoke run or a brief run uses from its first part to its last.
    pub(crate) shared_kafka: Option<Broker>,
}

impl Session<'_> {
    /// Fills the report. A part that fails is noted there, and the others run.
    pub(crate) fn run(&mut self) -> Outcome {
        self.attempt("fresh JVMs", Self::fresh)?;
        self.attempt(START_ID, Self::starts)?;
        self.attempt(IDLE_ID, Self::idle)?;
        self.attempt("the rounds", Self::rounds)?;
        self.shared_kafka.take().map_or(Ok(()), Broker::kill)?;

        self.apart(workload::REPLICATED.id, workload::REPLICATED.title, replication::run)?;
        self.apart(workload::ENCRYPTED[0].id, workload::ENCRYPTED[0].title, tls::run)?;
        let mut wanted: Vec<_> = cluster::ids().filter(|id| self.wants(id)).collect();
        if self.is_smoke_run_of_all() {
            // Each of these starts a JVM, and one shows that the Java client works.
            wanted.retain(|id| *id == "W40/java" || !id.ends_with("/java"));
        }
        if let Some(first) = wanted.first() {
            self.apart(first, "three nodes", |runs, programs, rounds| cluster::run(runs, programs, rounds, &wanted))?;
        }

        if self.named.is_empty() {
            return Ok(());
        }
        growth::ALL.into_iter().try_for_each(|(id, title, run)| {
            self.apart(id, title, |runs, programs, rounds| {
                programs
                    .iter()
                    .try_for_each(|&(contender, program)| run(&mut Growth { runs, contender, program, rounds }))
            })
        })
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
        let rounds = if self.runs.quick { 1 } else { self.options.rounds };
        let outcome = run(&mut self.runs, &programs, rounds);
        self.runs.conclude(id, outcome)
    }

    fn is_smoke_run_of_all(&self) -> bool {
        self.runs.quick && self.named.is_empty()
    }

    fn wants(&self, id: &str) -> bool {
        self.named.is_empty() || self.named.contains(&id)
    }

    fn workloads(&self) -> Vec<&'static Workload> {
        workload::ALL.iter().filter(|workload| self.wants(workload.id)).collect()
    }

    /// Each workload on a JVM of its own, from its first second on. A brief run has no time for that.
    fn fresh(&mut self) -> Outcome {
        let Some(kafka) = self.kafka.clone().filter(|_| !self.runs.brief) else { return Ok(()) };
        let only_a_sample = if self.runs.quick { 1 } else { usize::MAX };
        for workload in self.workloads().into_iter().take(only_a_sample) {
            section(&format!("{} on a fresh JVM: {}", workload.id, workload.title));
            self.attempt(&format!("{}, KafkaFresh", workload.id), |session| {
                let broker = session.start_kafka(&kafka)?;
                sleep(session.settle());
                if let Some(of) = workload.reads() {
                    session.runs.drive(&broker, workload::named(of)?)?;
                }
                session.runs.measure(&broker, Turn { contender: Contender::KafkaFresh, round: None }, workload)?;
                session.stop_kafka(broker)
            })?;
        }
        Ok(())
    }

    /// A new JVM, whose start is recorded. A smoke run and a brief run have only one.
    fn start_kafka(&mut self, kafka: &Program) -> Outcome<Broker> {
        if let Some(broker) = self.shared_kafka.take() {
            return Ok(broker);
        }
        let (broker, started) = Broker::start(kafka, &self.dir("kafka"))?;
        if self.wants(START_ID) {
            still::record_start(&mut self.runs.report, Contender::KafkaFresh, &started);
        }
        Ok(broker)
    }

    /// Ends a JVM of `start_kafka`, unless the next part needs it.
    fn stop_kafka(&mut self, broker: Broker) -> Outcome {
        if self.runs.quick || self.runs.brief {
            self.shared_kafka = Some(broker);
            return Ok(());
        }
        broker.stop()
    }

    /// W18. A JVM has been started for each workload already; these are as many as are missing. A brief run adds one.
    fn starts(&mut self) -> Outcome {
        if !self.wants(START_ID) {
            return Ok(());
        }
        section("W18: starts on an empty directory");
        let starts = if self.runs.quick { 1 } else { STARTS };
        let programs = [(Contender::Milena, Some(self.milena.clone())), (Contender::KafkaFresh, self.kafka.clone())];
        for (contender, program) in programs {
            let Some(program) = program else { continue };
            let before = match contender {
                Contender::KafkaFresh if self.runs.brief => STARTS - 1,
                Contender::KafkaFresh => self.workloads().len(),
                _ => 0,
            };
            for _ in before..starts {
                let (broker, started) = Broker::start(&program, &self.dir("start"))?;
                still::record_start(&mut self.runs.report, contender, &started);
                broker.stop()?;
            }
        }
        Ok(())
    }

    /// W17, before any load.
    fn idle(&mut self) -> Outcome {
        if !self.wants(IDLE_ID) {
            return Ok(());
        }
        section("W17: idle, without topics");
        let (milena, _) = Broker::start(&self.milena, &self.dir("milena"))?;
        let kafka = self.kafka.clone().map(|kafka| self.start_kafka(&kafka)).transpose()?;
        let mut brokers = vec![(Contender::Milena, &milena)];
        brokers.extend(kafka.iter().map(|kafka| (Contender::KafkaFresh, kafka)));
        sleep(self.settle());
        let window = self.idle_window();
        still::idle(&mut self.runs.report, Idle::Fresh, window, &brokers)?;
        milena.stop()?;
        kafka.map_or(Ok(()), |kafka| self.stop_kafka(kafka))
    }

    /// Both brokers in turn: A B, B A, and so on.
    fn rounds(&mut self) -> Outcome {
        if self.workloads().is_empty() {
            return Ok(());
        }
        let mut turns = Vec::new();
        if let Some(kafka) = self.kafka.clone() {
            section("warming a JVM up");
            let kafka = self.start_kafka(&kafka)?;
            let gigabytes = self.runs.warm_up(&kafka)?;
            say(&format!("warm: it has moved {gigabytes:.1} GB"));
            self.runs.conditions.insert("jvm_warmed_by_gigabytes".to_owned(), json!(gigabytes));
            kafka.pause()?;
            turns.push((Contender::KafkaWarm, kafka));
        }
        let (milena, _) = Broker::start(&self.milena, &self.dir("milena"))?;
        milena.pause()?;
        turns.push((Contender::Milena, milena));
        let rounds = if self.runs.quick { 1 } else { self.options.rounds };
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
            section("W17: idle, after load");
            for (_, broker) in &mut turns {
                broker.resume()?;
            }
            sleep(self.settle());
            let brokers: Vec<_> = turns.iter().map(|(contender, broker)| (*contender, broker)).collect();
            let window = self.idle_window();
            still::idle(&mut self.runs.report, Idle::AfterLoad, window, &brokers)?;
        }
        turns.into_iter().try_for_each(|(_, broker)| broker.stop())
    }

    fn round(&mut self, round: u32, turns: &mut [(Contender, Broker)]) -> Outcome {
        let workloads = self.workloads();
        // Topics that are read, but whose own workloads are not wanted.
        let missing: BTreeSet<_> = workloads.iter().filter_map(|it| it.reads()).filter(|of| !self.wants(of)).collect();
        for (_, broker) in &mut *turns {
            broker.resume()?;
            missing.iter().try_for_each(|of| self.runs.drive(broker, workload::named(of)?).map(drop))?;
            broker.pause()?;
        }

        for workload in &workloads {
            for (contender, broker) in &mut *turns {
                broker.resume()?;
                let outcome = self.runs.measure(broker, Turn { contender: *contender, round: Some(round) }, workload);
                self.runs.conclude(&format!("{}, {contender:?}", workload.id), outcome)?;
                broker.pause()?;
            }
        }

        for (_, broker) in turns {
            broker.resume()?;
            self.runs.delete_topics(broker, &workloads)?;
            broker.pause()?;
        }
        Ok(())
    }

    fn drop_disturbed_rounds(&mut self) {
        let Some(best) = self.calibrations.iter().copied().reduce(Calibration::best_of) else { return };
        let disturbed: Vec<u32> = (0..)
            .zip(&self.calibrations)
            .filter(|(_, calibration)| !calibration.is_comparable_with(best))
            .map(|(round, _)| round)
            .collect();
        if disturbed.len() == self.calibrations.len() {
            return say("no round is comparable with the best of all: none is dropped, and none is worth publishing");
        }
        for round in disturbed {
            say(&format!("round {} is dropped: the machine was slower than 1.5 times its best", round + 1));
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
        let window = if self.runs.brief { BRIEF_IDLE_WINDOW } else { IDLE_WINDOW };
        if self.runs.quick { QUICK_IDLE_WINDOW } else { window }
    }
}
