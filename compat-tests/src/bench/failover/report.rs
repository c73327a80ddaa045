//! Readings become a table with medians, and a file with every one of them.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use clap::ValueEnum;
use serde_json::{Value, json};

use super::{Contender, Signal, clients::Pauses};
use crate::{Outcome, print_line};

/// What one round showed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) contender: Contender,
    pub(super) signal: Signal,
    pub(super) round: u32,
    pub(super) pauses: Pauses,
}

/// All readings so far.
pub(super) struct Report {
    file: PathBuf,
    readings: Vec<(Reading, String)>,
}

impl Report {
    pub(super) fn create(dir: &Path) -> Outcome<Self> {
        let seconds = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        Ok(Self { file: dir.join(format!("{seconds}.json")), readings: Vec::new() })
    }

    /// Prints a reading and writes the file anew, so that a run that is stopped leaves its readings.
    pub(super) fn add(&mut self, reading: Reading) -> Outcome {
        let Reading { contender, signal, round, pauses: Pauses { topics_ms, records_ms, librdkafka_ms, failed, .. } } =
            reading;
        print_line(&format!(
            "{contender:?}, {signal}, round {round}: no topic for {topics_ms} ms, no record for {records_ms} ms (Java) \
             and {librdkafka_ms} ms (librdkafka), {failed} failed"
        ));
        self.readings.push((reading, fs::read_to_string("/proc/loadavg")?));
        Ok(fs::write(&self.file, serde_json::to_vec_pretty(&self.json())?)?)
    }

    fn json(&self) -> Value {
        let readings = self.readings.iter().map(|(reading, load)| {
            json!({
                "contender": format!("{:?}", reading.contender),
                "signal": reading.signal.to_string(),
                "round": reading.round,
                "no_topic_ms": reading.pauses.topics_ms,
                "no_record_ms": reading.pauses.records_ms,
                "no_librdkafka_record_ms": reading.pauses.librdkafka_ms,
                "failed_records": reading.pauses.failed,
                "load_average": load.split(' ').next(),
            })
        });
        readings.collect()
    }

    /// The table, line by line.
    pub(super) fn table(&self) -> Vec<String> {
        let mut lines = vec![
            "| signal | | rounds | no topic, s | no record (Java), s | no record (librdkafka), s | failed records |"
                .to_owned(),
            "|---|---|---|---|---|---|---|".to_owned(),
        ];
        for &signal in Signal::value_variants() {
            for &contender in Contender::value_variants() {
                let readings = self.readings.iter().map(|(reading, _)| reading);
                let of_series = readings.filter(|reading| (reading.signal, reading.contender) == (signal, contender));
                let pauses: Vec<Pauses> = of_series.map(|reading| reading.pauses).collect();
                if pauses.is_empty() {
                    continue;
                }
                let (rounds, failed) = (pauses.len(), pauses.iter().map(|pauses| pauses.failed).sum::<u64>());
                let topics = median_and_longest(pauses.iter().map(|pauses| pauses.topics_ms).collect());
                let records = median_and_longest(pauses.iter().map(|pauses| pauses.records_ms).collect());
                let librdkafka = median_and_longest(pauses.iter().map(|pauses| pauses.librdkafka_ms).collect());
                lines.push(format!(
                    "| {signal} | {contender:?} | {rounds} | {topics} | {records} | {librdkafka} | {failed} |"
                ));
            }
        }
        lines.push(format!("\nmedian [longest]; every reading: {}", self.file.display()));
        lines
    }
}

/// In seconds.
fn median_and_longest(mut pauses_ms: Vec<u64>) -> String {
    pauses_ms.sort_unstable();
    let middle = [pauses_ms.len().saturating_sub(1) / 2, pauses_ms.len() / 2].map(|index| pauses_ms[index]);
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    format!("{:.2} [{:.2}]", seconds(middle[0] + middle[1]) / 2.0, seconds(pauses_ms[pauses_ms.len() - 1]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_number_of_rounds_has_its_median_between_two() {
        assert_eq!(median_and_longest(vec![900, 100, 200, 300]), "0.25 [0.90]");
        assert_eq!(median_and_longest(vec![70]), "0.07 [0.07]");
    }
}
