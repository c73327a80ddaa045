//! What `kafka-dump-log.sh` says about transactions, old formats and damaged files.

use std::{fs, path::Path};

use super::three_transactions;
use crate::{
    Outcome,
    context::Context,
    scenarios::{Scenario, alone, disk::DUMP},
};

pub(crate) const SCENARIOS: &[Scenario] = &[alone("cli/log-files", &[], log_files).about_one_node()];

/// A message of format 0 without a key, with the value `v` and the checksum 7, which is wrong.
const OLD_MESSAGE: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\x0f\0\0\0\x07\0\0\xff\xff\xff\xff\0\0\0\x01v";

fn log_files(context: &mut Context<'_>) -> Outcome {
    three_transactions(context, "files")?;
    context.cluster.stop()?;
    let log = context.cluster.data_dir().join("files-0/00000000000000000000.log");
    dump_file(context, "records", &log, &["--print-data-log"])?;
    dump_file(context, "only-contents", &log, &["--print-data-log", "--skip-record-metadata"])?;
    dump_file(context, "beginning", &log, &["--max-bytes", "100"])?;
    dump_file(context, "aborts", &log.with_extension("txnindex"), &[])?;
    dump_file(context, "producers", &log.with_file_name("00000000000000000005.snapshot"), &[])?;
    dump_file(context, "unknown", &log.with_file_name("partition.metadata"), &[])?;

    let (index, time_index) = (log.with_extension("index"), log.with_extension("timeindex"));
    fs::write(&index, [2, 0, 3, 0].map(u32::to_be_bytes).concat())?;
    dump_file(context, "wrong-index", &index, &[])?;
    fs::write(&time_index, [0, 9, 0, 0, 8, 2, 0, 10, 77].map(u32::to_be_bytes).concat())?;
    dump_file(context, "wrong-time-index", &time_index, &[])?;
    let mut bytes = fs::read(&log)?;
    bytes[68] ^= 1;
    bytes.pop();
    fs::write(&log, bytes)?;
    dump_file(context, "damaged", &log, &["--deep-iteration"])?;
    fs::write(&log, OLD_MESSAGE)?;
    dump_file(context, "old-format", &log, &["--print-data-log"])
}

fn dump_file(context: &mut Context<'_>, step: &str, file: &Path, options: &[&str]) -> Outcome {
    context.tool(step, DUMP, &[&["--files", &*file.to_string_lossy()], options].concat(), "").map(drop)
}
