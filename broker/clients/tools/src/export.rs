//! `milena storage aside --export`: writes quarantined records to a file or a topic.

mod sink;

use std::path::PathBuf;

use milena_protocol::TopicPartition;
use milena_storage::quarantine::{Fate, Quarantined, Sieve};

use crate::{
    segment::Segment,
    shell::{End, Shell},
};
pub use sink::Destination;
use sink::Sink;

/// What to export.
#[derive(Debug)]
pub struct Export {
    /// The quarantined entries, in the order in which they are listed.
    pub entries: Vec<Quarantined>,
    /// Where the records go.
    pub destination: Destination,
    /// The first offset to export. The default is the `own_from` of each entry, or 0 if the entry has none.
    pub from_offset: Option<i64>,
    /// Whether to export the records of transactions without a marker.
    pub takes_open_transactions: bool,
}

/// Segment files that are read as one log, because a transaction may span them.
struct Log {
    partition: TopicPartition,
    from: i64,
    segments: Vec<PathBuf>,
}

/// The numbers of exported and skipped records.
#[derive(Default)]
struct Counts {
    exported: u64,
    aborted: u64,
    open: u64,
}

impl Export {
    pub(crate) async fn run(&self, shell: &mut Shell) -> Result<(), End> {
        // Corruption ends the export before it writes anything.
        let logs = self.logs()?;
        let has_two_topics = logs.windows(2).any(|pair| pair[0].partition.topic != pair[1].partition.topic);
        if has_two_topics && matches!(self.destination, Destination::Topic { .. }) {
            return Err(End::failed(
                "The quarantined entries to export belong to several topics. Export one topic at a time.",
            ));
        }
        if self.from_offset.is_some() && logs.len() > 1 {
            return Err(End::failed("--from-offset applies to one partition. Export one partition at a time."));
        }
        let sieves = logs.iter().map(Log::sieve).collect::<Result<Vec<_>, _>>()?;
        let (mut sink, mut counts) = (Sink::open(&self.destination, shell).await?, Counts::default());
        for (log, sieve) in logs.iter().zip(sieves) {
            self.copy(log, &sieve, &mut sink, &mut counts).await?;
        }
        sink.finish().await?;

        shell.say(format_args!("Exported {} record(s).", counts.exported));
        if counts.aborted > 0 {
            shell.say(format_args!("Skipped {} record(s) of aborted transactions.", counts.aborted));
        }
        if counts.open > 0 {
            shell.say(format_args!(
                "Skipped {} record(s) of transactions without a marker (commit or abort). Their producers may have \
                 committed them: add --open-transactions to export them too.",
                counts.open
            ));
        }
        Ok(())
    }

    /// Groups the entries into logs. Each directory is one log, and all single files of a partition form another.
    fn logs(&self) -> Result<Vec<Log>, End> {
        let (mut dirs, mut files) = (Vec::<Log>::new(), Vec::<Log>::new());
        for Quarantined { path, segments, partition, own_from, .. } in &self.entries {
            let partition = partition
                .clone()
                .ok_or_else(|| End::failed(format!("Cannot determine the partition of {}", path.display())))?;
            let log = Log { partition, from: self.from_offset.or(*own_from).unwrap_or(0), segments: segments.clone() };
            if segments.first() != Some(path) {
                if dirs.iter().any(|other| other.partition == log.partition) {
                    let name = log.partition;
                    return Err(End::failed(format!(
                        "Two of the directories to export are logs of the same partition, {name}. Export one at a time."
                    )));
                }
                dirs.push(log);
            } else if let Some(earlier) = files.iter_mut().find(|earlier| earlier.partition == log.partition) {
                earlier.segments.extend(log.segments);
            } else {
                files.push(log);
            }
        }
        dirs.extend(files);
        Ok(dirs)
    }

    async fn copy(&self, log: &Log, sieve: &Sieve, sink: &mut Sink, counts: &mut Counts) -> Result<(), End> {
        let mut number = 0;
        for path in &log.segments {
            let (mut segment, mut position) = (Segment::open(path)?, 0);
            while let Some(batch) = segment.batch_at(position)? {
                let header = batch.header();
                let records = u64::try_from(header.records_count).unwrap_or(0);
                let from = match sieve.fate(number, &header) {
                    Fate::Committed(from) => Some(from),
                    Fate::Open if self.takes_open_transactions => Some(0),
                    fate => {
                        counts.aborted += if fate == Fate::Aborted { records } else { 0 };
                        counts.open += if fate == Fate::Open { records } else { 0 };
                        None
                    }
                };
                if let Some(from) = from {
                    for record in batch.records(&mut Vec::new())? {
                        let record = record?;
                        if record.offset >= from {
                            sink.write(&log.partition, &record).await?;
                            counts.exported += 1;
                        }
                    }
                }
                (number, position) = (number + 1, position + header.size_in_bytes() as u64);
            }
        }
        Ok(())
    }
}

impl Log {
    /// Reads all batches for their markers and checksums. An incomplete batch at the very end is a torn write.
    fn sieve(&self) -> Result<Sieve, End> {
        let (mut sieve, mut number) = (Sieve::new(self.from), 0);
        for path in &self.segments {
            let (mut segment, mut position) = (Segment::open(path)?, 0);
            let corrupt = |position| {
                End::failed(format!(
                    "{} is corrupt at position {position}. Nothing was exported; use --print to view the records.",
                    path.display()
                ))
            };
            while let Some(batch) = segment.batch_at(position)? {
                if !batch.crc_is_valid() {
                    return Err(corrupt(position));
                }
                sieve.note(number, &batch.header(), batch.marker()?);
                (number, position) = (number + 1, position + batch.header().size_in_bytes() as u64);
            }
            if position < segment.length && Some(path) != self.segments.last() {
                return Err(corrupt(position));
            }
        }
        Ok(sieve)
    }
}
