//! `kafka-dump-log.sh` (`org.apache.kafka.tools.DumpLogSegments`): prints the files of a partition as text. It changes
//! no file.

mod decoder;
mod indexes;
mod segment;

use std::{
    collections::BTreeMap,
    fs,
    future::{Ready, ready},
    path::{self, Path},
};

use crate::{
    java,
    options::{Opt, Options, flag, optional, value},
    segment::unreadable,
    shell::{End, Shell},
};
use decoder::Decoder;

pub(super) const OPTIONS: &[Opt] = &[
    value(&["files"], "file,…", "Files that end in .log, .index, .timeindex, .txnindex, .snapshot or .checkpoint."),
    flag(&["deep-iteration"], "Print a line for each record, too."),
    flag(&["print-data-log"], "Print keys and values, too. Any decoder option implies this option."),
    flag(&["skip-record-metadata"], "Print only key and value of a record."),
    flag(&["verify-index-only"], "Check an index against its log segment, without printing the index."),
    flag(&["index-sanity-check"], "Check only the size and the last entry of an index."),
    value(&["max-bytes"], "bytes", "Read at most this many bytes of each segment."),
    value(&["max-message-size"], "bytes", "Has no effect: batches of any size are read."),
    optional(&["key-decoder-class"], "class", "StringDecoder (the default), IntegerDecoder or LongDecoder."),
    optional(&["value-decoder-class"], "class", "As --key-decoder-class, for values."),
    flag(&["offsets-decoder"], "Show records of __consumer_offsets."),
    flag(&["transaction-log-decoder"], "Show records of __transaction_state."),
    flag(&["share-group-state-decoder"], "Show records of __share_group_state."),
    flag(&["cluster-metadata-decoder"], "Show records of Kafka's __cluster_metadata."),
];

pub(crate) fn run(arguments: &[String], shell: &mut Shell) -> Ready<Result<(), End>> {
    ready(dump_all(arguments, shell))
}

fn dump_all(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to parse a log file and dump its contents to the console, useful for debugging a \
                   seemingly corrupt log segment.";
    let options = Options::parse(purpose, OPTIONS, arguments)?;
    let (decoder, mut findings) = (Decoder::of(&options)?, BTreeMap::new());
    for file in java::split(options.required("files")?, ',') {
        shell.say(format_args!("Dumping {file}"));
        let mut dump = Dump { path: Path::new(file), options: &options, shell, findings: &mut findings };
        match file.rsplit_once('.').map(|(_, suffix)| suffix) {
            Some("log" | "checkpoint") => dump.segment(decoder.as_ref())?,
            Some("index") => dump.offset_index()?,
            Some("timeindex") => dump.time_index()?,
            Some("txnindex") => dump.transaction_index()?,
            Some("snapshot") => dump.producers()?,
            _ => shell.complain(format_args!("Ignoring unknown file {file}")),
        }
    }
    for ((finding, file), pairs) in findings {
        shell.complain(finding.report(&file, pairs));
    }
    Ok(())
}

/// The state for dumping one file.
struct Dump<'a> {
    path: &'a Path,
    options: &'a Options,
    shell: &'a mut Shell,
    /// The pairs of inconsistent values, for each kind of finding and each file.
    findings: &'a mut BTreeMap<(Finding, String), Vec<(i64, i64)>>,
}

impl Dump<'_> {
    fn file_name(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    fn base_offset(&self) -> Result<i64, End> {
        let digits = self.file_name().split('.').next().unwrap_or_default();
        digits.parse().map_err(|_| End::failed(format!("The name of {} is not an offset", self.path.display())))
    }

    fn note(&mut self, finding: Finding, one: i64, other: i64) {
        let file = path::absolute(self.path).unwrap_or_default().display().to_string();
        self.findings.entry((finding, file)).or_default().push((one, other));
    }
}

/// The kinds of inconsistencies. They are reported at the end, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    WrongOffset,
    WrongTimestamp,
    FallingTimestamp,
    MissingOffset,
    Gap,
}

impl Finding {
    fn report(self, file: &str, mut pairs: Vec<(i64, i64)>) -> String {
        let (heading, before, between) = match self {
            Self::WrongOffset => ("Mismatches in :", "  Index offset: ", ", log offset: "),
            Self::WrongTimestamp => ("Found timestamp mismatch in :", "  Index timestamp: ", ", log timestamp: "),
            Self::FallingTimestamp => {
                ("Found out of order timestamp in :", "  Index timestamp: ", ", Previously indexed timestamp: ")
            }
            Self::MissingOffset => {
                ("The following indexed offsets are not found in :", "Indexed offset: ", ", found log offset: ")
            }
            Self::Gap => ("Non-consecutive offsets in ", "  ", " is followed by "),
        };
        if self == Self::WrongOffset {
            pairs.reverse();
        }
        let lines: Vec<String> = pairs.iter().map(|(one, other)| format!("{before}{one}{between}{other}")).collect();
        format!("{heading}{file}\n{}", lines.join("\n"))
    }
}

fn read(path: &Path) -> Result<Vec<u8>, End> {
    fs::read(path).map_err(|error| unreadable(path, &error))
}

/// As Java prints an `OptionalLong`.
fn optional_long(number: Option<i64>) -> String {
    number.map_or_else(|| "OptionalLong.empty".to_owned(), |number| format!("OptionalLong[{number}]"))
}
