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
    /// When the first record after the warm-up was made.
    pub(super) steady_since: OnceLock<Instant>,
    /// Records a second; negative for no limit.
    throughput: f64,
    keys: Keys,
    payload: Payload,
    seed: u64,
}

/// `--key-distribution`, with the number of different keys.
#[derive(Debug, Clone, Copy)]
enum Keys {
    None,
    InTurn(u64),
    Random(u64),
}

enum Payload {
    /// This number of random capital letters.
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
        let (keys, seed) = (Keys::of(options)?, options.parsed::<i64>("random-seed")?.unwrap_or(0) as u64);
        Ok(Self { count, warmup_count, steady_since: OnceLock::new(), throughput, keys, payload, seed })
    }

    /// The approximate maximum memory of one queued record.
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
        let (start, mut random) = (Instant::now(), SmallRng::seed_from_u64(self.seed));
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
            if records.blocking_send(Record::new(self.keys.key(index, &mut random), Some(value))).is_err() {
                return;
            }
        }
    }
}

impl Keys {
    fn of(options: &Options) -> Result<Self, End> {
        // As in Kafka, the range has 32 bits.
        options.parsed::<i32>("record-key-range")?;
        let range = positive(options, "record-key-range")?;
        match (options.value("key-distribution")?.unwrap_or("none"), range) {
            ("none", None) => Ok(Self::None),
            ("range", Some(range)) => Ok(Self::InTurn(range)),
            ("random", Some(range)) => Ok(Self::Random(range)),
            ("none", Some(_)) => {
                Err(options
                    .usage("--key-distribution must be 'range' or 'random' when --record-key-range is specified."))
            }
            ("range" | "random", None) => {
                Err(options.usage("--record-key-range is required when --key-distribution is 'range' or 'random'."))
            }
            (other, _) => Err(options.usage(format!(
                "argument --key-distribution: invalid choice: '{other}' (choose from {{none,range,random}})"
            ))),
        }
    }

    /// The key of the record with this index: a number as text.
    fn key(self, index: u64, random: &mut SmallRng) -> Option<Vec<u8>> {
        let number = match self {
            Self::None => return None,
            Self::InTurn(range) => index % range,
            Self::Random(range) => random.random_range(0..range),
        };
        Some(number.to_string().into_bytes())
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

#[cfg(test)]
mod tests {
    use super::{super::OPTIONS, *};

    /// The keys of 20 records, with `-` for none; or the first line of the error.
    fn keys(line: &str) -> Result<String, String> {
        let line = format!("--num-records 20 --throughput -1 --payload-monotonic {line}");
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let load = Load::of(&Options::parse("", OPTIONS, &words).unwrap(), &mut Shell::without_files());
        let (sender, mut records) = tokio::sync::mpsc::channel(20);
        load.map_err(|end| end.stderr.lines().next().unwrap().to_owned())?.generate(&sender);

        let bytes = std::iter::from_fn(|| records.try_recv().ok())
            .flat_map(|record| record.key.unwrap_or_else(|| b"-".to_vec()));
        Ok(String::from_utf8(bytes.collect()).unwrap())
    }

    #[test]
    fn keys_follow_the_distribution_and_the_seed() {
        assert_eq!(keys("--key-distribution none").unwrap(), "-".repeat(20));
        assert_eq!(keys("--key-distribution range --record-key-range 4").unwrap(), "0123".repeat(5));

        let random =
            |seed: i64| keys(&format!("--key-distribution random --record-key-range 3 --random-seed {seed}")).unwrap();
        let first = random(-7);
        assert!(first.chars().all(|key| ('0'..='2').contains(&key)), "{first}");
        assert_eq!(first, random(-7));
        assert_ne!(first, random(8));
    }

    #[test]
    fn a_distribution_and_a_positive_range_need_each_other() {
        for (line, message) in [
            ("--key-distribution random", "--record-key-range is required when "),
            ("--record-key-range 3", "--key-distribution must be 'range' or 'random' when "),
            ("--key-distribution range --record-key-range 0", "--record-key-range should be greater than zero."),
            ("--key-distribution Range --record-key-range 3", "argument --key-distribution: invalid choice: 'Range'"),
        ] {
            assert!(keys(line).unwrap_err().starts_with(message), "{line}");
        }
    }
}
