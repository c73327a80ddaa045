//! The records of a test, made at the wanted rate.

use std::{fs, sync::OnceLock, thread, time::Duration};

use milena_client::{pattern::Pattern, producer::Record};
use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use tokio::{sync::mpsc::Sender, time::Instant};

use super::positive;
use crate::{
    options::Options,
    shell::{End, Shell},
};

pub(super) struct Load {
    pub(super) count: u64,
    pub(super) warmup_count: u64,
    /// When the first record behind the warm-up was made.
    pub(super) steady_since: OnceLock<Instant>,
    /// Records a second; negative for no limit.
    throughput: f64,
    payload: Payload,
}

enum Payload {
    /// So many random capital letters.
    Letters(usize),
    OneOf(Vec<Vec<u8>>),
    /// The record's number.
    Counting,
}

impl Load {
    pub(super) fn of(options: &Options, shell: &mut Shell) -> Result<Self, End> {
        let missing = |name| options.usage(format!("argument --{name} is required"));
        let count = positive(options, "num-records")?.ok_or_else(|| missing("num-records"))?;
        let throughput = options.parsed("throughput")?.ok_or_else(|| missing("throughput"))?;
        let warmup_count = options.parsed::<i64>("warmup-records")?.unwrap_or(0).max(0) as u64;
        if warmup_count >= count {
            return Err(options.usage(
                "The value for --warmup-records must be strictly fewer than the number of records in the test, --num-records.",
            ));
        }
        if options.only_one_of(&["record-size", "payload-file", "payload-monotonic"]).is_none() {
            return Err(
                options.usage("one of the arguments --record-size --payload-file --payload-monotonic is required")
            );
        }
        positive(options, "record-size")?;
        let payload = match (options.parsed::<i32>("record-size")?, options.value("payload-file")?) {
            (Some(size), _) => Payload::Letters(size as usize),
            (_, Some(file)) => {
                Payload::OneOf(read_payloads(file, options.value("payload-delimiter")?.unwrap_or("\n"), shell)?)
            }
            _ => Payload::Counting,
        };
        Ok(Self { count, warmup_count, steady_since: OnceLock::new(), throughput, payload })
    }

    /// About the most memory that one waiting record takes.
    pub(super) fn record_bytes(&self) -> usize {
        let payload = match &self.payload {
            Payload::Letters(size) => *size,
            Payload::OneOf(payloads) => payloads.iter().map(Vec::len).max().unwrap_or_default(),
            Payload::Counting => 0,
        };
        size_of::<Record>() + payload
    }

    /// Makes all records. It blocks its thread.
    pub(super) fn generate(&self, records: &Sender<Record>) {
        let (start, mut random) = (Instant::now(), SmallRng::seed_from_u64(0));
        for index in 0..self.count {
            if self.throughput >= 0.0 && index > 0 {
                let due = Duration::try_from_secs_f64(index as f64 / self.throughput).unwrap_or(Duration::MAX);
                thread::sleep(due.saturating_sub(start.elapsed()));
            }
            let value = match &self.payload {
                Payload::Letters(size) => {
                    let mut bytes = vec![0_u8; *size];
                    random.fill(&mut bytes[..]);
                    bytes.into_iter().map(|byte| b'A' + byte % 26).collect()
                }
                Payload::OneOf(payloads) => payloads.choose(&mut random).cloned().unwrap_or_default(),
                Payload::Counting => index.to_string().into_bytes(),
            };
            if index > 0 && index == self.warmup_count {
                self.steady_since.get_or_init(Instant::now);
            }
            if records.blocking_send(Record::new(None, Some(value))).is_err() {
                return;
            }
        }
    }
}

fn read_payloads(file: &str, delimiter: &str, shell: &mut Shell) -> Result<Vec<Vec<u8>>, End> {
    shell.say(format_args!("Reading payloads from: {}", std::path::absolute(file).unwrap_or_default().display()));
    let text = fs::read_to_string(file).map_err(|error| End::failed(format!("{file}: {error}")))?;
    if text.is_empty() {
        return Err(End::failed("File does not exist or empty file provided."));
    }
    let payloads: Vec<Vec<u8>> = Pattern::new(delimiter)?.split(&text).into_iter().map(Vec::from).collect();
    shell.say(format_args!("Number of records read: {}", payloads.len()));
    Ok(payloads)
}
