//! Prints files of record batches: segments, and the snapshots of Kafka's metadata log.

use std::io::Write;

use milena_client::records::{Batch, Record};
use milena_protocol::record_batch::increment_sequence;

use super::{
    Dump, Finding,
    decoder::{Decoder, control},
    optional_long,
};
use crate::{segment::Segment, shell::End};

impl Dump<'_> {
    pub(super) fn segment(&mut self, decoder: Option<&Decoder>) -> Result<(), End> {
        let heading = self.heading()?;
        self.shell.say(heading);
        let (mut segment, bytes_max) = (Segment::open(self.path)?, self.options.parsed("max-bytes")?);
        segment.length = segment.length.min(bytes_max.unwrap_or(u64::MAX));
        let is_deep = decoder.is_some() || self.options.has("deep-iteration");
        let (mut position, mut last_offset) = (0, -1);
        while let Some(batch) = segment.batch_at(position)? {
            // A reader such as `head` may be gone long before the end of a large segment.
            writeln!(self.shell.output(), "{}", batch_line(&batch, position)?).map_err(|_| End::said(""))?;
            if is_deep {
                self.records(&batch, decoder, &mut last_offset)?;
            }
            position += batch.header().size_in_bytes() as u64;
        }
        if position < segment.length && bytes_max.is_none() {
            let line = format!("Found {} invalid bytes at the end of {}", segment.length - position, self.file_name());
            self.shell.say(line);
        }
        Ok(())
    }

    fn heading(&self) -> Result<String, End> {
        let Some(snapshot) = self.file_name().strip_suffix(".checkpoint") else {
            return Ok(format!("Log starting offset: {}", self.base_offset()?));
        };
        match snapshot.split_once('-').map(|(offset, epoch)| (offset.parse::<i64>(), epoch.parse::<i32>())) {
            Some((Ok(offset), Ok(epoch))) => Ok(format!("Snapshot end offset: {offset}, epoch: {epoch}")),
            _ if snapshot == "bootstrap" => Ok("KRaft bootstrap snapshot".to_owned()),
            _ => Err(End::failed(format!("{} is not named like a snapshot", self.path.display()))),
        }
    }

    fn records(&mut self, batch: &Batch<'_>, decoder: Option<&Decoder>, last_offset: &mut i64) -> Result<(), End> {
        let decoder = decoder.filter(|_| !batch.header().attributes.is_control());
        let skips_metadata = self.options.has("skip-record-metadata");
        for record in batch.records(&mut Vec::new())? {
            let record = record?;
            if record.offset != last_offset.wrapping_add(1) {
                self.note(Finding::Gap, *last_offset, record.offset);
            }
            *last_offset = record.offset;
            let mut line = if skips_metadata { String::new() } else { record_metadata(batch, &record) };
            line.extend(decoder.map(|decoder| decoder.contents(&record)).transpose()?);
            self.shell.say(format_args!("{}{line}", if line.is_empty() { "" } else { "|" }));
        }
        Ok(())
    }
}

fn batch_line(batch: &Batch<'_>, position: u64) -> Result<String, End> {
    let header = batch.header();
    let front = match batch {
        Batch::Old(_) => format!("offset: {}", header.last_offset()),
        Batch::Current(_) => format!(
            "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} \
             partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {}",
            header.base_offset,
            header.last_offset(),
            header.records_count,
            header.base_sequence,
            header.last_sequence(),
            header.producer_id,
            header.producer_epoch,
            header.leader_epoch,
            header.attributes.is_transactional(),
            header.attributes.is_control(),
            optional_long(header.delete_horizon_ms())
        ),
    };
    Ok(format!(
        "{front} position: {position} {} size: {} magic: {} compresscodec: {} crc: {} isvalid: {}",
        time(batch, header.max_timestamp),
        header.size_in_bytes(),
        batch.magic(),
        batch.codec()?.name(),
        header.crc,
        batch.crc_is_valid()
    ))
}

fn record_metadata(batch: &Batch<'_>, record: &Record<'_>) -> String {
    let header = batch.header();
    let back = if let Some(message) = record.old_message {
        format!("isValid: {} crc: {}", message.crc_is_valid(), message.as_batch_header().crc)
    } else {
        let delta = record.offset.wrapping_sub(header.base_offset) as i32;
        let sequence =
            if header.base_sequence < 0 { -1 } else { increment_sequence(header.base_sequence, delta.max(0)) };
        let keys: Vec<_> = record.headers().map(|header| String::from_utf8_lossy(header.key)).collect();
        let control = if header.attributes.is_control() { control(record) } else { None };
        format!("sequence: {sequence} headerKeys: [{}]{}", keys.join(","), control.unwrap_or_default())
    };
    let [key, value] = [record.key, record.value].map(|bytes| bytes.map_or(-1, |bytes| bytes.len() as i64));
    format!(" offset: {} {} keySize: {key} valueSize: {value} {back}", record.offset, time(batch, record.timestamp))
}

fn time(batch: &Batch<'_>, timestamp: i64) -> String {
    batch
        .timestamp_type()
        .map_or_else(|| format!("NoTimestampType: {timestamp}"), |kind| format!("{kind:?}: {timestamp}"))
}
